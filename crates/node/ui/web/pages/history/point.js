/** The dialog that asks for a moment of the past. */

import { field } from "../../components/controls.js";
import { openForm } from "../../components/dialog.js";
import { h } from "../../lib/dom.js";
import { localTime, parsePoint } from "../../lib/history.js";

const SUGGESTED_AGE_MS = 600_000;

/** @param {string} title @param {string | undefined} current @param {(point: string) => void} choose */
export function openPoint(title, current, choose) {
  const isIndex = /^\d+$/.test(current ?? "");
  const form = {
    text: isIndex ? String(current) : localTime(Date.parse(current ?? "") || Date.now() - SUGGESTED_AGE_MS),
  };
  openForm({
    title,
    submit: "Show",
    body: () => [
      field("Time or index", form, "text"),
      h("small", null, "A local time such as 09:14, an age such as 10m or 7d, or an index."),
    ],
    action() {
      const point = parsePoint(form.text);
      if (!point) throw new Error(`Write a time as ${localTime(Date.now())}, an age as 10m, or an index as 4711.`);
      choose(point);
    },
  });
}
