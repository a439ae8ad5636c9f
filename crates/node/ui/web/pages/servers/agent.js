/**
 * The members, metrics and events that the agent knows.
 *
 * @import { View } from "../../lib/dom.js"
 * @import { Page } from "../../lib/page.js"
 * @typedef {{ Name: string, Addr: string, Port: number, Status: number, Tags: Record<string, string> }} Member
 * @typedef {{ ID: string, Name: string, Payload: string | null, NodeFilter: string, ServiceFilter: string, TagFilter: string }} UserEvent
 * @typedef {{ Name: string, Value: number, Count: number, Sum: number, Mean: number, Max: number }} Metric
 */

import {
  button,
  checkbox,
  emptyState,
  field,
  loading,
  noMatches,
  notice,
  searchBox,
} from "../../components/controls.js";
import { openForm } from "../../components/dialog.js";
import { signInActions } from "../../components/sign-in.js";
import { badge } from "../../components/status.js";
import { table } from "../../components/table.js";
import { toast } from "../../components/toast.js";
import { hasStatus, messageOf, segment } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { matcher } from "../../lib/format.js";
import { endpoint } from "../../lib/health.js";
import { identity } from "../../lib/identity.js";
import { decodeText, fromBase64 } from "../../lib/value.js";

/** Indexed by a member's `Status`. @type {[import("../../lib/health.js").Status, string][]} */
const MEMBER_STATES = [
  ["warning", "none"],
  ["passing", "alive"],
  ["warning", "leaving"],
  ["warning", "left"],
  ["critical", "failed"],
];

/** Polls the view of a tab. A denial stays within it, since the tabs need different permissions. @param {Page} page @param {() => Promise<View>} load */
export function pollTab(page, load) {
  /** @type {View} */
  let view = loading;
  page.poll(async () => {
    view = await load().catch((error) => {
      if (!hasStatus(error, 403)) throw error;
      return () => [notice("warning", messageOf(error)), signInActions()];
    });
  });
  return () => view();
}

/** @param {Page} page */
export function openMembers(page) {
  /** @type {import("../../components/table.js").Column<Member>[]} */
  const columns = [
    { title: "Status", width: "104px", slot: "icon", cell: (row) => badge(...MEMBER_STATES[row.Status]) },
    { title: "Member", slot: "name", cell: (row) => h("b", null, row.Name) },
    {
      title: "Address",
      slot: "detail",
      cell: ({ Addr, Port }) => h("code", null, endpoint({ Address: Addr }, { Address: "", Port })),
    },
    { title: "Role", slot: "aside", cell: (row) => (row.Tags.role === "consul" ? "Server" : "Client") },
    { title: "Version", cell: (row) => row.Tags.build?.split(":")[0] },
  ];
  const choosePool = (/** @type {boolean} */ isWan) => {
    page.setQuery({ wan: isWan ? "1" : "" });
    page.refresh();
  };
  return pollTab(page, async () => {
    /** @type {Member[]} */
    const members = (await page.readList("agent/members", { wan: page.route.query.wan || undefined })).data;
    members.sort((a, b) => b.Status - a.Status || a.Name.localeCompare(b.Name));
    return () => {
      const matches = matcher(page.route.query.filter);
      const rows = members.filter(({ Name, Addr }) => matches(`${Name} ${Addr}`.toLowerCase()));
      return [
        h(
          "div",
          "toolbar",
          searchBox(page, "Search by name or address"),
          identity.isServer && checkbox("WAN pool", Boolean(page.route.query.wan), choosePool),
        ),
        rows.length ? table({ label: "Members", rows, columns, key: (row) => row.Name }) : noMatches(page, "members"),
      ];
    };
  });
}

/** @param {Page} page */
export function openMetrics(page) {
  const round = (/** @type {number} */ value) => String(Math.round(value * 100) / 100);
  /** @type {import("../../components/table.js").Column<string[]>[]} */
  const columns = [
    { title: "Name", slot: "name", cell: ([name]) => h("code", null, name) },
    { title: "Value", slot: "detail", cell: ([, value]) => h("span", { title: value }, value) },
  ];
  return pollTab(page, async () => {
    /** @type {[{ Stats: Record<string, Record<string, string>> }, Record<string, Metric[]>]} */
    const [{ Stats }, { Gauges, Counters, Samples }] = await Promise.all([
      page.get("agent/self"),
      page.get("agent/metrics"),
    ]);
    const all = [
      ...Object.entries(Stats).flatMap(([group, values]) =>
        Object.entries(values).map(([name, value]) => [`${group}.${name}`, value]),
      ),
      ...Gauges.map((it) => [it.Name, round(it.Value)]),
      ...Counters.map((it) => [it.Name, `${round(it.Sum)} in 10 s`]),
      ...Samples.map((it) => [it.Name, `mean ${round(it.Mean)}, max ${round(it.Max)}, ${it.Count} in 10 s`]),
    ];
    return () => {
      const matches = matcher(page.route.query.filter);
      const rows = all.filter(([name, value]) => value && matches(name.toLowerCase()));
      return [
        h("div", "toolbar", searchBox(page, "Search metrics")),
        rows.length ? table({ label: "Metrics", rows, columns, key: ([name]) => name }) : noMatches(page, "metrics"),
      ];
    };
  });
}

/** @param {Page} page */
export function openEvents(page) {
  /** @type {import("../../components/table.js").Column<UserEvent>[]} */
  const columns = [
    { title: "Event", width: "25%", slot: "name", cell: (row) => h("b", null, row.Name) },
    {
      title: "Payload",
      slot: "detail",
      cell: (row) => h("code", null, decodeText(fromBase64(row.Payload))?.text ?? "Binary"),
    },
    {
      title: "Filters",
      width: "25%",
      slot: "aside",
      cell: (row) => [row.NodeFilter, row.ServiceFilter, row.TagFilter].filter(Boolean).join(", "),
    },
  ];
  return pollTab(page, async () => {
    /** @type {UserEvent[]} */
    const rows = (await page.readList("event/list")).data.reverse();
    return () => [
      h(
        "div",
        "toolbar",
        button("Fire event…", () => fireEvent(page)),
      ),
      rows.length
        ? table({ label: "Events", rows, columns, key: (row) => row.ID })
        : emptyState("No recent events", "An event is a short message to all agents, which run their watches for it."),
    ];
  });
}

/** @param {Page} page */
function fireEvent(page) {
  const form = { name: "", payload: "", node: "", service: "" };
  const optional = { placeholder: "Regular expression; empty for all" };
  openForm({
    title: `Fire an event in ${page.dc}`,
    submit: "Fire event",
    body: () => [
      field("Name", form, "name", { required: true }),
      field("Payload", form, "payload"),
      field("Nodes", form, "node", optional),
      field("Services", form, "service", optional),
    ],
    async action() {
      await page.write(`event/fire/${segment(form.name)}`, {
        body: form.payload,
        query: { node: form.node, service: form.service },
      });
      toast(`Fired ${form.name}`);
    },
  });
}
