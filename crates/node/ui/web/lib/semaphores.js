/**
 * Who holds a semaphore. Each contender locks a key of its own, also while it waits, and `.lock` names the holders.
 *
 * @import { Page } from "./page.js"
 * @typedef {{ Key: string, Flags?: string, Session?: string, role?: keyof typeof ROLES }} LockedKey
 */

import { plural } from "./format.js";
import { baseName, folderOf, readKeys } from "./kv.js";

const FLAGS = "16210313421097356768";
/** The limit of one transaction. */
const SEMAPHORES_MAX = 64;

/** The tag of a contender's key, and what its session does. */
export const ROLES = {
  holder: ["holds a slot", "A slot of this semaphore is held by "],
  waiter: ["waiting", "Waiting for a slot of this semaphore: "],
  unknown: ["holding or waiting", "Holding a slot of this semaphore, or waiting for one: "],
};

/** Returns null if the value isn't that of a semaphore. @param {string | null} [value] @returns {object | null} */
function holdersIn(value) {
  try {
    return JSON.parse(atob(value ?? "")).Holders ?? {};
  } catch {
    return null;
  }
}

/** Says what a write to a key can break, if a session holds it or it names the holders of a semaphore. @param {import("./kv.js").Entry | null} [entry] */
export function lockWarning(entry) {
  if (entry?.Session) return "Writing to a locked key can break the application that holds the lock.";
  const holders = entry && baseName(entry.Key) === ".lock" ? Object.keys(holdersIn(entry.Value) ?? {}).length : 0;
  return holders ? `This key names the ${plural(holders, "holder")} of a semaphore. A write can stop their jobs.` : "";
}

/** Sets the role of each key that is a contender's. @param {Page} page @param {LockedKey[]} keys */
export async function addRoles(page, keys) {
  const contenders = keys.filter(({ Key, Flags, Session }) => Flags === FLAGS && Session && Key.endsWith(Session));
  const bySemaphore = Map.groupBy(contenders, ({ Key }) => `${folderOf(Key)}.lock`);
  const names = [...bySemaphore.keys()].slice(0, SEMAPHORES_MAX);
  const entries = names.length ? await readKeys(page, names).catch(() => []) : [];
  for (const [name, group] of bySemaphore) {
    const holders = holdersIn(entries.find(({ Key }) => Key === name)?.Value);
    for (const key of group) key.role = holders ? (String(key.Session) in holders ? "holder" : "waiter") : "unknown";
  }
}
