/**
 * Unsaved edits. They are kept for the tab, so they survive navigation and a reload.
 * @typedef {{ dc: string, base: import("../../lib/kv.js").Entry, text: string }} Draft
 */

import { tabStorage } from "../../lib/storage.js";

/** @returns {Draft[]} */
const allDrafts = () => JSON.parse(tabStorage.get("drafts") || "[]");

/** @param {string} dc */
export const draftKeys = (dc) =>
  allDrafts()
    .filter((draft) => draft.dc === dc)
    .map((draft) => draft.base.Key);

/** @param {string} dc @param {string} key */
export const findDraft = (dc, key) => allDrafts().find((draft) => draft.dc === dc && draft.base.Key === key);

/** Stores a draft, or removes it if the text is null. @param {string} dc @param {Draft["base"]} base @param {string | null} text */
export function storeDraft(dc, base, text) {
  const others = allDrafts().filter((draft) => draft.dc !== dc || draft.base.Key !== base.Key);
  tabStorage.set("drafts", JSON.stringify(text === null ? others : [...others, { dc, base, text }]));
}

addEventListener("beforeunload", (event) => {
  if (allDrafts().length) event.preventDefault();
});
