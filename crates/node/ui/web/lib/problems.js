/**
 * What the overview makes of checks: its problems, and its changes in health.
 *
 * @import { Check, ServiceSummary, Status } from "./health.js"
 * @import { Change, HistoryRecord } from "./history.js"
 * @typedef {{ status?: Status, text: string, service: string, nodes: string[], first: Change }} HealthEvent
 * @typedef {{ key: string, status: Status, check: Check, nodes: string[], instances: string[],
 *   affected: string[], isOutage: boolean }} Problem `instances` has the ids that differ from the service's name
 */

import { plural } from "./format.js";
import {
  failsNode,
  isDown,
  isMaintenance,
  isUnreachable,
  outputOf,
  rank,
  splitAtServices,
  statusOf,
  withPlanned,
  worstFirst,
} from "./health.js";

/** Instances of a service that change alike within this time are one event. */
const BURST_MS = 60_000;

/** Instances whose outputs differ only in numbers fail alike. @param {Check} check */
function groupKey(check) {
  if (!check.ServiceID) return JSON.stringify([check.Node, check.CheckID]);
  return JSON.stringify([check.ServiceName, check.Status, outputOf(check).replace(/[\d.]+/g, "#")]);
}

/**
 * Returns first what leaves a service without a healthy instance, then unreachable nodes, then the others by status,
 * and likely causes before their effects.
 * @param {Check[]} failing @param {ServiceSummary[]} services @returns {Problem[]}
 */
export function groupProblems(failing, services) {
  const checks = withPlanned(failing).filter((check) => !check.isPlanned || isMaintenance(check));
  const down = new Set(services.filter(isDown).map((service) => service.Name));
  const failedNodes = new Map(checks.filter(failsNode).map((check) => [check.Node, new Set()]));
  for (const service of services) for (const node of service.Nodes) failedNodes.get(node)?.add(service.Name);
  const lostNodes = new Set(checks.filter(isUnreachable).map((check) => check.Node));
  const relevant = checks.filter((check) => isUnreachable(check) || !lostNodes.has(check.Node));
  const dependents = findDependents(relevant);
  const problems = Array.from(Map.groupBy(relevant, groupKey), ([key, group]) => {
    const check = group.reduce((a, b) => ((b.StatusSince?.Time ?? "") < (a.StatusSince?.Time ?? "") ? b : a));
    const affected = [...((failsNode(check) ? failedNodes.get(check.Node) : dependents.get(check.ServiceName)) ?? [])];
    const failed = check.ServiceID ? [check.ServiceName] : affected;
    return {
      key,
      status: statusOf(check),
      check,
      nodes: [...new Set(group.map(({ Node }) => Node))],
      instances: [...new Set(group.map(({ ServiceID }) => ServiceID))].filter((id) => id !== check.ServiceName),
      affected: affected.sort((a, b) => +down.has(b) - +down.has(a)),
      isOutage: statusOf(check) === "critical" && failed.some((name) => down.has(name)),
    };
  });
  return problems.sort(
    (a, b) =>
      +b.isOutage - +a.isOutage ||
      +isUnreachable(b.check) - +isUnreachable(a.check) ||
      rank(a.status) - rank(b.status) ||
      b.affected.length - a.affected.length ||
      b.nodes.length - a.nodes.length,
  );
}

/** Maps a service to the others whose outputs name it. @param {Check[]} checks */
function findDependents(checks) {
  /** @type {Map<string, Set<string>>} */
  const dependents = new Map();
  for (const { ServiceName, Output } of checks.filter((check) => check.ServiceName)) {
    for (const name of splitAtServices(Output).filter((part, at) => at % 2 && part !== ServiceName)) {
      dependents.set(name, (dependents.get(name) ?? new Set()).add(ServiceName));
    }
  }
  return dependents;
}

/**
 * Returns null for a change that leaves health as it is.
 * @param {Change} change @param {Status} status of the node, or of the service on it, after the change
 * @param {boolean} isNew whether the check had never passed @returns {Pick<HealthEvent, "status" | "text"> | null}
 */
function transition({ Action, Before, After, Withheld }, status, isNew) {
  const [from, to] = [statusOf(Before), statusOf(After)];
  const isHidden = Withheld && Action === "update";
  if (isHidden && !After) return { text: "had a check change" };
  if (from === to && !isHidden) return null;
  if (to === "maintenance") return { status: to, text: "entered maintenance" };
  if (from === "maintenance") return { status, text: "left maintenance" };
  if (status === "maintenance") return null;
  if (!After) return { text: "lost a failing check" };
  if (isHidden || status !== to) return { status, text: `is ${isHidden ? "" : "still "}${status}` };
  return { status, text: to !== "passing" ? `became ${to}` : isNew ? "passed for the first time" : "recovered" };
}

