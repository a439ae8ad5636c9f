/**
 * Downloads, compares and restores snapshot archives.
 *
 * @import { Page } from "../../lib/page.js"
 * @typedef {{ only?: string, "kv-prefix"?: string, mode?: string, "no-undo"?: string }} Part an empty one is the whole state
 * @typedef {{ kind: string, Added: string[], Changed: string[], Removed: string[], AddedCount: number,
 *   ChangedCount: number, RemovedCount: number, SameCount: number }} Changes
 * @typedef {{ foreign?: string, "revive-deleted-tokens"?: string }} Consent
 * @typedef {{ objection?: string, deletedTokens: { AccessorID: string, Description: string }[],
 *   heldKeys?: number }} Findings
 */

import { command, download, notice } from "../../components/controls.js";
import { openMessage } from "../../components/dialog.js";
import { toast } from "../../components/toast.js";
import { conditionOf, messageOf, request, send } from "../../lib/api.js";
import { shellQuote, size } from "../../lib/format.js";

const ARCHIVE_BYTES_MAX = 256e6;
const TRANSFER_TIMEOUT_MS = 600_000;
const BACKUP_ATTEMPTS = 3;

/** An operation that needs the command line. */
class UseCommandError extends Error {
  /** @param {string} message @param {...string} commands */
  constructor(message, ...commands) {
    super(message);
    this.commands = commands;
  }
}

/** @param {unknown} error */
export const errorNotice = (error) => [
  notice("critical", conditionOf(error)),
  error instanceof UseCommandError && error.commands.map(command),
];

/** @param {Page} page */
const saveCommand = (page) => `consul snapshot save -datacenter=${shellQuote(page.dc)} backup.snap`;

/** Rejects files that the console can't restore. @param {Page} page @param {File} file */
export async function checkFile(page, file) {
  const dryRun = (flags = "") =>
    `consul snapshot restore -datacenter=${shellQuote(page.dc)} -dry-run ${flags}${shellQuote(`./${file.name}`)}`;
  if (file.size > ARCHIVE_BYTES_MAX) {
    throw new UseCommandError(
      "The file is larger than 256 MB. Save the current state and preview the restore with these commands.",
      saveCommand(page),
      dryRun(),
    );
  }
  if (/^(age-encryption|-----BEGIN AGE)/.test(await file.slice(0, 32).text())) {
    throw new UseCommandError(
      "The snapshot is encrypted, and the console doesn't take private keys. Preview the restore with this command.",
      dryRun("-identity=recovery.key "),
    );
  }
}

/** @param {Page} page */
async function fetchArchive(page) {
  const response = await send("snapshot", {
    query: { dc: page.dc, stale: page.hasLeader ? undefined : "" },
    timeout: TRANSFER_TIMEOUT_MS,
  });
  const reader = /** @type {ReadableStream<Uint8Array<ArrayBuffer>>} */ (response.body).getReader();
  const announced = Number(response.headers.get("Content-Length"));
  const chunks = [];
  for (let length = 0; Math.max(length, announced) <= ARCHIVE_BYTES_MAX;) {
    const { value } = await reader.read();
    if (!value) return new File(chunks, `${page.dc}-${new Date().toISOString().replace(/:|\.\d+/g, "")}.snap`);
    chunks.push(value);
    length += value.length;
  }
  await reader.cancel();
  throw new UseCommandError("The current state is larger than 256 MB. Save it with this command.", saveCommand(page));
}

/** @param {Page} page */
export async function saveSnapshot(page) {
  try {
    const file = await fetchArchive(page);
    download(file.name, file);
    toast(`Downloaded ${file.name}, ${size(file.size)}`);
  } catch (error) {
    openMessage("Can't save a snapshot", () => errorNotice(error));
  }
}

/**
 * Returns the kinds of objects that a restore would change. Coordinates are left out: they drift all the time, and
 * agents send them again. The findings are what needs the user's consent.
 * @param {Page} page @param {Blob} body @param {Part & Consent} part
 * @returns {Promise<Findings & { changes: Changes[] }>}
 */
export async function review(page, body, part) {
  const { data } = await request("snapshot/compare", {
    method: "PUT",
    body,
    query: { dc: page.dc, ...part },
    signal: page.signal,
    timeout: TRANSFER_TIMEOUT_MS,
  });
  const { Objection, DeletedTokens = [], HeldKeys, ...kinds } = data;
  const changes = Object.entries(kinds)
    .map(([kind, changes]) => ({ kind, ...changes }))
    .filter((it) => it.kind !== "Coordinates" && it.AddedCount + it.ChangedCount + it.RemovedCount > 0);
  return { changes, objection: Objection, deletedTokens: DeletedTokens, heldKeys: HeldKeys };
}

/** @param {Page} page @param {Blob} body @param {Part & Consent} part */
export const compare = async (page, body, part) => (await review(page, body, part)).changes;

/** Throws if a restore would now change more than its preview showed, apart from what agents rewrite. @param {Changes[]} shown @param {Changes[]} current */
export function checkPreview(shown, current) {
  for (const now of current.filter(({ kind }) => !["Nodes", "Services", "Checks", "Sessions"].includes(kind))) {
    const before = shown.find(({ kind }) => kind === now.kind);
    for (const change of /** @type {const} */ (["Added", "Changed", "Removed"])) {
      const names = new Set(before?.[change]);
      if (now[`${change}Count`] > (before?.[`${change}Count`] ?? 0) || now[change].some((name) => !names.has(name)))
        throw new Error("The state has changed since the preview. Nothing was restored. Review the new difference.");
    }
  }
}

/** Returns a snapshot that the servers have found intact and equal to their state in this part. @param {Page} page @param {Part} part */
export async function verifiedBackup(page, part) {
  for (let attempt = 0; attempt < BACKUP_ATTEMPTS; attempt++) {
    const file = await fetchArchive(page);
    const changes = await compare(page, file, part).catch((error) => {
      throw new Error(`Nothing was restored. The backup of the current state can't be verified: ${messageOf(error)}`);
    });
    if (!changes.length) return file;
  }
  throw new UseCommandError(
    "The state keeps changing, so its backup can't be verified. Nothing was restored. Stop the writers, restore a smaller part, or use the command line.",
    saveCommand(page),
  );
}

/** @param {Page} page @param {Blob} body @param {Part & Consent} part */
export const restoreArchive = (page, body, part) =>
  page.write(part.only ? "snapshot/part" : "snapshot", { body, query: part, timeout: TRANSFER_TIMEOUT_MS });
