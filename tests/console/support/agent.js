/** Runs real agents. `CONSUL_BINARY` names the program; `CONSUL_UI_DIR` replaces its embedded files. */

import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { fileURLToPath } from "node:url";

export const TARGET = fileURLToPath(new URL("../../../target", import.meta.url));
export const DEADLINE_MS = Number(process.env.CONSOLE_DEADLINE_MS ?? 60_000);
export const MASTER_TOKEN = "master-secret";
export const ACL_SETTINGS = {
  acl_datacenter: "dc1",
  acl_default_policy: "deny",
  acl_master_token: MASTER_TOKEN,
  acl_agent_token: MASTER_TOKEN,
};

const BINARY = process.env.CONSUL_BINARY ?? join(TARGET, "debug/consul");
export const scratch = mkdtempSync(join(tmpdir(), "console-"));
/** @type {import("node:child_process").ChildProcess[]} */
const children = [];

export function killAll() {
  for (const child of children) child.kill("SIGKILL");
}

process.on("exit", () => {
  killAll();
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 });
});

/** Waits until a condition is true; an exception counts as false. @param {() => unknown} condition */
export async function until(condition) {
  let cause;
  for (const deadline = Date.now() + DEADLINE_MS; Date.now() < deadline; await setTimeout(25)) {
    try {
      if (await condition()) return;
    } catch (error) {
      cause = error;
    }
  }
  throw new Error(`timed out: ${condition}`, { cause });
}

/** Listens on a free port, and returns it. @param {import("node:net").Server} server @param {string} host */
export async function listen(server, host) {
  await once(server.listen(0, host), "listening");
  return /** @type {import("node:net").AddressInfo} */ (server.address()).port;
}

export class Agent {
  /** A loopback address of its own keeps other processes off its ports. */
  host = `127.${randomInt(1, 255)}.${randomInt(1, 255)}.${randomInt(1, 255)}`;
  folder = mkdtempSync(join(scratch, "agent-"));
  ports = { http: 0, https: 0, serf_lan: 0, serf_wan: 0, server: 0, dns: 0 };
  log = "";
  /** The environment of the agent. @type {Record<string, string>} */
  variables = {};
  /** @type {import("node:child_process").ChildProcess | undefined} */
  process;

  /** @param {Record<string, unknown>} settings */
  static start(settings = {}, variables = {}) {
    return Object.assign(new Agent(), { variables }).start(settings);
  }

  /** Starts the agent, by default as a single server, and waits until it has registered itself. @param {Record<string, unknown>} settings */
  async start(settings) {
    const { host, folder } = this;
    const servers = Array.from({ length: 6 }, () => createServer());
    const [http, https, serf_lan, serf_wan, server, dns] = await Promise.all(servers.map((it) => listen(it, host)));
    await Promise.all(servers.map((it) => once(it.close(), "close")));
    this.ports = { http, https: settings.cert_file ? https : -1, serf_lan, serf_wan, server, dns };
    const config = {
      node_name: "s1",
      server: true,
      bootstrap: true,
      bind_addr: host,
      client_addr: host,
      data_dir: join(folder, "data"),
      ports: this.ports,
      performance: { raft_multiplier: 1 },
      ...(process.env.CONSUL_UI_DIR ? { ui_dir: process.env.CONSUL_UI_DIR } : { ui: true }),
      ...settings,
    };
    writeFileSync(join(folder, "config.json"), JSON.stringify(config));
    await this.run();
    await until(async () => (await this.get(`health/node/${config.node_name}`)).length);
    return this;
  }

  get url() {
    return `http://${this.host}:${this.ports.http}`;
  }

  /** Returns the settings of another agent that joins this one. @param {string} name */
  joinSettings(name) {
    return { node_name: name, bootstrap: false, start_join: [`${this.host}:${this.ports.serf_lan}`] };
  }

  /** Starts another server in this datacenter, and waits until it votes. @param {string} name @param {Record<string, unknown>} [settings] */
  async addServer(name, settings) {
    const server = await Agent.start({ ...this.joinSettings(name), ...settings });
    const votes = (/** @type {{ Node: string, Voter: boolean }} */ peer) => peer.Node === name && peer.Voter;
    await until(async () => (await this.get("operator/raft/configuration")).Servers.some(votes));
    return server;
  }

