/**
 * A restore: preview, verified backup of the current state, restore, and undo.
 *
 * @import { Page } from "../../lib/page.js"
 * @import { HistoryStatus } from "../backup.js"
 * @import { Plan } from "../history/revert.js"
 * @import { Changes, Consent, Findings, Part } from "./archive.js"
 * @typedef {{ file: File, part: Part, source: string, isRestored: boolean, isDownloaded: boolean,
 *   isUndone: boolean, index: number, isKept: boolean, remains?: Plan }} Backup `index` is that of the restore, or 0 if
 *   that is unknown. `isKept` if the servers keep the replaced state too. `remains` is what their undo of a partial
 *   restore would still write
 * @typedef {{ Index: number, Time: string, LaterWrites: number }} KeptRestore
 */

import {
  actions,
  button,
  checkbox,
  codeBlock,
  download,
  field,
  notice,
  writeButton,
} from "../../components/controls.js";
import { openForm } from "../../components/dialog.js";
import { toast } from "../../components/toast.js";
import { ApiError, currentToken, neededOption } from "../../lib/api.js";
import { focus, h, redraw } from "../../lib/dom.js";
import { number, plural, size, visibleName } from "../../lib/format.js";
import { requires } from "../../lib/permissions.js";
import { moment } from "../history/line.js";
import { openUndoRestore, total } from "../history/revert.js";
import { checkFile, checkPreview, compare, errorNotice, restoreArchive, review, verifiedBackup } from "./archive.js";
import { fateNote, fateOf, heldKeysNote, OWNERSHIP, readAgents } from "./lasting.js";

const CATALOG_KINDS = ["Nodes", "Services", "Checks"];
const NAMES_MAX = 200;
const TOKENS_MAX = 20;
/** A dry run reads all changes of the restore, so it is repeated rarely. */
const REMAINS_INTERVAL_MS = 60_000;
const SIGNS = /** @type {const} */ ([
  ["Removed", "-", "delete"],
  ["Changed", "~", "update"],
  ["Added", "+", "create"],
]);
/** @type {Record<string, string>} */
const SCOPES = {
  "": "Everything",
  kv: "Keys with prefix",
  catalog: "Catalog",
  queries: "Prepared queries",
  acl: "Access control",
};

/** @param {Part} part */
function partLabel({ only = "", "kv-prefix": prefix }) {
  if (only !== "kv") return SCOPES[only].toLowerCase();
  return prefix ? `keys with prefix ${prefix}` : "all keys";
}

/**
 * The state before the last restore of each datacenter. It outlives the page, so that the user can check the result.
 * @type {Map<string, Backup>}
 */
const backups = new Map();

/** Says that nothing of a restore is left to undo, or returns null. @param {Backup} backup */
function undoneText({ isUndone, remains }) {
  if (isUndone) return "was undone.";
  if (!remains || total(remains) > 0) return null;
  return remains.Skipped > 0 ? "was undone or replaced since." : "was undone.";
}

/** Returns whether an undo would be impossible without this tab. @param {Backup} backup */
const isOnlyCopy = (backup) => !backup.isDownloaded && !backup.isKept && !undoneText(backup);

/**
 * Asks the servers which objects still have the version that the last restore has written, if that was a partial one.
 * Their history knows that whoever has undone it. Without an answer the undo stays on offer, with its preview.
 * @param {Page} page
 */
async function readRemains(page) {
  const backup = backups.get(page.dc);
  if (!backup?.part.only || !backup.index || backup.isUndone) return;
  const query = { "dry-run": "", "skip-changed": "", stale: undefined };
  const result = await page.read(`history/undo/${backup.index}`, query, { method: "PUT" }).catch(() => null);
  if (!page.signal.aborted) backup.remains = result?.data;
}

/** @param {Page} page */
export const followPartialRestore = (page) => page.poll(() => readRemains(page), REMAINS_INTERVAL_MS);

addEventListener("beforeunload", (event) => {
  if ([...backups.values()].some(isOnlyCopy)) event.preventDefault();
});
addEventListener("undo", (event) => {
  const { dc, index } = /** @type {CustomEvent} */ (event).detail;
  const backup = backups.get(dc);
  if (backup && backup.index === index) backup.isUndone = true;
});
// A backup holds every secret of the cluster, so it belongs to the token that has saved it.
addEventListener("tokenchange", () => backups.clear());

/** @param {Changes[]} changes */
const changesPermissions = (changes) => changes.some(({ kind }) => ["Tokens", "Policies", "Roles"].includes(kind));

/** @param {Backup} backup */
function downloadBackup(backup) {
  download(backup.file.name, backup.file);
  backup.isDownloaded = true;
}

