/** @import { Options, Query, Result } from "./api.js" */
/** @import { Route } from "./router.js" */

import { ApiError, hasStatus, request, UNREACHABLE } from "./api.js";
import { h, redraw } from "./dom.js";
import { visibleName } from "./format.js";
import { isUnknownToken } from "./identity.js";
import { mayBlock, POLL_MS, UpdateLoop } from "./live.js";
import { currentPlace, href } from "./router.js";

/** Below the minute after which most proxies give up. */
export const WAIT_SECONDS = 50;
const UPDATE_INTERVAL_MIN_MS = 50;
const PROBE_TIMEOUT_MS = 15_000;

/** The context of an open page: its route, its requests, and the state of its connection. */
export class Page {
  isLoaded = false;
  place = currentPlace();
  hasLeader = true;
  /** Milliseconds since the answering server has heard from a leader. */
  lastContact = 0;
  /** If set, handles navigation within the section, and the page stays open. @type {(() => void) | null} */
  onNavigate = null;
  /** If set, is drawn below the error of a page that has no data. @type {import("./dom.js").View | null} */
  advice = null;
  /** If set, is drawn above that error, since other tabs may need other permissions. @type {import("./dom.js").View | null} */
  tabs = null;
  /** @type {UpdateLoop[]} */
  #loops = [];
  /** The paths whose last result was filtered. @type {Set<string>} */
  #filtered = new Set();
  #closed = new AbortController();
  signal = this.#closed.signal;

  /** @param {Route} route */
  constructor(route) {
    this.route = route;
    this.dc = route.dc;
  }

  close() {
    this.#closed.abort();
  }

  /** Whether access control has hidden results. */
  get isFiltered() {
    return this.#filtered.size > 0;
  }

  /** The first update loop whose last attempt failed. */
  get failure() {
    return this.#loops.find((loop) => loop.error);
  }

  /** Reads from any server, so that it works without a leader. @param {string} path @param {Query} [query] @param {Options} [options] */
  read(path, query, options) {
    return request(path, { signal: this.signal, ...options, query: { dc: this.dc, stale: "", ...query } });
  }

  /** Returns the data of a read. @param {string} path @param {Query} [query] */
  async get(path, query) {
    return (await this.read(path, query)).data;
  }

  /** Reads a list that the page shows, and notes whether it is complete. @param {Parameters<Page["read"]>} parameters */
  async readList(...[path, query, options]) {
    const result = await this.read(path, query, options);
    if (result.isFiltered) this.#filtered.add(path);
    else this.#filtered.delete(path);
    return result;
  }

  /** Sends a write, which leaving the page doesn't cancel. @param {string} path @param {Options} options */
  async write(path, options = {}) {
    try {
      return (await request(path, { method: "PUT", ...options, query: { dc: this.dc, ...options.query } })).data;
    } catch (error) {
      if (!hasStatus(error, UNREACHABLE)) throw error;
      throw new ApiError(
        UNREACHABLE,
        "Can't reach the agent. Check whether the change was applied before you repeat it.",
      );
    } finally {
      this.refresh();
    }
  }

  refresh() {
    for (const loop of this.#loops) loop.refresh();
  }

  /** @param {import("./live.js").Step} step */
  repeat(step) {
    const loop = new UpdateLoop(step, this.signal);
    this.#loops.push(loop);
    return loop;
  }

  /** Repeats requests to endpoints that can't block. @param {() => Promise<unknown>} load */
  poll(load, interval = POLL_MS) {
    return this.repeat(() => load().then(() => interval));
  }

  /** Polls data whose errors don't affect the page. It is null while it is unknown. @param {string} path @param {Query} [query] */
  pollOptional(path, query) {
    return this.pollResult(() => this.get(path, query));
  }

  /** Like `pollOptional`, for data that takes several requests. @param {() => Promise<unknown>} load */
  pollResult(load) {
    /** @type {{ data: any, error: unknown }} */
    const known = { data: null, error: null };
    this.poll(async () => {
      // Servers log denials, so they aren't repeated.
      if (hasStatus(known.error, 403)) return;
      try {
        [known.data, known.error] = [await load(), null];
      } catch (error) {
        [known.data, known.error] = [null, error];
      }
    });
    return known;
  }

  /**
   * Calls `receive` with the data of a blocking query, and again whenever it changes.
   * @param {string} path @param {(data: any, signal: AbortSignal) => unknown} receive @param {() => Query} [query]
   * @param {boolean} [isOptional] whether a denial counts as a missing object
   */
  watch(path, receive, query, isOptional = false) {
    let index = 0;
    let responseTime = 0;
    return this.repeat(async (signal, isFresh) => {
      const sentAt = performance.now();
      const blocking = !isFresh && mayBlock() ? { index, wait: `${WAIT_SECONDS}s` } : {};
      const options = { signal, timeout: WAIT_SECONDS * 1500 };
      const result = await this.readList(path, { ...query?.(), ...blocking }, options).catch((error) => {
        if (!isOptional || !hasStatus(error, 403)) throw error;
      });
      if (!result) {
        await receive(null, signal);
        index = 0;
        this.isLoaded = true;
        // Servers log denials, so they are repeated rarely.
        return WAIT_SECONDS * 1000;
      }
      this.#noteLeader(result);
      if (isFresh || result.index !== index) await receive(result.data, signal);
      signal.throwIfAborted();
      index = result.index;
      this.isLoaded = true;
      if (!index || !mayBlock()) return POLL_MS;
      if (isFresh) {
        responseTime = result.receivedAt - sentAt;
        return 0;
      }
      // However often the data changes, updates take about a tenth of the page's time, and slow queries repeat slowly.
      const backoff = Math.max(UPDATE_INTERVAL_MIN_MS, 9 * (performance.now() - result.receivedAt), 2 * responseTime);
      return Math.min(backoff, POLL_MS);
    });
  }

  /** Polls with a tiny read: a blocking query misses a lost leader, a link that drops packets, and the end of its token. */
  monitorConnection() {
    this.poll(async () => {
      try {
        this.#noteLeader(await this.read("health/node/-", {}, { timeout: PROBE_TIMEOUT_MS }));
      } catch (error) {
        if (!hasStatus(error, 403) || isUnknownToken(error)) throw error;
      }
    });
  }

  /** @param {Result} result */
  #noteLeader(result) {
    this.hasLeader = result.hasLeader;
    this.lastContact = result.lastContact;
  }

  /** Changes parameters of the address without a history entry. @param {Record<string, string>} change */
  setQuery(change) {
    Object.assign(this.route.query, change);
    history.replaceState(history.state, "", href(this.route));
    redraw();
  }

  /** @param {string} section @param {string} [name] @param {Record<string, string>} [query] */
  href(section, name, query) {
    return href({ dc: this.dc, section, name, query });
  }

  /** Returns a link to a named object. @param {string} section @param {string} name */
  link(section, name) {
    const address = section === "kv" ? this.href("kv", "", { key: name }) : this.href(section, name);
    return h("a", { href: address }, visibleName(name));
  }

  /** Returns the main link of a row, which `j` and `k` move to. @param {string} section @param {string} name */
  rowLink(section, name, label = name) {
    return h("a", { href: this.href(section, name), "data-row": true, title: label }, visibleName(label));
  }
}