  /** Starts a client agent in this datacenter. @param {string} name @param {Record<string, unknown>} [settings] */
  addClient(name, settings) {
    return Agent.start({ ...this.joinSettings(name), server: false, ...settings });
  }

  /** Runs the program against this agent. @param {...string} words */
  spawn(...words) {
    return this.spawnWith({}, ...words);
  }

  /** Like `spawn`, with more variables. @param {Record<string, string>} variables @param {...string} words */
  spawnWith(variables, ...words) {
    return this.#start(BINARY, words, variables);
  }

  /** Runs a line in a shell whose `consul` is the program, and fails unless it succeeds. @param {string} line */
  async shell(line) {
    const [status] = await once(this.#start("bash", ["-c", `consul() { "$0" "$@"; }; ${line}`, BINARY]), "close");
    if (status) throw new Error(`${line} failed:\n${this.log.slice(-2000)}`);
  }

  /** @param {string} program @param {string[]} words @param {Record<string, string>} [variables] */
  #start(program, words, variables) {
    const env = {
      PATH: process.env.PATH,
      CONSUL_HTTP_ADDR: `${this.host}:${this.ports.http}`,
      CONSUL_HTTP_TOKEN: MASTER_TOKEN,
      ...variables,
    };
    const child = spawn(program, words, { cwd: this.folder, env });
    for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (this.log += text));
    children.push(child);
    return child;
  }

  async run() {
    const child = this.spawnWith(this.variables, "agent", "-config-file=config.json");
    this.process = child;
    await until(() => child.exitCode !== null || this.get("agent/self"));
    if (child.exitCode !== null) throw new Error(`the agent has exited:\n${this.log}`);
  }

  async kill() {
    if (this.process?.kill("SIGKILL")) await once(this.process, "exit");
  }

  /** Returns the body, or null for 404. @param {string} method @param {string} path @param {unknown} [content] */
  async request(method, path, content, token = MASTER_TOKEN) {
    const body = typeof content === "string" || content instanceof Buffer ? content : JSON.stringify(content);
    // `fetch` would take most of the time of seeding.
    const sent = request(`${this.url}/v1/${path}`, { method, headers: { "X-Consul-Token": token } });
    sent.setTimeout(DEADLINE_MS, () => sent.destroy(new Error(`${method} ${path}: timed out`)));
    const [response] = await once(sent.end(body), "response");
    const bytes = Buffer.concat(await response.toArray());
    if (response.statusCode === 404) return null;
    if (response.statusCode !== 200) throw new Error(`${method} ${path}: ${response.statusCode} ${bytes}`);
    return bytes;
  }

  /** @param {string} path */
  async get(path) {
    return JSON.parse(String(await this.request("GET", path)));
  }

  /** @param {string} path @param {unknown} [content] */
  async put(path, content) {
    return JSON.parse(String(await this.request("PUT", path, content)) || "null");
  }

  /** Writes up to 64 keys under their exact names. @param {Record<string, string | Buffer>} values */
  setKeys(values) {
    return this.put(
      "txn",
      Object.entries(values).map(([Key, value]) => ({
        KV: { Verb: "set", Key, Value: Buffer.from(value).toString("base64") },
      })),
    );
  }

  /** @param {string} key @param {BufferEncoding} [encoding] */
  async value(key, encoding) {
    return (await this.request("GET", `kv/${encodeURIComponent(key)}?raw`))?.toString(encoding);
  }

  /** Returns the index of a key's last change. @param {string} key @returns {Promise<number>} */
  async lastChange(key) {
    const path = `history/changes?kind=kv&name=${encodeURIComponent(key)}&order=desc&limit=1`;
    return (await this.get(path)).Changes[0].Index;
  }

  /** Creates a token with a policy of its own. @param {string} Description @param {string} Rules */
  async createToken(Description, Rules) {
    const { ID } = await this.put("acl/policy", { Name: Description.replaceAll(" ", "-"), Rules });
    return this.put("acl/token", { Description, Policies: [{ ID }] });
  }

  async snapshot() {
    return /** @type {Buffer} */ (await this.request("GET", "snapshot"));
  }
}
