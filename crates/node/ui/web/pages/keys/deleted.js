/**
 * The keys of a folder whose last recorded change is their deletion.
 *
 * @import { Change, HistoryRecord } from "../../lib/history.js"
 * @import { Page } from "../../lib/page.js"
 * @typedef {{ path: string, isFolder: boolean, last: Change, count: number, earlier: number }} Row
 */

import { actions, button, loading, writeButton } from "../../components/controls.js";
import { table } from "../../components/table.js";
import { h } from "../../lib/dom.js";
import { Feed } from "../../lib/feed.js";
import { matcher, number, plural } from "../../lib/format.js";
import { isFullRestore, keysOf } from "../../lib/history.js";
import { childOf } from "../../lib/kv.js";
import { requires } from "../../lib/permissions.js";
import { author, moment } from "../history/line.js";
import { refusalView } from "../history/refusal.js";
import { openRevertFolder, openRevertKey } from "../history/revert.js";

const BRING_BACK = "Bring back";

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

export class DeletedKeys {
  /** @type {{ records?: HistoryRecord[], filter?: string, rows: Row[] }} */
  #found = { rows: [] };

  /** @param {Page} page @param {(key: string, isFolder: boolean, query: Record<string, string>) => import("../../lib/dom.js").Child} link */
  constructor(page, link) {
    this.page = page;
    this.link = link;
    this.feed = new Feed(page, { isWhole: true, pageSize: Number.POSITIVE_INFINITY });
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
        cell: ({ path, isFolder, count, earlier }) => [
          this.link(path, isFolder, isFolder ? {} : { tab: "history" }),
          isFolder && h("small", null, plural(count, "key"), earlier > 0 && `, and ${number(earlier)} earlier`),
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
