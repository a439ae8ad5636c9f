/**
 * Line-based difference and three-way merge.
 * @typedef {{ kind: "same" | "removed" | "added" | "skipped", text: string }} Line
 * @typedef {{ start: number, end: number, shift: number, before?: Run }} Run equal lines, from `start` to `end` in the
 *   first text, and `shift` lines earlier in the second
 */

/** If more lines have moved, all between the common start and end count as replaced. */
const EDITS_MAX = 2000;
const CONTEXT_LINES = 2;

/** @param {Line["kind"]} kind @param {string[]} texts @returns {Line[]} */
const lines = (kind, texts) => texts.map((text) => ({ kind, text }));

/** @param {string} before @param {string} after */
export function diff(before, after) {
  const [a, b] = [before.split("\n"), after.split("\n")];
  const shorter = Math.min(a.length, b.length);
  let head = 0;
  while (head < shorter && a[head] === b[head]) head++;
  let tail = 0;
  while (tail < shorter - head && a.at(-1 - tail) === b.at(-1 - tail)) tail++;
  return [
    ...lines("same", a.slice(0, head)),
    ...align(a.slice(head, a.length - tail), b.slice(head, b.length - tail)),
    ...lines("same", a.slice(a.length - tail)),
  ];
}

/** Aligns lines by their longest common subsequence. @param {string[]} a @param {string[]} b */
function align(a, b) {
  // A line that only one text has can't match, so it needs no search. That leaves few edits even in a long text.
  const [sharedA, sharedB] = [sharedPositions(a, b), sharedPositions(b, a)];
  const runs = commonRuns(
    sharedA.map((at) => a[at]),
    sharedB.map((at) => b[at]),
  );
  const parts = [];
  let [nextA, nextB] = [0, 0];
  for (const { start, end, shift } of runs) {
    for (let at = start; at < end; at++) {
      const [inA, inB] = [sharedA[at], sharedB[at - shift]];
      parts.push(lines("removed", a.slice(nextA, inA)), lines("added", b.slice(nextB, inB)), lines("same", [a[inA]]));
      [nextA, nextB] = [inA + 1, inB + 1];
    }
  }
  return [...parts.flat(), ...lines("removed", a.slice(nextA)), ...lines("added", b.slice(nextB))];
}

/** Returns the positions of the lines that the other text has too. @param {string[]} own @param {string[]} other */
function sharedPositions(own, other) {
  const known = new Set(other);
  return [...own.keys()].filter((at) => known.has(own[at]));
}

/**
 * Myers' greedy algorithm, from "An O(ND) Difference Algorithm and Its Variations". Its time follows the number of edits.
 * @param {string[]} a @param {string[]} b
 */
function commonRuns(a, b) {
  const limit = Math.min(EDITS_MAX, a.length + b.length);
  /** The last run of the path that gets furthest with each shift, at `limit + shift`. @type {(Run | undefined)[]} */
  const furthest = Array(2 * limit + 1);
  for (let edits = 0; edits <= limit; edits++) {
    for (let shift = -edits; shift <= edits; shift += 2) {
      const [removing, adding] = [furthest[limit + shift - 1], furthest[limit + shift + 1]];
      const isRemoval = removing && (!adding || removing.end >= adding.end);
      const start = isRemoval ? removing.end + 1 : (adding?.end ?? 0);
      let end = start;
      while (end < a.length && a[end] === b[end - shift]) end++;
      const last = { start, end, shift, before: isRemoval ? removing : adding };
      furthest[limit + shift] = last;
      if (end < a.length || end - shift < b.length) continue;
      const runs = [];
      for (let /** @type {Run | undefined} */ run = last; run; run = run.before) runs.push(run);
      return runs.reverse();
    }
  }
  return [];
}

/** Keeps the changed lines and their context. @param {Line[]} all */
export function excerpt(all) {
  const isNear = all.map((_, at) =>
    all.slice(Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1).some((line) => line.kind !== "same"),
  );
  return all.flatMap((line, at) => (isNear[at] ? [line] : lines("skipped", at === 0 || isNear[at - 1] ? ["…"] : [])));
}

/** Applies both changes of a text, or returns null if they conflict. @param {string} base @param {string} theirs @param {string} mine */
export function merge(base, theirs, mine) {
  const unique = new Map([...hunks(base, theirs), ...hunks(base, mine)].map((hunk) => [JSON.stringify(hunk), hunk]));
  const changes = [...unique.values()].sort((a, b) => a.from - b.from);
  const original = base.split("\n");
  const parts = [];
  let last = { from: -1, to: 0 };
  for (const hunk of changes) {
    if (hunk.from < last.to || hunk.from === last.from) return null;
    parts.push(original.slice(last.to, hunk.from), hunk.added);
    last = hunk;
  }
  return [...parts, original.slice(last.to)].flat().join("\n");
}

/** Returns the replaced ranges of `before`, with their new lines. @param {string} before @param {string} after */
function hunks(before, after) {
  /** @type {{ from: number, to: number, added: string[] }[]} */
  const list = [];
  let at = 0;
  for (const { kind, text } of diff(before, after)) {
    if (kind !== "same" && list.at(-1)?.to !== at) list.push({ from: at, to: at, added: [] });
    if (kind === "added") list[list.length - 1].added.push(text);
    else at++;
    if (kind === "removed") list[list.length - 1].to = at;
  }
  return list;
}
