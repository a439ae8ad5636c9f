/**
 * Backup: the servers' verdict, what each store can restore, and snapshots in files.
 *
 * @import { Archive, Destination, Verdict } from "../lib/backup.js"
 * @import { Page } from "../lib/page.js"
 * @typedef {{ Timeline: string, Archives: Archive[] }} HistoryStatus
 * @typedef {{ text: string, slider: number, isDryRun: boolean }} Choice
 * @typedef {{ page: Page, verdict: Verdict, store: Destination, choice: Choice, status: string,
 *   history: HistoryStatus | null }} Card
 * @typedef {NonNullable<ReturnType<typeof spanOf>>} Span
 */

import { button, checkbox, command, field, fileButton, heading, loading, notice } from "../components/controls.js";
import { badge } from "../components/status.js";
import { describeState } from "../lib/backup.js";
import { h } from "../lib/dom.js";
import { ago, clock, duration, shellQuote, withLocations } from "../lib/format.js";
import { localTime, parsePoint } from "../lib/history.js";
import { requires } from "../lib/permissions.js";
import { saveSnapshot } from "./backup/archive.js";
import { Restore, undoNotice } from "./backup/restore.js";
import { explain } from "./history/refusal.js";

/** @type {Record<string, string>} */
const TITLES = {
  ok: "A disaster now would be survived",
  starting: "The backup is starting",
  none: "The servers know of no backup",
};
/** The API tells of a second head only in these sentences of `crates/ops/uploader`. */
const FORK = /several clusters write|has later writes|an earlier cluster|has never made/;
/** The choice of the newest snapshot instead of a point. */
const SNAPSHOT = "snapshot";
/** The percentage of the picture that stands for the time before the known span. */
const EARLIER = 12;

/** @param {Page} page */
export function open(page) {
  /** @type {Restore | null} */
  let restore = null;
  /** @type {Record<string, Choice>} */
  const choices = {};
  const backup = page.pollOptional("operator/backup");
  // Only the leader knows the spans.
  const history = page.pollOptional("history/status", { stale: undefined });
  page.isLoaded = true;
  const choose = (/** @type {File} */ file) => {
    restore = new Restore(page, file, () => (restore = null));
    return restore.preview();
  };
  /** @param {string} subject @param {unknown} error */
  const unknown = (subject, error) => notice("warning", [`${subject} is unknown`, ...explain(error)].join(". "));
  /** @param {Verdict} verdict */
  const cards = (verdict) => [
    verdictCard(verdict),
    Boolean(history.error) && unknown("What the stores can restore", history.error),
    verdict.Destinations.map((store) => {
      choices[store.ID] ??= { text: "", slider: 0, isDryRun: false };
      return storeCard({ page, verdict, store, choice: choices[store.ID], history: history.data });
    }),
  ];
  return () => [
    heading(
      "Backup",
      null,
      button("Save snapshot", () => saveSnapshot(page), requires(page, "acl")),
      !restore?.progress && fileButton("Restore from file…", choose, requires(page, "acl")),
    ),
    restore?.view() ?? [
      undoNotice(page),
      backup.data ? cards(backup.data) : backup.error ? unknown("The state of the backup", backup.error) : loading(),
    ],
  ];
}

/** @param {...import("../lib/dom.js").Child} content */
const line = (...content) => h("div", "line", content);

/** @param {string} text */
const problemLine = (text) =>
  line(withLocations(text).replace(/^(its?|the|a|several) /, (word) => word[0].toUpperCase() + word.slice(1)));

/** Returns whether a problem of the servers is that one can't use a store. @param {string} text @param {Destination} store */
const concerns = (text, store) => text.includes(` cannot use ${store.Store}: `);

/** @param {Verdict} verdict */
function verdictCard({ State, Problems, Destinations, Rehearsal }) {
  const [status, label] = describeState(State);
  const result = Rehearsal?.Failure ? h("b", null, "and failed") : `in ${Rehearsal?.Duration}`;
  const rehearsal = Rehearsal ? [`Rehearsed ${ago(Rehearsal.Time)}, `, result] : "Never rehearsed";
  return h(
    "section",
    `card ${status}`,
    h(
      "header",
      null,
      badge(status, label),
      h("h2", null, TITLES[State] ?? "Don't count on the backup"),
      State !== "none" && h("span", "trailing quiet", rehearsal),
    ),
    Problems.filter((text) => !Destinations.some((store) => concerns(text, store))).map(problemLine),
    State === "none" &&
      line("Start one with:", command("consul snapshot configure -encrypt-to=RECIPIENT s3://bucket/prod")),
  );
}

