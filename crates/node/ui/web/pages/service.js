/**
 * One service: its instances with their checks.
 *
 * @import { CatalogNode, Instance, Status } from "../lib/health.js"
 * @import { Change } from "../lib/history.js"
 * @import { Page } from "../lib/page.js"
 * @typedef {ReturnType<typeof toRow> & { isGone?: boolean }} Row
 */

import { addressButton, button, crumb, emptyState, heading, notice, writeButton } from "../components/controls.js";
import { openForm } from "../components/dialog.js";
import { maintenanceButton } from "../components/maintenance.js";
import { hidden } from "../components/sign-in.js";
import { checkDetails, instanceFacts, statusCard, tags } from "../components/status.js";
import { statusList } from "../components/status-list.js";
import { toast } from "../components/toast.js";
import { addressesOf } from "../lib/addresses.js";
import { segment } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { number, pairs, plural, visibleName } from "../lib/format.js";
import { checksOf, endpoint, isOut, splitAtServices, statusOf, worstFirst } from "../lib/health.js";
import { requires } from "../lib/permissions.js";
import { difference } from "./history/difference.js";
import { HistoryTab } from "./history/tab.js";

const PAGE_SIZE = 50;
const MENTIONED_MAX = 4;
/** The outputs of passing checks are most of the bytes of a large service. */
const PASSING_MAX = 500;

/** @param {import("../lib/health.js").Check} check */
const isOmissible = (check) => check.Status === "passing" && check.CheckID !== "serfHealth";

/** @param {Page} page */
export function open(page) {
  const { name } = page.route;
  /** @type {Row[]} */
  let all = [];
  /** @type {Map<string, Status>} */
  let mentioned = new Map();
  let limit = page.place.limit ?? PAGE_SIZE;
  /** @type {number | undefined} */
  let passing = PASSING_MAX;
  let isCut = false;
  const mentions = page.poll(async () => (mentioned = await readMentioned(page, all)));
  const history = new HistoryTab(page, (_, changes) => revertControl(page, changes, all));
  const receive = (/** @type {CatalogNode[]} */ nodes) => {
    all = nodes.flatMap((node) => node.Services.map((instance) => toRow(node, instance)));
    isCut = nodes.flatMap((node) => node.Checks).filter(isOmissible).length === passing;
    mentions.refresh();
    history.feed.check();
  };
  const loop = page.watch("internal/ui/nodes", receive, () => ({ service: name, passing }));
  const showAllChecks = () => {
    passing = undefined;
    loop.refresh();
  };
  const draw = (/** @type {Row[]} */ rows) => [
    isCut &&
      notice(
        "info",
        `Of the passing checks, only the first ${PASSING_MAX} are listed.`,
        button("List all", showAllChecks),
      ),
    rows.slice(0, limit).map((row) => instanceCard(page, row, mentioned)),
    rows.length > limit &&
      button(`Show more (${number(rows.length - limit)})`, () => (page.place.limit = limit += PAGE_SIZE)),
  ];
  const list = statusList(page, { things: "instances", placeholder: "Search by node, address, tag or meta" }, draw);
  return () => [
    heading([crumb("Services", page.href("services")), visibleName(name)], plural(all.length, "instance")),
    all.length > 0 &&
      all.every((row) => row.checks.some(isOut)) &&
      (all.some((row) => row.status === "critical")
        ? notice("critical", "The service is down. No instance is healthy.")
        : notice("info", "The service is down for maintenance. No instance is healthy.")),
    history.links("Instances"),
    history.view({ service: name }) ??
      (all.length
        ? list(all)
        : page.isFiltered
          ? hidden("instance of this service")
          : emptyState("No instances registered", h("a", { href: page.href("services") }, "All services"))),
  ];
}

/** @param {CatalogNode} node @param {Instance} instance */
function toRow(node, instance) {
  const checks = checksOf(node, instance.ID);
  const addresses = addressesOf({ ...node, Services: [instance] }).map((it) => it.address);
  const words = [node.Node, instance.ID, addresses, instance.Tags, pairs(instance.Meta), pairs(node.Meta)];
  return {
    key: JSON.stringify([node.Node, instance.ID]),
    status: statusOf(checks[0]),
    searchText: words.join(" ").toLowerCase(),
    node,
    instance,
    checks,
  };
}

/** Reads the status of the services that failing checks name. @param {Page} page @param {Row[]} rows */
async function readMentioned(page, rows) {
  const failing = rows.flatMap((row) => row.checks).filter((check) => check.Status !== "passing");
  const names = new Set(failing.flatMap((check) => splitAtServices(check.Output).filter((_, at) => at % 2)));
  /** @type {Map<string, Status>} */
  const statuses = new Map();
  for (const service of [...names].slice(0, MENTIONED_MAX)) {
    /** @type {CatalogNode[]} */
    const nodes = await page.get("internal/ui/nodes", { service, passing: 0 });
    if (nodes.length) statuses.set(service, statusOf(worstFirst(nodes.flatMap((node) => node.Checks))[0]));
  }
  return statuses;
}

/** @param {Page} page @param {Row} row @param {Map<string, Status>} mentioned */
function instanceCard(page, { key, status, node, instance, checks, isGone }, mentioned) {
  return statusCard(
    { key, status, isGone },
    [
      h("h2", null, page.rowLink("nodes", node.Node)),
      addressButton(endpoint(node, instance)),
      tags(instance.Tags),
      h("span", { class: "trailing quiet", title: "Service ID" }, instance.ID),
      maintenanceButton(page, node, instance.ID),
    ],
    [instanceFacts(node, instance), checks.map((check) => checkDetails(page, check, (name) => mentioned.get(name)))],
  );
}

/**
 * Returns the button that reverts an instance to an earlier definition, or says why a record has none.
 * Servers don't undo the rows of agents, so the console registers the instance again.
 * @param {Page} page @param {Change[]} changes @param {{ node: CatalogNode, instance: Instance }[]} registered */
function revertControl(page, changes, registered) {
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
