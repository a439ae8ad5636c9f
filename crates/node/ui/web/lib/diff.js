/**
 * Line-based difference and three-way merge.
 * @typedef {{ kind: "same" | "removed" | "added" | "skipped", text: string }} Line
 */

/** Beyond this size of the table, all lines between the common start and end count as replaced. */
const CELLS_MAX = 4_000_000;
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
  if (a.length * b.length > CELLS_MAX) return [...lines("removed", a), ...lines("added", b)];
  const width = b.length + 1;
  const common = new Uint16Array((a.length + 1) * width);
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      const at = i * width + j;
      common[at] = a[i] === b[j] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  /** @type {Line[]} */
  const result = [];
  let [i, j] = [0, 0];
  while (i < a.length && j < b.length) {
    if (a[i] === b[j]) {
      result.push({ kind: "same", text: a[i++] });
      j++;
    } else if (common[(i + 1) * width + j] >= common[i * width + j + 1]) result.push({ kind: "removed", text: a[i++] });
    else result.push({ kind: "added", text: b[j++] });
  }
  return [...result, ...lines("removed", a.slice(i)), ...lines("added", b.slice(j))];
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
