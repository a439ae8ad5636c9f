/**
 * The catalog as the API returns it, and the health that follows from it.
 *
 * @typedef {"critical" | "warning" | "passing"} Status
 * @typedef {{ Time: string, Exact: boolean }} ChangeTime
 * @typedef {{ Node: string, CheckID: string, Name: string, Status: string, Notes: string, Output: string,
 *   ServiceID: string, ServiceName: string, StatusSince?: ChangeTime | null }} Check
 * @typedef {{ ID: string, Service: string, Tags: string[] | null, Address: string, Port: number,
 *   Meta?: Record<string, string>, Weights?: { Passing: number, Warning: number },
 *   TaggedAddresses?: Record<string, { Address: string, Port: number }> }} Instance
 * @typedef {{ Node: string, Address: string, TaggedAddresses: Record<string, string> | null,
 *   Meta?: Record<string, string>, Services: Instance[], Checks: Check[] }} CatalogNode
 * @typedef {{ Name: string, Nodes: string[], Tags: string[], InstanceCount: number, InstancesWarning: number,
 *   InstancesHealthy: number, InstancesCritical: number, FailingCheck?: Check, FailingNodes?: string[] }} ServiceSummary
 */

/** Worst first. @type {Status[]} */
export const STATUSES = ["critical", "warning", "passing"];

/** An unknown status counts as critical, and no check as passing. @param {Check} [check] @returns {Status} */
export function statusOf(check) {
  const status = check?.Status ?? "passing";
  return status === "passing" || status === "warning" ? status : "critical";
}

/** @param {Status} status */
export const rank = (status) => STATUSES.indexOf(status);

/** Returns whether a check says that gossip has lost its node. @param {Check} check */
export const isUnreachable = (check) => check.CheckID === "serfHealth" && check.Status === "critical";

/** Returns whether a check takes all services of its node out of use. @param {Check} check */
export const failsNode = (check) => !check.ServiceID && statusOf(check) === "critical";

/** Returns whether a service has no healthy instance. @param {ServiceSummary} [service] */
export const isDown = (service) => !!service && !service.InstancesHealthy;

/** @param {Check[]} checks */
export const worstFirst = (checks) =>
  checks.toSorted((a, b) => rank(statusOf(a)) - rank(statusOf(b)) || +isUnreachable(b) - +isUnreachable(a));

/** Returns the node's own checks and those of one instance, worst first. @param {CatalogNode} node */
export const checksOf = (node, serviceId = "") =>
  worstFirst(node.Checks.filter((check) => !check.ServiceID || check.ServiceID === serviceId));

/** Counts instances that DNS returns, which includes those with warnings. @param {ServiceSummary} service */
export const healthyShare = (service) => `${service.InstancesHealthy} of ${service.InstanceCount}`;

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
  if (/^_(node|service)_maintenance/.test(check.CheckID)) return `Maintenance: ${check.Notes}`;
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
