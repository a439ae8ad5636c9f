/**
 * A list with a search box and a filter by status, worst first.
 * @typedef {{ key: string, status: import("../lib/health.js").Status, isOutage?: boolean, isPlanned?: boolean,
 *   searchText: string }} StatusRow
 */

import { h } from "../lib/dom.js";
import { matcher, number } from "../lib/format.js";
import { STATUSES } from "../lib/health.js";
import { noMatches, searchBox } from "./controls.js";
import { StableList } from "./stable-list.js";
import { rowBadge } from "./status.js";

/** @type {import("./table.js").Column<Pick<StatusRow, "status" | "isOutage">>} */
export const STATUS_COLUMN = { title: "Status", width: "136px", slot: "icon", cell: rowBadge };

/**
 * @template {StatusRow} T
 * @param {import("../lib/page.js").Page} page
 * @param {{ things: string, placeholder: string, statuses?: Record<string, string> }} labels
 * @param {(rows: (T & { isGone?: boolean })[]) => import("../lib/dom.js").Child} draw
 */
export function statusList(page, { things, placeholder, statuses }, draw) {
  /** @type {StableList<T>} */
  const list = new StableList();
  return (/** @type {T[]} */ all) => {
    const { filter, status: chosen } = page.route.query;
    const matches = matcher(filter);
    const groups = Map.groupBy(filter ? all.filter((row) => matches(row.searchText)) : all, (row) => row.status);
    const rows = STATUSES.flatMap((status) => (!chosen || chosen === status ? (groups.get(status) ?? []) : []));
    const toggles = STATUSES.map((status) => {
      const count = groups.get(status)?.length ?? 0;
      const onclick = () => page.setQuery({ status: chosen === status ? "" : status });
      return (
        (count > 0 || status !== "maintenance" || chosen === status) &&
        h(
          "button",
          { key: status, class: count ? null : "zero", "aria-pressed": String(chosen === status), onclick },
          rowBadge({ status, isPlanned: groups.get(status)?.every((row) => row.isPlanned), label: statuses?.[status] }),
          number(count),
        )
      );
    });
    return [
      h("div", "toolbar", searchBox(page, placeholder), h("div", "toggles", toggles)),
      list.view(rows, (shown) => (shown.length ? draw(shown) : noMatches(page, things)), `${chosen} ${filter}`),
    ];
  };
}
