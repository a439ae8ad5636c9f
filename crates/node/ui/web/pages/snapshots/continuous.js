/**
 * Continuous backup: the range that each destination can restore, and its lag.
 *
 * @typedef {{ Destination: string, Timeline: string, Index: number, Time: string, FirstIndex: number, FirstTime: string,
 *   LagSeconds: number }} Archive
 * @typedef {{ Enabled: boolean, Timeline: string, Archives: Archive[] }} HistoryStatus
 */

import { command } from "../../components/controls.js";
import { badge } from "../../components/status.js";
import { hasStatus } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { duration } from "../../lib/format.js";
import { moment } from "../history/line.js";
import { enableCommand, explain } from "../history/refusal.js";

/** Changes of sessions and checks alone wait up to a minute, and the snapshot agent's check fails 30 s later. */
const LAG_CRITICAL_SECONDS = 90;

/**
 * @param {import("../../lib/page.js").Page} page
 * @param {() => string[]} failing the destinations that fail in the servers' verdict
 * @returns {import("../../lib/dom.js").View}
 */
export function openContinuous(page, failing) {
  /** @type {HistoryStatus | null} */
  let status = null;
  /** @type {unknown} */
  let error = null;
  page.poll(async () => {
    // Servers log denials, so they aren't repeated.
    if (hasStatus(error, 403)) return;
    try {
      // Only the leader knows the destinations.
      [status, error] = [await page.get("history/status", { stale: undefined }), null];
    } catch (cause) {
      [status, error] = [null, cause];
    }
  });
  /** @param {string} text @param {import("../../lib/dom.js").Child} [remedy] */
  const advice = (text, remedy) => h("div", "line", h("span", "quiet", text), remedy);
  const content = () => {
    if (!status) return advice(explain(error).join(". "));
    const { Enabled, Archives, Timeline } = status;
    if (!Enabled) return advice("It needs history, which is disabled. Enable it with:", enableCommand(page));
    if (Archives.length) return Archives.map((it) => archiveLine(it, Timeline, failing().includes(it.Destination)));
    return advice(
      "None is running, so a disaster loses all writes since the last snapshot. A snapshot agent makes one with:",
      command("consul snapshot agent -continuous -local-path=backups"),
    );
  };
  return () =>
    Boolean(status || error) &&
    h("section", "card continuous", h("header", null, h("h2", null, "Continuous backup")), content());
}

/** @param {Archive} archive @param {string} timeline the current one @param {boolean} isFailing */
function archiveLine({ Destination, Timeline, Index, Time, FirstIndex, FirstTime, LagSeconds }, timeline, isFailing) {
  const lag = LagSeconds > 0 ? `${duration(LagSeconds * 1000)} behind` : isFailing ? "Failing" : "Up to date";
  /** @param {string} time @param {number} index */
  const point = (time, index) => [Date.parse(time) > 0 && [h("b", null, moment(time)), " "], `(index ${index})`];
  return h(
    "div",
    "line",
    Timeline === timeline
      ? badge(LagSeconds < LAG_CRITICAL_SECONDS && !isFailing ? "passing" : "critical", lag)
      : badge("critical", "Lacks the current timeline"),
    h("code", null, Destination),
    h(
      "span",
      "trailing",
      FirstIndex
        ? ["Restorable from ", point(FirstTime, FirstIndex), " to ", point(Time, Index)]
        : "Nothing to restore yet",
    ),
    LagSeconds > 0 && !isFailing && h("small", null, "Changes of sessions and checks alone wait up to a minute."),
  );
}