/**
 * An event names a service and a node, so it has the worst status of all instances there. Only the maintenance of the
 * changed instance counts.
 * @param {Check[]} checks of one node @param {string} service @param {string} [id] of the changed instance
 */
function statusOnNode(checks, service, id) {
  const all = worstFirst(checks.filter((it) => !it.ServiceID || it.ServiceName === service));
  const own = statusOf(all.find((it) => !it.ServiceID || it.ServiceID === id));
  return own === "maintenance" ? own : statusOf(all.find((it) => statusOf(it) !== "maintenance"));
}

/** Returns the changes that created a failing check, with those in which it first passed. @param {Change[]} changes oldest first */
function findStarts(changes) {
  /** @type {Map<string, Change>} */
  const created = new Map();
  /** @type {Set<Change>} */
  const starts = new Set();
  for (const change of changes) {
    const start = created.get(change.Name);
    const isFailing = statusOf(change.After) !== "passing";
    if (!isFailing) created.delete(change.Name);
    else if (change.Action === "create") created.set(change.Name, change);
    if (start && change.After && !isFailing) starts.add(start).add(change);
  }
  return starts;
}

/**
 * Returns the changes in health, newest first. It goes back from the present, so it knows an instance's other checks.
 * @param {HistoryRecord[]} records newest first @param {Check[]} failing the checks that fail now
 */
export function findEvents(records, failing) {
  const writes = records.map((record) => record.changes.filter((change) => change.Kind === "check"));
  const oldestFirst = writes.flat().reverse();
  const starts = findStarts(oldestFirst);
  /** @type {Map<string, Check[]>} */
  const byNode = new Map();
  /** @param {Pick<Change, "Before" | "After">} change @param {Check} [check] */
  const assume = ({ Before, After }, check) => {
    const { Node, CheckID } = After ?? Before ?? {};
    byNode.set(Node, (byNode.get(Node) ?? []).filter((it) => it.CheckID !== CheckID).concat(check ?? []));
  };
  for (const After of failing) assume({ Before: null, After }, After);
  for (const change of oldestFirst) assume(change, change.After);
  /** @type {HealthEvent[]} */
  const events = [];
  for (const changes of writes) {
    for (const change of changes) {
      const { Action, Before, After, Name, Time } = change;
      if (Action === "create" && starts.has(change)) continue;
      const { ServiceName: service = "", ServiceID, Node = Name.split("/")[0] } = After ?? Before ?? {};
      const isNew = starts.has(change) || (Before?.CreateIndex > 0 && Before.CreateIndex === Before.ModifyIndex);
      const kind = transition(change, statusOnNode(byNode.get(Node) ?? [], service, ServiceID), isNew);
      if (!kind) continue;
      // Only neighbours merge, or a failure would move below the recovery before it.
      const next = events.findLast((it) => it.service === service && (service || it.nodes[0] === Node));
      if (
        next?.text === kind.text &&
        next.status === kind.status &&
        Date.parse(next.first.Time) - Date.parse(Time) < BURST_MS
      )
        Object.assign(next, { first: change, nodes: [...new Set([Node, ...next.nodes])] });
      else events.push({ ...kind, service, nodes: [Node], first: change });
    }
    for (const change of changes) assume(change, change.Before);
  }
  return events.sort((a, b) => b.first.Index - a.first.Index);
}

/** Describes how many voters are alive, how many more may fail, and how many servers stand by. @param {Pick<import("./peers.js").Peer, "Voter" | "state">[]} peers */
export function describeQuorum(peers) {
  const voters = peers.filter((peer) => peer.Voter);
  const [alive, unknown] = ["alive", "unknown"].map((state) => voters.filter((peer) => peer.state === state).length);
  const all = plural(voters.length, "server");
  if (unknown) return `${all}, state of ${unknown} unknown`;
  const spare = alive - Math.floor(voters.length / 2) - 1;
  const standbys = peers.filter((peer) => !peer.Voter && peer.state === "alive").length;
  const quorum = `${alive} of ${all}, ${spare < 0 ? "no quorum" : `can lose ${spare || "none"}`}`;
  return standbys ? `${quorum}; ${plural(standbys, "stands", "stand")} by` : quorum;
}
