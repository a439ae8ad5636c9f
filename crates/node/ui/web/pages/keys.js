/**
 * The key browser: a folder or a search beside the selected key.
 *
 * The parameter `key` is a folder if it ends in a slash. With `in`, it is always a key, and `in` is the length of the
 * prefix that the list shows. `deleted` adds the deleted keys, and `at` shows the keys as of a point.
 *
 * @import { KeySummary, Listing } from "../lib/kv.js"
 * @import { Page } from "../lib/page.js"
 */

import {
  actions,
  button,
  checkbox,
  codeBlock,
  command,
  crumb,
  download,
  emptyState,
  field,
  heading,
  loading,
  noMatches,
  notice,
  searchBox,
  writeButton,
} from "../components/controls.js";
import { openForm } from "../components/dialog.js";
import { hidden } from "../components/sign-in.js";
import { icon, tags } from "../components/status.js";
import { table } from "../components/table.js";
import { clearUndo, offerUndo, toast } from "../components/toast.js";
import { h } from "../lib/dom.js";
import { number, plural, shellQuote, size, visibleName } from "../lib/format.js";
import { describePoint, parsePoint } from "../lib/history.js";
import {
  baseName,
  ConflictError,
  deleteKey,
  deleteTree,
  exportTree,
  folderOf,
  withFoldersFirst,
  writeKey,
} from "../lib/kv.js";
import { requires } from "../lib/permissions.js";
import { href, navigate } from "../lib/router.js";
import { addRoles, ROLES } from "../lib/semaphores.js";
import { encodeText, toBase64 } from "../lib/value.js";
import { openPoint } from "./history/point.js";
import { openRevertFolder, openRevertKey } from "./history/revert.js";
import { HistoryTab } from "./history/tab.js";
import { draftKeys } from "./keys/drafts.js";
import { ValueInput } from "./keys/input.js";
import { KeyPanel, modifiedAt } from "./keys/panel.js";
import { DeletedKeys, PastFolder, pastRefusal } from "./keys/past.js";

const PAGE_SIZE = 500;
const LIMIT_MAX = 100_000;
const PAST_RETRY_MS = 50_000;
const FOLDER_ICON = "M1.5 3h4.5l1.5 2h7v8h-13z";
const KEY_ICON = "M3.5 1.5h6l3 3v10h-9z";

/** @param {Page} page */
export function open(page) {
  const browser = new KeyBrowser(page);
  return () => browser.view();
}

class KeyBrowser {
  folder = "";
  limit = PAGE_SIZE;
  /** @type {Listing | null} */
  listing = null;
  /** @type {KeyPanel | null} */
  panel = null;
  /** @type {PastFolder | null} */
  past = null;

  /** @param {Page} page */
  constructor(page) {
    this.page = page;
    this.deleted = new DeletedKeys(page, (Key, Folder, query) => this.link({ Key, Folder }, query));
    this.history = new HistoryTab(page, ({ Index, changes: [{ Name }] }) =>
      writeButton(page, "Revert…", () => openRevertKey(page, Name, Index - 1), {
        title: "Return the key to its state before this change",
        ...requires(page, "key", Name),
      }),
    );
    this.readRoute();
    const query = () => ({
      prefix: this.folder,
      limit: this.limit,
      ...(this.filter ? { contains: this.filter } : { separator: "/" }),
    });
    const loop = page.watch(
      "internal/ui/keys",
      async (byName, signal) => {
        const listing = await withFoldersFirst(page, byName, query(), signal);
        await addRoles(page, listing.Keys);
        signal.throwIfAborted();
        this.listing = listing;
        for (const { feed } of [this.deleted, this.history]) feed.check();
        return this.panel?.load();
      },
      query,
    );
    const pastLoop = page.repeat(async (signal) => {
      await this.past?.load(query(), signal, this.panel?.key);
      return PAST_RETRY_MS;
    });
    this.reload = () => {
      for (const it of [loop, pastLoop]) it.refresh();
    };
    page.onNavigate = () => {
      this.readRoute();
      this.reload();
    };
  }

  get filter() {
    return this.page.route.query.filter?.trim() ?? "";
  }

  readRoute() {
    const { key = "", in: length } = this.page.route.query;
    const folder = length ? key.slice(0, Number(length)) : folderOf(key);
    if (folder !== this.folder) [this.folder, this.listing, this.limit] = [folder, null, PAGE_SIZE];
    this.limit = this.page.place.limit ??= this.limit;
    if (key === folder && !length) this.panel = null;
    else if (key !== this.panel?.key) this.panel = new KeyPanel(this.page, key);
    const { at: written = "", deleted } = this.page.route.query;
    // An age becomes a time, so that a revert means the state that is shown.
    const at = parsePoint(written) || written;
    if (at !== written) this.page.setQuery({ at });
    if (at !== this.past?.at || folder !== this.past.folder)
      this.past = at ? new PastFolder(this.page, folder, at) : null;
    this.deleted.feed.select(deleted && !at ? { kind: "kv", prefix: folder } : null);
    if (!this.panel || at) this.history.feed.select(null);
  }

