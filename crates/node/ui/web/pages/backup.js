/**
 * Backup: the servers' verdict, what each store can restore, and snapshots in files.
 *
 * @import { Archive, Destination, Explanation, Verdict } from "../lib/backup.js"
 * @import { Page } from "../lib/page.js"
 * @typedef {{ Timeline: string, TimelineIndex: number, Origin: string, Archives: Archive[],
 *   Restores?: import("./backup/restore.js").KeptRestore[] }} HistoryStatus
 * @typedef {{ text: string, typedAt: number, slider: number, isDryRun: boolean,
 *   fixed?: { key: string, point: Point | undefined } }} Choice an age counts from `typedAt`
 * @typedef {{ id: string, at: string | number }} Point a timeline, and the value of `-at`
 * @typedef {{ page: Page, verdict: Verdict, store: Destination, choice: Choice, isConfirmed: boolean, isWorking: boolean,
 *   history: HistoryStatus | null }} Card `isConfirmed` if a leader answers, and `isWorking` if the store doesn't fail either
 * @typedef {ReturnType<typeof spansOf>[number]} Span
 */

import { button, checkbox, command, field, fileButton, heading, loading, notice } from "../components/controls.js";
import { badge } from "../components/status.js";
import { describeState, problemsOf } from "../lib/backup.js";
import { h } from "../lib/dom.js";
import { ago, clock, duration, number, plural, shellQuote } from "../lib/format.js";
import { localTime, parsePoint } from "../lib/history.js";
import { requires } from "../lib/permissions.js";
import { saveSnapshot } from "./backup/archive.js";
import { followPartialRestore, keptRestores, Restore, undoNotice } from "./backup/restore.js";
import { explain } from "./history/refusal.js";

/** @type {Record<string, string>} */
const TITLES = {
  ok: "A disaster now would be survived",
  starting: "The backup is starting",
  none: "The servers know of no backup",
};
/** @type {Record<string, string>} */
const REHEARSAL_REASONS = {
  never: "None has succeeded since this cluster was made or rebuilt",
  "keys-changed": "The key has changed",
};
/** The percentage of the picture that stands for the time before the first span. */
const EARLIER = 12;

