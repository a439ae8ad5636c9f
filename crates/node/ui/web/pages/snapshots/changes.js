/** Shows what a restore would change. @import { Changes } from "./archive.js" */

import { codeBlock } from "../../components/controls.js";
import { h } from "../../lib/dom.js";
import { number } from "../../lib/format.js";

const NAMES_MAX = 200;
const SIGNS = /** @type {const} */ ([
  ["Removed", "-"],
  ["Changed", "~"],
  ["Added", "+"],
]);

/** @param {Changes[]} all @param {Set<string>} [agents] the nodes whose agent is running */
export function changesView(all, agents) {
  if (!all.length) return h("p", null, h("b", null, "No differences"));
  const row = (/** @type {Changes} */ it) =>
    h(
      "tr",
      null,
      h("th", { scope: "row" }, it.kind),
      [it.AddedCount, it.ChangedCount, it.RemovedCount, it.SameCount].map((count) =>
        h("td", null, count ? number(count) : "–"),
      ),
    );
  return [
    h("p", null, "Restoring this snapshot will change:"),
    h(
      "table",
      { class: "changes", "aria-label": "Changes" },
      h(
        "thead",
        null,
        h(
          "tr",
          null,
          ["Kind", "Added", "Changed", "Removed", "Unchanged"].map((title) => h("th", { scope: "col" }, title)),
        ),
      ),
      h("tbody", null, all.map(row)),
    ),
    codeBlock(
      all.map((changes) => names(changes, agents)),
      "diff",
    ),
  ];
}

/** @param {Changes} changes @param {Set<string>} [agents] */
function names(changes, agents) {
  const lines = SIGNS.map(([change, sign]) => {
    const listed = changes[change].slice(0, NAMES_MAX);
    const unlisted = changes[`${change}Count`] - listed.length;
    const isSynced = change === "Removed" && ["Nodes", "Services", "Checks"].includes(changes.kind);
    return [
      listed.map((name) =>
        h(
          "span",
          change.toLowerCase(),
          `${sign} ${name}`,
          isSynced && agents?.has(name.split("/")[0]) && h("i", "quiet", "  comes back by itself"),
          "\n",
        ),
      ),
      unlisted > 0 && h("span", "skipped", `${sign} and ${number(unlisted)} more\n`),
    ];
  });
  return [h("span", "skipped", `${changes.kind}\n`), lines];
}
