/**
 * Live updates. A browser has six connections to a host for all its tabs, so a page keeps one blocking query, hidden
 * tabs keep none, and only the four oldest visible windows block at all.
 */

import { redraw } from "./dom.js";

const BLOCKING_WINDOWS_MAX = 4;
const HEARTBEAT_MS = 2000;
const RETRY_MAX_MS = 15_000;
const SUSPENDED_MS = 3_600_000;
export const POLL_MS = 5000;

export let isPaused = false;

export function togglePause() {
  isPaused = !isPaused;
  document.dispatchEvent(new Event("pausechange"));
  redraw();
}

const windowId = Date.now() + Math.random();
/** The last heartbeat of every other visible window. @type {Map<number, number>} */
const heartbeats = new Map();
const channel = new BroadcastChannel("consul-console");
const sendHeartbeat = () => document.hidden || channel.postMessage(windowId);
channel.onmessage = ({ data }) => {
  if (!heartbeats.has(data)) sendHeartbeat();
  heartbeats.set(data, Date.now());
};
setInterval(sendHeartbeat, HEARTBEAT_MS);
sendHeartbeat();

/** Returns whether this window may keep a connection open. */
export function mayBlock() {
  for (const [id, time] of heartbeats) if (Date.now() - time > 3 * HEARTBEAT_MS) heartbeats.delete(id);
  return [...heartbeats.keys()].filter((id) => id < windowId).length < BLOCKING_WINDOWS_MAX;
}

/** Waits for some milliseconds, or until the signal. @param {number} time @param {AbortSignal} signal */
const sleep = (time, signal) =>
  new Promise((resolve) => {
    const timer = setTimeout(resolve, signal.aborted ? 0 : time);
    signal.addEventListener("abort", () => resolve(clearTimeout(timer)));
  });

/**
 * One update; returns the milliseconds until the next. `isFresh` is set if it must not wait for a change.
 * @typedef {(signal: AbortSignal, isFresh: boolean) => Promise<number>} Step
 */

/** Repeats a step while the tab is visible and not paused, with backoff after errors. */
export class UpdateLoop {
  /** @type {unknown} */
  error = null;
  failedAt = 0;
  #failures = 0;
  #isRequested = true;
  #round = new AbortController();

  /** @param {Step} step @param {AbortSignal} signal ends the loop */
  constructor(step, signal) {
    const interrupt = () => this.#round.abort();
    for (const event of ["visibilitychange", "pausechange"]) document.addEventListener(event, interrupt, { signal });
    signal.addEventListener("abort", interrupt);
    this.#run(step, signal);
  }

  /** Updates at once, even while paused. */
  refresh() {
    this.#isRequested = true;
    this.#round.abort();
  }

  /** @param {Step} step @param {AbortSignal} closed */
  async #run(step, closed) {
    while (!closed.aborted) {
      this.#round = new AbortController();
      const { signal } = this.#round;
      const isSuspended = !this.#isRequested && (document.hidden || isPaused);
      await sleep(isSuspended ? SUSPENDED_MS : await this.#attempt(step, signal), signal);
    }
  }

  /** @param {Step} step @param {AbortSignal} signal */
  async #attempt(step, signal) {
    try {
      const delay = await step(signal, this.#isRequested || this.#failures > 0);
      this.error = null;
      this.#failures = 0;
      return delay;
    } catch (error) {
      if (signal.aborted) return 0;
      if (!this.error) this.failedAt = Date.now();
      this.error = error;
      return Math.min(1000 * 1.5 ** this.#failures++, RETRY_MAX_MS);
    } finally {
      if (!signal.aborted) {
        this.#isRequested = false;
        redraw();
      }
    }
  }
}
