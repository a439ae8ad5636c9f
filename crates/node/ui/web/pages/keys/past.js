/**
 * The past of a folder: its keys and values at a point, and its deleted keys.
 *
 * @import { Change, HistoryRecord } from "../../lib/history.js"
 * @import { Entry, Listing } from "../../lib/kv.js"
 * @import { Page } from "../../lib/page.js"
 * @typedef {{ path: string, isFolder: boolean, last: Change, count: number, earlier: number }} Row
 */

import { actions, button, download, loading, writeButton } from "../../components/controls.js";
import { table } from "../../components/table.js";
import { hasStatus, segment } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { Feed, refusalOf } from "../../lib/feed.js";
import { matcher, number, plural, size } from "../../lib/format.js";
import { isFullRestore, keysOf } from "../../lib/history.js";
import { baseName, childOf, withFoldersFirst } from "../../lib/kv.js";
import { requires } from "../../lib/permissions.js";
import { decodeText, fromBase64 } from "../../lib/value.js";
import { author, moment } from "../history/line.js";
import { refusalView } from "../history/refusal.js";
import { openRevertFolder, openRevertKey } from "../history/revert.js";
import { keyTitle, valueBlock } from "./panel.js";

const BRING_BACK = "Bring back";

/** Says why the past of a folder can't be read. @param {Page} page @param {unknown} error @param {(at: string) => void} choose */
export function pastRefusal(page, error, choose) {
  const { Reason, Candidates = [] } = refusalOf(error);
  const choices = Candidates.map((at) => button(`As of index ${at}`, () => choose(String(at))));
  const mayPass = Reason ? Reason === "gap" : !hasStatus(error, 403);
  return refusalView(page, error, actions(choices, mayPass && button("Retry", () => page.refresh())));
}

/** The keys of a folder and the selected one, as of a point. */
export class PastFolder {
  /** Null while loading. @type {Listing | null} */
  listing = null;
  /** @type {unknown} */
  error = null;
  /** Undefined until it is read. @type {Entry | null | undefined} */
  #entry;
  #loaded = { listing: "", key: "" };

  /** @param {Page} page @param {string} folder @param {string} at */
  constructor(page, folder, at) {
    this.page = page;
    this.folder = folder;
    this.at = at;
  }

  /** The past doesn't change, so only another query or key is read. @param {import("../../lib/api.js").Query} query @param {AbortSignal} signal */
  async load(query, signal, key = "") {
    const { page, at } = this;
    const listing = JSON.stringify(query);
    try {
      if (listing !== this.#loaded.listing) {
        const { data } = await page.read("internal/ui/keys", { ...query, at }, { signal });
        this.listing = await withFoldersFirst(page, data, { ...query, at }, signal);
        this.#loaded.listing = listing;
      }
      if (key && key !== this.#loaded.key) {
        this.#entry = (await page.read(`history/kv/${segment(key)}`, { at }, { signal })).data?.[0] ?? null;
        this.#loaded.key = key;
      }
      this.error = null;
    } catch (error) {
      signal.throwIfAborted();
      this.error = error;
    }
  }

  /** @param {string} key */
  panel(key) {
    const { page } = this;
    const entry = key === this.#loaded.key ? this.#entry : undefined;
    const bytes = fromBase64(entry?.Value ?? "");
    const name = baseName(key);
    return h(
      "section",
      { key, class: "panel stack", "aria-label": "Selected key" },
      h(
        "header",
        null,
        keyTitle(page, key),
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
        : h("p", "quiet", entry === null ? "This key didn't exist then." : !!this.error && "Its past can't be read."),
    );
  }
}

/** Returns a row for each key and subfolder, the last deletion first. @param {HistoryRecord[]} records @param {string} folder @param {string} filter @returns {Row[]} */
function findDeleted(records, folder, filter) {
  const matches = matcher(filter);
  const versions = Map.groupBy(records.flatMap(keysOf), (change) => change.Name);
  const deletions = Array.from(versions.values(), ([last]) => last)
    .filter(({ Action, Name }) => Action === "delete" && matches(Name.toLowerCase()))
    .sort((a, b) => b.Index - a.Index || (a.Name < b.Name ? -1 : 1));
  const children = Map.groupBy(deletions, ({ Name }) => (filter ? Name : childOf(folder, Name)));
  return Array.from(children, ([path, group]) => {
    const count = group.filter(({ Index }) => Index === group[0].Index).length;
    const isFolder = !filter && path !== folder && path.endsWith("/");
    return { path, isFolder, last: group[0], count, earlier: group.length - count };
  }).sort((a, b) => b.last.Index - a.last.Index || +b.isFolder - +a.isFolder);
}

/** The keys of a folder whose last recorded change is their deletion. */
export class DeletedKeys {
  /** @type {{ records?: HistoryRecord[], filter?: string, rows: Row[] }} */
  #found = { rows: [] };
  /** The folder and the write in which the loaded records end. @type {{ path: string, index: number, count?: number } | null} */
  #cut = null;

