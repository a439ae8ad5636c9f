/**
 * The overview: what is broken, why, and whether the cluster can still write.
 *
 * @import { Check, ServiceSummary, Status } from "../lib/health.js"
 * @import { HistoryRecord } from "../lib/history.js"
 * @import { Page } from "../lib/page.js"
 * @import { HealthEvent, Problem } from "../lib/problems.js"
 * @typedef {[value: string, detail: string, status?: Status]} Summary
 */

import { button, command, emptyState, heading } from "../components/controls.js";
import { tokenNeeded } from "../components/sign-in.js";
import { StableList } from "../components/stable-list.js";
import { badge, checkOutput, rowBadge, since, statusCard } from "../components/status.js";
import { hasStatus, lacks } from "../lib/api.js";
import { describeState } from "../lib/backup.js";
import { h } from "../lib/dom.js";
import { Feed } from "../lib/feed.js";
import { abridge, ago, number, plural } from "../lib/format.js";
import {
  failsNode,
  healthyShare,
  isDown,
  isInMaintenance,
  isUnreachable,
  SERVICE_HEALTH,
  serviceStatus,
  statusOf,
  withMaintenance,
  withPlanned,
} from "../lib/health.js";
import { DELIBERATE_KINDS } from "../lib/history.js";
import { identity } from "../lib/identity.js";
import { readPeers } from "../lib/peers.js";
import { describeQuorum, findEvents, groupProblems } from "../lib/problems.js";
import { author, deed, moment } from "./history/line.js";
import { explain } from "./history/refusal.js";
import { CapacityCard } from "./overview/capacity.js";
import { StatusReport } from "./overview/status.js";

const EVENTS_MAX = 5;
const CAUSES_MAX = 3;
const CHANGES_MAX = 200;
/** Older changes don't count as just before an event. */
const CAUSE_AGE_MAX_MS = 30 * 60_000;
const PAGE_SIZE = 30;
const AFFECTED_MAX = 12;

/** @param {Page} page */
export function open(page) {
  /** @type {Map<string, ServiceSummary>} */
  let services = new Map();
  /** @type {{ NodeCount: number, Checks: Check[] }} */
  let health = { NodeCount: 0, Checks: [] };
  /** @type {Problem[]} */
  let problems = [];
  /** @type {StableList<Problem>} */
  const list = new StableList();
  let limit = page.place.limit ?? PAGE_SIZE;
  const timeline = new Timeline(page, () => health.Checks);

  page.watch("health/services?nodes", async (/** @type {ServiceSummary[]} */ data) => {
    health = (await page.readList("internal/ui/problems")).data;
    const all = withMaintenance(data, health.Checks);
    services = new Map(all.map((service) => [service.Name, service]));
    problems = groupProblems(health.Checks, all);
    timeline.feed.check();
  });
  const peers = page.pollResult(() => readPeers(page));
  const backup = page.pollOptional("operator/backup");
  const capacity = new CapacityCard(page);
  const report = new StatusReport(page);
  const follow = () =>
    report.follow({
      failedNodes: page.isLoaded ? health.Checks.filter(isUnreachable).length : undefined,
      servers: services.get("consul")?.InstanceCount,
      quorum: peers.data ? describeQuorum(peers.data) : undefined,
      backup: backup.data?.State,
      capacity: capacity.state,
    });
  page.advice = () => {
    follow();
    return report.view();
  };

  return () => {
    const isEmpty = services.size === Number(services.has("consul"));
    const needsToken = isEmpty && page.isFiltered && !identity.tokenName;
    if (needsToken && !problems.length && !peers.data) return [heading("Overview"), tokenNeeded()];
    const isComplete = services.has("consul") && !page.isFiltered;
    follow();
    const isCalm = problems.every((it) => it.status === "maintenance") && page.hasLeader && !page.failure;
    const isClear = report.isClear && !problems.length && backup.data?.State === "ok";
    const calmTitle = !isComplete ? "No visible problems" : isClear ? "No problems" : "No failing checks";
    const isOnTop = report.isUrgent || report.severities.length > 0 || !problems.length;
    return [
      heading(
        isCalm && !report.severities.length ? calmTitle : "Problems",
        countFailing([...problems.map((problem) => problem.status), ...report.severities]),
      ),
      h(
        "div",
        "summaries",
        summaryCard(
          page,
          "Leader",
          "servers",
          page.hasLeader ? summarize(peers, leaderSummary) : ["None", "Writes fail", "critical"],
        ),
        summaryCard(page, "Nodes", "nodes", nodeSummary(page, health)),
        summaryCard(page, "Services", "services", serviceSummary(page, [...services.values()])),
        summaryCard(
          page,
          "Backup",
          "backup",
          summarize(backup, (verdict) => backupSummary(page, verdict)),
        ),
      ),
      capacity.view(),
      isOnTop && report.view(),
      h(
        "div",
        { key: "problems", class: timeline.isShown && "beside" },
        h(
          "div",
          null,
          list.view(problems, (shown) => shown.slice(0, limit).map((problem) => problemCard(page, problem, services))),
          problems.length > limit &&
            button(`Show more (${number(problems.length - limit)})`, () => (page.place.limit = limit += PAGE_SIZE)),
          !isOnTop && report.view(),
          needsToken && tokenNeeded(),
          isCalm &&
            !report.isUrgent &&
            !problems.length &&
            isComplete &&
            (isEmpty
              ? firstSteps()
              : emptyState("All checks are passing", "A check that fails appears here, with its output.")),
        ),
        timeline.view(services),
      ),
    ];
  };
}