/** Returns the path or URL of a store. @param {Destination} store */
const locationOf = (store) => store.Store || withLocations(store.Name);

/** Returns a command for a store. @param {Destination} store @param {(string | false)[]} words */
function storeCommand(store, words, suffix = "") {
  const location = shellQuote(locationOf(store).replace(/^-/, "./-"));
  return command(["consul snapshot", ...words, location, suffix].filter(Boolean).join(" "));
}

/** @param {Omit<Card, "status">} facts */
function storeCard(facts) {
  const { page, verdict, store } = facts;
  const failedTests = verdict.Problems.filter((text) => concerns(text, store));
  const problems = [...store.Problems, ...failedTests.map((text) => text.replace(`use ${store.Store}:`, "use it:"))];
  const due = Date.parse(store.DueTime) - Date.now();
  /** @type {ReturnType<typeof describeState>} */
  let state = describeState(problems.length ? "failing" : store.State);
  if (state[0] === "passing" && due < 0) state = ["warning", "Snapshot due"];
  const [status] = state;
  return h(
    "article",
    { key: store.ID, class: `card store ${status}` },
    h(
      "header",
      null,
      badge(...state),
      h("h2", null, h("code", null, locationOf(store))),
      h(
        "span",
        "trailing quiet",
        store.SavedBy === "servers" ? "Saved by the servers" : "Saved by a snapshot agent",
        due > 0 && status === "passing" && `, next snapshot in ${duration(due)}`,
        due < 0 && `, snapshot due ${ago(store.DueTime)}`,
      ),
    ),
    problems.map(problemLine),
    restorePoints({ ...facts, status }),
    h(
      "details",
      null,
      h("summary", "quiet", "Older snapshots, gaps and other timelines"),
      line(
        "The servers don't report these. Read them from the store:",
        storeCommand(store, ["list"]),
        store.Continuous && storeCommand(store, ["list -timelines"]),
      ),
    ),
    problems.length > 0 &&
      h(
        "details",
        null,
        h("summary", "quiet", "Stop using this store"),
        line(command(`consul snapshot configure -datacenter=${shellQuote(page.dc)} -remove=${shellQuote(store.ID)}`)),
      ),
  );
}

/** Returns the points that a store has, with times in milliseconds. @param {Card} card */
function spanOf({ store, history, status }) {
  const archive = history?.Archives.find((it) => it.Destination === store.Name && it.FirstIndex);
  if (!archive) return null;
  const [first, last] = [archive.FirstTime, archive.Time].map(Date.parse);
  const isLeft = archive.Timeline !== history?.Timeline;
  // The last write is also the state until the next one, which only a working backup can vouch for.
  const end = status === "critical" || isLeft ? last : Math.max(last, Date.now() - store.LagSeconds * 1000);
  return { ...archive, first, last, end, isLeft };
}

/** The picture of a store, the controls that choose a point, and the command for it. @param {Card} card */
function restorePoints(card) {
  const { store, choice } = card;
  const span = spanOf(card);
  /** @param {string} label @param {string} time @param {string} text */
  const shortcut = (label, time, text) =>
    h(
      "button",
      { key: label, "aria-pressed": String(choice.text === text), onclick: () => (choice.text = text) },
      label,
      time && h("small", null, clock(time)),
    );
  return h(
    "div",
    "line points",
    picture(card, span),
    h(
      "div",
      "toggles",
      span && shortcut("Earliest", span.FirstTime, `${span.FirstIndex}`),
      store.Snapshot ? shortcut("Last snapshot", store.SnapshotTime, SNAPSHOT) : "No snapshot yet",
      span && shortcut("Latest", span.Time, `${span.Index}`),
    ),
    span && field("Time or index", choice, "text", { placeholder: "such as -10m" }),
    choice.text && restoreCommand(card, span),
  );
}