  /** @param {Page} page @param {(key: string, isFolder: boolean, query: Record<string, string>) => import("../../lib/dom.js").Child} link */
  constructor(page, link) {
    this.page = page;
    this.link = link;
    this.feed = new Feed(page, { isWhole: true, pageSize: Number.POSITIVE_INFINITY, loaded: () => this.#countCut() });
  }

  /** The loaded part of history may end within the deletion of a folder, whose keys only the servers can count. */
  async #countCut() {
    const { list, query } = this.feed;
    const last = list?.hasOlder ? list.records.at(-1)?.changes.at(-1) : undefined;
    if (!last) {
      this.#cut = null;
      return;
    }
    const path = childOf(String(query?.prefix), last.Name);
    if (this.#cut?.path === path && this.#cut.index === last.Index && this.#cut.count) return;
    this.#cut = { path, index: last.Index, count: 0 };
    const cut = this.#cut;
    cut.count = (await this.page.get(`history/count/${last.Index}`, { prefix: path }).catch(() => null))?.Deleted;
  }

  /** Says how many keys of a folder its last deletion has removed, and how many earlier ones have. @param {Row} row */
  #describe({ path, last, count, earlier }) {
    const cut = this.#cut?.path === path && this.#cut.index === last.Index ? this.#cut : null;
    const keys = cut && !cut.count ? `more than ${plural(count - 1, "key")}` : plural(cut?.count ?? count, "key");
    return earlier ? `${keys}, and ${this.feed.list?.hasOlder ? "at least " : ""}${number(earlier)} earlier` : keys;
  }

  /** @param {string} folder @param {string} filter @param {{ isNarrow: boolean, isEmpty: boolean }} listing */
  view(folder, filter, { isNarrow, isEmpty }) {
    const { page, feed } = this;
    const { list, error } = feed;
    if (!list) return h("div", "deleted", error ? refusalView(page, error) : loading());
    if (this.#found.records !== list.records || this.#found.filter !== filter)
      this.#found = { records: list.records, filter, rows: findDeleted(list.records, folder, filter) };
    const { rows } = this.#found;
    const columns = this.#columns();
    return h(
      "section",
      { class: "deleted", "aria-label": "Deleted keys" },
      h(
        "header",
        "heading",
        h("h2", null, rows.length ? "Deleted" : "No deleted keys"),
        h("small", null, list.hasOlder ? "in the newest part of history" : "as far as history reaches back"),
        list.gaps.length > 0 && h("small", "warning", "History has gaps, so keys may be missing here."),
        list.records.some(isFullRestore) &&
          h("small", "warning", "A snapshot was restored. Keys that the restore has removed are not listed."),
        actions(
          list.hasOlder &&
            button("Look further back", () => feed.showOlder(), { "aria-busy": feed.wantsOlder && "true" }),
          rows.length > 0 &&
            folder &&
            isEmpty &&
            !filter &&
            !isNarrow &&
            writeButton(
              page,
              "Bring back folder…",
              () => openRevertFolder(page, folder, rows[0].last.Index - 1, BRING_BACK),
              requires(page, "key", folder, "write-prefix"),
            ),
        ),
      ),
      rows.length > 0 &&
        table({ label: "Deleted", rows, columns: isNarrow ? columns.slice(0, 1) : columns, key: (row) => row.path }),
    );
  }

  /** @returns {import("../../components/table.js").Column<Row>[]} */
  #columns() {
    const { page } = this;
    const bringBack = (/** @type {Row} */ { path, isFolder, last }) =>
      (isFolder ? openRevertFolder : openRevertKey)(page, path, last.Index - 1, BRING_BACK);
    return [
      {
        title: "Name",
        slot: "name",
        cell: (row) => [
          this.link(row.path, row.isFolder, row.isFolder ? {} : { tab: "history" }),
          row.isFolder && h("small", null, this.#describe(row)),
        ],
      },
      { title: "Deleted", width: "40%", slot: "detail", cell: ({ last }) => [moment(last.Time), " by ", author(last)] },
      {
        title: "Action",
        width: "140px",
        slot: "aside",
        cell: (row) => writeButton(page, `${BRING_BACK}…`, () => bringBack(row)),
      },
    ];
  }
}