/** @param {Backup} backup */
const downloadButton = (backup) => button("Download previous state", () => downloadBackup(backup));

/** @param {Backup} [backup] */
const replacementWarning = (backup) =>
  backup &&
  isOnlyCopy(backup) &&
  notice(
    "warning",
    h("span", null, `After this, you can no longer undo the restore of ${backup.source}.`),
    downloadButton(backup),
  );

export class Restore {
  form = { only: "", prefix: "", isMerge: false, isForeign: false, revives: false, typed: "" };
  /** @type {Findings} */
  findings = { deletedTokens: [] };
  /** @type {Changes[] | null} */
  changes = null;
  /** @type {Map<string, boolean>} */
  agents = new Map();
  /** @type {unknown} */
  error = null;
  isComparing = false;
  /** Whether the servers may drop the replaced state; `undefined` until they lack room for it. @type {boolean | undefined} */
  noUndo;
  /** The running step of the restore. */
  progress = "";

  /** @param {Page} page @param {File} file @param {() => void} close */
  constructor(page, file, close) {
    this.page = page;
    this.file = file;
    this.close = close;
  }

  /** @returns {Part} */
  get part() {
    const { only, prefix, isMerge } = this.form;
    return only
      ? { only, "kv-prefix": (only === "kv" && prefix) || undefined, mode: isMerge ? "merge" : undefined }
      : {};
  }

  /** @returns {Part & Consent} */
  get query() {
    const { isForeign, revives } = this.form;
    return {
      ...this.part,
      foreign: isForeign ? "true" : undefined,
      "revive-deleted-tokens": revives ? "true" : undefined,
    };
  }

  get isReady() {
    return (
      Boolean(this.changes?.length) &&
      (!this.findings.objection || this.form.isForeign) &&
      !this.isComparing &&
      !this.progress &&
      this.page.hasLeader &&
      this.form.typed.trim() === this.page.dc
    );
  }

  /** Compares, one request at a time, until the result is that of the chosen part. @param {Partial<Restore["form"]>} [choice] */
  async preview(choice) {
    Object.assign(this.form, choice);
    if (this.isComparing) return;
    this.isComparing = true;
    for (let compared = ""; compared !== JSON.stringify(this.query);) {
      const { page, file, query } = this;
      compared = JSON.stringify(query);
      try {
        await checkFile(page, file);
        this.agents = await readAgents(page);
        const found = await review(page, file, query);
        [this.changes, this.findings, this.error] = [found.changes, found, null];
      } catch (error) {
        [this.changes, this.error] = [null, error];
      }
    }
    this.isComparing = false;
  }

  async run() {
    const { page, file, part, query } = this;
    const earlier = backups.get(page.dc);
    const token = currentToken();
    // Undoing a merge must also remove what it added.
    const undoPart = { ...part, mode: undefined };
    [this.progress, this.error] = ["Saving and verifying the current state…", null];
    try {
      const backup = {
        file: await verifiedBackup(page, undoPart),
        part: undoPart,
        source: part.only ? `${file.name} (${partLabel(part)})` : file.name,
        isRestored: false,
        isDownloaded: false,
        isUndone: false,
        index: 0,
        isKept: false,
      };
      const previewed = this.changes ?? [];
      this.changes = await compare(page, file, query);
      checkPreview(previewed, this.changes);
      // Repeating a restore whose response was lost must not replace its backup.
      if (!this.changes.length) throw new Error("The servers already have this state.");
      if (token !== currentToken()) throw new Error("The token has changed. Nothing was restored.");
      backups.set(page.dc, backup);
      // The restore may take the token away, and the next one doesn't get this backup.
      if (changesPermissions(this.changes)) downloadBackup(backup);
      this.progress = "Restoring…";
      redraw();
      const result = await restoreArchive(page, file, { ...query, "no-undo": this.noUndo ? "" : undefined });
      backup.isRestored = true;
      backup.index = result?.Index ?? 0;
      backup.isKept = Boolean(result?.CanUndo) && !part.only;
      this.close();
    } catch (error) {
      [this.error, this.form.typed] = [error, ""];
      if (neededOption(error) === "no-undo") this.noUndo ??= false;
      const status = error instanceof ApiError ? error.status : 0;
      const isRefused = (status >= 400 && status < 500) || status === 507;
      if (isRefused && backups.delete(page.dc) && earlier) backups.set(page.dc, earlier);
      if (page.signal.aborted)
        toast(`The restore of ${file.name} in ${page.dc} didn't finish. Preview it again.`, true);
    }
    this.progress = "";
  }

