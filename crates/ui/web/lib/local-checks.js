/**
 * The checks of the agent that serves the console. An agent delays a new output while the status stays the same, so
 * for some minutes the catalog has none for a check that has failed from its start.
 *
 * @import { Check } from "./health.js"
 * @import { Page } from "./page.js"
 */

import { identity } from "./identity.js";

/** @type {WeakMap<Page, { checks: Record<string, Check>, isNeeded: boolean }>} */
const states = new WeakMap();

/** Returns the output that the agent has for its own check, and polls while a view asks for it. @param {Page} page @param {Check} check */
export function localOutput(page, check) {
  if (identity.node !== check.Node || identity.dc !== page.dc) return "";
  const state = states.get(page) ?? { checks: {}, isNeeded: true };
  state.isNeeded = true;
  if (!states.has(page)) {
    states.set(page, state);
    page.poll(async () => {
      state.checks = state.isNeeded ? await page.get("agent/checks").catch(() => state.checks) : {};
      state.isNeeded = false;
    });
  }
  const local = state.checks[check.CheckID];
  return local?.Status === check.Status ? local.Output : "";
}