const firstSteps = () =>
  emptyState(
    "Register your first service",
    "Failing checks of services and nodes appear here. Run this on the agent's machine:",
    command("consul services register -name=web -port=80"),
  );

/** @param {{ data: any, error: unknown }} known @param {(data: any) => Summary} describe @returns {Summary} */
function summarize({ data, error }, describe) {
  if (data) return describe(data);
  if (hasStatus(error, 403)) return ["Not visible", lacks("read", "operator")];
  return error ? ["Unknown", "The request failed"] : ["…", "Loading…"];
}

/** @param {Status[]} statuses */
function countFailing(statuses) {
  const { critical, warning, maintenance } = Object.groupBy(statuses, (status) => status);
  return [
    critical && `${number(critical.length)} critical`,
    warning && plural(warning.length, "warning"),
    maintenance && `${number(maintenance.length)} in maintenance`,
  ]
    .filter(Boolean)
    .join(", ");
}

/** @param {import("../lib/peers.js").Peer[]} peers @returns {Summary} */
const leaderSummary = (peers) => [
  peers.find((peer) => peer.Leader)?.Node ?? "None",
  describeQuorum(peers),
  peers.every((peer) => peer.state === "alive") ? undefined : "warning",
];

/** @param {Page} page @param {{ NodeCount: number, Checks: Check[] }} health @returns {Summary} */
function nodeSummary(page, { NodeCount, Checks }) {
  const out = withPlanned(Checks).filter(failsNode);
  const count = (/** @type {Status} */ status) =>
    new Set(out.filter((check) => statusOf(check) === status).map((check) => check.Node)).size;
  const [failed, planned] = [count("critical"), count("maintenance")];
  // Only a leader records failures in the catalog.
  if (!page.hasLeader) return [number(NodeCount), "Status unknown"];
  if (failed) return [number(NodeCount), `${number(failed)} failed`, "critical"];
  if (planned) return [number(NodeCount), `${number(planned)} in maintenance`];
  return [number(NodeCount), page.isFiltered ? "Others may be hidden" : "All alive"];
}

/** @param {Page} page @param {ServiceSummary[]} services @returns {Summary} */
function serviceSummary(page, services) {
  if (!page.hasLeader) return [number(services.length), "Status unknown"];
  const groups = Object.groupBy(services, serviceStatus);
  const failing = [
    groups.critical && `${number(groups.critical.length)} ${SERVICE_HEALTH.critical}`,
    groups.warning && `${number(groups.warning.length)} ${SERVICE_HEALTH.warning}`,
  ];
  const counts = failing.filter(Boolean).join(", ");
  const count = number(services.length);
  if (!counts) return [count, page.isFiltered ? "Others may be hidden" : "All passing"];
  const unplanned = services.filter((service) => serviceStatus(service) !== "passing" && !isInMaintenance(service));
  // The line has one colour, so it names maintenance only while nothing else fails.
  if (!unplanned.length) return [count, `${counts} for maintenance`, "maintenance"];
  return [count, counts, unplanned.some(isDown) ? "critical" : "warning"];
}

/** @param {Page} page @param {import("../lib/backup.js").Verdict} verdict @returns {Summary} */
function backupSummary(page, { State, Problems, Destinations }) {
  const [status, label] = describeState(State, page.hasLeader);
  const count = Problems.length + Destinations.flatMap((it) => it.Problems).length;
  const oldest = Destinations.map((it) => it.SnapshotTime).sort()[0];
  const detail = oldest ? `Last snapshot ${ago(oldest)}` : State === "none" ? "No backup" : "No snapshot yet";
  return [label, count ? plural(count, "problem") : detail, status];
}

