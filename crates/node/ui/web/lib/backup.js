/**
 * The servers' verdict on backups, as `/v1/operator/backup` returns it, and the spans of `/v1/history/status`.
 *
 * @import { Status } from "./health.js"
 * @typedef {{ Summary: string, Store: string, Table: string[][], Choices: { Text: string, Command: string }[] }} Explanation
 * @typedef {{ ID: string, Name: string, Location?: string, SavedBy: string, Store: string, Continuous: boolean, State: string,
 *   Problems: string[], Snapshot: string, SnapshotTime: string, DueTime: string, LagSeconds: number,
 *   Reread?: { Time: string, Objects: number, Unverified: number, Damaged: number }, Loss?: string,
 *   Explanations?: Explanation[],
 *   Coverage?: { Snapshots: string[], Spans: StoredSpan[], Partial: boolean } | null }} Destination
 * @typedef {{ Timeline: string, Index: number, Time: string, FirstIndex: number, FirstTime: string,
 *   Contested?: boolean }} StoredSpan
 * @typedef {{ State: string, Problems: string[], Destinations: Destination[], Settings: { Recipients: string[] },
 *   Rehearsal: { Duration: string, Time: string, Failure?: string | null } | null, DataOnly?: boolean,
 *   RehearsalDue?: string, Explanations?: Explanation[],
 *   Tests?: { Server: string, Store: string, Failure?: string | null, Unknown?: boolean }[] | null }} Verdict
 * @typedef {StoredSpan & { Destination: string }} Archive
 */

/** @type {Record<string, [Status, string]>} */
const STATES = { ok: ["passing", "Up to date"], starting: ["warning", "Starting"], none: ["warning", "None"] };

/**
 * A state of a later release counts as a failure. Only the leader uploads, so no other server knows the present state.
 * @param {string} state @param {boolean} isConfirmed whether a leader answers @returns {[Status, string]}
 */
export function describeState(state, isConfirmed) {
  if (!isConfirmed && state !== "none") return ["warning", "Unknown"];
  return STATES[state] ?? ["critical", "Failing"];
}

/**
 * Returns the problems of a destination or of the servers. An agent of release 0.7.0 has only their sentences.
 *
 * @param {Destination | Verdict} subject @returns {Explanation[]}
 */
export const problemsOf = ({ Problems, Explanations }) =>
  Explanations ?? Problems.map((Summary) => ({ Summary, Store: "", Table: [], Choices: [] }));
