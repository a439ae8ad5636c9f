/** The History tab of an object. @import { Page } from "../../lib/page.js" */

import { emptyState } from "../../components/controls.js";
import { h } from "../../lib/dom.js";
import { Feed } from "../../lib/feed.js";
import { href } from "../../lib/router.js";
import { PAGE_SIZE, RecordList } from "./records.js";

const OPENED_RECORDS = 3;

export class HistoryTab {
  /** @param {Page} page @param {import("./records.js").Controls} controls */
  constructor(page, controls) {
    this.page = page;
    this.feed = new Feed(page, { pageSize: PAGE_SIZE });
    this.records = new RecordList(this.feed, controls, OPENED_RECORDS);
  }

  get isChosen() {
    return this.page.route.query.tab === "history";
  }

  /** The links to the object's own view and to its history. @param {string} title of the former */
  links(title) {
    const { route } = this.page;
    /** @param {string} label @param {string} tab */
    const link = (label, tab) =>
      h(
        "a",
        { href: href({ ...route, query: { ...route.query, tab } }), "aria-current": this.isChosen === !!tab && "page" },
        label,
      );
    return h("nav", { class: "tabs", "aria-label": "Views" }, link(title, ""), link("History", "history"));
  }

  /** Returns the history if it is chosen, and otherwise null. @param {import("../../lib/api.js").Query} filters */
  view(filters) {
    this.feed.select(this.isChosen ? filters : null);
    if (!this.isChosen) return null;
    const text =
      "It hasn't changed as far as history reaches back, history excludes it, or your token may not read it.";
    return h("div", "history", this.records.view(emptyState("No recorded changes", text)));
  }
}
