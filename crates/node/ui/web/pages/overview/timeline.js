/**
 * The last changes in health, each above the other changes that preceded it.
 *
 * @import { Status } from "../../lib/health.js"
 * @import { Change, HistoryRecord } from "../../lib/history.js"
 * @import { Page } from "../../lib/page.js"
 * @typedef {{ key: string, status?: Status, text: string, service: string, nodes: string[], first: Change }} HealthEvent
 */

import { badge } from "../../components/status.js";
import { h } from "../../lib/dom.js";
import { Feed } from "../../lib/feed.js";
import { abridge } from "../../lib/format.js";
import { statusOf } from "../../lib/health.js";
import { DELIBERATE_KINDS } from "../../lib/history.js";
import { author, deed, moment } from "../history/line.js";
import { explain } from "../history/refusal.js";

const EVENTS_MAX = 5;
const CAUSES_MAX = 3;
const CHANGES_MAX = 200;
/** Instances of a service that change alike within this time are one event. */
const BURST_MS = 60_000;
/** Older changes don't count as just before an event. */
const CAUSE_AGE_MAX_MS = 30 * 60_000;

/** Returns null for a change that leaves health as it is. @param {Change} change @returns {Pick<HealthEvent, "status" | "text"> | null} */
function transition({ Action, Before, After, Withheld }) {
  const [from, to] = [statusOf(Before), statusOf(After)];
  if (Withheld && Action === "update") return After ? { status: to, text: `is ${to}` } : { text: "had a check change" };
  if (from === to) return null;
  if (/^_(node|service)_maintenance/.test((After ?? Before).CheckID))
    return { status: to, text: After ? "entered maintenance" : "left maintenance" };
  if (!After) return { text: "lost a failing check" };
  return { status: to, text: to === "passing" ? "recovered" : `became ${to}` };
}

/** @param {HistoryRecord[]} records of checks, newest first */
function findEvents(records) {
  /** @type {HealthEvent[]} */
  const events = [];
  for (const change of records.flatMap((record) => record.changes)) {
    const kind = change.Kind === "check" && transition(change);
    if (!kind) continue;
    const { ServiceName: service = "", Node = change.Name.split("/")[0] } = change.After ?? change.Before ?? {};
    const key = JSON.stringify([service, service ? "" : Node, kind]);
    const same = events.find((it) => it.key === key && Date.parse(it.first.Time) - Date.parse(change.Time) < BURST_MS);
    if (same) Object.assign(same, { first: change, nodes: [...new Set([Node, ...same.nodes])] });
    else if (events.length < EVENTS_MAX) events.push({ ...kind, key, service, nodes: [Node], first: change });
  }
  return events.sort((a, b) => b.first.Index - a.first.Index);
}

export class Timeline {
  /** @type {HealthEvent[]} */
  events = [];
  /** The records before each event's index. @type {Map<number, HistoryRecord[]>} */
  #causes = new Map();

  /** @param {Page} page */
  constructor(page) {
    this.page = page;
    this.feed = new Feed(page, { isWhole: true, loaded: (signal) => this.#update(signal) });
    this.feed.select({ kind: "check", values: undefined, limit: CHANGES_MAX });
  }

  /** @param {AbortSignal} signal */
  async #update(signal) {
    const events = findEvents(this.feed.list?.records ?? []);
    const causes = new Map();
    for (const index of new Set(events.map((event) => event.first.Index))) {
      const query = { kind: DELIBERATE_KINDS, values: "false", before: index + 1 };
      causes.set(index, this.#causes.get(index) ?? (await this.feed.readOnce(query, signal)));
    }
    [this.events, this.#causes] = [events, causes];
  }

  get isShown() {
    return Boolean(this.feed.list) && this.events.length > 0;
  }

  view() {
    const { page, events } = this;
    const { error } = this.feed;
    if (!this.isShown) {
      const link = h("a", { href: page.href("history") }, explain(error)[0]);
      return Boolean(error) && !page.failure && h("p", "timeline quiet", "No timeline of health: ", link);
    }
    return h(
      "section",
      { class: "card timeline", "aria-label": "Changes in health" },
      h(
        "header",
        null,
        h("h2", null, "Changes in health"),
        h("a", { class: "trailing quiet", href: page.href("history", "", { all: "1" }) }, "All changes"),
      ),
      this.feed.list?.gaps.length ? h("small", "line warning", "History has gaps, so changes may be missing.") : null,
      events.map((event, at) => this.#event(event, events[at + 1]?.first.Index ?? 0)),
    );
  }

  /** @param {HealthEvent} event @param {number} previous the index of the event below it */
  #event({ status, text, service, nodes, first }, previous) {
    const { page } = this;
    const causes = (this.#causes.get(first.Index) ?? []).filter(
      ({ Index, Time }) => Index > previous && Date.parse(first.Time) - Date.parse(Time) < CAUSE_AGE_MAX_MS,
    );
    const cause = (/** @type {HistoryRecord} */ record) =>
      h(
        "a",
        { class: "entry", href: page.href("history", String(record.Index)) },
        moment(record.Time),
        h("span", null, deed(record, this.feed.names), record.Author && [" by ", author(record)]),
      );
    const earlier = page.href("history", "", { before: String(first.Index + 1) });
    return h(
      "div",
      "event",
      h(
        "div",
        "entry",
        moment(first.Time),
        h(
          "span",
          null,
          status && badge(status, ""),
          h("b", null, service ? page.link("services", service) : page.link("nodes", nodes[0])),
          ` ${text}`,
          service && h("span", "quiet", ` on ${abridge(nodes, 2)}`),
        ),
      ),
      causes.length > 0 &&
        h(
          "div",
          "causes",
          h("small", null, "Just before"),
          causes.slice(0, CAUSES_MAX).map(cause),
          causes.length > CAUSES_MAX && h("a", { class: "quiet", href: earlier }, "Earlier changes…"),
        ),
    );
  }
}