/** @param {Page} page @param {string} title @param {string} section @param {Summary} summary */
function summaryCard(page, title, section, summary) {
  const [value, detail, status] = page.failure ? ["Unknown", "The request failed"] : summary;
  const parts = [h("small", null, title), h("b", null, value), h("small", status, detail)];
  return h("a", { class: "summary", href: page.href(section) }, parts);
}

/** @param {Page} page @param {Problem & { isGone?: boolean }} problem @param {Map<string, ServiceSummary>} services */
function problemCard(page, problem, services) {
  const { check, nodes, instances, affected } = problem;
  const service = services.get(check.ServiceName);
  const isLost = isUnreachable(check);
  const subject = check.ServiceID
    ? [
        h("h2", null, page.rowLink("services", check.ServiceName)),
        h(
          "span",
          "quiet",
          `${nodes.length === 1 && instances.length ? `${abridge(instances)} ` : ""}on ${abridge(nodes)}`,
        ),
        affected.length > 0 && h("span", "tag", `affects ${abridge(affected)}`),
      ]
    : [
        h("h2", null, "Node ", page.rowLink("nodes", check.Node), isLost && " is unreachable."),
        !isLost && h("span", "quiet", check.Name),
        failsNode(check) && h("span", "quiet", `${plural(affected.length, "service")} affected.`),
      ];
  const lookup = (/** @type {string} */ name) => services.get(name) && statusOf(services.get(name)?.FailingCheck);
  return statusCard(
    problem,
    [
      subject,
      h(
        "span",
        "trailing quiet",
        service && `${healthyShare(service)} healthy`,
        service && check.StatusSince && ", ",
        since(check.StatusSince),
      ),
    ],
    [checkOutput(page, check, lookup), !check.ServiceID && affectedLine(page, affected, services)],
  );
}

/** The services of a failed node, with what is left of each. @param {Page} page @param {string[]} names @param {Map<string, ServiceSummary>} services */
function affectedLine(page, names, services) {
  const entries = names.slice(0, AFFECTED_MAX).flatMap((name) => services.get(name) ?? []);
  const entry = (/** @type {ServiceSummary} */ service) =>
    h(
      "span",
      null,
      page.link("services", service.Name),
      " ",
      isDown(service)
        ? rowBadge({ status: "critical", isOutage: true })
        : h("small", null, `${healthyShare(service)} healthy`),
    );
  const more = names.length - entries.length;
  return names.length > 0 && h("div", "line", entries.map(entry), more > 0 && `and ${number(more)} more`);
}

/** The last changes in health, each above the other changes that preceded it. */
class Timeline {
  /** @type {HealthEvent[]} */
  events = [];
  /** The records before each event's index. @type {Map<number, HistoryRecord[]>} */
  #causes = new Map();

  /** @param {Page} page @param {() => Check[]} failing returns the checks that fail now */
  constructor(page, failing) {
    this.page = page;
    this.failing = failing;
    this.feed = new Feed(page, { isWhole: true, loaded: (signal) => this.#update(signal) });
    this.feed.select({ kind: "check", values: undefined, limit: CHANGES_MAX });
  }

  /** @param {AbortSignal} signal */
  async #update(signal) {
    const events = findEvents(this.feed.list?.records ?? [], this.failing()).slice(0, EVENTS_MAX);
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

  /** @param {Map<string, ServiceSummary>} services */
  view(services) {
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
      events.map((event, at) => this.#event(event, events[at + 1]?.first.Index ?? 0, services.get(event.service))),
    );
  }

  /** @param {HealthEvent} event @param {number} previous the index of the event below it @param {ServiceSummary} [present] */
  #event(event, previous, present) {
    const { page } = this;
    const { status, text, service, nodes, first } = event;
    // A service also dies without a change of its checks: with its node, or when an instance is removed.
    const isLast = service && this.events.find((it) => it.service === service) === event;
    const isOutdated = isLast && status === "passing" && !present?.InstancesHealthy;
    const fate = present ? (isDown(present) ? "down" : "down for maintenance") : "gone";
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
          status && !isOutdated && badge(status, ""),
          h("b", null, service ? page.link("services", service) : page.link("nodes", nodes[0])),
          isOutdated ? ` is ${fate} now, but passed` : ` ${text}`,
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