  /** Opens this address with other parameters. @param {Record<string, string>} change */
  go(change) {
    const { route } = this.page;
    navigate(href({ ...route, query: { ...route.query, ...change } }));
  }

  /** Returns an address that keeps showing the past or deleted keys. @param {Record<string, string>} query */
  href(query) {
    const { at, deleted } = this.page.route.query;
    return this.page.href("kv", "", { ...query, at, deleted });
  }

  view() {
    const { page, folder, panel, past, filter } = this;
    const { deleted, at } = page.route.query;
    const choose = (/** @type {string} */ point) => this.go({ at: point });
    return [
      past ? this.pastHeading(past) : this.heading(),
      h(
        "div",
        { key: "keys", class: panel ? "keys split" : "keys" },
        h(
          "div",
          "listing",
          h(
            "div",
            "toolbar",
            searchBox(page, folder ? `Search keys in ${folder}` : "Search all keys", this.reload),
            button("As of…", () => openPoint("Show the keys as of", at, choose)),
            !past && checkbox("Show deleted keys", Boolean(deleted), (isOn) => this.go({ deleted: isOn ? "1" : "" })),
          ),
          deleted &&
            !past && [
              this.deleted.view(folder, filter, { isNarrow: Boolean(panel), isEmpty: !this.listing?.Total }),
              Boolean(this.listing?.Total) && h("h2", null, "Existing"),
            ],
          past?.error ? pastRefusal(page, past.error, choose) : this.list(),
        ),
        panel && (past ? past.panel(panel.key) : panel.view(this.history)),
      ),
    ];
  }

  /** @param {PastFolder} past */
  pastHeading({ at, listing }) {
    const { page, folder } = this;
    return [
      heading(this.breadcrumbs()),
      notice(
        "warning",
        h("span", null, "You are looking at the past: ", h("b", null, `as of ${describePoint(at)}`)),
        actions(
          listing &&
            !this.panel &&
            writeButton(page, "Revert folder to this state…", () => openRevertFolder(page, folder, at)),
          button("Back to the present", () => this.go({ at: "" })),
        ),
      ),
    ];
  }

  heading() {
    const { page, folder, listing, panel, filter } = this;
    const count =
      listing && (filter ? plural(listing.Total, "match", "matches") : plural(listing.Total, "entry", "entries"));
    return heading(
      this.breadcrumbs(),
      count,
      writeButton(page, "New key", () => openNewKey(page, folder), { class: !panel && "primary" }),
      folder &&
        !panel &&
        !filter &&
        Boolean(listing?.Total) &&
        writeButton(page, "Delete folder…", () => openDeleteFolder(page, folder), {
          class: "danger",
          ...requires(page, "key", folder, "write-prefix"),
        }),
    );
  }

  breadcrumbs() {
    const names = this.folder.split("/").slice(0, -1);
    return ["Key/Value", ...names].map((name, depth) => {
      const key = names
        .slice(0, depth)
        .map((part) => `${part}/`)
        .join("");
      const label = visibleName(name) || "(empty)";
      return depth === names.length && !this.panel ? label : crumb(label, this.href({ key }));
    });
  }

  list() {
    const { page, past } = this;
    const { listing } = past ?? this;
    if (!listing) return loading();
    const { Total, Keys: rows } = listing;
    if (!Total && past) return emptyState(`This folder had no ${this.filter && "matching "}keys then`);
    if (!Total && this.filter) return noMatches(page, "keys", this.reload);
    if (!Total && page.isFiltered) return hidden("key in this folder");
    if (!Total)
      return emptyState(
        "No keys in this folder",
        "Choose New key, or run:",
        command(`consul kv put -datacenter=${shellQuote(page.dc)} -- ${shellQuote(`${this.folder}greeting`)} hello`),
      );
    const showMore = () => {
      this.limit = page.place.limit = Math.min(this.limit * 10, LIMIT_MAX);
      this.reload();
    };
    return [
      this.table(rows),
      rows.length < Total &&
        actions(
          h("span", "quiet", `Showing ${number(rows.length)} of ${number(Total)}`),
          this.limit < LIMIT_MAX && button("Show more", showMore),
        ),
    ];
  }

  /** @param {KeySummary[]} rows */
  table(rows) {
    const drafts = draftKeys(this.page.dc);
    /** @type {import("../components/table.js").Column<KeySummary>[]} */
    const columns = [
      {
        title: "Name",
        slot: "name",
        cell: (row) => [
          this.link(row),
          row.Session && tags([row.role ? ROLES[row.role][0] : "locked"]),
          drafts.includes(row.Key) && tags(["unsaved"]),
        ],
      },
      { title: "Size", width: "16%", slot: "aside", cell: (row) => !row.Folder && h("span", "quiet", size(row.Size)) },
      {
        title: "Modified",
        width: "24%",
        cell: (row) =>
          h("span", "quiet", this.past ? !row.Folder && `at index ${row.ModifyIndex}` : modifiedAt(row.Modified)),
      },
    ];
    return table({ label: "Keys", rows, columns: this.panel ? columns.slice(0, 1) : columns, key: (row) => row.Key });
  }

