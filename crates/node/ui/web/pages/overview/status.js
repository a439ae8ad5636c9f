/**
 * What `consul status` says. The agent makes the report, so the console has no rules of its own. It needs no leader,
 * unlike the catalog, which misses the failure that ends a quorum.
 *
 * @import { Page } from "../../lib/page.js"
 * @typedef {{ Severity: string, Check: string, Message: string, Remedy: string, Details?: string[] }} Finding
 * @typedef {{ Summary: [string, string][], Problems: Finding[], Notes: string[] }} Report
 */

import { actions, command, writeButton } from "../../components/controls.js";
import { badge } from "../../components/status.js";
import { hasStatus, messageOf, plainError, UNREACHABLE } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { requires } from "../../lib/permissions.js";
import { moment } from "../history/line.js";

/** Each report probes the servers and their disks, so a calm cluster is asked rarely. */
const CALM_MS = 60_000;
const URGENT_MS = 10_000;
/** The overview has these live. */
const LIVE_PARTS = ["Leader", "Services", "Capacity"];

export class StatusReport {
  /** @type {Report | null} */
  #report = null;
  /** @type {unknown} */
  #error = null;
  #askedAt = 0;
  #changedAt = 0;
  /** @type {Map<string, unknown>} */
  #situation = new Map();

  /** @param {Page} page */
  constructor(page) {
    this.page = page;
    this.loop = page.repeat(async (signal) => {
      const askedAt = Date.now();
      try {
        [this.#report, this.#error] = [(await page.read("internal/ui/status", {}, { signal })).data, null];
      } catch (error) {
        signal.throwIfAborted();
        [this.#report, this.#error] = [null, error];
      }
      this.#askedAt = askedAt;
      // The servers take some seconds to notice all effects of a change.
      return this.isUrgent || hasStatus(this.#error, UNREACHABLE) || askedAt - this.#changedAt < CALM_MS
        ? URGENT_MS
        : CALM_MS;
    });
  }

  get #isDown() {
    const error = this.page.failure?.error;
    return error ? hasStatus(error, 500) : !this.page.hasLeader;
  }

  get isUrgent() {
    return this.#isDown || this.#report?.Problems[0]?.Severity === "critical";
  }

  /** The severities of what is known to be wrong. */
  get severities() {
    return (this.#report?.Problems ?? []).flatMap(({ Severity: it }) =>
      it === "critical" || it === "warning" ? it : [],
    );
  }

  /** Whether a report since the last change has examined everything, and has found nothing. */
  get isClear() {
    return this.#report?.Problems.length === 0 && this.#askedAt >= this.#changedAt;
  }

  /** Asks again at once if one of these facts has changed. Undefined ones are still loading. @param {Record<string, unknown>} facts */
  follow(facts) {
    for (const [name, value] of Object.entries({ ...facts, isDown: this.#isDown })) {
      if (value === undefined) continue;
      if (this.#situation.has(name) && this.#situation.get(name) !== value) {
        this.#changedAt = Date.now();
        this.loop.refresh();
      }
      this.#situation.set(name, value);
    }
  }

  view() {
    const report = this.#report;
    if (!report && !this.#error && !this.#isDown) return null;
    const parts = report?.Summary.filter(([label]) => !LIVE_PARTS.includes(label));
    return h(
      "section",
      { key: "status", class: "card doctor current" },
      h(
        "header",
        null,
        h("h2", null, "What consul status says"),
        report && h("span", "trailing quiet", "As of ", moment(new Date(this.#askedAt).toISOString())),
      ),
      report
        ? [
            report.Problems.map((it) => this.#finding(it)),
            report.Notes.map((note) => h("p", "line", `Note: ${note}`)),
            h(
              "div",
              "line",
              parts?.map(([label, text]) => h("span", null, h("small", "source", label), text)),
            ),
          ]
        : this.#withoutReport(),
    );
  }

  /** @param {Finding} finding */
  #finding({ Severity, Check, Message, Remedy, Details }) {
    return h(
      "div",
      "line",
      badge(Severity === "critical" ? "critical" : "warning", Severity),
      h(
        "div",
        null,
        h("b", null, `${Check}: ${plainError(Message)}`),
        Details && h("pre", { tabindex: "0" }, Details.join("\n")),
        h("p", null, Remedy),
        this.#actions(Remedy),
      ),
    );
  }

  /** Returns the buttons for a recovery, and for a large loss by a restore. @param {string} remedy */
  #actions(remedy) {
    const { page } = this;
    if (remedy.includes("consul operator recover -acknowledge")) {
      const acknowledge = () => page.write("operator/recovery/acknowledge");
      return actions(writeButton(page, "Acknowledge", acknowledge, requires(page, "operator")));
    }
    if (!remedy.includes("consul status -acknowledge")) return null;
    const index = remedy.match(/history undo (\d+)$/)?.[1];
    return actions(
      index && h("a", { class: "button", href: page.href("history", index) }, "Show the restore"),
      writeButton(page, "Acknowledge", () => page.write("history/acknowledge")),
    );
  }

  #withoutReport() {
    if (!this.#error) return h("p", "line quiet", "Examining the servers…");
    const isElsewhere = hasStatus(this.#error, 400);
    return h("div", "line", `Unknown: ${messageOf(this.#error)}`, isElsewhere && command("consul status"));
  }
}
