/** Data for the tests, the pictures and the benchmark. @import { Agent } from "./agent.js" */

export const CONFIG_KEY = "app/checkout/config.json";
export const CONFIG = `${JSON.stringify({ database: { host: "pgbouncer.service.consul", pool: 20, timeout_ms: 2000 }, payments: { currency: "EUR", retries: 3 } }, null, 2)}\n`;
export const ALL_BYTES = Buffer.from([...Array(256).keys()]);

/** Name, group of nodes, instances, port and tags. @type {[string, string, number, number, string[]][]} */
const SERVICES = [
  ["web", "web", 4, 8080, ["v214", "eu"]],
  ["checkout", "web", 4, 8081, ["v87", "pci"]],
  ["haproxy", "web", 2, 443, ["edge"]],
  ["accounts", "api", 3, 9010, ["v12"]],
  ["billing", "api", 2, 9020, ["v33", "pci"]],
  ["search", "api", 2, 9030, ["canary", "v7"]],
  ["postgres", "db", 3, 5432, ["v16"]],
  ["pgbouncer", "db", 3, 6432, []],
  ["redis", "cache", 2, 6379, ["sessions"]],
  ["reports", "batch", 1, 0, ["nightly"]],
];
const GROUPS = ["web", "api", "db", "cache", "batch"];
const TIMEOUT = '503 Service Unavailable Output: {"db":"timeout connecting to pgbouncer.service.consul:6432"}';
/** @type {Record<string, [string, string]>} */
const FAILURES = {
  "checkout-2": ["critical", `HTTP GET http://10.0.1.12:8081/health: ${TIMEOUT}`],
  "checkout-3": ["critical", `HTTP GET http://10.0.1.13:8081/health: ${TIMEOUT}`],
  "pgbouncer-2": ["critical", "dial tcp 10.0.3.12:6432: getsockopt: connection refused"],
  "redis-2": ["warning", "used_memory 7.4G of 8.0G (92%), evicted_keys rising"],
  "reports-1": ["warning", "last run took 54m, budget is 45m"],
};

/**
 * Registers an instance with one check in the catalog. No agent runs the check.
 * @param {Agent} agent
 * @param {{ Service: string, ID?: string, Node?: string, Address?: string, Port?: number, Tags?: string[], Status?: string, Output?: string }} instance
 */
export function register(
  agent,
  { Service, ID = Service, Node = "external", Address = "10.0.0.1", Port, Tags, Status = "passing", Output = "ok" },
) {
  const Check = { CheckID: `service:${ID}`, Name: `Service '${Service}' check`, ServiceID: ID, Status, Output };
  return agent.put("catalog/register", { Node, Address, Service: { ID, Service, Port, Tags }, Check });
}

/** A small shop whose checkout fails because its database proxy does. @param {Agent} agent */
export async function seedShop(agent) {
  for (const [Service, group, count, Port, Tags] of SERVICES) {
    await inParallel(count, (at) => {
      const ID = `${Service}-${at + 1}`;
      const [Status, Output] = FAILURES[ID] ?? [];
      return register(agent, {
        Service,
        ID,
        Node: `${group}-${at + 1}`,
        Address: `10.0.${GROUPS.indexOf(group) + 1}.${11 + at}`,
        Port,
        Tags,
        Status,
        Output,
      });
    });
  }
  const Check = {
    CheckID: "disk",
    Name: "Disk space",
    Status: "warning",
    Output: "/var/lib/postgresql 91% used, 18G free",
  };
  await agent.put("catalog/register", { Node: "db-2", Address: "10.0.3.12", Check });
  await agent.setKeys({
    [CONFIG_KEY]: CONFIG,
    "app/checkout/replicas": "4",
    "app/checkout/public.der": ALL_BYTES,
    "app/checkout/flags/gift-cards": "on",
    "app/web/theme": "winter",
    "app/web/listen": "8080",
    "deploy/web": "v214",
    greeting: "hello",
  });
  await lock(agent, "service/reports/leader", "reports leader");
  await agent.request("POST", "query", {
    Name: "nearest-web",
    Service: { Service: "web", Tags: ["eu"], Failover: { NearestN: 2 } },
  });
}

/** @param {Agent} agent @param {string} key @param {string} Name of the session */
export async function lock(agent, key, Name) {
  const { ID } = await agent.put("session/create", { Name, Checks: [], TTL: "3600s" });
  await agent.put(`kv/${encodeURIComponent(key)}?acquire=${ID}`, "batch-1");
}

/**
 * Creates a semaphore as `consul lock -n` does. Returns the sessions, and a function that gives the slots to some.
 * @param {Agent} agent @param {string} folder @param {string[]} names of the sessions
 */
export async function semaphore(agent, folder, names) {
  const flags = "flags=16210313421097356768";
  /** @type {string[]} */
  const sessions = [];
  for (const Name of names) {
    const { ID } = await agent.put("session/create", { Name });
    await agent.put(`kv/${folder}${ID}?acquire=${ID}&${flags}`, "");
    sessions.push(ID);
  }
  const grant = (/** @type {string[]} */ ...holders) =>
    agent.put(`kv/${folder}.lock?${flags}`, {
      Limit: holders.length,
      Holders: Object.fromEntries(holders.map((id) => [id, true])),
    });
  return { sessions, grant };
}

/** @param {number} at */
export const numberedService = (at) => ({
  Service: `service-${String(at).padStart(5, "0")}`,
  Node: `node-${at % 500}`,
  Tags: [`v${at % 30}`],
});

/** @param {Agent} agent @param {number} count */
export const seedServices = (agent, count) => inParallel(count, (at) => register(agent, numberedService(at)));

/** @param {Agent} agent @param {number} count a multiple of 50 */
export const seedKeys = (agent, count) =>
  inParallel(count / 50, (batch) =>
    agent.setKeys(
      Object.fromEntries(
        Array.from({ length: 50 }, (_, at) => [`flat/key-${batch * 50 + at}`, `value ${batch * 50 + at}`]),
      ),
    ),
  );

/** @param {number} count @param {(at: number) => Promise<unknown>} task */
export function inParallel(count, task) {
  const queue = Array(count).keys();
  return Promise.all(
    Array.from({ length: 32 }, async () => {
      for (const at of queue) await task(at);
    }),
  );
}