/** Draws what the servers report, and hatches the rest. @param {Card} card @param {Span | null} span */
function picture({ store, choice, status }, span) {
  const saved = Date.parse(store.SnapshotTime);
  const times = /** @type {number[]} */ ([span?.first, span?.end, saved, Date.now()].filter(Boolean));
  const [start, now] = [Math.min(...times), Math.max(...times)];
  const place = (/** @type {number} */ time) => EARLIER + ((100 - EARLIER) * (time - start)) / (now - start || 1);
  /** @param {number} from @param {number} to */
  const between = (from, to) => ({ left: `${from}%`, width: `${to - from}%` });
  const isDrawn = span && span.first > 0 && span.last > 0;
  const lag = store.LagSeconds * 1000;
  const lack = span?.isLeft ? "Lacks the current timeline" : lag > 0 && `Lacks the last ${duration(lag)}`;
  const isForked = store.Problems.some((text) => FORK.test(text));
  /** @type {[kind: string, label: string | false | null, from: number, to: number][]} */
  const parts = [
    [
      "unknown",
      isDrawn
        ? "Not reported"
        : store.Continuous
          ? "The restorable span is unknown"
          : "Only snapshots; older ones are not reported",
      0,
      100,
    ],
    [
      "span",
      isDrawn && (status === "critical" ? "Restorable when last reported" : "Restorable"),
      place(span?.first ?? 0),
      place(span?.end ?? 0),
    ],
    ["lack", isDrawn && lack, place(span?.end ?? 0), 100],
    ["snapshot", saved > 0 && "Last snapshot", place(saved), place(saved)],
    ["fork", isForked && "A second head; its range is not reported", 0, 100],
  ];
  const shown = parts.filter(([, label]) => label);
  return h(
    "figure",
    null,
    h(
      "div",
      "track",
      shown.map(([kind, , from, to]) => h("i", { class: kind, style: between(from, to) })),
      isDrawn && slider(choice, span, saved, between(place(span.first), place(span.end))),
    ),
    h("div", "axis", h("small", null, start < now && clock(start)), h("small", null, "Now")),
    h(
      "figcaption",
      null,
      shown.map(([kind, label]) => h("small", null, h("i", kind), label)),
    ),
  );
}

/** @param {Choice} choice @param {Span} span @param {number} saved the time of the snapshot @param {object} style */
function slider(choice, { first, last, end, FirstIndex, Index }, saved, style) {
  /** The ends are indexes, since a command refuses a time that is rounded beyond them. @param {number} time */
  const textAt = (time) => {
    const second = time - (time % 1000);
    if (time >= last || second <= first) return `${time >= last ? Index : FirstIndex}`;
    // When summer time ends, a local time means two points.
    return Date.parse(parsePoint(localTime(second))) === second ? localTime(second) : new Date(second).toISOString();
  };
  const point = parsePoint(choice.text);
  const typed = point.includes("T") ? Date.parse(point) : { [FirstIndex]: first, [SNAPSHOT]: saved }[choice.text];
  const value = choice.slider && textAt(choice.slider) === choice.text ? choice.slider : (typed ?? end);
  return h("input", {
    key: "slider",
    type: "range",
    "aria-label": "Point to restore",
    "aria-valuetext": localTime(value),
    min: first,
    max: end,
    step: "any",
    value: `${value}`,
    style,
    // The time of any other index is unknown.
    class: choice.text && !typed && choice.text !== `${Index}` && "unplaced",
    oninput: ({ target }) => {
      choice.slider = Math.round(Number(target.value));
      choice.text = textAt(choice.slider);
    },
  });
}

/** Returns the value of `-at` for a text, or nothing if the span lacks that point. @param {string} text @param {Span} span */
function pointIn(text, { first, last, end, FirstIndex, Index }) {
  const point = parsePoint(text);
  if (!point.includes("T")) return +point >= FirstIndex && +point <= Index && point;
  const time = Date.parse(point);
  return time >= first && time <= end && (time < last ? point : `${Index}`);
}

/** @param {Card} card @param {Span | null} span */
function restoreCommand({ page, verdict, store, choice }, span) {
  const isSnapshot = choice.text === SNAPSHOT;
  const point = span && pointIn(choice.text, span);
  if (!isSnapshot && !point) return notice("warning", "This is no point of the span that the servers report.");
  const isOwn = store.SavedBy === "servers";
  const isEncrypted = isOwn && verdict.Settings.Recipients.length > 0;
  const name = isOwn ? `consul-${store.Snapshot}.snap${isEncrypted ? ".age" : ""}` : "latest";
  const words = [
    `restore -datacenter=${shellQuote(page.dc)}`,
    choice.isDryRun && "-dry-run",
    isEncrypted && "-identity=recovery.key",
    !isSnapshot && `-at=${point} -timeline=${shellQuote(span?.Timeline.slice(0, 8) ?? "")}`,
  ];
  return [
    storeCommand(store, words, isSnapshot ? shellQuote(name) : ""),
    checkbox("Dry run", choice.isDryRun, (isOn) => (choice.isDryRun = isOn)),
    h(
      "small",
      null,
      `This replaces all data of ${page.dc}; -kv-prefix limits it. Run it where the store can be read.`,
      !isOwn && " An encrypted store needs -identity.",
    ),
  ];
}