/** @param {Page} page */
export function open(page) {
  /** @type {Restore | null} */
  let restore = null;
  /** @type {Record<string, Choice>} */
  const choices = {};
  const backup = page.pollOptional("operator/backup");
  // Only the leader knows the spans. Without one, any server's verdict is shown.
  const leader = page.pollOptional("operator/backup", { stale: undefined });
  const history = page.pollOptional("history/status", { stale: undefined });
  followPartialRestore(page);
  page.isLoaded = true;
  const choose = (/** @type {File} */ file) => {
    restore = new Restore(page, file, () => (restore = null));
    return restore.preview();
  };
  /** @param {string} subject @param {unknown} error */
  const unknown = (subject, error) => notice("warning", [`${subject} is unknown`, ...explain(error)].join(". "));
  /** @param {Verdict} verdict */
  const cards = (verdict, isConfirmed = page.hasLeader && !leader.error) => [
    verdictCard(page, verdict, isConfirmed),
    Boolean(history.error) && unknown("What the stores can restore", history.error),
    verdict.Destinations.map((store) => {
      choices[store.ID] ??= { text: "", typedAt: Date.now(), slider: 0, isDryRun: false };
      return storeCard({ page, verdict, store, choice: choices[store.ID], isConfirmed, history: history.data });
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
      undoNotice(page, history.data),
      backup.data
        ? cards(leader.data ?? backup.data)
        : backup.error
          ? unknown("The state of the backup", backup.error)
          : loading(),
      history.data && keptRestores(page, history.data),
    ],
  ];
}

/** @param {...import("../lib/dom.js").Child} content */
const line = (...content) => h("div", "line", content);

/** @param {string} text */
const sentence = (text) =>
  h(
    "div",
    "line sentence",
    text.replace(/^(its?|the|a|several) /, (word) => word[0].toUpperCase() + word.slice(1)),
  );

/** Shows a problem: for a conflict also its ends, and the command of each choice. @param {Explanation} problem */
function problemLines({ Summary, Table: [headings, ...rows], Choices }) {
  return [
    sentence(Summary),
    headings && line(conflictTable(headings, rows)),
    Choices.map(({ Text, Command }) => line(Text, Command && command(Command))),
  ];
}

/** @param {string[]} headings @param {string[][]} rows */
function conflictTable(headings, rows) {
  const head = headings.map((text) => (text ? h("th", { scope: "col" }, text) : h("td", null)));
  const body = rows.map(([end, ...cells]) =>
    h(
      "tr",
      null,
      h("th", { scope: "row" }, end),
      cells.map((text) => h("td", null, text)),
    ),
  );
  return h("table", "conflict", h("thead", null, h("tr", null, head)), h("tbody", null, body));
}

/** Returns whether a problem of a server is about a store. @param {Explanation} problem @param {Destination} store */
const concerns = (problem, store) => problem.Store !== "" && problem.Store === store.Store;

/** @param {Page} page @param {Verdict} verdict @param {boolean} isConfirmed */
function verdictCard(page, verdict, isConfirmed) {
  const { State, Destinations, Rehearsal, DataOnly } = verdict;
  const [status, label] = describeState(State, isConfirmed);
  const isUnknown = page.failure || label === "Unknown";
  const result = Rehearsal?.Failure ? h("b", null, "and failed") : `in ${Rehearsal?.Duration}`;
  const rehearsal = Rehearsal ? [`Rehearsed ${ago(Rehearsal.Time)}, `, result] : "Never rehearsed";
  return h(
    "section",
    `card ${status}`,
    h(
      "header",
      null,
      badge(status, label),
      h("h2", null, isUnknown ? "The present state is unknown" : (TITLES[State] ?? "Don't count on the backup")),
      State !== "none" && h("span", "trailing quiet", rehearsal),
    ),
    problemsOf(verdict)
      .filter((problem) => !Destinations.some((store) => concerns(problem, store)))
      .map(problemLines),
    Rehearsal?.Failure && line(`The last rehearsal failed: ${Rehearsal.Failure}`),
    rehearsalDue(verdict),
    DataOnly &&
      line("The backup has neither the certificates nor the gossip key. Keep a copy of each server's configuration."),
    State === "none" &&
      line("Start one with:", command("consul snapshot configure -encrypt-to=RECIPIENT s3://bucket/prod")),
  );
}

/** @param {Verdict} verdict */
function rehearsalDue(verdict) {
  const [store] = verdict.Destinations;
  if (!store || !verdict.RehearsalDue) return null;
  const reason = REHEARSAL_REASONS[verdict.RehearsalDue] ?? "The last one is more than 90 days old";
  const identity = lastSnapshot({ verdict, store }).endsWith(".age") ? "-identity=recovery.key " : "";
  return line(
    badge("warning", "Rehearsal due"),
    `${reason}. Only a rehearsal proves that a rebuild works:`,
    command(`consul snapshot rehearse ${identity}${storeArgument(store)}`),
  );
}

/** @param {Destination} store */
const storeArgument = (store) => shellQuote(locationOf(store).replace(/^-/, "./-"));

/** Returns the path or URL of a store. @param {Destination} store */
const locationOf = (store) => store.Store || store.Location || store.Name;

/** Returns the time in the name of a snapshot, or NaN for another text. @param {string} name */
const timeOf = (name) => Number(name.match(/^consul-(\d+)\.snap/)?.[1]) / 1e6;

/** @param {Omit<Card, "isWorking">} facts */
function storeCard(facts) {
  const { page, verdict, store, isConfirmed } = facts;
  const problems = [...problemsOf(store), ...problemsOf(verdict).filter((problem) => concerns(problem, store))];
  const hasFailed = problems.length > 0 || verdict.Tests?.some((test) => test.Failure && test.Store === store.Store);
  const due = Date.parse(store.DueTime) - Date.now();
  let state = describeState(hasFailed ? "failing" : store.State, isConfirmed);
  if (state[0] === "passing" && due < 0) state = ["warning", "Snapshot due"];
  const [status] = state;
  return h(
    "article",
    { key: store.ID, class: `card store ${status}${isConfirmed ? "" : " unconfirmed"}` },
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
    problems.map(problemLines),
    proofs(facts),
    restorePoints({ ...facts, isWorking: isConfirmed && status !== "critical" }),
    hasFailed &&
      h(
        "details",
        null,
        h("summary", "quiet", "Stop using this store"),
        line(command(`consul snapshot configure -datacenter=${shellQuote(page.dc)} -remove=${shellQuote(store.ID)}`)),
      ),
  );
}

/** Says what is proved of a store, and what isn't. @param {Omit<Card, "isWorking">} card */
function proofs({ verdict: { Tests }, store: { Store, Continuous, Reread, Loss }, isConfirmed }) {
  const untested = (Tests ?? []).filter((it) => it.Unknown && it.Store === Store).map((it) => it.Server);
  return [
    Reread
      ? line(
          badge(
            Reread.Damaged ? "critical" : Reread.Unverified || !isConfirmed ? "warning" : "passing",
            "Integrity check",
          ),
          `${ago(Reread.Time)}: ${plural(Reread.Objects, "object")}, ${number(Reread.Unverified)} unverified, ${number(Reread.Damaged)} damaged`,
        )
      : Continuous && line(h("span", "quiet", "No integrity check of the stored objects is known yet.")),
    untested.length > 0 && line(`Whether ${untested.join(", ")} can write to it is unknown until the upgrade.`),
    Loss && sentence(Loss),
  ];
}

/** Returns the spans of a store, with times in milliseconds. The one that still grows is the last. @param {Card} card */
function spansOf({ store, history, isWorking }) {
  const archive = history?.Archives.find((it) => it.Destination === store.Name && it.FirstIndex);
  const listed = store.Coverage?.Spans
    // The servers know of uploads since the store was listed.
    .filter((it) => it.Timeline !== archive?.Timeline || it.Index < archive.FirstIndex)
    // Without changes, a span is only a snapshot.
    .filter((it) => store.Continuous || it.Contested || it.Time !== it.FirstTime);
  return [...(listed ?? []), ...(archive ? [archive] : [])].map((it) => {
    const [first, last] = [it.FirstTime, it.Time].map(Date.parse);
    const isLeft = it.Timeline !== history?.Timeline;
    // The last write is also the state until the next one, which only a working backup can vouch for.
    const isCurrent = it === archive && !isLeft && isWorking;
    const end = isCurrent ? Math.max(last, Date.now() - store.LagSeconds * 1000) : last;
    return { ...it, first, last, end, isLeft, id: it.Timeline.slice(0, 8), isRival: isLeft && it.Contested };
  });
}

/** Returns the name of the newest snapshot. Unlike `latest`, it keeps its meaning. @param {Pick<Card, "verdict" | "store">} card */
function lastSnapshot({ verdict, store }) {
  const name = `consul-${store.Snapshot}.snap`;
  const isEncrypted = store.SavedBy === "servers" && verdict.Settings.Recipients.length > 0;
  return store.Coverage?.Snapshots.find((it) => it.startsWith(name)) ?? (isEncrypted ? `${name}.age` : name);
}

/** The picture of a store, the controls that choose a point, and the command for it. @param {Card} card */
function restorePoints(card) {
  const { store, choice } = card;
  const last = lastSnapshot(card);
  const all = spansOf(card);
  const [spans, rivals] = [all.filter((it) => !it.isRival), all.filter((it) => it.isRival)];
  const [oldest, newest] = [spans[0], spans.at(-1)];
  const heads = [...new Map(rivals.map((it) => [it.id, it])).values()];
  const names = store.Coverage?.Snapshots ?? [];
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
    picture(card, spans, rivals),
    h(
      "div",
      "toggles",
      oldest && shortcut("Earliest", oldest.FirstTime, `${oldest.FirstIndex}`),
      store.Snapshot ? shortcut("Last snapshot", store.SnapshotTime, last) : "No snapshot yet",
      newest && shortcut("Latest", newest.Time, `${newest.Index}`),
      heads.map((it) => shortcut(`Head ${it.id}`, it.Time, `${it.id}@${it.Index}`)),
    ),
    newest &&
      field("Time or index", choice, "text", {
        placeholder: "such as 09:14 or 10m",
        oninput: () => (choice.typedAt = Date.now()),
      }),
    names.length > 1 &&
      h(
        "label",
        "field",
        h("span", null, "Snapshot"),
        h(
          "select",
          {
            value: names.includes(choice.text) ? choice.text : "",
            oninput: ({ target }) => (choice.text = target.value),
          },
          ["", ...names.toReversed()].map((value) => h("option", { value }, value && localTime(timeOf(value)))),
        ),
      ),
    choice.text && restoreCommand(card, spans, heads),
  );
}

