/**
 * The servers of a datacenter, and tabs about the agent that serves the console.
 *
 * @import { Page } from "../lib/page.js"
 * @import { Peer, PeerState } from "../lib/peers.js"
 * @typedef {{ WAN: boolean, Datacenter: string, Keys: Record<string, number>, NumNodes: number }} Keyring
 */

import { button, heading, notice, properties, writeButton } from "../components/controls.js";
import { confirmAction } from "../components/dialog.js";
import { badge } from "../components/status.js";
import { table } from "../components/table.js";
import { toast } from "../components/toast.js";
import { messageOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { identity } from "../lib/identity.js";
import { readPeers } from "../lib/peers.js";
import { requires } from "../lib/permissions.js";
import { describeQuorum } from "../lib/problems.js";
import { openEvents, openLog, openMembers, openMetrics, pollTab } from "./servers/agent.js";

/** @type {Record<PeerState, import("../lib/health.js").Status>} */
const STATUSES = { alive: "passing", unhealthy: "warning", unknown: "warning", failed: "critical" };

const TABS = [
  { name: "", title: "Consensus", open: openConsensus },
  { name: "members", title: "Members", open: openMembers },
  { name: "log", title: "Log", open: openLog },
  { name: "metrics", title: "Metrics", open: openMetrics },
  { name: "events", title: "Events", open: openEvents },
];

/** @param {Page} page */
export function open(page) {
  const current = TABS.find(({ name }) => name === page.route.name) ?? TABS[0];
  const view = current.open(page);
  page.isLoaded = true;
  const tabs = () =>
    h(
      "nav",
      { class: "tabs", "aria-label": "Views" },
      TABS.map((tab) =>
        h("a", { href: page.href("servers", tab.name), "aria-current": tab === current && "page" }, tab.title),
      ),
    );
  page.tabs = tabs;
  return () => [
    heading("Servers", current.name && `As seen by ${identity.node ? `agent ${identity.node}` : "this agent"}`),
    tabs(),
    current.name &&
      identity.dc &&
      identity.dc !== page.dc &&
      notice(
        "warning",
        `This agent is in ${identity.dc}. For this view of ${page.dc}, open the console of an agent there.`,
      ),
    view(),
  ];
}

/** @param {Page} page */
function openConsensus(page) {
  const keyrings = keyringSection(page);
  const zones = page.pollResult(() => readZones(page));
  return pollTab(page, async () => {
    const peers = await readPeers(page);
    return () => [
      h("h2", null, "Raft peers ", h("small", null, describeQuorum(peers))),
      peerTable(page, peers, zones.data),
      h("h2", null, "Gossip encryption"),
      keyrings(),
    ];
  });
}

/** Returns the zone of each server that has one, and that the token may read. @param {Page} page */
async function readZones(page) {
  /** @type {{ Node: { Node: string, Locality?: { Zone?: string } } }[]} */
  const servers = await page.get("health/service/consul");
  return new Map(servers.flatMap(({ Node }) => (Node.Locality?.Zone ? [[Node.Node, Node.Locality.Zone]] : [])));
}

/** @param {Page} page @param {Peer[]} rows @param {Map<string, string> | null} zones */
function peerTable(page, rows, zones) {
  const remove = (/** @type {Peer} */ peer) =>
    confirmAction(
      "Remove peer",
      `${peer.Node} at ${peer.Address} loses its vote. Remove only a server that won't come back.`,
      async () => {
        await page.write("operator/raft/peer", { method: "DELETE", query: { address: peer.Address } });
        toast(`Removed ${peer.Node}`);
      },
    );
  const role = (/** @type {Peer} */ peer) => (peer.Voter ? "Voter" : "Standby");
  return table({
    label: "Raft peers",
    rows,
    key: (peer) => peer.Address,
    columns: [
      {
        title: "Status",
        width: "136px",
        slot: "icon",
        cell: (peer) => badge(STATUSES[peer.state], peer.state),
      },
      { title: "Server", slot: "name", cell: (peer) => page.rowLink("nodes", peer.Node) },
      { title: "Address", slot: "detail", cell: (peer) => h("code", null, peer.Address) },
      ...(zones?.size ? [{ title: "Zone", cell: (/** @type {Peer} */ peer) => zones.get(peer.Node) ?? "–" }] : []),
      {
        title: "Role",
        slot: "aside",
        cell: (peer) => [
          h("span", "source", peer.Leader ? "Leader" : role(peer)),
          peer.state === "failed" &&
            writeButton(page, "Remove peer…", () => remove(peer), { class: "danger", ...requires(page, "operator") }),
        ],
      },
    ],
  });
}

/** Lists the keys by their last characters, and only on request: it queries every member. @param {Page} page */
function keyringSection(page) {
  /** The keyrings, or the text of an error. @type {Keyring[] | string} */
  let result = [];
  /** @param {Keyring} ring */
  const describe = ({ WAN, Datacenter, Keys, NumNodes }) => [
    WAN ? "WAN" : `${Datacenter} (LAN)`,
    Object.entries(Keys).map(([key, count]) =>
      h("div", null, h("code", null, `…${key.slice(-6)}`), ` on ${count} of ${NumNodes} members`),
    ),
  ];
  return () =>
    h(
      "div",
      "empty",
      h("p", "quiet", "Asks every member which keys it has installed."),
      button(
        "List keys",
        async () => (result = await page.get("operator/keyring").catch(messageOf)),
        requires(page, "keyring", "", "read"),
      ),
      typeof result === "string"
        ? notice("info", result)
        : result.length > 0 && properties(Object.fromEntries(result.map(describe))),
    );
}
