/** The dialogs that create a key and delete a folder. @import { Page } from "../../lib/page.js" */

import { download, field } from "../../components/controls.js";
import { openForm } from "../../components/dialog.js";
import { clearUndo, offerUndo, toast } from "../../components/toast.js";
import { h } from "../../lib/dom.js";
import { plural } from "../../lib/format.js";
import { baseName, ConflictError, deleteKey, deleteTree, exportTree, folderOf, writeKey } from "../../lib/kv.js";
import { navigate } from "../../lib/router.js";
import { encodeText, toBase64 } from "../../lib/value.js";
import { ValueInput } from "./input.js";

/** @param {Page} page @param {string} folder */
export function openNewKey(page, folder) {
  const form = { key: folder, text: "" };
  const input = new ValueInput(page);
  clearUndo();
  openForm({
    title: "New key",
    submit: "Create key",
    isReady: () => form.key !== "" && form.key !== folder,
    body: () => [
      field("Key", form, "key"),
      h("small", null, "Slashes in the name create folders."),
      h(
        "div",
        "field",
        h("span", null, "Value"),
        input.view(form.text, { rows: 8, oninput: ({ target }) => (form.text = target.value) }),
      ),
      form.text && input.warning(form.key, form.text),
    ],
    async action() {
      const { key, text } = form;
      const entry = await writeKey(page, {
        Key: key,
        Value: toBase64(encodeText(text)),
        Flags: "0",
        ModifyIndex: 0,
      }).catch((error) => {
        throw error instanceof ConflictError ? new Error("This key already exists. Choose another name.") : error;
      });
      navigate(page.href("kv", "", { key }));
      offerUndo(`Created ${baseName(key)}`, () => deleteKey(page, entry));
    },
  });
}

/** @param {Page} page @param {string} folder */
export async function openDeleteFolder(page, folder) {
  /** @type {number} */
  let count = (await page.get("internal/ui/keys", { prefix: folder, limit: 0 })).Total;
  const form = { typed: "" };
  openForm({
    title: `Delete ${folder}?`,
    submit: () => `Delete ${plural(count, "key")}`,
    isDestructive: true,
    isReady: () => form.typed.trim() === String(count),
    body: () => [
      h(
        "p",
        null,
        "The keys are downloaded first. To bring them back, undo the deletion in History, or run ",
        h("code", null, "consul kv import @FILE"),
        ".",
      ),
      field(`Type ${count} to delete ${plural(count, "key")}`, form, "typed", { inputmode: "numeric" }),
    ],
    async action() {
      const exported = await exportTree(page, folder);
      if (exported.count !== count) {
        count = exported.count;
        throw new Error(`The folder now has ${plural(count, "key")}. Nothing was deleted.`);
      }
      download(`${page.dc}-${folder}keys.json`, exported.json);
      await deleteTree(page, folder);
      clearUndo();
      navigate(page.href("kv", "", { key: folderOf(folder.slice(0, -1)) }));
      toast(`Deleted ${plural(count, "key")}`);
    },
  });
}
