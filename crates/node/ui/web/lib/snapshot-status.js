/**
 * The status that the snapshot agent writes to a key; docs/internals/snapshot-status.md has the format.
 *
 * @typedef {{ Node: string, Interval: string, NextAt: string, Failures: number, LastFailure: { Text: string } | null,
 *   LastSaved: { ID: string, Name: string, Size: number, Places: { Place: string, State: string, Text: string }[] } | null,
 *   LastVerified: { ID: string } | null }} StatusDocument
 * @typedef {NonNullable<ReturnType<typeof parseStatus>>} SnapshotStatus
 */

import { browserStorage } from "./storage.js";
import { fromBase64 } from "./value.js";

/** The time that a snapshot may take before it is overdue. */
const GRACE_MS = 5 * 60_000;

export const statusKey = () => browserStorage.get("snapshot-status-key") || "consul-snapshot/status";
export const statusPath = () => `kv/${encodeURIComponent(statusKey())}`;

/** Returns null for a missing or malformed key. Any client may have written it, so all texts are coerced. @param {{ Value: string }[] | null} entries */
export function parseStatus(entries) {
  try {
    /** @type {StatusDocument} */
    const status = JSON.parse(new TextDecoder().decode(fromBase64(entries?.[0].Value ?? "")));
    const saved = status.LastSaved;
    return {
      schedule:
        status.Interval === "0s"
          ? "Single snapshot"
          : `${status.Node}, every ${status.Interval.replace(/(?<=[hm])(0m)?0s$/, "")}`,
      // The id is the time in nanoseconds.
      savedAt: saved ? new Date(Number(saved.ID) / 1e6).toISOString() : "",
      nextAt: Date.parse(status.NextAt),
      failure: status.Failures ? String(status.LastFailure?.Text) : "",
      isVerified: Boolean(saved) && saved?.ID === status.LastVerified?.ID,
      name: String(saved?.Name),
      size: Number(saved?.Size),
      destinations: (saved?.Places ?? []).map((it) => ({
        name: `${it.Place}`,
        state: `${it.State}`,
        text: `${it.Text}`,
      })),
    };
  } catch {
    return null;
  }
}

/** @param {SnapshotStatus} status @returns {[import("./health.js").Status, string]} */
export function assess(status) {
  if (status.failure) return ["critical", "Failing"];
  if (Date.now() > status.nextAt + GRACE_MS) return ["critical", "Overdue"];
  return status.isVerified ? ["passing", "Verified"] : ["warning", "Not verified"];
}
