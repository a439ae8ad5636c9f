/**
 * The catalog as the API returns it, and the health that follows from it.
 *
 * @typedef {"critical" | "warning" | "maintenance" | "passing"} Status
 * @typedef {{ Time: string, Exact: boolean }} ChangeTime
 * @typedef {{ Node: string, CheckID: string, Name: string, Status: string, Notes: string, Output: string,
 *   ServiceID: string, ServiceName: string, StatusSince?: ChangeTime | null, Modified?: ChangeTime,
 *   isPlanned?: boolean }} Check
 * @typedef {{ ID: string, Service: string, Tags: string[] | null, Address: string, Port: number,
 *   Meta?: Record<string, string>, Weights?: { Passing: number, Warning: number },
 *   TaggedAddresses?: Record<string, { Address: string, Port: number }> }} Instance
 * @typedef {{ Node: string, Address: string, TaggedAddresses: Record<string, string> | null,
 *   Meta?: Record<string, string>, Services: Instance[], OmittedServices?: number, Checks: Check[] }} CatalogNode
 * @typedef {{ Name: string, Nodes: string[], Tags: string[], InstanceCount: number, InstancesWarning: number,
 *   InstancesHealthy: number, InstancesCritical: number, FailingCheck?: Check, FailingNodes?: string[] }} ServiceSummary
 */

import { pairs } from "./format.js";

/** Worst first. @type {Status[]} */
export const STATUSES = ["critical", "warning", "maintenance", "passing"];

/** @param {Check} check */
export const isMaintenance = (check) => /^_(node|service)_maintenance/.test(check.CheckID);

/** An unknown status counts as critical, and no check as passing. @param {Check} [check] @returns {Status} */
export function statusOf(check) {
  const status = check?.Status ?? "passing";
  if (check && status !== "passing" && (check.isPlanned || isMaintenance(check))) return "maintenance";
  return status === "passing" || status === "warning" ? status : "critical";
}

/** @param {Status} status */
export const rank = (status) => STATUSES.indexOf(status);

/** Returns whether a check says that gossip has lost its node. @param {Check} check */
export const isUnreachable = (check) => check.CheckID === "serfHealth" && check.Status === "critical";

/** Returns whether a check, even that of maintenance, takes its node or instance out of use. @param {Check} check */
export const isOut = ({ Status }) => Status !== "passing" && Status !== "warning";

/** Returns whether a check takes all services of its node out of use. @param {Check} check */
export const failsNode = (check) => !check.ServiceID && isOut(check);

/** Returns whether only maintenance keeps a service from passing. @param {ServiceSummary} service */
export const isInMaintenance = (service) => statusOf(service.FailingCheck) === "maintenance";

/** Returns whether a service has no healthy instance, and not just by maintenance. @param {ServiceSummary} [service] */
export const isDown = (service) => !!service && !service.InstancesHealthy && !isInMaintenance(service);

/** The words of `consul status` for a service. @type {Record<string, string>} */
export const SERVICE_HEALTH = { critical: "down", warning: "degraded", passing: "passing" };

/** Judges a service as `consul status` does, so maintenance counts too. @param {ServiceSummary} service @returns {Status} */
export function serviceStatus({ InstancesHealthy, InstancesWarning, InstancesCritical }) {
  if (!InstancesHealthy) return "critical";
  return InstancesWarning || InstancesCritical ? "warning" : "passing";
}

/** Marks the checks of nodes and instances in maintenance, which are expected to fail. @param {Check[]} checks @returns {Check[]} */
export function withPlanned(checks) {
  const owner = (/** @type {Check} */ check, id = check.ServiceID) => JSON.stringify([check.Node, id]);
  const planned = new Set(checks.filter((check) => isMaintenance(check) && isOut(check)).map((check) => owner(check)));
  if (!planned.size) return checks;
  return checks.map((check) => ({ ...check, isPlanned: planned.has(owner(check)) || planned.has(owner(check, "")) }));
}

/** @param {Check[]} checks */
export const worstFirst = (checks) =>
  withPlanned(checks).toSorted(
    (a, b) =>
      rank(statusOf(a)) - rank(statusOf(b)) ||
      +isMaintenance(b) - +isMaintenance(a) ||
      +isUnreachable(b) - +isUnreachable(a),
  );

/**
 * The servers count maintenance as critical. Chooses each service's `FailingCheck` anew, so that maintenance neither
 * looks like a failure nor hides one.
 * @param {ServiceSummary[]} services @param {Check[]} checks all that fail @returns {ServiceSummary[]}
 */
export function withMaintenance(services, checks) {
  if (!checks.some(isMaintenance)) return services;
  const byNode = Map.groupBy(checks, (check) => check.Node);
  return services.map((service) => {
    const all = service.Nodes.flatMap((node) => byNode.get(node) ?? []);
    const own = worstFirst(all.filter((check) => !check.ServiceID || check.ServiceName === service.Name));
    if (!own.some(isMaintenance)) return service;
    const worst = own.filter((check) => statusOf(check) === statusOf(own[0]));
    return { ...service, FailingCheck: own[0], FailingNodes: [...new Set(worst.map((check) => check.Node))] };
  });
}

/** A node may have thousands of instances, each of which needs its checks. @type {WeakMap<CatalogNode, Map<string, Check[]>>} */
const checksByInstance = new WeakMap();

/** Returns the node's own checks and those of one instance, worst first. @param {CatalogNode} node */
export function checksOf(node, serviceId = "") {
  const groups = checksByInstance.get(node) ?? Map.groupBy(node.Checks, (check) => check.ServiceID);
  checksByInstance.set(node, groups);
  return worstFirst([...new Set(["", serviceId])].flatMap((id) => groups.get(id) ?? []));
}

/** Counts instances that DNS returns, which includes those with warnings. @param {ServiceSummary} service */
export const healthyShare = (service) => `${service.InstancesHealthy} of ${service.InstanceCount}`;

/** Leaves out the version of Consul that agents announce, which isn't their release. @param {{ Service?: string, Meta?: Record<string, string> }} owner */
export const metaOf = ({ Service, Meta }) =>
  pairs(Meta).filter((pair) => !pair.startsWith(Service === "consul" ? "version=" : "consul-version="));

/** @param {CatalogNode} node */
export const isServer = (node) => node.Services.some((instance) => instance.Service === "consul");

/** @param {{ Address: string }} node @param {Pick<Instance, "Address" | "Port">} instance */
export function endpoint(node, { Address, Port }) {
  const host = Address || node.Address;
  if (!Port) return host;
  return host.includes(":") ? `[${host}]:${Port}` : `${host}:${Port}`;
}

/** @param {Check} check */
export function outputOf(check) {
  if (isMaintenance(check)) return `Maintenance: ${check.Notes}`;
  return check.Output || check.Notes || "No output";
}

/** Shortens a check's output for one line by removing the agent's boilerplate. @param {Check} check */
export function reasonOf(check) {
  return outputOf(check)
    .slice(0, 400)
    .replace(/^HTTP GET \S+: (\d+ .*?) Output: /, "$1 · ")
    .replace(/^(?:dial|read) tcp (\S+): (?:.*: )?([^:]+)$/, "$2 · $1");
}

/** Splits an output so that the odd parts are the services that it names in DNS form. @param {string} output */
export const splitAtServices = (output) => output.split(/(?<![\w-])([\w-]+)(?=\.service\.)/);
