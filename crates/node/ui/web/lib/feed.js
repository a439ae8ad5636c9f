/**
 * A list of history's records, newest first, that grows at both ends.
 *
 * @import { Query } from "./api.js"
 * @import { Change, Gap, HistoryRecord } from "./history.js"
 * @import { Page } from "./page.js"
 * @typedef {{ records: HistoryRecord[], gaps: Gap[], newest: number, older: string | number | undefined, hasOlder: boolean }} List
 * @typedef {{ Reason?: string, Message?: string, From?: number, To?: number, Count?: number, Candidates?: number[],
 *   Objects?: { Kind: string, Name: string }[] }} Refusal
 */

import { ApiError, hasStatus, messageOf } from "./api.js";
import { matcher } from "./format.js";
import { hasId, isFullRestore, toRecords } from "./history.js";
import { isUnknownToken } from "./identity.js";
import { mayBlock, POLL_MS } from "./live.js";
import { WAIT_SECONDS } from "./page.js";

const CHANGES_MAX = 1000;
/** With fewer changes, a response has ended at the limit of its scan, and not within a large record. */
const FULL_CHANGES_MIN = 100;
const NAMES_MAX = 100;
/** The requests for one older page; a filter may leave each of them empty. */
const REQUESTS_MAX = 5;
/** The new records that are added before the oldest are dropped. */
const GROWTH_MAX = 1000;
const UPDATE_INTERVAL_MS = 250;

/** Returns the body of a 409 or 410. @param {unknown} error @returns {Refusal} */
export function refusalOf(error) {
  try {
    return hasStatus(error, 409) || hasStatus(error, 410) ? { ...JSON.parse(messageOf(error)) } : {};
  } catch {
    return {};
  }
}

/** Returns whether an error is an answer about history, and no outage. @param {unknown} error */
const isRefusal = (error) =>
  error instanceof ApiError && [400, 403, 409, 410].includes(error.status) && !isUnknownToken(error);

export class Feed {
  /** Null while loading, and after a refusal. @type {List | null} */
  list = null;
  /** @type {unknown} */
  error = null;
  /** The names of objects that history knows by an id. @type {Map<string, string>} */
  names = new Map();
  /** The filters; null suspends the feed. @type {Query | null} */
  query = null;
  /** Words that a changed name must contain. The servers filter only by prefix, so the feed applies these. */
  search = "";
  /** Counts the updates that the user has caused. */
  version = 0;
  wantsOlder = false;
  #recordsMax = 0;
  #isBusy = false;

  /**
   * Only a page's main feed blocks and reports outages. Without `isWhole`, one request's worth of a record is listed.
   * @param {Page} page
   * @param {{ isMain?: boolean, isWhole?: boolean, pageSize?: number, loaded?: (signal: AbortSignal) => Promise<unknown> }} options
   */
  constructor(page, options = {}) {
    this.page = page;
    this.options = options;
    this.loop = page.repeat((signal, isFresh) => this.#step(signal, isFresh));
  }

  /** @param {Query | null} query */
  select(query, search = "") {
    if (JSON.stringify(query) === JSON.stringify(this.query) && search === this.search) return;
    this.query = query;
    this.search = search;
    this.reload();
  }

  /** Returns the records that the search finds. @param {Pick<List, "records">} list */
  found({ records }) {
    const matches = matcher(this.search);
    return records.filter((it) => isFullRestore(it) || it.changes.some(({ Name }) => matches(Name.toLowerCase())));
  }

  reload() {
    [this.list, this.error, this.wantsOlder] = [null, null, false];
    this.loop.refresh();
  }

  showOlder() {
    this.wantsOlder = true;
    this.loop.refresh();
  }

  /** Looks for new records now, because the page's own query has seen a change. */
  check() {
    if (!this.#isBusy && !this.error) this.loop.refresh();
  }

  /** Returns the newest records for other filters, without adding them. @param {Query} query @param {AbortSignal} signal */
  async readOnce(query, signal) {
    const { Changes, isFull } = await this.#read(query, signal);
    const records = toRecords(Changes);
    if (isFull) await this.#markIncomplete(records[records.length - 1], query, signal);
    await this.#learnNames(Changes, signal);
    return records;
  }

  /** @param {AbortSignal} signal @param {boolean} isFresh */
  async #step(signal, isFresh) {
    const { isMain, loaded } = this.options;
    if (!this.query) return POLL_MS;
    const blocks = isMain && !this.query.before && mayBlock();
    this.#isBusy = true;
    try {
      let { list } = this;
      if (list && !this.query.before) list = await this.#withNewer(list, signal, blocks && !isFresh);
      if (!list || this.wantsOlder) list = await this.#withOlder(list, signal);
      // Only a request with a lower bound is told that its keys are excluded.
      if (!this.list && this.query.kind === "kv") await this.#readAfter(list.newest, signal);
      signal.throwIfAborted();
      [this.list, this.error, this.wantsOlder] = [list, null, false];
      this.version += Number(isFresh);
      await loaded?.(signal);
    } catch (error) {
      if (signal.aborted || (isMain && !isRefusal(error))) throw error;
      this.error = error;
      if (isRefusal(error)) this.list = null;
    } finally {
      this.#isBusy = false;
    }
    if (isMain) this.page.isLoaded = true;
    // Servers log denials, so they are repeated rarely.
    if (hasStatus(this.error, 403)) return WAIT_SECONDS * 1000;
    return blocks && !this.error ? UPDATE_INTERVAL_MS : POLL_MS;
  }

  /** @param {Query} query @param {AbortSignal} signal */
  async #read(query, signal) {
    const all = { order: "desc", values: "false", limit: CHANGES_MAX, ...this.query, ...query };
    const { data, index } = await this.page.read("history/changes", all, { signal, timeout: WAIT_SECONDS * 1500 });
    const answer =
      /** @type {{ Changes: Change[], Cursor: string, More: boolean, Gaps: Gap[], Restores: Change[] }} */ (data);
    // A restore has replaced the objects of every filter, so it is a record of every list.
    const restores = answer.Restores.filter(({ Index }) => !answer.Changes.some((it) => it.Index === Index));
    const Changes = [...answer.Changes, ...restores];
    if (restores.length) Changes.sort((a, b) => b.Index - a.Index);
    return { ...answer, Changes, index, isFull: answer.More && answer.Changes.length >= FULL_CHANGES_MIN };
  }

