/** The editor of a text value: edit, review the difference, resolve a conflict, save. @import { Entry } from "../../lib/kv.js" */

import { actions, button, notice, writeButton } from "../../components/controls.js";
import { diffBlock } from "../../components/diff.js";
import { clearUndo, offerUndo, toast } from "../../components/toast.js";
import { messageOf } from "../../lib/api.js";
import { merge } from "../../lib/diff.js";
import { focus, h } from "../../lib/dom.js";
import { ConflictError, hasSameValue } from "../../lib/kv.js";
import { decodeText, encodeText, fromBase64 } from "../../lib/value.js";
import { storeDraft } from "./drafts.js";
import { ValueInput } from "./input.js";

/** The attributes of the button that Enter presses. It never loses anybody's text. */
const DEFAULT_BUTTON = { class: "primary", hint: "↵", created: focus };

export class Editor {
  isReviewing = false;
  isSaving = false;
  error = "";
  /** The text of the last save, which may have arrived although it has failed. @type {string | undefined} */
  #sent;

  /** @param {import("./panel.js").KeyPanel} panel @param {Entry} base the version that the edit started from @param {string} [draft] */
  constructor(panel, base, draft) {
    this.panel = panel;
    this.base = base;
    this.input = new ValueInput(panel.page);
    this.original = decodeText(fromBase64(base.Value)) ?? "";
    this.text = draft ?? this.original;
  }

  /** A new index with the same value, as after a change of flags or lock, is no conflict. */
  get hasConflict() {
    const { entry } = this.panel;
    return !this.isSaving && (!entry || !hasSameValue(entry, this.base));
  }

  /** @param {string} text */
  setText(text) {
    this.text = text;
    storeDraft(this.panel.page.dc, this.base, text === this.original ? null : text);
  }

  close() {
    storeDraft(this.panel.page.dc, this.base, null);
    this.panel.editor = null;
  }

  discard() {
    this.close();
    if (this.text === this.original) return;
    offerUndo(`Discarded your changes to ${this.panel.name}`, async () => this.setText(this.text));
  }

  /** Takes the user's own text, when it is read back, for no conflict. What was typed since stays in the editor. */
  noticeStored() {
    const { entry, decoded, name } = this.panel;
    if (!entry || !this.hasConflict || (decoded !== this.text && decoded !== this.#sent)) return;
    [this.base, this.original, this.error] = [entry, decoded, ""];
    if (decoded === this.text) this.close();
    else this.setText(this.text);
    toast(`Your ${decoded === this.text ? "" : "earlier "}change to ${name} is stored`);
  }

  /** Continues with a merged text on top of the current version. @param {Entry} current @param {string} merged */
  rebase(current, merged) {
    const editor = new Editor(this.panel, current);
    editor.setText(merged);
    editor.isReviewing = true;
    this.panel.editor = editor;
  }

  save() {
    const { panel } = this;
    const seen = panel.entry ?? { ...this.base, ModifyIndex: 0 };
    return panel.guardLock("Write to", async () => {
      clearUndo();
      [this.isSaving, this.error, this.#sent] = [true, "", this.text];
      try {
        await panel.save(seen, encodeText(this.text));
        this.close();
      } catch (error) {
        this.error = messageOf(error);
        if (error instanceof ConflictError) await panel.load();
        if (panel.entry?.Value !== seen.Value) this.error = "";
      } finally {
        this.isSaving = false;
      }
      if (panel.editor === this) this.noticeStored();
    });
  }

  view() {
    const { hasConflict, panel } = this;
    const review = () => (hasConflict ? this.#conflict() : this.#review());
    /** @type {import("../../lib/dom.js").Handler} */
    const onkeydown = (event) => {
      if (this.isSaving) return;
      if (event.key === "Escape" && !this.isReviewing && this.text === this.original) this.close();
      if (event.key === "Escape") this.isReviewing = false;
      if (event.key !== "Enter") return;
      // A held key must not skip the review.
      if (event.ctrlKey || event.metaKey || (event.repeat && this.isReviewing)) {
        event.preventDefault();
        this.isReviewing = true;
      }
    };
    return h(
      "div",
      { class: "stack", onkeydown },
      hasConflict &&
        notice(
          "warning",
          `This value was ${panel.entry ? "changed" : "deleted"} while you were editing. Your changes are not saved yet.`,
        ),
      this.isReviewing ? review() : this.#input(),
      this.error && notice("critical", this.error),
    );
  }

  #syntaxWarning() {
    return this.input.warning(this.panel.key, this.text, this.original);
  }

  #input() {
    const rows = Math.max(6, this.text.split("\n", 24).length + 1);
    return [
      this.input.view(this.text, (text) => this.setText(text), { rows, created: focus }),
      actions(
        button("Review changes", () => (this.isReviewing = true), { class: "primary", hint: "Ctrl ↵" }),
        button("Cancel", () => this.discard()),
      ),
      this.#syntaxWarning(),
    ];
  }

  /** @param {boolean} isDefault */
  #backButton(isDefault) {
    return button("Back to editor", () => (this.isReviewing = false), {
      // Only a new element takes the focus.
      key: `back ${isDefault}`,
      disabled: this.isSaving,
      ...(isDefault && DEFAULT_BUTTON),
    });
  }

  #review() {
    const isChanged = this.text !== this.original;
    return [
      h("h3", null, "Your changes"),
      diffBlock(this.original, this.text),
      this.#syntaxWarning(),
      actions(
        isChanged && writeButton(this.panel.page, "Save", () => this.save(), DEFAULT_BUTTON),
        this.#backButton(!isChanged),
      ),
    ];
  }

  #conflict() {
    const { page, entry, decoded } = this.panel;
    const base = this.original;
    const merged = entry && decoded !== null ? merge(base, decoded, this.text) : null;
    return [
      entry && [
        h("h3", null, "Their changes"),
        decoded !== null ? diffBlock(base, decoded) : h("p", null, "The value is now binary."),
      ],
      h("h3", null, "Your changes"),
      diffBlock(base, this.text),
      entry &&
        decoded !== null &&
        merged === null &&
        h("p", "quiet", "Both changes touch the same lines, so they can't be merged."),
      actions(
        entry && merged !== null && button("Review merged value", () => this.rebase(entry, merged), DEFAULT_BUTTON),
        this.#backButton(merged === null),
        button("Discard my changes", () => this.discard()),
        writeButton(page, entry ? "Overwrite with my version" : "Create with my version", () => this.save(), {
          class: "danger",
        }),
      ),
    ];
  }
}
