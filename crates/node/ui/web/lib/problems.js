/**
 * Groups failing checks into the problems of the overview.
 *
 * @import { Check, ServiceSummary, Status } from "./health.js"
 * @typedef {{ key: string, status: Status, check: Check, nodes: string[], affected: string[],
 *   isOutage: boolean }} Problem
 */

import { plural } from "./format.js";
import { failsNode, isDown, isUnreachable, outputOf, rank, splitAtServices, statusOf } from "./health.js";

/** Instances whose outputs differ only in numbers fail alike. @param {Check} check */
function groupKey(check) {
  if (!check.ServiceID) return JSON.stringify([check.Node, check.CheckID]);
  return JSON.stringify([check.ServiceName, check.Status, outputOf(check).replace(/[\d.]+/g, "#")]);
}

/**
 * Returns first what leaves a service without a healthy instance, then unreachable nodes, then the others by status,
 * and likely causes before their effects.
 * @param {Check[]} checks @param {ServiceSummary[]} services @returns {Problem[]}
 */
export function groupProblems(checks, services) {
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
 * Describes how many voters are alive, and how many more may fail.
 * @typedef {{ Node: string, Address: string, Leader: boolean, Voter: boolean }} Peer
 * @param {Peer[]} peers @param {(peer: Peer) => boolean} isAlive
 */
export function describeQuorum(peers, isAlive) {
  const voters = peers.filter((peer) => peer.Voter);
  const alive = voters.filter(isAlive).length;
  const spare = alive - Math.floor(voters.length / 2) - 1;
  return `${alive} of ${plural(voters.length, "server")}, can lose ${spare > 0 ? spare : "none"}`;
}

/** Returns whether the catalog knows a peer, and not as failed. @param {Peer} peer @param {Check[]} checks */
export const isPeerAlive = (peer, checks) =>
  peer.Node !== "(unknown)" && !checks.some((check) => check.Node === peer.Node && isUnreachable(check));