/** Draws what the servers report, and hatches the rest. @param {Card} card @param {Span[]} spans @param {Span[]} rivals */
function picture({ store, choice, isWorking, history }, spans, rivals) {
  const { Coverage } = store;
  const saved = Date.parse(store.SnapshotTime);
  const snapshots = (Coverage ? Coverage.Snapshots.map(timeOf) : [saved]).filter(Boolean);
  const times = [...spans, ...rivals].flatMap((it) => [it.first, it.end]).filter(Boolean);
  const now = Math.max(...times, ...snapshots, Date.now());
  const oldest = Math.min(...times, ...snapshots, now);
  const start = times.length ? Math.min(...times) : oldest;
  // Snapshots may be kept for years, so those before the spans have a scale of their own.
  const place = (/** @type {number} */ time) =>
    time < start
      ? (EARLIER * (time - oldest)) / (start - oldest)
      : EARLIER + ((100 - EARLIER) * (time - start)) / (now - start || 1);
  /** @param {number} from @param {number} to */
  const between = (from, to) => ({ left: `${place(from)}%`, width: `${place(to) - place(from)}%` });
  const drawn = spans.filter((it) => it.first && it.last);
  const newest = drawn.at(-1);
  const lag = store.LagSeconds * 1000;
  /** @type {[kind: string, label: string, style: object][]} */
  const parts = [];
  /** @param {string} kind @param {string | false} label @param {number} from */
  const add = (kind, label, from, to = from) => label && parts.push([kind, label, between(from, to)]);
  const isKnown = Coverage && !Coverage.Partial;
  const unknown = newest || Coverage || !store.Continuous ? "Not reported" : "The restorable span is unknown";
  parts.push([isKnown ? "bare" : "unknown", isKnown ? "Only snapshots" : unknown, { width: "100%" }]);
  drawn.forEach((it, at) => {
    const before = drawn[at - 1];
    add("span", isWorking ? "Restorable" : "Restorable when last reported", it.first, it.end);
    if (before?.id === it.id) add("lack", "Gap", before.end, it.first);
    else add("start", at > 0 && "New timeline", it.first);
  });
  const lack = newest?.isLeft ? "Lacks the current timeline" : lag > 0 && `Lacks the last ${duration(lag)}`;
  if (newest && history) add("lack", lack, newest.end, now);
  else if (newest) add("unknown", unknown, newest.end, now);
  for (const time of snapshots) add("snapshot", "Snapshot", time);
  for (const it of rivals) add("fork", "A second timeline", it.first, it.end);
  const legend = new Map(parts.map(([kind, label]) => [label, kind]));
  return h(
    "figure",
    null,
    h(
      "div",
      "track",
      parts.map(([kind, , style]) => h("i", { class: kind, style })),
      newest && slider(choice, drawn[0], newest, between(drawn[0].first, newest.end)),
    ),
    h("div", "axis", h("small", null, start < now && clock(start)), h("small", null, "Now")),
    h(
      "figcaption",
      null,
      Array.from(legend, ([label, kind]) => h("small", null, h("i", kind), label)),
    ),
  );
}

