/**
 * A folder as it was at a point, and the value of one of its keys.
 *
 * @import { Entry, KeySummary } from "../../lib/kv.js"
 * @import { Page } from "../../lib/page.js"
 */

import { actions, button, download, emptyState, loading, writeButton } from "../../components/controls.js";
import { segment } from "../../lib/api.js";
import { h, redraw } from "../../lib/dom.js";
import { refusalOf } from "../../lib/feed.js";
import { matcher, size } from "../../lib/format.js";
import { baseName, childOf } from "../../lib/kv.js";
import { decodeText, fromBase64 } from "../../lib/value.js";
import { refusalView } from "../history/refusal.js";
import { openRevertKey } from "../history/revert.js";
import { valueBlock } from "./panel.js";

export class PastFolder {
  /** Null while loading. @type {Map<string, Entry> | null} */
  entries = null;
  /** @type {unknown} */
  error = null;
  /** @type {{ filter?: string, rows: KeySummary[] }} */
  #listed = { rows: [] };

  /** The past doesn't change, so it is read once. @param {Page} page @param {string} folder @param {string} at */
  constructor(page, folder, at) {
    this.page = page;
    this.folder = folder;
    this.at = at;
    this.#load();
  }

  async #load() {
    try {
      /** @type {Entry[] | null} */
      const all = await this.page.get(`history/kv/${segment(this.folder)}`, { at: this.at, recurse: "" });
      [this.entries, this.error] = [new Map(all?.map((entry) => [entry.Key, entry])), null];
    } catch (error) {
      this.error = error;
    }
    redraw();
  }

  /** Returns the folder's entries, or all matching keys below it. @param {string} filter */
  #rows(filter) {
    const matches = matcher(filter);
    const rows = new Map();
    for (const { Key, Value, ModifyIndex } of this.entries?.values() ?? []) {
      const path = filter ? Key : childOf(this.folder, Key);
      const Folder = !filter && path !== this.folder && path.endsWith("/");
      if (matches(Key.toLowerCase()))
        rows.set(path, { Key: path, Folder, ModifyIndex, Size: atob(Value ?? "").length });
    }
    return [...rows.values()].sort((a, b) => +!a.Folder - +!b.Folder);
  }

  /** @param {string} filter @param {(rows: KeySummary[]) => import("../../lib/dom.js").Child} draw @param {(at: string) => void} choose */
  list(filter, draw, choose) {
    if (this.error) {
      const { Reason, Candidates = [] } = refusalOf(this.error);
      const choices = Candidates.map((at) => button(`As of index ${at}`, () => choose(String(at))));
      const mayPass = !Reason || Reason === "gap";
      return refusalView(this.page, this.error, actions(choices, mayPass && button("Retry", () => this.#load())));
    }
    if (!this.entries) return loading();
    if (this.#listed.filter !== filter) this.#listed = { filter, rows: this.#rows(filter) };
    const { rows } = this.#listed;
    return rows.length ? draw(rows) : emptyState(`This folder had no ${filter && "matching "}keys then`);
  }

  /** @param {string} key */
  panel(key) {
    const { page } = this;
    const entry = this.entries?.get(key);
    const bytes = fromBase64(entry?.Value ?? "");
    const name = baseName(key);
    return h(
      "section",
      { key, class: "panel stack", "aria-label": "Selected key" },
      h(
        "header",
        null,
        h("h2", { title: key }, name),
        entry &&
          actions(
            writeButton(page, "Revert to this value…", () => openRevertKey(page, key, this.at), { class: "primary" }),
            button("Download", () => download(name, bytes)),
          ),
      ),
      entry
        ? [
            valueBlock(bytes, decodeText(bytes)),
            h("small", null, `${size(bytes.length)} · Modified at index ${entry.ModifyIndex} · Flags ${entry.Flags}`),
          ]
        : h("p", "quiet", this.entries ? "This key didn't exist then." : !!this.error && "Its past can't be read."),
    );
  }
}
