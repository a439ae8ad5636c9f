/**
 * The command palette: finds sections, actions, services, nodes, addresses and keys by words in any order.
 *
 * @import { Page } from "../lib/page.js"
 * @typedef {{ label: string, kind: string, run: () => unknown }} Item
 */

import { openDialog } from "../components/dialog.js";
import { openSignIn } from "../components/sign-in.js";
import { mayBeAddress, readAddresses } from "../lib/addresses.js";
import { messageOf } from "../lib/api.js";
import { find, h, redraw } from "../lib/dom.js";
import { matcher, visibleName } from "../lib/format.js";
import { isPaused, togglePause } from "../lib/live.js";
import { navigate } from "../lib/router.js";
import { browserStorage } from "../lib/storage.js";
import { openDatacenters } from "./datacenters.js";
import { openShortcuts } from "./keyboard.js";
import { SECTIONS } from "./sections.js";

const RESULTS_MAX = 20;

export function applyTheme(theme = browserStorage.get("theme")) {
  browserStorage.set("theme", theme);
  document.documentElement.dataset.theme = theme;
}

/** @param {Page} page @returns {Item[]} */
function fixedItems(page) {
  const actions = {
    [isPaused ? "Resume updates" : "Pause updates"]: togglePause,
    "Switch datacenter": () => openDatacenters(page),
    "Save a snapshot": async () => (await import("../pages/backup/archive.js")).saveSnapshot(page),
    "Light mode": () => applyTheme("light"),
    "Dark mode": () => applyTheme("dark"),
    "System mode": () => applyTheme(""),
    "Sign in or out": openSignIn,
    "Keyboard shortcuts": openShortcuts,
  };
  return [
    ...SECTIONS.map(({ id, title }) => ({ label: title, kind: "Section", run: () => navigate(page.href(id)) })),
    ...Object.entries(actions).map(([label, run]) => ({ label, kind: "Action", run })),
  ];
}

class Palette {
  text = "";
  selected = 0;
  error = "";
  /** Services and nodes. @type {Item[]} */
  names = [];
  /** Loaded for the first text that may be one. @type {Item[] | null} */
  addresses = null;
  /** @type {Item[]} */
  keys = [];
  /** The running search; there is at most one. @type {Promise<void> | null} */
  pending = null;

  /** @param {Page} page */
  constructor(page) {
    this.page = page;
    this.namesLoaded = this.loadNames()
      .catch((error) => (this.error = messageOf(error)))
      .finally(redraw);
  }

  async loadNames() {
    const { page } = this;
    /** @type {[object, { Node: string }[]]} */
    const [services, nodes] = await Promise.all([page.get("catalog/services"), page.get("catalog/nodes")]);
    this.names = [
      ...Object.keys(services).map((label) => ({
        label,
        kind: "Service",
        run: () => navigate(page.href("services", label)),
      })),
      ...nodes.map(({ Node }) => ({ label: Node, kind: "Node", run: () => navigate(page.href("nodes", Node)) })),
    ];
  }

  async loadAddresses() {
    const { page } = this;
    this.addresses = (await readAddresses(page)).map(({ address, node, service }) => ({
      label: `${address} ${service ? `${service} on ${node}` : node}`,
      kind: service ? "Instance" : "Node",
      run: () => navigate(service ? page.href("services", service, { filter: address }) : page.href("nodes", node)),
    }));
  }

  /** Searches until the result is that of the current text. */
  async searchServers() {
    for (let contains = ""; this.text && contains !== this.text;) {
      contains = this.text;
      if (!this.addresses && mayBeAddress(contains)) await this.loadAddresses();
      /** @type {{ Keys: { Key: string }[] }} */
      const { Keys } = await this.page.get("internal/ui/keys", { contains, limit: RESULTS_MAX });
      this.keys = Keys.map(({ Key }) => ({
        label: Key,
        kind: "Key",
        run: () => navigate(this.page.href("kv", "", { key: Key })),
      }));
      redraw();
    }
  }

  /** @param {string} text */
  search(text) {
    [this.text, this.selected] = [text, 0];
    this.pending ??= this.namesLoaded
      .then(() => this.searchServers())
      .catch((error) => {
        this.error = messageOf(error);
      })
      .finally(() => (this.pending = null));
    return this.pending;
  }

  /** Names that begin with the text come first, then short ones. Addresses and keys arrive later, so they are appended. */
  results() {
    if (!this.text.trim()) return fixedItems(this.page);
    const matches = matcher(this.text);
    const isPrefix = (/** @type {Item} */ item) => +item.label.toLowerCase().startsWith(this.text.toLowerCase());
    const known = (mayBeAddress(this.text) && this.addresses) || [];
    const addresses = known.filter(({ label }) => matches(label.split(" ", 1)[0].toLowerCase()));
    return [[...fixedItems(this.page), ...this.names], addresses, this.keys].flatMap((items) =>
      items
        .filter(({ label }) => matches(label.toLowerCase()))
        .sort((a, b) => isPrefix(b) - isPrefix(a) || a.label.length - b.label.length)
        .slice(0, RESULTS_MAX),
    );
  }

  /** @param {KeyboardEvent} event @param {(item: Item) => unknown} choose */
  async handleKey(event, choose) {
    const step = { ArrowDown: 1, ArrowUp: -1, Enter: 0 }[event.key];
    if (step === undefined || event.isComposing) return;
    event.preventDefault();
    if (!this.results().length) await this.pending;
    const results = this.results();
    if (!results.length || !find(".palette[open]")) return;
    this.selected = (this.selected + step + results.length) % results.length;
    if (step) find(`#result-${this.selected}`)?.scrollIntoView({ block: "nearest" });
    else await choose(results[this.selected]);
  }

  /** @param {() => void} close */
  view(close) {
    const results = this.results();
    const choose = (/** @type {Item} */ item) => {
      close();
      return item.run();
    };
    const status = this.error || (!results.length && (this.pending ? "Loading…" : "No results"));
    return [
      h("input", {
        role: "combobox",
        placeholder: "Search services, nodes, addresses, keys and actions",
        spellcheck: "false",
        "aria-label": "Search",
        "aria-controls": "results",
        "aria-expanded": String(results.length > 0),
        "aria-activedescendant": results.length > 0 && `result-${this.selected}`,
        oninput: ({ target }) => this.search(target.value),
        onkeydown: (event) => event.key.length > 1 && this.handleKey(event, choose),
      }),
      h(
        "ul",
        { id: "results", role: "listbox", "aria-label": "Results", hidden: !results.length },
        results.map((item, at) =>
          h(
            "li",
            {
              id: `result-${at}`,
              role: "option",
              "aria-selected": String(at === this.selected),
              onclick: () => choose(item),
            },
            h("span", null, visibleName(item.label)),
            h("small", null, item.kind),
          ),
        ),
      ),
      status && h("p", { class: "quiet", role: "status" }, status),
    ];
  }
}

/** @param {Page} page */
export function openPalette(page) {
  if (find("dialog[open]")) return;
  const palette = new Palette(page);
  openDialog("Search or jump to", "palette", (close) => palette.view(close));
}
