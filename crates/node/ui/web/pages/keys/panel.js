/**
 * The selected key: its value and the actions on it. Every write and every undo is a check-and-set.
 *
 * @import { ChangeTime } from "../../lib/health.js"
 * @import { Entry } from "../../lib/kv.js"
 */

import {
  actions,
  button,
  codeBlock,
  copy,
  download,
  fileButton,
  loading,
  notFound,
  notice,
  writeButton,
} from "../../components/controls.js";
import { confirmAction, openForm } from "../../components/dialog.js";
import { diffBlock } from "../../components/diff.js";
import { denied } from "../../components/sign-in.js";
import { clearUndo, offerUndo } from "../../components/toast.js";
import { h } from "../../lib/dom.js";
import { ago, clock, size, visibleName } from "../../lib/format.js";
import { baseName, checkSize, deleteKey, folderOf, readKey, writeKey } from "../../lib/kv.js";
import { requires } from "../../lib/permissions.js";
import { navigate } from "../../lib/router.js";
import { addRoles, lockWarning, ROLES } from "../../lib/semaphores.js";
import { decodeText, fromBase64, HEX_BYTES_MAX, hexDump, lineEndings, toBase64 } from "../../lib/value.js";
import { findDraft } from "./drafts.js";
import { Editor } from "./editor.js";

/** @param {ChangeTime} [change] */
export function modifiedAt(change) {
  if (!change) return null;
  const elapsed = Date.now() - Date.parse(change.Time) < 60_000 ? "just now" : ago(change.Time);
  return h("time", { title: change.Time }, change.Exact ? elapsed : `before ${clock(change.Time)}`);
}

/** @param {Uint8Array} bytes @param {ReturnType<typeof decodeText>} decoded */
export const valueBlock = (bytes, decoded) =>
  decoded === null ? codeBlock(hexDump(bytes), "hex") : codeBlock(decoded || h("i", "quiet", "Empty value"));

/** The heading of the page names the folder of the list, so a key from a search has its whole path. @param {import("../../lib/page.js").Page} page @param {string} key */
export const keyTitle = (page, key) => h("h2", { title: key }, visibleName(page.route.query.in ? key : baseName(key)));

export class KeyPanel {
  /** Undefined while loading, null if the key doesn't exist. @type {Entry | null | undefined} */
  entry;
  bytes = new Uint8Array();
  /** Null for a binary value. @type {ReturnType<typeof decodeText>} */
  decoded = null;
  /** @type {ChangeTime | undefined} */
  modified;
  /** @type {import("../locks.js").Session | undefined} */
  holder;
  /** @type {import("../../lib/semaphores.js").LockedKey["role"]} */
  role;
  /** @type {Editor | null} */
  editor = null;
  /** Counts own writes, so that a read which overlaps one is dropped. */
  #writes = 0;

  /** @param {import("../../lib/page.js").Page} page @param {string} key */
  constructor(page, key) {
    this.page = page;
    this.key = key;
    this.name = visibleName(baseName(key));
  }

  async load() {
    const { page, key } = this;
    const writes = this.#writes;
    const [entry, { Keys }] = await Promise.all([
      readKey(page, key),
      page.get("internal/ui/keys", { prefix: key, limit: 1 }),
    ]);
    this.holder = entry?.Session ? (await page.get(`session/info/${entry.Session}`))?.[0] : undefined;
    await addRoles(page, Keys);
    this.role = Keys[0]?.role;
    this.modified = Keys[0]?.Modified;
    if (writes !== this.#writes) return;
    this.#show(entry);
    this.editor?.noticeStored();
  }

  /** @param {Entry | null} entry */
  #show(entry) {
    if (!this.entry || entry?.Value !== this.entry.Value) {
      this.bytes = fromBase64(entry?.Value ?? "");
      this.decoded = decodeText(this.bytes);
    }
    this.entry = entry;
  }

  /** Replaces the value of the version that the user saw. @param {Entry} seen index 0 creates the key @param {Uint8Array} bytes */
  async save(seen, bytes) {
    const written = await writeKey(this.page, { ...seen, Value: toBase64(bytes) });
    this.#writes++;
    this.modified = undefined;
    this.#show(written);
    offerUndo(`Saved ${this.name}`, () =>
      seen.ModifyIndex
        ? writeKey(this.page, { ...seen, ModifyIndex: written.ModifyIndex })
        : deleteKey(this.page, written),
    );
  }

