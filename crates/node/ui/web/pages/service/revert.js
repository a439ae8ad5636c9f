/**
 * Returns an instance to an earlier definition. Servers don't undo the rows of agents, so the console registers it again.
 *
 * @import { CatalogNode, Instance } from "../../lib/health.js"
 * @import { Change } from "../../lib/history.js"
 * @import { Page } from "../../lib/page.js"
 */

import { notice, writeButton } from "../../components/controls.js";
import { openForm } from "../../components/dialog.js";
import { toast } from "../../components/toast.js";
import { segment } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { requires } from "../../lib/permissions.js";
import { difference } from "../history/difference.js";

/** Returns the button for a record, or says why it has none. @param {Page} page @param {Change[]} changes @param {{ node: CatalogNode, instance: Instance }[]} registered */
export function revertControl(page, changes, registered) {
  const instances = changes.filter(({ Kind }) => Kind === "service");
  const why = (/** @type {string} */ text) => h("small", null, `No revert: ${text}`);
  if (!instances.length) return changes.length > 0 && why("checks report their own status.");
  if (instances.length > 1) return why("this changed several instances.");
  const [{ Name, Action, Before }] = instances;
  const row = registered.find(({ node, instance }) => `${node.Node}/${instance.ID}`.toLowerCase() === Name);
  if (Action === "create") return why("deregister a new instance at its agent.");
  if (!row) return why("the instance would return without its checks. Register it at its agent.");
  if (!Before) return why("the earlier definition is withheld.");
  const open = () => openRevert(page, row.node, Before);
  return writeButton(page, "Revert…", open, requires(page, "service", Before.Service));
}

/** @param {Page} page @param {CatalogNode} node @param {Instance} earlier */
async function openRevert(page, { Node, Address, Checks }, earlier) {
  const read = async () =>
    (await page.get(`catalog/node/${segment(Node)}`, { stale: undefined }))?.Services[earlier.ID];
  const current = await read();
  if (!current) throw new Error("The instance has been deregistered.");
  const changes = difference({ Kind: "service", Name: earlier.ID, Before: current, After: earlier });
  const hasAgent = Checks.some(({ CheckID }) => CheckID === "serfHealth");
  openForm({
    title: `Revert ${earlier.ID} on ${Node}?`,
    submit: "Revert",
    isDestructive: true,
    body: () => [
      h("p", null, "This writes the earlier definition to the catalog. The instance's checks stay as they are."),
      changes(),
      notice(
        "warning",
        hasAgent
          ? `The agent on ${Node} will overwrite it at its next sync. For a lasting change, register the definition there.`
          : "The agent or program that registers this instance may overwrite it.",
      ),
    ],
    async action() {
      // The catalog has no check-and-set. This catches all but simultaneous changes.
      if ((await read())?.ModifyIndex !== current.ModifyIndex)
        throw new Error("The instance has changed since this preview. Nothing was written.");
      const body = JSON.stringify({ Node, Address, SkipNodeUpdate: true, Service: earlier });
      await page.write("catalog/register", { body });
      toast(`Reverted ${earlier.ID} in the catalog`);
    },
  });
}
