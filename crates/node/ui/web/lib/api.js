/**
 * Requests to the agent's HTTP API.
 *
 * @typedef {Record<string, string | number | undefined>} Query
 * @typedef {{ query?: Query, method?: string, body?: BodyInit, signal?: AbortSignal, timeout?: number, token?: string }} Options
 * @typedef {Awaited<ReturnType<typeof request>>} Result
 */

import { root } from "./router.js";
import { browserStorage, tabStorage } from "./storage.js";

const TIMEOUT_MS = 30_000;
/** The status of an error without a response from the agent. */
export const UNREACHABLE = 0;

/** Begins the message of each denial. */
export const DENIED = "Permission denied";

export const UNKNOWN_TOKEN = "The servers don't know this token. It may have been deleted, or have expired.";

const BROKEN_SNAPSHOT = "The file is cut off or damaged, or it is no snapshot";

/** The resources that have no names. @type {Record<string, string>} */
const RESOURCES = { acl: "tokens and policies", operator: "operator data", keyring: "the gossip keys" };

/** Names a missing right. @param {string} access @param {string} resource as in a rule @param {string} [name] quoted */
export function lacks(access, resource, name = "") {
  const rule = resource in RESOURCES ? ` (${resource} = "${access}")` : "";
  const object = { session: "sessions on the node", query: "the prepared query" }[resource] ?? `the ${resource}`;
  return `Your token lacks ${access} access to ${RESOURCES[resource] ?? (name ? `${object} ${name}` : resource)}${rule}.`;
}

/** Rewords the reason of a denial. The servers' texts are those of `permission_denied` in the crate `model`. @param {string} reason */
function plainReason(reason) {
  if (reason.includes("lacks permission 'acl:read'")) return lacks("read", "acl");
  if (reason === "requires a management token") return lacks("write", "acl");
  const [, access, resource, name] = /^requires (\w+) on (?:the (?=\w+$))?(.*?)(?: (".*"))?$/s.exec(reason) ?? [];
  if (!access) return reason && `${reason[0].toUpperCase()}${reason.slice(1).replace(/\.?$/, ".")}`;
  if (resource === "key" && /(^"|\/)"$/.test(name)) return lacks(access, `some keys in ${name}`);
  return /^\w+$/.test(resource) ? lacks(access, resource, name) : lacks(access, [resource, name].join(" ").trim());
}

/** Rewords the text of an error, also one that an agent has passed on in a report. @param {string} text */
export function plainError(text) {
  const bare = text
    .replace(/Unexpected response code: \d+ \((.*)\)/s, "$1")
    .replace(/rpc error(?: making call)?: /g, "")
    .trim();
  const denial = /^(?:Permission denied|\w+ keyring denied (?:by|due to) ACLs)(?:: (.*))?$/s.exec(bare);
  if (denial) return `${DENIED}. ${plainReason(denial[1] ?? "")}`.trim();
  return bare
    .replace(/^.*ACL not found$/, UNKNOWN_TOKEN)
    .replace(/^failed to (?:decompress snapshot|read snapshot file): (.*)/s, `${BROKEN_SNAPSHOT} ($1).`);
}

export class ApiError extends Error {
  /** A denial gets the status 403 even where Consul 0.7.1 has another. @param {number} status @param {string} text */
  constructor(status, text) {
    super(plainError(text) || `The agent returned status ${status}.`);
    this.status = this.message.startsWith(`${DENIED}.`) ? 403 : status;
  }
}

const unreachable = () => new ApiError(UNREACHABLE, "Can't reach the agent.");

/** Returns the message of a 403 without its title. @param {unknown} error */
export const denialReason = (error) => messageOf(error).replace(`${DENIED}.`, "").trim();

/** @param {unknown} error @param {number} status */
export const hasStatus = (error, status) => error instanceof ApiError && error.status === status;

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** The last line of a refusal that an option of the request would lift. A form offers that option itself. */
const NEEDED_OPTION = /\nOption that permits it: ([a-z-]+)\s*$/;

/** Returns the option that would lift a refusal, if there is one. @param {unknown} error */
export const neededOption = (error) => NEEDED_OPTION.exec(messageOf(error))?.[1];

/** Returns the message of an error without the line that names such an option. @param {unknown} error */
export const conditionOf = (error) => messageOf(error).replace(NEEDED_OPTION, "");

export const currentToken = () => tabStorage.get("token") || browserStorage.get("token");

/** Escapes a name for a path of the API. @param {string} name */
export function segment(name) {
  if (/(^|\/)\.\.?(\/|$)|^\/|\/\//.test(name)) throw new Error(`The HTTP API can't address the name "${name}".`);
  return encodeURIComponent(name);
}

/** Sends a request, with the token in a header only. @param {string} path below `/v1/` @param {Options} options */
export async function send(path, { query = {}, method, body, signal, timeout = TIMEOUT_MS, token = currentToken() }) {
  const url = new URL(`../v1/${path}`, root);
  for (const [name, value] of Object.entries(query)) if (value !== undefined) url.searchParams.set(name, String(value));
  const response = await fetch(url, {
    method,
    body,
    signal: AbortSignal.any([AbortSignal.timeout(timeout), ...(signal ? [signal] : [])]),
    // With a cache, Chromium makes equal requests of different tabs wait for each other.
    cache: "no-store",
    redirect: "error",
    // The first header tells the agent that this is its own page, also if a proxy replaces `Host`.
    headers: { "X-Requested-With": "XMLHttpRequest", ...(token ? { "X-Consul-Token": token } : {}) },
  }).catch(() => null);
  // A proxy answers 502 or 504 for an agent that is down.
  if (!response || response.status === 502 || response.status === 504) throw unreachable();
  const isMissing = response.status === 404 && response.headers.has("X-Consul-Index");
  const isRolledBack = response.status === 409 && path === "txn";
  if (!response.ok && !isMissing && !isRolledBack) throw new ApiError(response.status, await response.text());
  return response;
}

/** Sends a request and decodes its JSON; `data` is null for a missing object. @param {string} path @param {Options} options */
export async function request(path, options = {}) {
  const response = await send(path, options);
  const receivedAt = performance.now();
  const { headers, status } = response;
  const text = await response.text().catch(() => Promise.reject(unreachable()));
  return {
    // Flags have 64 bits and numbers 53, so they become strings. Inside a string the quotes would be escaped.
    data: text && status !== 404 ? JSON.parse(text.replace(/("Flags": ?)(\d+)/g, '$1"$2"')) : null,
    index: Number(headers.get("X-Consul-Index")),
    hasLeader: headers.get("X-Consul-KnownLeader") !== "false",
    lastContact: Number(headers.get("X-Consul-LastContact")),
    isFiltered: headers.get("X-Consul-Results-Filtered-By-ACLs") === "true",
    receivedAt,
  };
}
