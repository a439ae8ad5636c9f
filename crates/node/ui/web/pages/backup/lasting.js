/**
 * Which changes of a restore won't last. An agent owns its node's services and checks, and writes them again within
 * seconds. The leader removes the node of an agent that isn't a member.
 *
 * @import { Page } from "../../lib/page.js"
 * @typedef {"create" | "update" | "delete"} Action
 * @typedef {(name: string, action: Action) => string | undefined} Fate says what undoes the change of a catalog's object
 */

import { h } from "../../lib/dom.js";
import { plural } from "../../lib/format.js";

export const OWNERSHIP = "An agent owns the services and checks of its node, so register or deregister them there.";
const AGENT_CHECK = "serfhealth";
const UNDONE = {
  create: "its agent removes it again",
  update: "its agent changes it back",
  delete: "comes back by itself",
};

/** Returns whether the agent of each node that has one is running, by the node's name in lower case. @param {Page} page */
export async function readAgents(page) {
  /** @type {import("../../lib/health.js").Check[]} */
  const checks = await page.get("health/state/any", { filter: 'CheckID == "serfHealth"' });
  return new Map(checks.map(({ Node, Status }) => [Node.toLowerCase(), Status === "passing"]));
}

/** @param {Map<string, boolean>} agents @param {string[]} createdChecks as `node/id` @returns {Fate} */
export function fateOf(agents, createdChecks) {
  const created = new Set(createdChecks.map((name) => name.toLowerCase()));
  return (name, action) => {
    const node = name.split("/")[0].toLowerCase();
    if (agents.has(node)) return UNDONE[action] + (agents.get(node) ? "" : " when the agent returns");
    return created.has(`${node}/${AGENT_CHECK}`) ? "removed again, unless its agent joins" : undefined;
  };
}

/** The end of a line of a preview. @param {string | undefined} fate */
export const fateNote = (fate) => fate && h("i", "quiet", `  ${fate}`);

/** Counts the keys that a restore leaves to their holders. @param {number} [count] */
export function heldKeysNote(count) {
  if (!count) return null;
  return h("p", null, `${plural(count, "held key stays", "held keys stay")} with the living sessions.`);
}
