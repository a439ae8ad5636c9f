/**
 * Undo and revert. Each shows its dry run, and the servers refuse the write if that is out of date.
 *
 * @import { Query } from "../../lib/api.js"
 * @import { Child } from "../../lib/dom.js"
 * @import { Refusal } from "../../lib/feed.js"
 * @import { Page } from "../../lib/page.js"
 * @typedef {{ Created: number, Changed: number, Deleted: number, Skipped: number,
 *   Objects: { Action: "create" | "update" | "delete", Kind: string, Name: string }[] | null,
 *   Left?: { Reason: string, Kind: string, Name: string }[],
 *   ReturningTokens?: string[], ReturningTokenCount?: number, Fingerprint?: string,
 *   Restore?: { LaterWrites: number, Warnings: string[], CanUndo: boolean, HeldKeys?: number } }} Plan
 */

import { checkbox, codeBlock, loading, notice } from "../../components/controls.js";
import { openForm } from "../../components/dialog.js";
import { clearUndo, toast } from "../../components/toast.js";
import { hasStatus, segment } from "../../lib/api.js";
import { h, redraw } from "../../lib/dom.js";
import { refusalOf } from "../../lib/feed.js";
import { abridge, number, plural } from "../../lib/format.js";
import { describePoint, nameOf, nounsOf } from "../../lib/history.js";
import { readKey } from "../../lib/kv.js";
import { lockWarning } from "../../lib/semaphores.js";
import { fateNote, fateOf, heldKeysNote, OWNERSHIP, readAgents } from "../backup/lasting.js";
import { difference } from "./difference.js";
import { explain } from "./refusal.js";

const LINES = { create: ["added", "+"], update: ["changed", "~"], delete: ["removed", "-"] };

/** Why objects are left alone. @type {Record<string, string>} */
const REASONS = {
  changed: "others have written them since",
  session: "sessions hold or held them, or would end",
  dependency: "their node or service is gone, or has other rows",
  agent: "their node has an agent, which would overwrite them",
  unsupported: "the servers don't undo objects of their kind",
};

/** Counts the objects that a plan writes. @param {Plan} plan */
export const total = (plan) => plan.Created + plan.Changed + plan.Deleted;

/** @param {Plan} plan */
const counts = ({ Created, Changed, Deleted }) =>
  `${number(Created)} created, ${number(Changed)} changed, ${number(Deleted)} deleted`;

/** @param {unknown} error */
const sentence = (error) => explain(error).join(". ");

class DryRun {
  /** @type {Plan | null} */
  plan = null;
  /** @type {unknown} */
  error = null;
  /** The later changes or deleted tokens that only `force` overrides. @type {Refusal | null} */
  conflict = null;
  /** Whether a dry run has left objects of sessions. */
  hasSessions = false;
  /** Set for the undo of a restore, which also writes what agents own. @type {Map<string, boolean> | undefined} */
  agents;
  /** Whether the current options have met a conflict. */
  #isRefused = false;

  /** @param {Page} page @param {string} path @param {Query} query @param {Map<string, string>} [names] */
  constructor(page, path, query, names) {
    this.page = page;
    this.path = path;
    this.query = query;
    this.names = names;
  }

  async load() {
    const { query } = this;
    const [plan, error] = await this.page
      .read(this.path, { ...query, "dry-run": "", stale: undefined }, { method: "PUT" })
      .then(
        ({ data }) => [data, null],
        (cause) => [null, cause],
      );
    if (query !== this.query) return;
    const isConflict = ["changed", "revives-token"].includes(refusalOf(error).Reason ?? "");
    this.#isRefused = isConflict;
    if (isConflict) this.conflict = refusalOf(error);
    this.hasSessions ||= Boolean(/** @type {Plan | null} */ (plan)?.Left?.some((it) => it.Reason === "session"));
    [this.plan, this.error] = [plan, isConflict ? null : error];
    redraw();
  }

