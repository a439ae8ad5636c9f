/**
 * Changes as `/v1/history/changes` lists them, and the records that they form.
 *
 * @typedef {{ Accessor: string, Description: string, Address: string }} Author
 * @typedef {{ Index: number, Time: string, Operation: string, Author: Author | null, Kind: string, Name: string,
 *   Action: "create" | "update" | "delete", Before: any, After: any, Withheld: string }} Change
 * @typedef {{ From: number, To: number }} Gap
 */

/**
 * The changes of one write. `first` is set if there are more than `changes`, and is the one that sorts first.
 * `keyCounts` then has the numbers of all its keys, if the servers can count them.
 * @typedef {Pick<Change, "Index" | "Time" | "Operation" | "Author"> & { changes: Change[], first?: Change,
 *   keyCounts?: { Created: number, Changed: number, Deleted: number } }} HistoryRecord
 */

import { number, plural, visibleName } from "./format.js";

/** The nouns for one and for many objects of each kind. @type {Record<string, [string, string]>} */
export const KINDS = {
  kv: ["key", "keys"],
  node: ["node", "nodes"],
  service: ["instance", "instances"],
  check: ["check", "checks"],
  session: ["session", "sessions"],
  policy: ["policy", "policies"],
  role: ["role", "roles"],
  "auth-method": ["auth method", "auth methods"],
  "binding-rule": ["binding rule", "binding rules"],
  authority: ["record of the authority", "records of the authority"],
  token: ["token", "tokens"],
  query: ["query", "queries"],
  operator: ["setting", "settings"],
  history: ["history event", "history events"],
};

/** All kinds but those that change without anybody's doing. */
export const DELIBERATE_KINDS = Object.keys(KINDS)
  .filter((kind) => kind !== "session" && kind !== "check")
  .join();

const VERBS = { create: "created", update: "changed", delete: "deleted" };
const UNIT_MS = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const MONTHS = "jan feb mar apr may jun jul aug sep oct nov dec".split(" ");

/** A newer server may have further kinds. @param {string} kind */
export const nounsOf = (kind) => KINDS[kind] ?? [kind, kind];

/** @param {{ Kind: string }} object */
export const hasId = ({ Kind }) => ["session", "policy", "role", "token", "query"].includes(Kind);

/** @param {{ Kind: string }} object */
export const canUndo = ({ Kind }) => !["session", "authority", "operator", "history"].includes(Kind);

/** Returns whether a record is the restore of a whole snapshot. @param {HistoryRecord} record */
export const isFullRestore = ({ Operation, changes }) => Operation === "restore" && changes[0].Kind === "history";

/** Shortens the description of a login's token to its auth method and subject. @param {string} [description] */
const shorten = (description) => description?.replace(/^token created via login/, "login");

/** @param {{ Kind: string, Name: string }} object @param {Map<string, string>} [names] by id */
export const nameOf = (object, names) =>
  hasId(object) ? shorten(names?.get(object.Name)) || object.Name.slice(0, 8) : visibleName(object.Name);

/** @param {Change[]} changes @returns {HistoryRecord[]} */
export const toRecords = (changes) =>
  Array.from(Map.groupBy(changes, (change) => change.Index).values(), (group) => {
    const { Index, Time, Operation, Author } = group[0];
    return { Index, Time, Operation, Author, changes: group };
  });

/** Returns the deepest folder that has all these keys. @param {{ Name: string }[]} keys */
export function commonFolder(keys) {
  let folder = keys[0].Name.replace(/[^/]*$/, "");
  for (const { Name } of keys) while (!Name.startsWith(folder)) folder = folder.replace(/[^/]*\/$/, "");
  return folder;
}

/** Returns the listed changes of keys, and the first of an incomplete record. @param {HistoryRecord} record */
export const keysOf = ({ changes, first }) => [...changes, ...(first ? [first] : [])].filter((it) => it.Kind === "kv");

/**
 * Says in a line what a record did, such as "deleted", "214 keys in" and "app/".
 * @param {HistoryRecord} record @param {Map<string, string>} [names]
 */