  view() {
    const { page, file, changes, progress } = this;
    const disabled = Boolean(progress);
    /** @type {import("../../lib/dom.js").Handler} */
    const onsubmit = (event) => {
      event.preventDefault();
      return this.isReady && this.run();
    };
    const created = (/** @type {HTMLElement} */ input) => document.activeElement?.closest("fieldset") || focus(input);
    return h(
      "section",
      "restore stack",
      h("h2", null, `Preview: restore ${file.name} `, h("small", null, size(file.size))),
      (changes || this.form.only) && this.#scope(),
      changes && this.#consent(),
      changes && changesView(changes, this.agents),
      changes && heldKeysNote(this.findings.heldKeys),
      changesPermissions(changes ?? []) &&
        notice(
          "warning",
          "Permissions change too, so the current state is downloaded first. If you lose yours, sign in with the admin token and restore that file.",
        ),
      Boolean(this.error) && errorNotice(this.error),
      h(
        "form",
        { class: "stack", onsubmit },
        changes?.[0] && [
          h("p", null, "The current state is saved first, so you can undo this."),
          this.noUndo !== undefined &&
            checkbox("Don't keep the current state on the servers", this.noUndo, (isOn) => (this.noUndo = isOn)),
          !progress && replacementWarning(backups.get(page.dc)),
          field(`Type ${page.dc} to restore`, this.form, "typed", { disabled, created }),
        ],
        actions(
          changes?.[0] && h("button", { class: "danger", disabled: !this.isReady }, "Back up and restore"),
          button("Cancel", this.close, { disabled }),
          h("span", { class: "quiet", role: "status" }, this.isComparing ? "Comparing…" : progress),
        ),
      ),
    );
  }

  #consent() {
    const { form } = this;
    const { objection, deletedTokens } = this.findings;
    const attributes = { disabled: Boolean(this.progress) };
    const named = deletedTokens.slice(0, TOKENS_MAX).map((it) => `${it.AccessorID} ${it.Description}\n`);
    return [
      objection && [
        notice("critical", `This is probably the wrong file: ${objection}.`),
        checkbox("Restore it anyway", form.isForeign, (isForeign) => this.preview({ isForeign }), attributes),
      ],
      deletedTokens.length > 0 && [
        notice("warning", "The snapshot has tokens that were deleted since. Leave them deleted if one has leaked."),
        codeBlock([named, deletedTokens.length > TOKENS_MAX && "and more"]),
        checkbox("Make these tokens valid again", form.revives, (revives) => this.preview({ revives }), attributes),
      ],
    ];
  }

  #scope() {
    const { form } = this;
    return h(
      "fieldset",
      { class: "stack", "aria-label": "What to restore", disabled: Boolean(this.progress) },
      h(
        "div",
        "options",
        Object.entries(SCOPES).map(([only, label]) =>
          checkbox(label, form.only === only, () => this.preview({ only }), { type: "radio", name: "scope" }),
        ),
      ),
      form.only === "kv" &&
        field("Prefix", form, "prefix", {
          placeholder: "All keys, or a prefix such as app/",
          oninput: () => this.preview(),
        }),
      form.only === "kv" &&
        /[^/]$/.test(form.prefix) &&
        h("small", null, `Matches every key that starts with ${form.prefix}. For only the folder, add a slash.`),
      form.only &&
        checkbox(
          `Keep ${form.only === "kv" ? "keys" : "objects"} that are not in the snapshot`,
          form.isMerge,
          (isMerge) => this.preview({ isMerge }),
        ),
    );
  }
}

/**
 * Says that a whole restore has followed the one with this index, or returns null. The servers record an undo as such
 * a restore, so the two can't be told apart.
 * @param {Page} page @param {HistoryStatus | null} history @param {number} index
 */
function laterRestore(page, history, index) {
  if (!index || history?.Origin !== "restore" || history.TimelineIndex <= index) return null;
  const link = h("a", { href: page.href("history", String(history.TimelineIndex)) }, `index ${history.TimelineIndex}`);
  return ["was undone or replaced since. The present state is from ", link, "."];
}

/** Lists the restores whose replaced state the servers keep, and offers the undo of the last. @param {Page} page @param {HistoryStatus} history */
export function keptRestores(page, history) {
  const others = (history.Restores ?? [])
    .filter(({ Index }) => Index !== backups.get(page.dc)?.index)
    .sort((a, b) => b.Index - a.Index);
  const line = (/** @type {KeptRestore} */ { Index, Time, LaterWrites }) => {
    const fate = laterRestore(page, history, Index);
    return h(
      "div",
      { key: Index, class: "line" },
      moment(Time),
      h("a", { href: page.href("history", String(Index)) }, `Index ${Index}`),
      h("p", "quiet", fate ? ["It ", fate] : `An undo discards ${plural(LaterWrites, "later write")}.`),
      !fate &&
        writeButton(page, "Undo…", () => openUndoRestore(page, Index), { class: "trailing", ...requires(page, "acl") }),
    );
  };
  return (
    others.length > 0 &&
    h("section", "card", h("header", null, h("h2", null, "Restores that can be undone")), others.map(line))
  );
}

