/** @import { Status } from "../lib/health.js" */

import { find, h, redraw } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { rank } from "../lib/health.js";
import { button } from "./controls.js";

/**
 * Keeps the rows of a list in place while the pointer or the focus is on it. Their content is still updated.
 * @template {{ key: string, status: Status }} T
 */
export class StableList {
  /** @type {T[]} */
  #shown = [];
  #filter = "";

  /**
   * @param {T[]} rows @param {(rows: (T & { isGone?: boolean })[]) => import("../lib/dom.js").Child} draw
   * @param {string} filter a change of it releases the rows
   */
  view(rows, draw, filter = "") {
    const isHeld = this.#shown.length && filter === this.#filter && find(".stable:is(:hover, :focus-within)");
    if (!isHeld) this.#shown = rows;
    this.#filter = filter;
    const isCurrent = rows.length === this.#shown.length && rows.every((row, at) => row.key === this.#shown[at].key);
    if (isCurrent) this.#shown = rows;
    const show = () => {
      this.#shown = rows;
    };
    return [
      h("div", { class: "stable", onpointerleave: redraw }, draw(isCurrent ? rows : this.#inOldOrder(rows))),
      h(
        "div",
        { class: "pending", role: "status" },
        !isCurrent && button(`${this.#describe(rows)}. Show`, show, { class: "primary" }),
      ),
    ];
  }

  /** @param {T[]} rows */
  #inOldOrder(rows) {
    const latest = new Map(rows.map((row) => [row.key, row]));
    return this.#shown.map((row) => latest.get(row.key) ?? { ...row, isGone: true });
  }

  /** @param {T[]} rows */
  #describe(rows) {
    const before = new Map(this.#shown.map((row) => [row.key, row.status]));
    const worse = rows.filter((row) => rank(row.status) < rank(before.get(row.key) ?? "passing")).length;
    return worse ? plural(worse, "new problem") : "The list has changed";
  }
}