  /** Returns nothing if history has lost this index. @param {number} index @param {AbortSignal} signal @param {boolean} [waits] */
  #readAfter(index, signal, waits) {
    const query = { after: String(index), before: undefined, wait: waits ? `${WAIT_SECONDS}s` : undefined };
    return this.#read(query, signal).catch((error) => {
      if (!hasStatus(error, 410) || refusalOf(error).Reason === "excluded") throw error;
    });
  }

  /** Returns null if the list must be loaded again. @param {List} list @param {AbortSignal} signal @param {boolean} [waits] */
  async #withNewer(list, signal, waits) {
    const answer = await this.#readAfter(list.newest, signal, waits);
    // A purge also removes the images that are on the page.
    if (!answer || answer.More || answer.Changes.some((change) => change.Kind === "history")) return null;
    const newest = Math.max(list.newest, answer.index);
    if (!answer.Changes.length) return { ...list, newest };
    await this.#learnNames(answer.Changes, signal);
    const records = [...toRecords(answer.Changes), ...list.records];
    const dropped = records.splice(this.#recordsMax);
    return { ...list, records, newest, ...(dropped.length && { older: dropped[0].Index + 1, hasOlder: true }) };
  }

  /** @param {List | null} known @param {AbortSignal} signal */
  async #withOlder(known, signal) {
    const list = { records: [], gaps: [], newest: 0, older: this.query?.before, hasOlder: true, ...known };
    const wanted = this.found(list).length + (this.options.pageSize ?? 1);
    for (let count = 0; count < REQUESTS_MAX && list.hasOlder && this.found(list).length < wanted; count++) {
      const { Changes, Cursor, More, Gaps, index, isFull } = await this.#read({ before: list.older }, signal);
      await this.#learnNames(Changes, signal);
      const last = list.records.at(-1);
      const continued = last && last.Index === Changes[0]?.Index ? [last] : [];
      const records = toRecords([...continued.flatMap((it) => it.changes), ...Changes]);
      Object.assign(list, { newest: list.newest || index, older: Cursor, hasOlder: More });
      if (isFull && !this.options.isWhole) list.older = await this.#endAtRecord(records, signal);
      list.records = [...list.records.slice(0, list.records.length - continued.length), ...records];
      list.gaps = [...new Map([...list.gaps, ...Gaps].map((gap) => [gap.To, gap])).values()];
    }
    this.#recordsMax = list.records.length + GROWTH_MAX;
    return list;
  }

  /**
   * Leaves the record in which a response ends to the next request, or skips its rest if it fills a response alone.
   * Returns the bound of the next request.
   * @param {HistoryRecord[]} records @param {AbortSignal} signal
   */
  async #endAtRecord(records, signal) {
    const { Index } = records[records.length - 1];
    if (records.length === 1) {
      await this.#markIncomplete(records[0], {}, signal);
      return Index;
    }
    records.pop();
    return Index + 1;
  }

  /** @param {HistoryRecord} record @param {Query} filters @param {AbortSignal} signal */
  async #markIncomplete(record, filters, signal) {
    const query = { ...filters, after: record.Index - 1, before: record.Index + 1, order: undefined, limit: 1 };
    const [first] = (await this.#read(query, signal)).Changes;
    if (record.changes.some(({ Kind, Name }) => Kind === first?.Kind && Name === first.Name)) return;
    record.first = first;
    // Without the count, the row shows a lower bound.
    record.keyCounts = await this.page
      .get(`history/count/${record.Index}`, { prefix: this.query?.prefix })
      .catch(() => {});
  }

  /** Lists come without images, so the names of policies and tokens take a request. @param {Change[]} changes @param {AbortSignal} signal */
  async #learnNames(changes, signal) {
    const named = changes.filter(hasId);
    if (named.every((change) => this.names.has(change.Name))) return;
    const query = {
      ...this.query,
      kind: [...new Set(named.map((change) => change.Kind))].join(),
      after: undefined,
      before: named[0].Index + 1,
      order: "desc",
      limit: Math.min(named.length, NAMES_MAX),
    };
    this.noteNames((await this.page.read("history/changes", query, { signal })).data.Changes);
  }

  /** @param {Change[]} changes with images */
  noteNames(changes) {
    for (const { Name, Before, After } of changes.filter(hasId)) {
      const image = After ?? Before;
      if (!this.names.get(Name)) this.names.set(Name, image?.Name || image?.Description || "");
    }
  }
}