/** @param {Page} page @param {HistoryStatus | null} history */
export function undoNotice(page, history) {
  const backup = backups.get(page.dc);
  if (!backup) return null;
  const { file, part, source, isRestored, index, isKept } = backup;
  const fate = undoneText(backup) ?? laterRestore(page, history, index);
  if (fate) return notice("info", h("span", null, `The restore of ${source} `, fate), downloadButton(backup));
  const undo = async () => {
    if (isKept) return openUndoRestore(page, index);
    await readRemains(page);
    if (undoneText(backup)) return;
    const agents = await readAgents(page);
    let changes = await compare(page, file, part);
    openForm({
      title: "Restore the previous state?",
      submit: "Undo restore",
      isDestructive: true,
      body: () => changesView(changes, agents),
      async action() {
        const previewed = changes;
        changes = await compare(page, file, part);
        checkPreview(previewed, changes);
        // The restore may have brought another cluster's authority, which the previous state lacks.
        await restoreArchive(page, file, { ...part, foreign: "true" });
        backup.isUndone = true;
        toast("Restore undone");
      },
    });
  };
  return notice(
    isRestored ? "passing" : "warning",
    h(
      "span",
      null,
      h("b", null, isRestored ? `Restored ${source}.` : `The restore of ${source} wasn't confirmed.`),
      isKept
        ? ` The servers keep the previous state, at index ${index} of the history.`
        : " The previous state is kept until you change the token, reload or close this tab.",
    ),
    actions(downloadButton(backup), writeButton(page, "Undo restore…", undo)),
  );
}

/** Shows what a restore would change. The table counts only what lasts. @param {Changes[]} all @param {Map<string, boolean>} agents */
function changesView(all, agents) {
  if (!all.length) return h("p", null, h("b", null, "No differences"));
  const fate = fateOf(agents, all.find(({ kind }) => kind === "Checks")?.Added ?? []);
  const fateIn = (/** @type {Changes} */ { kind }) => (CATALOG_KINDS.includes(kind) ? fate : () => undefined);
  /** Counts the removed, changed and added objects that agents will undo. @param {Changes} it */
  const undone = (it) =>
    SIGNS.map(([change, , action]) => it[change].filter((name) => fateIn(it)(name, action)).length);
  const total = all.flatMap(undone).reduce((sum, count) => sum + count);
  const isCut = (/** @type {Changes} */ it) => SIGNS.some(([change]) => it[change].length < it[`${change}Count`]);
  const hasUnlisted = all.some((it) => CATALOG_KINDS.includes(it.kind) && isCut(it));
  const row = (/** @type {Changes} */ it) => {
    const [removed, changed, added] = undone(it);
    return h(
      "tr",
      null,
      h("th", { scope: "row" }, it.kind),
      [it.AddedCount - added, it.ChangedCount - changed, it.RemovedCount - removed, it.SameCount].map((count) =>
        h("td", null, count ? number(count) : "–"),
      ),
    );
  };
  return [
    h("p", null, "Restoring this snapshot will change:"),
    h(
      "table",
      { class: "changes", "aria-label": "Changes" },
      h(
        "thead",
        null,
        h(
          "tr",
          null,
          ["Kind", "Added", "Changed", "Removed", "Unchanged"].map((title) => h("th", { scope: "col" }, title)),
        ),
      ),
      h("tbody", null, all.map(row)),
    ),
    total > 0 && notice("warning", `${plural(total, "more change")} won't last. ${OWNERSHIP}`),
    hasUnlisted && h("small", null, "The table also counts unlisted changes on nodes with an agent, which won't last."),
    codeBlock(
      all.map((changes) => names(changes, fateIn(changes))),
      "diff",
    ),
  ];
}

/** @param {Changes} changes @param {import("./lasting.js").Fate} fate */
function names(changes, fate) {
  const lines = SIGNS.map(([change, sign, action]) => {
    const listed = changes[change].slice(0, NAMES_MAX);
    const unlisted = changes[`${change}Count`] - listed.length;
    return [
      listed.map((name) =>
        h("span", change.toLowerCase(), `${sign} ${visibleName(name)}`, fateNote(fate(name, action)), "\n"),
      ),
      unlisted > 0 && h("span", "skipped", `${sign} and ${number(unlisted)} more\n`),
    ];
  });
  return [h("span", "skipped", `${changes.kind}\n`), lines];
}
