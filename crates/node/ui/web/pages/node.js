/**
 * One node: its checks, services, sessions and nearest neighbours.
 *
 * @import { CatalogNode } from "../lib/health.js"
 * @import { Page } from "../lib/page.js"
 * @typedef {ReturnType<typeof toRow>} Row
 * @typedef {{ Vec: number[], Height: number, Adjustment: number }} Coordinate
 */

import { addressButton, button, command, crumb, heading, notFound } from "../components/controls.js";
import { confirmAction, openMessage } from "../components/dialog.js";
import { maintenanceButton } from "../components/maintenance.js";
import { hidden } from "../components/sign-in.js";
import { badge, checkDetails, factLine, reason, tags } from "../components/status.js";
import { STATUS_COLUMN, statusList } from "../components/status-list.js";
import { table } from "../components/table.js";
import { toast } from "../components/toast.js";
import { segment } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { pairs, plural, shellQuote, visibleName } from "../lib/format.js";
import { checksOf, endpoint, isServer, isUnreachable, metaOf, statusOf } from "../lib/health.js";
import { identity, listDatacenters } from "../lib/identity.js";
import { requires } from "../lib/permissions.js";
import { readHolders, sessionTable } from "./locks.js";

const NEAREST_MAX = 8;
const DETAILS_INTERVAL_MS = 30_000;

/** @param {Page} page */
export function open(page) {
  const { name } = page.route;
  /** @type {CatalogNode | undefined} */
  let node;
  /** @type {import("./locks.js").Holder[]} */
  let holders = [];
  /** @type {ReturnType<typeof nearest>} */
  let neighbours = [];
  /** @type {Row[]} */
  let instances = [];
  /** @type {Record<string, string>} */
  let locality = {};
  const receive = (/** @type {CatalogNode[]} */ [found]) => {
    node = found;
    instances = found?.Services.map((instance) => toRow(found, instance)) ?? [];
  };
  page.watch("internal/ui/nodes", receive, () => ({ node: name }));
  const loadSessions = async () => (holders = await readHolders(page, await page.get(`session/node/${segment(name)}`)));
  const loadNeighbours = async () => (neighbours = nearest(name, await page.get("coordinate/nodes")));
  const loadLocality = async () => {
    const [found] = await page.get("catalog/nodes", { filter: `Node == ${JSON.stringify(name)}` });
    locality = found?.Locality ?? {};
  };
  // All are optional: coordinates can be disabled, and neither a path nor a filter can hold every name.
  page.poll(() => Promise.allSettled([loadSessions()]));
  page.poll(() => Promise.allSettled([loadNeighbours(), loadLocality()]), DETAILS_INTERVAL_MS);
  const placeholder = "Search by service, address, tag or meta";
  const list = statusList(page, { things: "services", placeholder }, serviceTable(page));

  return () => {
    const title = [crumb("Nodes", page.href("nodes")), visibleName(name)];
    if (!node)
      return [
        heading(title),
        page.isFiltered ? hidden("node with this name") : notFound("All nodes", page.href("nodes")),
      ];
    const checks = checksOf(node);
    const status = statusOf(checks[0]);
    return [
      heading(
        title,
        plural(node.Services.length, "service"),
        checks.some(isUnreachable)
          ? button("Remove failed node…", () => removeNode(page, name), {
              class: "danger",
              ...(identity.dc === page.dc &&
                requires(page, "agent", identity.node).disabled &&
                requires(page, "operator")),
            })
          : maintenanceButton(page, node),
      ),
      h(
        "article",
        { key: "checks", class: `card ${status}` },
        h("header", null, badge(status), addressButton(node.Address), isServer(node) && tags(["server"])),
        factLine({
          Locality: pairs(locality),
          Meta: metaOf(node),
          Addresses: pairs(node.TaggedAddresses ?? {}).filter((pair) => !pair.endsWith(`=${node?.Address}`)),
        }),
        checks.map((check) => checkDetails(page, check)),
      ),
      h("h2", null, "Services"),
      node.Services.length ? list(instances) : h("p", "quiet", "No services registered"),
      holders.length > 0 && [h("h2", null, "Sessions and locks"), sessionTable(page, holders)],
      neighbours.length > 0 && [
        h("h2", null, "Nearest nodes"),
        table({
          label: "Nearest nodes",
          rows: neighbours,
          key: (row) => row.name,
          columns: [
            {
              title: "Node",
              width: "30%",
              name: (row) => row.name,
              slot: "name",
              cell: (row) => page.rowLink("nodes", row.name),
            },
            { title: "Estimated round trip", slot: "aside", cell: (row) => `${(row.seconds * 1000).toFixed(2)} ms` },
          ],
        }),
      ],
    ];
  };
}

/** @param {CatalogNode} node @param {import("../lib/health.js").Instance} instance */
function toRow(node, instance) {
  const [worst] = checksOf(node, instance.ID);
  const address = endpoint(node, instance);
  const searchText = [instance.Service, instance.ID, address, instance.Tags, metaOf(instance)].join(" ").toLowerCase();
  return { ...instance, key: instance.ID, status: statusOf(worst), worst, address, searchText };
}

/** Returns the function that draws the instances. @param {Page} page */
function serviceTable(page) {
  /** @type {import("../components/table.js").Column<Row>[]} */
  const columns = [
    STATUS_COLUMN,
    {
      title: "Service",
      width: "18%",
      name: (row) => row.Service,
      slot: "name",
      cell: (row) => page.rowLink("services", row.Service),
    },
    { title: "Address", width: "19%", slot: "aside", cell: (row) => addressButton(row.address) },
    { title: "Tags and meta", width: "22%", cell: (row) => [tags(row.Tags), tags(metaOf(row))] },
    { title: "Reason", slot: "detail", cell: (row) => reason(row.worst) },
  ];
  return (/** @type {Row[]} */ rows) => table({ label: "Services", rows, columns, key: (row) => row.key });
}

/** Only an agent of the node's own datacenter can remove it. @param {Page} page @param {string} name */
async function removeNode(page, name) {
  const consequence = `This removes ${name} and its services from the catalog. It returns if its agent joins again.`;
  if ((await listDatacenters())[0] !== page.dc) {
    return openMessage("Remove failed node", () => [
      h("p", null, `${consequence} Run on an agent in ${page.dc}:`),
      command(`consul force-leave -- ${shellQuote(name)}`),
    ]);
  }
  confirmAction("Remove failed node", consequence, async () => {
    await page.write(`agent/force-leave/${segment(name)}`);
    toast(`Removing ${name}`);
  });
}

/** @param {string} name @param {{ Node: string, Coord: Coordinate }[]} coordinates */
function nearest(name, coordinates) {
  const own = coordinates.find(({ Node }) => Node === name);
  if (!own) return [];
  return coordinates
    .filter((other) => other !== own)
    .map(({ Node, Coord }) => ({ name: Node, seconds: roundTrip(own.Coord, Coord) }))
    .sort((a, b) => a.seconds - b.seconds)
    .slice(0, NEAREST_MAX);
}

/** The Vivaldi distance in seconds, as `consul rtt` computes it. @param {Coordinate} a @param {Coordinate} b */
function roundTrip(a, b) {
  const distance = Math.hypot(...a.Vec.map((value, at) => value - b.Vec[at])) + a.Height + b.Height;
  const adjusted = distance + a.Adjustment + b.Adjustment;
  return adjusted > 0 ? adjusted : distance;
}
