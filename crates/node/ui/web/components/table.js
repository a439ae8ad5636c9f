/** A table of any length; of a long one, only the rows near the viewport are in the document. @import { Child, Handler } from "../lib/dom.js" */

import { find, h, phone } from "../lib/dom.js";

/** Up to this length all rows are drawn, so that the browser's own search finds them. */
const FULLY_DRAWN_MAX = 50;
const OVERSCAN_ROWS = 5;

/**
 * `slot` is the cell's place in the two-line row of a phone; cells without one are hidden there.
 * @template T @typedef {{ title: string, cell: (row: T) => Child, width?: string, slot?: "icon" | "name" | "aside" | "detail" }} Column
 */

/**
 * Rows with `isGone` are struck out.
 * @template {object} T
 * @param {{ label: string, rows: T[], columns: Column<T>[], key: (row: T) => string }} table
 */
export function table({ label, rows, columns, key }) {
  const phoneHeight = columns.some((column) => column.slot === "detail") ? 56 : 44;
  const height = phone.matches ? phoneHeight : 36;
  /** @param {number} count @param {string} place */
  const spacer = (count, place) =>
    count > 0 && h("tr", { key: place, "aria-hidden": "true", style: { height: `${count * height}px` } });
  const drawn = drawnRows(label, rows.length, height);
  const body = drawn.map((index, at) => {
    const row = rows[index];
    const attributes = {
      key: `row ${key(row)}`,
      class: "isGone" in row && "gone",
      "aria-rowindex": index + 2,
      style: { height: `${height}px` },
    };
    return [
      spacer(index - (drawn[at - 1] ?? -1) - 1, `before ${index}`),
      h(
        "tr",
        attributes,
        columns.map(({ slot, cell }) => h("td", slot, cell(row))),
      ),
    ];
  });
  return h(
    "table",
    {
      class: "list",
      key: label,
      "aria-label": label,
      "aria-rowcount": rows.length + 1,
      "data-virtual": rows.length > FULLY_DRAWN_MAX,
    },
    h(
      "thead",
      null,
      h(
        "tr",
        null,
        columns.map(({ title, width }) => h("th", { scope: "col", style: { width } }, title)),
      ),
    ),
    h("tbody", { onclick: openRow }, body, spacer(rows.length - (drawn.at(-1) ?? -1) - 1, "end")),
  );
}

/** Returns the indexes near the viewport, and that of the focused row. @param {string} label @param {number} count @param {number} height */
function drawnRows(label, count, height) {
  if (count <= FULLY_DRAWN_MAX) return [...Array(count).keys()];
  const body = find(`table[aria-label="${label}"] tbody`);
  const length = Math.min(count, Math.ceil(innerHeight / height) + 2 * OVERSCAN_ROWS);
  const above = Math.floor(-(body?.getBoundingClientRect().top ?? 0) / height) - OVERSCAN_ROWS;
  const first = Math.max(0, Math.min(above, count - length));
  const indexes = Array.from({ length }, (_, at) => first + at);
  const focused = Number(body?.querySelector("tr:focus-within")?.ariaRowIndex) - 2;
  if (focused < count && !indexes.includes(focused)) indexes.push(focused);
  return indexes.sort((a, b) => a - b);
}

/** Makes the whole row a click target, unless text is being selected. @type {Handler} */
function openRow({ target }) {
  if (target.closest("a, button") || getSelection()?.toString()) return;
  /** @type {HTMLElement | null} */ (target.closest("tr")?.querySelector("[data-row]"))?.click();
}
