/**
 * The overview: what is broken, why, and whether the cluster can still write.
 *
 * @import { Check, ServiceSummary, Status } from "../lib/health.js"
 * @import { Page } from "../lib/page.js"
 * @import { Peer, Problem } from "../lib/problems.js"
 * @import { SnapshotStatus } from "../lib/snapshot-status.js"
 * @typedef {[value: string, detail: string, status?: Status]} Summary
 */

import { button, command, emptyState, heading } from "../components/controls.js";
import { tokenNeeded } from "../components/sign-in.js";
import { StableList } from "../components/stable-list.js";
import { checkOutput, rowBadge, since, statusCard } from "../components/status.js";
import { currentToken, hasStatus } from "../lib/api.js";
import { describeState, pollVerdict } from "../lib/backup.js";
import { h } from "../lib/dom.js";
import { abridge, ago, number, plural } from "../lib/format.js";
import { failsNode, healthyShare, isDown, isUnreachable, statusOf } from "../lib/health.js";
import { describeQuorum, groupProblems, isPeerAlive } from "../lib/problems.js";
import { assess, parseStatus, statusPath } from "../lib/snapshot-status.js";
import { Doctor } from "./overview/doctor.js";
import { Timeline } from "./overview/timeline.js";

const PAGE_SIZE = 30;
const AFFECTED_MAX = 12;
/** @type {Summary} */
const LOADING = ["…", "Loading…"];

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
  let limit = PAGE_SIZE;
  const timeline = new Timeline(page);

  page.watch("health/services?nodes", async (/** @type {ServiceSummary[]} */ data) => {
    health = (await page.readList("internal/ui/problems")).data;
    services = new Map(data.map((service) => [service.Name, service]));
    problems = groupProblems(health.Checks, data);
    timeline.feed.check();
  });
  const leader = pollSummary(page, "operator/raft/configuration", "operator:read", (data) =>
    leaderSummary(data.Servers, health.Checks),
  );
  const snapshot = pollSummary(page, statusPath(), "key:read", (data) => snapshotSummary(page, parseStatus(data)));
  const backup = pollVerdict(page);
  const doctor = new Doctor(page);
  const diagnosis = () => doctor.view(health.Checks.filter(isUnreachable).length);
  page.advice = diagnosis;

  return () => {
    const isEmpty = services.size === Number(services.has("consul"));
    const needsToken = isEmpty && page.isFiltered && !currentToken();
    if (needsToken && !problems.length) return [heading("Overview"), tokenNeeded()];
    const isComplete = services.has("consul") && !page.isFiltered;
    const calmTitle = doctor.findings.length ? "No failing checks" : isComplete ? "No problems" : "No visible problems";
    const isCalm = !problems.length && page.hasLeader && !page.failure && !doctor.isUrgent;
    return [
      heading(
        isCalm ? calmTitle : "Problems",
        countFailing(
          problems.map((problem) => problem.status),
          "warnings",
        ),
      ),
      h(
        "div",
        "summaries",
        summaryCard("Leader", page.href("servers"), page.hasLeader ? leader() : ["None", "Writes fail", "critical"]),
        summaryCard("Nodes", page.href("nodes"), nodeSummary(page, health)),
        summaryCard("Services", page.href("services"), serviceSummary(page, [...services.values()])),
        backup.verdict?.Destinations.length
          ? summaryCard("Backup", page.href("snapshots"), backupSummary(backup.verdict))
          : summaryCard("Last snapshot", page.href("snapshots"), snapshot()),
      ),
      doctor.isUrgent && diagnosis(),
      h(
        "div",
        { key: "problems", class: timeline.isShown && "beside" },
        h(
          "div",
          null,
          list.view(problems, (shown) => shown.slice(0, limit).map((problem) => problemCard(page, problem, services))),
          problems.length > limit &&
            button(`Show more (${number(problems.length - limit)})`, () => (limit += PAGE_SIZE)),
          !doctor.isUrgent && diagnosis(),
          needsToken && tokenNeeded(),
          isCalm &&
            isComplete &&
            (isEmpty
              ? firstSteps()
              : emptyState("All checks are passing", "A check that fails appears here, with its output.")),
        ),
        timeline.view(),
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

/**
 * Polls the data of one card; its errors don't affect the page.
 * @param {Page} page @param {string} path @param {string} permission @param {(data: any) => Summary} summarize
 */
function pollSummary(page, path, permission, summarize) {
  let summary = () => LOADING;
  let isDenied = false;
  page.poll(async () => {
    // Servers log denials, so they aren't repeated.
    if (isDenied) return;
    try {
      const data = await page.get(path);
      summary = () => summarize(data);
    } catch (error) {
      isDenied = hasStatus(error, 403);
      summary = () => (isDenied ? ["Not visible", `Requires ${permission}`] : ["Unknown", "The request failed"]);
    }
  });
  return () => summary();
}

/** @param {Status[]} statuses @param {string} warnings the plural */
function countFailing(statuses, warnings) {
  const { critical, warning } = Object.groupBy(statuses, (status) => status);
  return [critical && `${number(critical.length)} critical`, warning && plural(warning.length, "warning", warnings)]
    .filter(Boolean)
    .join(", ");
}

/** @param {Peer[]} peers @param {Check[]} checks @returns {Summary} */
function leaderSummary(peers, checks) {
  const isAlive = (/** @type {Peer} */ peer) => isPeerAlive(peer, checks);
  return [
    peers.find((peer) => peer.Leader)?.Node ?? "None",
    describeQuorum(peers, isAlive),
    peers.every(isAlive) ? undefined : "warning",
  ];
}

/** @param {Page} page @param {{ NodeCount: number, Checks: Check[] }} health @returns {Summary} */
function nodeSummary(page, { NodeCount, Checks }) {
  const failed = new Set(Checks.filter(failsNode).map((check) => check.Node)).size;
  // Only a leader records failures in the catalog.
  if (!page.hasLeader) return [number(NodeCount), "Status unknown"];
  return failed ? [number(NodeCount), `${number(failed)} failed`, "critical"] : [number(NodeCount), "All alive"];
}

/** @param {Page} page @param {ServiceSummary[]} services @returns {Summary} */
function serviceSummary(page, services) {
  if (!page.hasLeader) return [number(services.length), "Status unknown"];
  const down = services.filter(isDown).length;
  const failing = services.filter((it) => it.FailingCheck && !isDown(it)).map((it) => statusOf(it.FailingCheck));
  const counts = [down && `${number(down)} down`, countFailing(failing, "warning")].filter(Boolean).join(", ");
  return [
    number(services.length),
    counts || (page.isFiltered ? "Others may be hidden" : "All passing"),
    down || failing.includes("critical") ? "critical" : failing[0],
  ];
}

/** @param {Page} page @param {SnapshotStatus | null} snapshot @returns {Summary} */
function snapshotSummary(page, snapshot) {
  if (!snapshot) return page.isFiltered ? ["Not visible", "Missing or hidden"] : ["None", "No backup"];
  const [status, label] = assess(snapshot);
  return [snapshot.savedAt ? ago(snapshot.savedAt) : "None", label, status];
}

/** @param {import("../lib/backup.js").Verdict} verdict @returns {Summary} */
function backupSummary({ State, Problems, Destinations }) {
  const [status, label] = describeState(State);
  const count = Problems.length + Destinations.flatMap((it) => it.Problems).length;
  const oldest = Destinations.map((it) => it.SnapshotTime).sort()[0];
  const detail = oldest ? `Last snapshot ${ago(oldest)}` : "No snapshot yet";
  return [label, count ? plural(count, "problem") : detail, status];
}

/** @param {string} title @param {string} href @param {Summary} summary */
const summaryCard = (title, href, [value, detail, status]) =>
  h("a", { class: "summary", href }, h("small", null, title), h("b", null, value), h("small", status, detail));

/** @param {Page} page @param {Problem & { isGone?: boolean }} problem @param {Map<string, ServiceSummary>} services */
function problemCard(page, problem, services) {
  const { check, nodes, affected } = problem;
  const service = services.get(check.ServiceName);
  const isLost = isUnreachable(check);
  const subject = check.ServiceID
    ? [
        h("h2", null, page.rowLink("services", check.ServiceName)),
        h("span", "quiet", `on ${abridge(nodes)}`),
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