export function summarize(record, names) {
  const { changes, first, keyCounts } = record;
  const ofKind = (/** @type {string} */ kind) => changes.filter((change) => change.Kind === kind);
  // The removal of a node or a session takes other objects with it.
  const kind = ["history", "node", "service", "session"].find((it) => ofKind(it).length) ?? changes[0].Kind;
  const main = ofKind(kind);
  const counts = kind === "kv" && keyCounts;
  const total = counts ? counts.Created + counts.Changed + counts.Deleted : main.length;
  const isMixed = counts && Math.max(counts.Created, counts.Deleted) < total;
  const action = !isMixed && main.every((it) => it.Action === main[0].Action) ? main[0].Action : "update";
  const others = changes.length - main.length;
  if (isFullRestore(record))
    return { action: "update", verb: "restored", what: "a snapshot", name: "", rest: "in place of all objects" };
  const more = others ? `and ${number(others)}${first ? "+" : ""} more` : "";
  const rest = record.Operation === "restore" ? `${more} by a partial restore`.trim() : more;
  if (record.Operation === "snapshot.save")
    return { action: "update", verb: "saved", what: "a snapshot", name: "", rest };
  if (kind === "history") {
    const [verb, what] = main[0].Name === "purge" ? ["purged", "old versions"] : ["started", "recording history"];
    return { action: "update", verb, what, name: "", rest };
  }
  const line = { action, verb: VERBS[action], rest };
  if (main.length === 1 && !first) return { ...line, what: nounsOf(kind)[0], name: nameOf(main[0], names) };
  const name = kind === "kv" ? visibleName(commonFolder(keysOf(record))) : "";
  const count = first && !counts ? `${number(total)}+ ${nounsOf(kind)[1]}` : plural(total, ...nounsOf(kind));
  return { ...line, what: name ? `${count} in` : count, name };
}

/** @param {Author | null} author */
export function authorName(author) {
  if (!author) return "hidden author";
  if (author.Accessor) return shorten(author.Description) || `token ${author.Accessor.slice(0, 8)}`;
  return author.Address === "leader" ? "the leader" : author.Address || "unknown author";
}

/** Returns the time that `clock` shows as this text, which may also have seconds, or NaN. @param {string} text @param {number} now */
function parseClock(text, now) {
  const match = /^(?:([a-z]{3}) (\d\d?)(?: (\d{4}))?,? )?([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?$/.exec(text);
  if (!match) return Number.NaN;
  const today = new Date(now);
  const [, name, day = today.getDate(), year = today.getFullYear(), hours, minutes, seconds = 0] = match;
  const month = name ? MONTHS.indexOf(name) : today.getMonth();
  const date = new Date(+year, month, +day, +hours, +minutes, +seconds);
  // An unknown month, and a day that the month lacks, end in another month.
  return date.getMonth() === month ? +date : Number.NaN;
}

/**
 * Returns an index, or the time that a local time or an age means, so that a link keeps its meaning; "" for other text.
 * It reads every form in which the console shows a point.
 * @param {string} text
 */
export function parsePoint(text, now = Date.now()) {
  const point = text
    .trim()
    .toLowerCase()
    .replace(/\s+/g, " ")
    .replace(/^index (?=\d+$)/, "")
    .replace(/^(\d+) (second|minute|hour|day)s? ago$/, (_, count, unit) => `-${count}${unit[0]}`);
  if (/^\d{1,15}$/.test(point)) return point;
  let time = parseClock(point, now);
  if (/^-?(\d+[smhd])+$/.test(point)) {
    time = now;
    for (const [, count, unit] of point.matchAll(/(\d+)(.)/g))
      time -= Number(count) * UNIT_MS[/** @type {"s"} */ (unit)];
  } else if (/^\d{4}-\d\d-\d\d[ t]\d\d:\d\d/.test(point)) time = Date.parse(point.toUpperCase().replace(" ", "T"));
  return time >= 0 ? new Date(time).toISOString() : "";
}

/** Returns `2027-01-12 09:14:03` in the local zone. @param {string | number} time */
export function localTime(time) {
  const date = new Date(time);
  return new Date(+date - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19).replace("T", " ");
}

/** @param {string} point */
export const describePoint = (point) =>
  Number.isNaN(+point) && Date.parse(point) ? localTime(point) : `index ${point}`;

/** Returns the fields of an object, one on a line, without those that every write changes. @param {object} image */
export function imageText(image) {
  /** @param {string} name @param {any} value @returns {string[]} */
  const lines = (name, value) => {
    if (value === null || value === "") return [];
    if (Array.isArray(value))
      return value.flatMap((it) => lines(name, typeof it === "object" ? JSON.stringify(it) : it));
    if (typeof value === "object") return Object.entries(value).flatMap(([key, it]) => lines(`${name}.${key}`, it));
    return [`${name}:${String(value).includes("\n") ? `\n${value}`.replaceAll("\n", "\n  ") : ` ${value}`}`];
  };
  return Object.entries(image)
    .filter(([name]) => !["CreateIndex", "ModifyIndex", "Hash", "SecretID"].includes(name))
    .flatMap(([name, value]) => lines(name, value))
    .join("\n");
}
