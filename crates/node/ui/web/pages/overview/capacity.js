/**
 * How full the cluster is, and its largest folders.
 *
 * @import { Page } from "../../lib/page.js"
 * @typedef {{ Bytes: number, Bound: string, Server: string }} Limit
 * @typedef {{ State: string, Percent: number | null, UsedBytes: number, Limit: Limit | null }} Capacity
 * @typedef {{ Name: string, Keys: number, Bytes: number }} Folder
 */

import { button } from "../../components/controls.js";
import { badge } from "../../components/status.js";
import { hasStatus, lacks, messageOf } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { plural } from "../../lib/format.js";

const FOLDERS_MAX = 10;

/** Formats a size as `consul status` does, whose findings stand on the same page. @param {number} bytes */
const mebibytes = (bytes) => `${(Math.floor((bytes * 10) / 2 ** 20) / 10).toFixed(1)} MiB`;

export class CapacityCard {
  /** @type {{ data: Capacity | null, error: unknown }} */
  #known;
  /** @type {{ rows: Folder[], note: string } | null} */
  #folders = null;

  /** @param {Page} page */
  constructor(page) {
    this.page = page;
    this.#known = page.pollResult(async () => {
      // Only the leader knows all servers. Without one, the request would hold a connection for seconds.
      if (!page.hasLeader) throw new Error("There is no leader.");
      /** @type {Capacity} */
      const capacity = await page.get("operator/capacity", { stale: undefined });
      if (!this.#folders && alarmOf(capacity)) await this.#listFolders();
      return capacity;
    });
  }

  /** Undefined while it is unknown. */
  get state() {
    return this.#known.data?.State;
  }

  /** A server visits all keys for this list, so it is never polled. */
  async #listFolders() {
    try {
      const { data, isFiltered } = await this.page.read("kv-usage", { limit: FOLDERS_MAX });
      const note = isFiltered
        ? "Keys that your token may not read are left out."
        : data.Keys
          ? ""
          : "There are no keys.";
      this.#folders = { rows: data.Largest, note };
    } catch (error) {
      this.#folders = { rows: [], note: `Unknown: ${messageOf(error)}` };
    }
  }

  view() {
    const folders = this.#folders;
    const alarm = alarmOf(this.#known.data);
    return h(
      "section",
      { key: "capacity", class: "card", "aria-label": "Capacity" },
      h(
        "header",
        null,
        h("h2", null, "Capacity"),
        alarm && badge(alarm),
        h("span", null, this.#describe()),
        h(
          "span",
          "trailing",
          button(folders ? "Count again" : "Show the largest folders", () => this.#listFolders()),
        ),
      ),
      folders?.rows.map(({ Name, Keys, Bytes }) =>
        h(
          "div",
          "line",
          this.page.link("kv", Name),
          h("span", "trailing quiet", `${plural(Keys, "key")}, ${mebibytes(Bytes)}`),
        ),
      ),
      folders?.note && h("p", "line quiet", folders.note),
    );
  }

  #describe() {
    const { data, error } = this.#known;
    if (hasStatus(error, 403)) return `Not visible. ${lacks("read", "operator")}`;
    if (!data) return error ? `Unknown: ${messageOf(error)}` : "Loading…";
    const { Percent, UsedBytes, Limit } = data;
    if (!Limit) return `Unknown: ${mebibytes(UsedBytes)} used`;
    return `${Percent} % used: ${mebibytes(UsedBytes)} of the ${mebibytes(Limit.Bytes)} that the ${Limit.Bound} of ${Limit.Server} allows`;
  }
}

/** @param {Capacity | null} capacity */
const alarmOf = (capacity) => (capacity?.State === "warning" || capacity?.State === "critical" ? capacity.State : null);
