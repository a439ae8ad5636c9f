/**
 * History: all records, live, or the one whose index is in the address.
 *
 * @import { View } from "../lib/dom.js"
 * @import { HistoryRecord } from "../lib/history.js"
 * @import { Page } from "../lib/page.js"
 */

import {
  button,
  checkbox,
  crumb,
  emptyState,
  field,
  heading,
  notice,
  searchBox,
  writeButton,
} from "../components/controls.js";
import { hasStatus } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { Feed, refusalOf } from "../lib/feed.js";
import { canUndo, commonFolder, DELIBERATE_KINDS, describePoint, KINDS, keysOf } from "../lib/history.js";
import { requires } from "../lib/permissions.js";
import { openPoint } from "./history/point.js";
import { PAGE_SIZE, RecordList } from "./history/records.js";
import { refusalView } from "./history/refusal.js";
import { openUndo } from "./history/revert.js";

const ALL_KINDS = "all";
const NO_FILTERS = { filter: "", kind: "", accessor: "", before: "" };
/** What history hides from a token that can't read a resource. */
const GUARDED = {
  service: "services",
  node: "nodes",
  session: "sessions",
  query: "prepared queries",
  acl: "tokens, policies",
  operator: "settings",
};

/** @param {Page} page */
export function open(page) {
  const feed = new Feed(page, { isMain: true, pageSize: PAGE_SIZE });
  const records = new RecordList(feed, (record) => controls(feed, record), page.route.name ? 1 : 0);
  const hidden = hiddenNotice(page);
  return page.route.name ? openRecord(page, records, hidden) : openList(page, records, hidden);
}

/** History doesn't say whether it has left changes out, so this asks what the token may read. @param {Page} page @returns {View} */
function hiddenNotice(page) {
  // The rules alone decide whether a list of keys is filtered, and that of the locks is the cheapest.
  const keys = page.pollResult(async () => (await page.read("internal/ui/keys", { locked: "", limit: 0 })).isFiltered);
  return () => {
    const denied = Object.entries(GUARDED).filter(([resource]) => requires(page, resource, "", "read").disabled);
    const things = denied.map(([, nouns]) => nouns);
    if (keys.data || hasStatus(keys.error, 403)) things.unshift("keys");
    const text = `Changes that your token may not read are hidden. It lacks read access to some ${things.join(", ")}.`;
    return things.length > 0 && notice("info", text);
  };
}

/** @param {Page} page @param {RecordList} records @param {View} hidden */
function openRecord(page, records, hidden) {
  const { name } = page.route;
  const isIndex = /^[1-9]\d{0,14}$/.test(name);
  if (isIndex) records.feed.select({ after: String(Number(name) - 1), before: Number(name) + 1 });
  else page.isLoaded = true;
  const empty = () => emptyState("No change has this index", "Or your token may not read what it has changed.");
  return () => [
    heading([crumb("History", page.href("history")), name]),
    hidden(),
    isIndex ? records.view(empty()) : empty(),
  ];
}

/** @param {Page} page @param {RecordList} records @param {View} hidden */
function openList(page, records, hidden) {
  const { feed } = records;
  const select = () => {
    const { filter, kind, accessor, before, all } = page.route.query;
    // The servers find a path anywhere in history; other words are searched for page by page.
    const [prefix, search] = filter?.includes("/") ? [filter, ""] : ["", filter];
    const filters = { kind: kind || (all ? "" : DELIBERATE_KINDS), prefix, accessor, before };
    feed.select(Object.fromEntries(Object.entries(filters).filter(([, value]) => value)), search);
  };
  select();
  return () => {
    select();
    const isFiltered = Object.keys(NO_FILTERS).some((name) => page.route.query[name]);
    const clear = isFiltered && button("Clear filters", () => page.setQuery(NO_FILTERS));
    const { Reason, Candidates = [] } = refusalOf(feed.error);
    const choices = Candidates.map((at) => button(`Before index ${at}`, () => page.setQuery({ before: String(at) })));
    return [
      heading("History", "Who changed what, newest first"),
      !feed.error && hidden(),
      Reason !== "disabled" && toolbar(page),
      feed.error
        ? refusalView(page, feed.error, choices, clear)
        : records.view(emptyState(isFiltered ? "No changes match these filters" : "No visible changes", null, clear)),
    ];
  };
}

/** @param {Page} page */
function toolbar(page) {
  const { kind, accessor, before, all } = page.route.query;
  const labels = new Map(Object.entries(KINDS).map(([id, nouns]) => [nouns[1], id]));
  /** @param {string} label @param {string} name */
  const chip = (label, name) =>
    button(`${label} ×`, () => page.setQuery({ [name]: "" }), { class: "chip", title: "Remove this filter" });
  return h(
    "div",
    "toolbar",
    searchBox(page, "A word, or the start of a path: app/"),
    field("Kind", { kind: KINDS[kind]?.[1] ?? ALL_KINDS }, "kind", {
      options: [ALL_KINDS, ...labels.keys()],
      oninput: ({ target }) => page.setQuery({ kind: labels.get(target.value) ?? "" }),
    }),
    before
      ? chip(`Before ${describePoint(before)}`, "before")
      : button("Before…", () => openPoint("Show changes before", before, (point) => page.setQuery({ before: point }))),
    accessor && chip(`By token ${accessor.slice(0, 8)}`, "accessor"),
    !kind && checkbox("Show sessions and checks", Boolean(all), (isOn) => page.setQuery({ all: isOn ? "1" : "" })),
  );
}

/** @param {Feed} feed @param {HistoryRecord} record */
function controls({ page, names }, record) {
  const keys = keysOf(record);
  const past = keys.length > 0 && page.href("kv", "", { key: commonFolder(keys), at: String(record.Index - 1) });
  return [
    past && h("a", { class: "button", href: past }, "Folder before this"),
    keys.length > 0 || record.changes.some(canUndo)
      ? writeButton(page, "Undo…", () => openUndo(page, record.Index, names))
      : h("small", null, "Undo covers keys, queries, access control and nodes without an agent."),
  ];
}
