/**
 * Reads and writes keys through transactions, which name a key exactly and return the index of a write.
 *
 * @import { Page } from "./page.js"
 * @typedef {{ Key: string, Value: string | null, Flags: string, ModifyIndex: number, Session?: string }} Entry
 * @typedef {{ Key: string, Folder?: boolean, Size: number, Flags?: string, Session?: string, ModifyIndex: number,
 *   Modified?: import("./health.js").ChangeTime, role?: import("./semaphores.js").LockedKey["role"] }} KeySummary
 * @typedef {{ Total: number, Keys: KeySummary[] }} Listing
 * @typedef {{ Results: { KV: Entry }[] | null, Errors: { What: string }[] | null }} Outcome
 */

import { ApiError, hasStatus, segment, UNREACHABLE } from "./api.js";
import { fromBase64, VALUE_BYTES_MAX } from "./value.js";

/** A failed check-and-set. */
export class ConflictError extends Error {
  message = "The key was changed in the meantime. Nothing was written.";
}

/** Encodes JSON with flags as 64-bit numbers. @param {unknown} value */
const encode = (value, indent = "") => JSON.stringify(value, null, indent).replace(/("flags": ?)"(\d+)"/gi, "$1$2");

/** @param {Outcome} outcome */
function entriesOf({ Results, Errors }) {
  const error = Errors?.[0]?.What;
  if (!error || error.endsWith("doesn't exist")) return (Results ?? []).map((result) => result.KV);
  if (error.endsWith("index is stale")) throw new ConflictError();
  throw new ApiError(409, error);
}

/** @param {Page} page @param {string} Verb @param {...string} keys */
async function read(page, Verb, ...keys) {
  const options = { method: "PUT", body: encode(keys.map((Key) => ({ KV: { Verb, Key } }))) };
  return entriesOf((await page.read("txn", { stale: page.hasLeader ? undefined : "" }, options)).data);
}

/** @param {Page} page @param {object} KV */
const write = async (page, KV) => entriesOf(await page.write("txn", { body: encode([{ KV }]) }));

/** @param {Page} page @param {string} key */
export const readKey = async (page, key) => (await read(page, "get", key)).at(0) ?? null;

/** Returns the readable keys that begin with one of up to 64 names. @param {Page} page @param {string[]} names */
export const readKeys = (page, names) => read(page, "get-tree", ...names);

/**
 * Puts the folders of a listing first. The servers sort only by name, so a cut listing may lack some.
 * @param {Page} page @param {Listing} listing @param {import("./api.js").Query} query that of the listing
 * @param {AbortSignal} signal @returns {Promise<Listing>}
 */
export async function withFoldersFirst(page, { Total, Keys }, query, signal) {
  let folders = Keys.filter((row) => row.Folder);
  if (query.separator && Keys.length < Total) {
    // Only the keys of folders have the separator in the rest of their name.
    folders = (await page.read("internal/ui/keys", { ...query, contains: query.separator }, { signal })).data.Keys;
  }
  return { Total, Keys: [...folders, ...Keys.filter((row) => !row.Folder)].slice(0, Keys.length) };
}

/** @param {number} bytes */
export function checkSize(bytes) {
  if (bytes > VALUE_BYTES_MAX) throw new Error("The value is larger than the limit of 512 KiB.");
}

/** The last write that got no response. If it has arrived, its repetition fails as a conflict. */
let unanswered = "";

/** Writes a key if its index is still `ModifyIndex`, 0 for a new key. @param {Page} page @param {Entry} entry */
export async function writeKey(page, entry) {
  try {
    return await checkAndSet(page, entry);
  } catch (error) {
    const attempt = JSON.stringify([page.dc, entry]);
    if (hasStatus(error, UNREACHABLE)) unanswered = attempt;
    const stored = unanswered === attempt && (await readKey(page, entry.Key).catch(() => null));
    if (!stored || stored.ModifyIndex === entry.ModifyIndex || !hasSameValue(stored, entry)) throw error;
    unanswered = "";
    return stored;
  }
}

/** The API returns null for an empty value. @param {Entry} one @param {Entry} other */
export const hasSameValue = (one, other) => (one.Value ?? "") === (other.Value ?? "");

/** @param {Page} page @param {Entry} entry @returns {Promise<Entry>} */
async function checkAndSet(page, { Key, Value, Flags, ModifyIndex }) {
  checkSize(atob(Value ?? "").length);
  try {
    const [written] = await write(page, { Verb: "cas", Key, Value, Flags, Index: ModifyIndex });
    return { ...written, Value };
  } catch (error) {
    if (!hasStatus(error, 413)) throw error;
  }
  // In Base64, a large value exceeds the limit of a transaction's body.
  const options = { query: { cas: ModifyIndex, flags: Flags }, body: fromBase64(Value) };
  if (!(await page.write(`kv/${segment(Key)}`, options))) throw new ConflictError();
  const written = await readKey(page, Key);
  if (written?.Value !== Value) throw new Error("The key was written, and has been changed again since.");
  return written;
}

/** Deletes a key if it is unchanged. @param {Page} page @param {Entry} entry */
export const deleteKey = (page, { Key, ModifyIndex }) => write(page, { Verb: "delete-cas", Key, Index: ModifyIndex });

/** @param {Page} page @param {string} prefix */
export const deleteTree = (page, prefix) => write(page, { Verb: "delete-tree", Key: prefix });

/** Returns the keys with a prefix in the format of `consul kv import`, and the locked ones. @param {Page} page @param {string} prefix */
export async function exportTree(page, prefix) {
  const entries = await read(page, "get-tree", prefix);
  const rows = entries.map(({ Key, Flags, Value }) => ({ key: Key, flags: Flags, value: Value ?? "" }));
  return { count: rows.length, locked: entries.filter((entry) => entry.Session), json: encode(rows, "\t") };
}

/** @param {string} key */
export const folderOf = (key) => key.slice(0, key.lastIndexOf("/") + 1);

/** Returns the entry of a folder that is or contains this key. @param {string} folder @param {string} key */
export const childOf = (folder, key) => key.slice(0, key.indexOf("/", folder.length) + 1) || key;

/** @param {string} key */
export const baseName = (key) => key.slice(folderOf(key).length) || key;