  /** A checkbox for a parameter of the request. @param {string} label @param {string} name */
  option(label, name) {
    return checkbox(label, this.query[name] === "", (isOn) => {
      [this.query, this.plan, this.error] = [{ ...this.query, [name]: isOn ? "" : undefined }, null, null];
      this.#isRefused = false;
      this.load();
    });
  }

  /** @param {string} title @param {string} submit @param {() => Child} intro @param {string} done @param {() => void} [after] */
  open(title, submit, intro, done, after) {
    this.load();
    openForm({
      title,
      submit,
      isDestructive: true,
      isReady: () => this.plan !== null && total(this.plan) > 0,
      body: () => [intro(), this.#sessionOption(), h("div", { class: "stack", "aria-live": "polite" }, this.#result())],
      action: async () => {
        const query = { ...this.query, fingerprint: this.plan?.Fingerprint };
        const result = await this.page.write(this.path, { query }).catch(async (error) => {
          if (!hasStatus(error, 409)) throw new Error(sentence(error));
          await this.load();
          const isOutdated = this.plan?.Fingerprint !== query.fingerprint;
          throw new Error(isOutdated ? "The preview was out of date. Nothing was written." : sentence(error));
        });
        clearUndo();
        toast(`${done}: ${counts(result)}`);
        after?.();
      },
    });
  }

  /** @param {{ Kind: string, Name: string }} object */
  label(object) {
    const name = nameOf(object, this.names);
    return object.Kind === "kv" ? name : `${nounsOf(object.Kind)[0]} ${name}`;
  }

  /** A conflict has a checkbox for `force` of its own. */
  #sessionOption() {
    return this.hasSessions && !this.conflict && this.option("Also write the keys of sessions", "force");
  }

  /** @param {Plan} plan */
  #left({ Skipped, Left = [] }) {
    const groups = Array.from(
      Map.groupBy(Left, (it) => it.Reason),
      ([reason, objects]) => {
        const names = abridge(objects.map((it) => this.label(it)));
        return h("small", null, `Left alone, because ${REASONS[reason] ?? reason}: ${names}.`);
      },
    );
    return [groups, Skipped > Left.length && h("small", null, `Left alone: ${plural(Skipped, "object")} in all.`)];
  }

  /** @param {Plan} plan */
  #returningTokens({ ReturningTokens = [], ReturningTokenCount = 0 }) {
    if (ReturningTokenCount === 0) return null;
    const tokens = ReturningTokens.map((Name) => this.label({ Kind: "token", Name }));
    return notice("warning", `Whoever has the secret of ${abridge(tokens, 3, ReturningTokenCount)} gets access again.`);
  }

  #result() {
    const { plan, error } = this;
    if (error)
      return notice("critical", hasStatus(error, 404) ? "History has no record with this index." : sentence(error));
    if (!plan) return !this.#isRefused && loading();
    const objects = plan.Objects ?? [];
    const checks = objects.filter((it) => it.Kind === "check" && it.Action === "create").map((it) => it.Name);
    const fate = this.agents && fateOf(this.agents, checks);
    const fates = objects.map((it) =>
      ["node", "service", "check"].includes(it.Kind) ? fate?.(it.Name, it.Action) : undefined,
    );
    const undone = fates.filter(Boolean).length;
    const lines = objects.map((it, at) =>
      h("span", LINES[it.Action][0], `${LINES[it.Action][1]} ${this.label(it)}`, fateNote(fates[at]), "\n"),
    );
    const unlisted = total(plan) - objects.length;
    return [
      h("p", null, h("b", null, total(plan) ? `Dry run: ${counts(plan)}` : "Nothing would change.")),
      total(plan) > 0 &&
        codeBlock([lines, unlisted > 0 && h("span", "skipped", `and ${number(unlisted)} more`)], "diff"),
      undone > 0 && notice("warning", `${number(undone)} of these won't last. ${OWNERSHIP}`),
      this.#returningTokens(plan),
      this.#left(plan),
    ];
  }
}