  /** Runs a write, after a confirmation if the key is locked. @param {string} verb @param {() => Promise<void>} write */
  guardLock(verb, write) {
    const warning = lockWarning(this.entry);
    return warning ? confirmAction(`${verb} locked key`, warning, write) : write();
  }

  /** @param {Entry} entry */
  async #delete(entry) {
    await deleteKey(this.page, entry);
    if (!this.page.signal.aborted) navigate(this.#folderHref());
    offerUndo(`Deleted ${this.name}`, () => writeKey(this.page, { ...entry, ModifyIndex: 0 }));
  }

  /** @param {Entry} entry @param {File} file */
  async #upload(entry, file) {
    checkSize(file.size);
    const [before, oldSize] = [this.decoded, size(this.bytes.length)];
    const bytes = new Uint8Array(await file.arrayBuffer());
    const after = decodeText(bytes);
    openForm({
      title: `Replace the value of ${this.name}?`,
      submit: "Replace value",
      body: () => [
        h("p", null, `${file.name} (${size(bytes.length)}) replaces the current value (${oldSize}).`),
        before !== null && after !== null ? diffBlock(before, after) : codeBlock(hexDump(bytes), "hex"),
        lockWarning(entry) && notice("warning", lockWarning(entry)),
      ],
      action: () => this.save(entry, bytes),
    });
  }

  #folderHref() {
    return this.page.href("kv", "", { key: folderOf(this.key) });
  }

  /** @param {import("../history/tab.js").HistoryTab} history */
  view(history) {
    const draft = !this.editor && findDraft(this.page.dc, this.key);
    if (draft) {
      this.editor = new Editor(this, draft.base, draft.text);
      this.editor.noticeStored();
    }
    const { page, entry, editor, holder } = this;
    return h(
      "section",
      { key: this.key, class: "panel stack", "aria-label": "Selected key" },
      h("header", null, keyTitle(page, this.key), entry && !editor && !history.isChosen && this.#actions(entry)),
      history.links("Value"),
      entry?.Session &&
        notice(
          "warning",
          h(
            "span",
            null,
            this.role ? ROLES[this.role][1] : "Locked by ",
            h("a", { href: page.href("locks", entry.Session) }, holder?.Name || "a session"),
            holder && [" on ", page.link("nodes", holder.Node)],
          ),
        ),
      history.view({ kind: "kv", name: this.key }) ??
        (entry === undefined ? loading() : (editor?.view() ?? this.#value(entry))),
    );
  }

  /** @param {Entry} entry */
  #actions(entry) {
    const { decoded, name } = this;
    const access = requires(this.page, "key", this.key);
    const edit = () => {
      clearUndo();
      this.editor = new Editor(this, entry);
    };
    return actions(
      decoded !== null && [
        button("Edit", edit, { class: "primary", hint: "e", ...access }),
        button("Copy", () => copy(decoded, `the value of ${name}`)),
      ],
      button("Download", () => download(baseName(this.key), this.bytes)),
      fileButton("Upload…", (file) => this.#upload(entry, file), access),
      writeButton(this.page, "Delete", () => this.guardLock("Delete", () => this.#delete(entry)), {
        class: "danger",
        ...access,
      }),
    );
  }

  /** @param {Entry | null} entry */
  #value(entry) {
    if (!entry) {
      // The servers answer for a hidden key as for a missing one.
      const { title } = requires(this.page, "key", this.key, "read");
      return title ? denied(title) : notFound("Back to the folder", this.#folderHref());
    }
    const { bytes, decoded, modified } = this;
    const endings = lineEndings(decoded ?? "");
    const textKind = endings === "LF" ? "Text" : `Text, ${endings} line endings`;
    const binaryKind = `Binary, ${bytes.length > HEX_BYTES_MAX ? `first ${size(HEX_BYTES_MAX)} ` : ""}shown as hex`;
    return [
      valueBlock(bytes, decoded),
      h(
        "small",
        null,
        `${size(bytes.length)} · ${decoded === null ? binaryKind : textKind} · Modified `,
        modified && [modifiedAt(modified), ", "],
        `at index ${entry.ModifyIndex} · Flags ${entry.Flags}`,
      ),
    ];
  }
}
