/**
 * The findings of `consul doctor`. They need no leader, unlike the catalog, which misses the failure that ends a quorum.
 *
 * @typedef {{ Severity: string, Check: string, Message: string, Remedy: string }} Finding
 */

import { command } from "../../components/controls.js";
import { badge } from "../../components/status.js";
import { hasStatus, messageOf, request, UNREACHABLE } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { identity } from "../../lib/identity.js";

/** Each diagnosis probes the servers and their disks, so a calm cluster is asked rarely. */
const CALM_MS = 60_000;
const URGENT_MS = 10_000;

export class Doctor {
  /** @type {Finding[]} */
  findings = [];
  /** @type {unknown} */
  #error = null;
  #situation = "";

  /** @param {import("../../lib/page.js").Page} page */
  constructor(page) {
    this.page = page;
    this.loop = page.repeat(async (signal) => {
      try {
        // The agent examines its own datacenter, for tokens that may also read its name.
        /** @type {Finding[]} */
        const all = identity.dc === page.dc ? (await request("agent/doctor", { signal })).data : [];
        this.findings = all.filter(({ Severity }) => Severity === "critical" || Severity === "warning");
        this.#error = null;
      } catch (error) {
        signal.throwIfAborted();
        [this.findings, this.#error] = [[], error];
      }
      return this.isUrgent ? URGENT_MS : CALM_MS;
    });
  }

  get #isDown() {
    const error = this.page.failure?.error;
    return error ? hasStatus(error, 500) : !this.page.hasLeader;
  }

  get isUrgent() {
    return this.#isDown || this.findings[0]?.Severity === "critical";
  }

  /** Examines again at once if the leader or the number of failed nodes has changed. @param {number} failedNodes */
  view(failedNodes) {
    const situation = [identity.dc, this.#isDown, failedNodes].join();
    if (this.#situation && situation !== this.#situation) this.loop.refresh();
    this.#situation = situation;
    const content = this.findings.length ? this.findings.map(findingLine) : this.#isDown && this.#withoutFindings();
    return (
      content &&
      h(
        "section",
        { key: "doctor", class: "card doctor current" },
        h("header", null, h("h2", null, "What the doctor finds")),
        content,
      )
    );
  }

  #withoutFindings() {
    const { dc } = this.page;
    if (hasStatus(this.#error, UNREACHABLE)) return h("p", "line quiet", messageOf(this.#error));
    if (identity.dc === dc && !this.#error) return h("p", "line quiet", "Examining the servers…");
    const advice =
      identity.dc && identity.dc !== dc
        ? `Run this on an agent in ${dc}:`
        : "The findings require agent:read. While no server can resolve tokens, use the agent's recovery token:";
    return h("div", "line", advice, command("consul doctor"));
  }
}

/** @param {Finding} finding */
const findingLine = ({ Severity, Message, Remedy }) =>
  h(
    "div",
    "line",
    badge(Severity === "critical" ? "critical" : "warning"),
    h("div", null, h("b", null, Message), h("p", null, Remedy)),
  );