/** Reverses all changes of a record. @param {Page} page @param {number} index @param {Map<string, string>} names */
export function openUndo(page, index, names, verb = "Undo") {
  const run = new DryRun(page, `history/undo/${index}`, {}, names);
  const intro = () => [
    h(
      "p",
      null,
      "This reverses ",
      h("a", { href: page.href("history", String(index)) }, `all changes of index ${index}`),
      " in one write.",
    ),
    run.conflict && conflictView(run, run.conflict),
  ];
  run.open(`${verb} index ${index}?`, verb, intro, `Undid index ${index}`);
}

/** Brings back the state before the restore of a whole snapshot. @param {Page} page @param {number} index */
export async function openUndoRestore(page, index) {
  const run = new DryRun(page, `history/undo/${index}`, {});
  run.agents = await readAgents(page);
  const intro = () => {
    const restore = run.plan?.Restore;
    return [
      h("p", null, "This brings back all objects as they were before the restore."),
      restore && notice("warning", `It discards ${plural(restore.LaterWrites, "later write")}.`),
      heldKeysNote(restore?.HeldKeys),
      restore?.Warnings.map((warning) => h("small", null, warning)),
      run.option("Also bring back tokens that were deleted after the restore", "revive-deleted-tokens"),
      run.option("Don't keep the current state, so that this is final", "no-undo"),
    ];
  };
  // The page Backup may offer the undo of the same restore.
  const announce = () => dispatchEvent(new CustomEvent("undo", { detail: { dc: page.dc, index } }));
  run.open(`Undo the restore at index ${index}?`, "Undo restore", intro, "Restore undone", announce);
}

/** @param {DryRun} run @param {Refusal} conflict */
function conflictView(run, { Reason, Objects = [], Count = Objects.length }) {
  const names = Objects.map((it) => run.label(it));
  const [text, label] =
    Reason === "changed"
      ? [`${plural(Count, "object has", "objects have")} changed since:`, "Overwrite the later changes"]
      : ["This would bring back a deleted token, with its old secret:", "Bring the token back"];
  return [
    notice("warning", text),
    codeBlock([names.join("\n"), Count > names.length && `\nand ${number(Count - names.length)} more`]),
    Reason === "changed" && run.option("Leave the later changes, and undo the rest", "skip-changed"),
    run.option(label, "force"),
  ];
}

/** Returns one key to a point. @param {Page} page @param {string} key @param {string | number} at */
export async function openRevertKey(page, key, at, verb = "Revert") {
  const run = new DryRun(page, `history/kv/${segment(key)}`, { at });
  // The dry run explains a past that can't be read.
  const [Before, past] = await Promise.all([readKey(page, key), page.get(run.path, { at }).catch(() => undefined)]);
  // A revert leaves the lock as it is.
  const After = past?.[0] ? { ...past[0], Session: Before?.Session } : null;
  const values = past === undefined ? null : difference({ Kind: "kv", Name: key, Before, After });
  const intro = () => [
    h("p", null, `The key returns to its state as of ${describePoint(String(at))}. No other key changes.`),
    values?.(),
    lockWarning(Before) && notice("warning", lockWarning(Before)),
  ];
  run.open(`${verb} ${key}?`, verb, intro, `Reverted ${key}`);
}

/** Returns all keys with a prefix to a point. @param {Page} page @param {string} folder @param {string | number} at */
export function openRevertFolder(page, folder, at, verb = "Revert") {
  const run = new DryRun(page, `history/kv/${segment(folder)}`, { at, recurse: "", merge: "" });
  const name = folder || "all keys";
  const intro = () => [
    h("p", null, `The keys return to their state as of ${describePoint(String(at))}, in one write that can be undone.`),
    run.option("Keep keys that were created since", "merge"),
  ];
  run.open(`${verb} ${name}?`, verb, intro, `Reverted ${name}`);
}
