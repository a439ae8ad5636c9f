/**
 * The key browser: a folder or a search beside the selected key.
 *
 * The parameter `key` is a folder if it ends in a slash. With `in`, it is always a key, and `in` is the length of the
 * prefix that the list shows.
 *
 * @import { KeySummary } from "../lib/kv.js"
 * @import { Page } from "../lib/page.js"
 */

import {
  actions,
  button,
  command,
  crumb,
  emptyState,
  heading,
  loading,
  noMatches,
  searchBox,
  writeButton,
} from "../components/controls.js";
import { signInActions } from "../components/sign-in.js";
import { icon, tags } from "../components/status.js";
import { table } from "../components/table.js";
import { h } from "../lib/dom.js";
import { number, plural, shellQuote, size } from "../lib/format.js";
import { folderOf } from "../lib/kv.js";
import { requires } from "../lib/permissions.js";
import { openDeleteFolder, openNewKey } from "./keys/dialogs.js";
import { draftKeys } from "./keys/drafts.js";
import { KeyPanel, modifiedAt } from "./keys/panel.js";

const PAGE_SIZE = 500;
const LIMIT_MAX = 100_000;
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
  /** @type {{ Total: number, Keys: KeySummary[] } | null} */
  listing = null;
  /** @type {KeyPanel | null} */
  panel = null;

  /** @param {Page} page */
  constructor(page) {
    this.page = page;
    this.readRoute();
    const query = () => ({
      prefix: this.folder,
      limit: this.limit,
      ...(this.filter ? { contains: this.filter } : { separator: "/" }),
    });
    const loop = page.watch(
      "internal/ui/keys",
      (listing) => {
        this.listing = listing;
        this.listing?.Keys.sort((a, b) => +!a.Folder - +!b.Folder);
        return this.panel?.load();
      },
      query,
    );
    this.reload = () => loop.refresh();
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
    if (key === folder && !length) this.panel = null;
    else if (key !== this.panel?.key) this.panel = new KeyPanel(this.page, key);
  }

  view() {
    const { page, folder, listing, panel, filter } = this;
    const count =
      listing && (filter ? plural(listing.Total, "match", "matches") : plural(listing.Total, "entry", "entries"));
    return [
      heading(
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
      ),
      h(
        "div",
        { key: "keys", class: panel ? "keys split" : "keys" },
        h(
          "div",
          "listing",
          h("div", "toolbar", searchBox(page, folder ? `Search keys in ${folder}` : "Search all keys", this.reload)),
          this.list(),
        ),
        panel?.view(),
      ),
    ];
  }

  breadcrumbs() {
    const names = this.folder.split("/").slice(0, -1);
    return ["Key/Value", ...names].map((name, depth) => {
      const key = names
        .slice(0, depth)
        .map((part) => `${part}/`)
        .join("");
      const label = name || "(empty)";
      return depth === names.length && !this.panel ? label : crumb(label, this.page.href("kv", "", { key }));
    });
  }

  list() {
    const { page, listing } = this;
    if (!listing) return loading();
    const { Keys: rows, Total } = listing;
    if (!Total && this.filter) return noMatches(page, "keys", this.reload);
    if (!Total && page.isFiltered) return emptyState("No visible keys in this folder", null, signInActions());
    if (!Total)
      return emptyState(
        "No keys in this folder",
        "Choose New key, or run:",
        command(`consul kv put -datacenter=${shellQuote(page.dc)} -- ${shellQuote(`${this.folder}greeting`)} hello`),
      );
    const drafts = draftKeys(page.dc);
    /** @type {import("../components/table.js").Column<KeySummary>[]} */
    const columns = [
      {
        title: "Name",
        slot: "name",
        cell: (row) => [this.link(row), row.Session && tags(["locked"]), drafts.includes(row.Key) && tags(["unsaved"])],
      },
      { title: "Size", width: "16%", slot: "aside", cell: (row) => !row.Folder && h("span", "quiet", size(row.Size)) },
      { title: "Modified", width: "24%", cell: (row) => h("span", "quiet", modifiedAt(row.Modified)) },
    ];
    const showMore = () => {
      this.limit = Math.min(this.limit * 10, LIMIT_MAX);
      this.reload();
    };
    return [
      table({ label: "Keys", rows, columns: this.panel ? columns.slice(0, 1) : columns, key: (row) => row.Key }),
      rows.length < Total &&
        actions(
          h("span", "quiet", `Showing ${number(rows.length)} of ${number(Total)}`),
          this.limit < LIMIT_MAX && button("Show more", showMore),
        ),
    ];
  }

  /** @param {KeySummary} row */
  link({ Key: key, Folder }) {
    const { folder, filter } = this;
    const needsPrefix = !Folder && (key === folder || folderOf(key) !== folder);
    const href = this.page.href("kv", "", { key, filter, in: needsPrefix ? String(folder.length) : "" });
    return h(
      "a",
      {
        href,
        title: key,
        class: Folder && "folder",
        "data-row": true,
        "aria-current": key === this.panel?.key && "true",
      },
      icon(Folder ? FOLDER_ICON : KEY_ICON),
      key.slice(folder.length) || "(value of this folder)",
    );
  }
}
