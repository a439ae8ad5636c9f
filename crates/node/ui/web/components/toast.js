/** Short messages at the bottom of the window. They never contain a value or a secret. */

import { messageOf } from "../lib/api.js";
import { h, redraw } from "../lib/dom.js";

const VISIBLE_MS = 4000;

/** @type {{ text: string, isError: boolean } | null} */
let message = null;
/** @type {{ text: string, action: () => Promise<unknown> } | null} */
let undo = null;
let timer = 0;

/** Errors stay until they are dismissed. @param {string} text */
export function toast(text, isError = false) {
  message = text ? { text, isError } : null;
  clearTimeout(timer);
  if (text && !isError) timer = window.setTimeout(() => toast(""), VISIBLE_MS);
  redraw();
}

/** @param {unknown} error */
export const toastError = (error) => toast(messageOf(error), true);

/** Shows a message with Undo, until the next edit or page. @param {string} text @param {() => Promise<unknown>} action */
export function offerUndo(text, action) {
  undo = { text, action };
  toast("");
}

export function clearUndo() {
  undo = null;
  if (message?.isError) message = null;
}

async function runUndo() {
  await undo?.action();
  clearUndo();
  toast("Change undone");
}

/** @param {() => void} onclick */
const dismiss = (onclick) => h("button", { class: "dismiss", "aria-label": "Dismiss", onclick }, "×");

export const toasts = () => [
  message &&
    h(
      "p",
      message.isError ? "toast error" : "toast",
      h("span", null, message.text),
      message.isError && dismiss(() => toast("")),
    ),
  undo &&
    h(
      "p",
      { class: "toast", key: "undo" },
      h("span", null, undo.text),
      h("button", { onclick: runUndo }, "Undo"),
      dismiss(clearUndo),
    ),
];