  /** @param {Pick<KeySummary, "Key" | "Folder">} row @param {Record<string, string>} [query] */
  link({ Key: key, Folder }, query) {
    const { folder, filter } = this;
    const needsPrefix = !Folder && (key === folder || folderOf(key) !== folder);
    return h(
      "a",
      {
        href: this.href({ key, filter, in: needsPrefix ? String(folder.length) : "", ...query }),
        title: key,
        class: Folder && "folder",
        "data-row": true,
        "aria-current": key === this.panel?.key && "true",
      },
      icon(Folder ? FOLDER_ICON : KEY_ICON),
      visibleName(key.slice(folder.length)) || "(value of this folder)",
    );
  }
}

/** @param {Page} page @param {string} folder */
function openNewKey(page, folder) {
  const form = { key: folder, text: "" };
  const input = new ValueInput(page);
  clearUndo();
  openForm({
    title: "New key",
    submit: "Create key",
    isReady: () => form.key !== "" && form.key !== folder,
    body: () => [
      field("Key", form, "key"),
      h("small", null, "Slashes in the name create folders."),
      h(
        "div",
        "field",
        h("span", null, "Value"),
        input.view(form.text, (text) => (form.text = text), { rows: 8 }),
      ),
      form.text && input.warning(form.key, form.text),
    ],
    async action() {
      const { key, text } = form;
      const entry = await writeKey(page, {
        Key: key,
        Value: toBase64(encodeText(text)),
        Flags: "0",
        ModifyIndex: 0,
      }).catch((error) => {
        throw error instanceof ConflictError ? new Error("This key already exists. Choose another name.") : error;
      });
      navigate(page.href("kv", "", { key }));
      offerUndo(`Created ${baseName(key)}`, () => deleteKey(page, entry));
    },
  });
}

/** Returns a line for each locked key, with its session if the token may read it. @param {Page} page @param {import("../lib/semaphores.js").LockedKey[]} locked */
async function describeLocks(page, locked) {
  /** @type {import("./locks.js").Session[]} */
  const sessions = (locked.length && (await page.get("session/list"))) || [];
  const names = new Map(sessions.map(({ ID, Name, Node }) => [ID, `${Name || ID} on ${Node}`]));
  await addRoles(page, locked);
  return locked.map(({ Key, Session = "", role }) => {
    const name = names.get(Session) ?? Session;
    return { role, line: role ? `${folderOf(Key)}, ${ROLES[role][0]}: ${name}` : `${Key}, held by ${name}` };
  });
}

/** @param {Awaited<ReturnType<typeof describeLocks>>} locks */
function countLocks(locks) {
  const { lock, holder, waiter, unknown } = Object.groupBy(locks, ({ role }) => role ?? "lock");
  const counts = [
    lock && plural(lock.length, "held lock"),
    holder && `${plural(holder.length, "holder")} of a semaphore`,
    waiter && plural(waiter.length, "waiter"),
    unknown && plural(unknown.length, "holder or waiter", "holders or waiters"),
  ];
  return counts.filter(Boolean).join(" and ");
}

/** @param {Page} page @param {string} folder */
async function openDeleteFolder(page, folder) {
  /** @type {number} */
  let count = (await page.get("internal/ui/keys", { prefix: folder, limit: 0 })).Total;
  let locks = await describeLocks(
    page,
    (await page.get("internal/ui/keys", { prefix: folder, locked: "", limit: LIMIT_MAX })).Keys,
  );
  const form = { typed: "" };
  openForm({
    title: `Delete ${visibleName(folder)}?`,
    submit: () => `Delete ${plural(count, "key")}`,
    isDestructive: true,
    isReady: () => form.typed.trim() === String(count),
    body: () => [
      locks.length > 0 && [
        notice(
          "warning",
          `The folder has ${countLocks(locks)}. Deleting a lock lets another process take it while its holder may still run. No undo gives it back.`,
        ),
        codeBlock(locks.map((lock) => lock.line).join("\n")),
      ],
      h(
        "p",
        null,
        "The keys are downloaded first. To bring them back, undo the deletion in History, or run ",
        h("code", null, "consul kv import @FILE"),
        ".",
      ),
      field(`Type ${count} to delete ${plural(count, "key")}`, form, "typed", {
        inputmode: "numeric",
        autofocus: true,
      }),
    ],
    async action() {
      const exported = await exportTree(page, folder);
      const [shownCount, shownLines] = [count, new Set(locks.map((lock) => lock.line))];
      [count, locks] = [exported.count, await describeLocks(page, exported.locked)];
      if (count !== shownCount) throw new Error(`The folder now has ${plural(count, "key")}. Nothing was deleted.`);
      if (locks.some((lock) => !shownLines.has(lock.line))) {
        form.typed = "";
        throw new Error("A key has been locked meanwhile. Nothing was deleted.");
      }
      download(`${page.dc}-${folder}keys.json`, exported.json);
      await deleteTree(page, folder);
      clearUndo();
      navigate(page.href("kv", "", { key: folderOf(folder.slice(0, -1)) }));
      toast(`Deleted ${plural(count, "key")}`);
    },
  });
}
