/** A table of any length; of a long one, only the rows near the viewport are in the document. @import { Child, Handler } from "../lib/dom.js" */

import { find, h, phone } from "../lib/dom.js";

/** Up to this length all rows are drawn, so that the browser's own search finds them. */
const FULLY_DRAWN_MAX = 50;
const OVERSCAN_ROWS = 5;
/** In pixels: a letter of a wide bold font, what is beside the table, and what a long name leaves to other columns. */
const [CHARACTER_WIDTH, MARGINS_WIDTH, OTHER_COLUMNS_WIDTH] = [10, 232, 640];

/** The heights of the rows that were taller than usual, by the table's label and the row's key. @type {Map<string, Map<string, number>>} */
const tallRows = new Map();

/**
 * `slot` is the cell's place in the two-line row of a phone; cells without one are hidden there.
 * A column with `name` grows beyond its `width`, a percentage, with the longest name. Names that still don't fit wrap.
 * @template T @typedef {{ title: string, cell: (row: T) => Child, width?: string, name?: (row: T) => string,
 *   slot?: "icon" | "name" | "aside" | "detail" }} Column
 */

/**
 * Rows with `isGone` are struck out.
 * @template {object} T
 * @param {{ label: string, rows: T[], columns: Column<T>[], key: (row: T) => string }} table
 */
export function table({ label, rows, columns, key }) {
  const phoneHeight = columns.some((column) => column.slot === "detail") ? 56 : 44;
  const height = phone.matches ? phoneHeight : 36;
  const shown = find(`table[aria-label="${label}"] tbody`);
  const tall = measureRows(label, shown, height);
  const tops = new Float64Array(rows.length + 1);
  for (let index = 0; index < rows.length; index++)
    tops[index + 1] = tops[index] + ((tall.size && tall.get(key(rows[index]))) || height);
  /** Stands for the rows between two drawn ones. @param {number} next @param {number} previous */
  const spacer = (next, previous = -1) =>
    next > previous + 1 &&
    h("tr", {
      key: `before ${next}`,
      "aria-hidden": "true",
      style: { height: `${tops[next] - tops[previous + 1]}px` },
    });
  const drawn = drawnRows(shown, tops, height);
  const body = drawn.map((index, at) => {
    const row = rows[index];
    const attributes = {
      key: `row ${key(row)}`,
      class: "isGone" in row && "gone",
      "aria-rowindex": index + 2,
      "data-key": key(row),
      // On a phone, a row is a grid, which only a minimum lets grow.
      style: { height: phone.matches ? "" : `${height}px`, minHeight: `${height}px` },
    };
    return [
      spacer(index, drawn[at - 1]),
      h(
        "tr",
        attributes,
        columns.map(({ slot, cell, name }) =>
          h("td", { class: slot, "data-whole": slot === "name" || !!name }, cell(row)),
        ),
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
        columns.map((column) => h("th", { scope: "col", style: { width: widthOf(column, rows) } }, column.title)),
      ),
    ),
    h("tbody", { onclick: openRow }, body, spacer(rows.length, drawn.at(-1))),
  );
}

/** @template T @param {Column<T>} column @param {T[]} rows */
function widthOf({ width = "", name }, rows) {
  if (!name) return width;
  const needed = CHARACTER_WIDTH * rows.reduce((longest, row) => Math.max(longest, name(row).length + 2), 0);
  const total = innerWidth - MARGINS_WIDTH;
  return `${Math.max((Number.parseFloat(width) * total) / 100, Math.min(needed, total - OTHER_COLUMNS_WIDTH))}px`;
}

/** Notes the heights of the rows in the document, before spacers replace them. @param {string} label @param {Element | null} body @param {number} height the usual one */
function measureRows(label, body, height) {
  const tall = tallRows.get(label) ?? new Map();
  tallRows.set(label, tall);
  for (const row of body?.querySelectorAll("[data-virtual] [data-key]") ?? []) {
    const [key, measured] = [row.getAttribute("data-key"), row.getBoundingClientRect().height];
    if (measured > height) tall.set(key, measured);
    // A phone hides the list beside an opened key.
    else if (measured) tall.delete(key);
  }
  return tall;
}

/**
 * Returns the indexes near the viewport, and that of the focused row.
 * @param {Element | null} body @param {Float64Array} tops where each row begins, and the last one ends @param {number} height
 */
function drawnRows(body, tops, height) {
  const count = tops.length - 1;
  if (count <= FULLY_DRAWN_MAX) return [...Array(count).keys()];
  const length = Math.min(count, Math.ceil(innerHeight / height) + 2 * OVERSCAN_ROWS);
  const scrolled = -(body?.getBoundingClientRect().top ?? 0);
  const above = tops.findLastIndex((top) => top <= scrolled) - OVERSCAN_ROWS;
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