/**
 * @param {Choice} choice @param {Span} oldest @param {Span} newest
 * @param {object} style
 */
function slider(choice, { first, FirstIndex }, { last, end, Index }, style) {
  /** The ends are indexes, since a command refuses a time that is rounded beyond them. @param {number} time */
  const textAt = (time) => {
    const second = time - (time % 1000);
    if (time >= last || second <= first) return `${time >= last ? Index : FirstIndex}`;
    // When summer time ends, a local time means two points.
    return Date.parse(parsePoint(localTime(second))) === second ? localTime(second) : new Date(second).toISOString();
  };
  const point = parsePoint(choice.text, choice.typedAt);
  const named = timeOf(choice.text) || { [FirstIndex]: first }[choice.text];
  const typed = point.includes("T") ? Date.parse(point) : named;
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

/** Returns the value of `-at` for a point, or nothing if the span lacks it. @param {string} point @param {Span} span */
function pointIn(point, { first, last, end, FirstIndex, Index }) {
  if (!point.includes("T")) return +point >= FirstIndex && +point <= Index && point;
  const time = Date.parse(point);
  return time >= first && time <= end && (time < last ? point : `${Index}`);
}

/** @param {Choice} choice @param {Span[]} spans @param {Span[]} heads @returns {Point | undefined} */
function locate({ text, typedAt }, spans, heads) {
  const [, id, index] = /^(\w+)@(\d+)$/.exec(text) ?? [];
  if (heads.some((it) => it.id === id)) return { id, at: index };
  const point = parsePoint(text, typedAt);
  const span = spans.findLast((it) => pointIn(point, it));
  if (span) return { id: span.id, at: `${pointIn(point, span)}` };
  // The page shows the start of a span cut to its minute or second, which lies before the span.
  const time = point.includes("T") && Date.parse(point);
  const begun = spans.find(({ first }) => time === first - (first % 60_000) || time === first - (first % 1000));
  return begun && { id: begun.id, at: begun.FirstIndex };
}

/** @param {Card} card @param {Span[]} spans @param {Span[]} heads */
function restoreCommand(card, spans, heads) {
  const { page, store, choice } = card;
  const [found, key] = [locate(choice, spans, heads), `${choice.typedAt} ${choice.text}`];
  // A time after the last write is named by that write's index. The command must not change with the next one.
  if (!found || !choice.fixed?.point || choice.fixed.key !== key) choice.fixed = { key, point: found };
  const { point } = choice.fixed;
  const last = lastSnapshot(card);
  const name = (choice.text === last || store.Coverage?.Snapshots.includes(choice.text)) && choice.text;
  if (!point && !name) return notice("warning", "This is no point of the spans that the servers report.");
  const isEncrypted = (name || last).endsWith(".age");
  const words = [
    `consul snapshot restore -datacenter=${shellQuote(page.dc)}`,
    choice.isDryRun && "-dry-run",
    isEncrypted && "-identity=recovery.key",
    point && `-at=${point.at} -timeline=${shellQuote(point.id)}`,
    storeArgument(store),
    name && shellQuote(name),
  ];
  return [
    command(words.filter(Boolean).join(" ")),
    checkbox("Dry run", choice.isDryRun, (isOn) => (choice.isDryRun = isOn)),
    h(
      "small",
      null,
      `This replaces all data of ${page.dc}; -kv-prefix limits it. Run it where the store can be read, if need be with sudo --preserve-env=CONSUL_HTTP_TOKEN,CONSUL_HTTP_ADDR.`,
      store.SavedBy !== "servers" &&
        !store.Coverage &&
        " An encrypted store needs -identity, and its names end in .age.",
    ),
  ];
}
