/** The console's pure functions. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { diff, merge } from "../../crates/node/ui/web/lib/diff.js";
import {
  apiDuration,
  duration,
  fileName,
  plural,
  shellQuote,
  size,
  visibleName,
} from "../../crates/node/ui/web/lib/format.js";
import { authorName, imageText, parsePoint, summarize } from "../../crates/node/ui/web/lib/history.js";
import { describeQuorum, findEvents } from "../../crates/node/ui/web/lib/problems.js";
import { applyEdit, decodeText, encodeText, jsonError } from "../../crates/node/ui/web/lib/value.js";

/** @param {string} letters */
const asLines = (letters) => [...letters].join("\n");

test("a difference reproduces both texts, and a one-sided merge its side", () => {
  const texts = Array.from({ length: 100 }, (_, at) => asLines(at.toString(3)));
  for (const [a, b] of texts.flatMap((a) => texts.map((b) => [a, b]))) {
    const sides = ["added", "removed"].map((kind) =>
      diff(a, b)
        .filter((line) => line.kind !== kind)
        .map((line) => line.text)
        .join("\n"),
    );
    assert.deepEqual(sides, [a, b]);
    assert.deepEqual([merge(a, a, b), merge(a, b, a), merge(a, b, b)], [b, b, b]);
  }
});

test("a difference is as short as possible, however long the texts are", () => {
  const changed = (/** @type {string} */ a, /** @type {string} */ b) =>
    diff(a, b).filter((line) => line.kind !== "same").length;
  // The example of Myers' paper.
  assert.equal(changed(asLines("abcabba"), asLines("cbabac")), 5);
  const lines = Array.from({ length: 30_000 }, (_, at) => `line ${at}`);
  assert.equal(changed(lines.join("\n"), lines.map((line, at) => (at % 10 ? line : `new ${at}`)).join("\n")), 6000);
  assert.equal(changed(lines.join("\n"), [...lines.slice(1), lines[0]].join("\n")), 2);
});

test("changes merge unless they overlap", () => {
  for (const [theirs, mine, expected] of [
    ["Xbcd", "abcY", "XbcY"],
    ["aXcd", "abYd", "aXYd"],
    ["bcd", "abcdY", "bcdY"],
    ["aXcd", "aYcd"],
    ["ad", "abYcd"],
    ["abXcd", "abYcd"],
  ]) {
    assert.equal(merge(asLines("abcd"), asLines(theirs), asLines(mine)), expected ? asLines(expected) : null);
  }
});

test("only bytes that survive the editor are text", () => {
  for (const text of ["", "a\n\tb", "a\r\nb\r\n", "a\r\nb\n", "\ufeffü✈"]) {
    const decoded = decodeText(Buffer.from(text));
    assert.deepEqual(decoded !== null && Buffer.from(encodeText(decoded)), Buffer.from(text));
  }
  for (const bytes of ["a\rb", "\0", "\x1b[0m", "\xff"]) assert.equal(decodeText(Buffer.from(bytes, "latin1")), null);
});

test("an edit keeps the endings of untouched and pasted lines", () => {
  for (const [text, shown, pasted, expected] of [
    ["a\r\nb\n", "a\nbx|\n", "", "a\r\nbx\n"],
    ["a\r\nb\n", "a\n\n|b\n", "", "a\r\n\r\nb\n"],
    ["a\r\n\nb", "a|\nb", "", "a\nb"],
    ["a\nb\n", "a\nb\n|", "a\r\nb\r\n", "a\r\nb\r\n"],
    ["a\r\nz", "a\nb\n|z", "b\n", "a\r\nb\nz"],
    ["", "a\nb|", "a\rb", "a\rb"],
  ])
    assert.equal(applyEdit(text, shown.replace("|", ""), shown.indexOf("|"), pasted), expected);
});

test("only values that are meant to be JSON are checked", () => {
  for (const [key, text, earlier] of [
    ["a.json", "x"],
    ["a", '{"a":}'],
    ["a", "[1,]", "[1]"],
  ])
    assert.match(jsonError(key, text, earlier), /^Invalid JSON/);
  for (const text of ["[section]", "{{template}}", '{"a":1}']) assert.equal(jsonError("a", text), "");
});

test("a shell reads a quoted word unchanged", () => {
  for (const word of ["", "web-1", "a b", "it's", "$(echo x)`echo y`", "*", "~", "a\n'\\1!\x1b\u202e"]) {
    assert.equal(String(execFileSync("bash", ["-c", `printf '[%s]' ${shellQuote(word)}`])), `[${word}]`);
    assert.doesNotMatch(shellQuote(word), /\p{C}/u);
  }
});

test("file names and quantities", () => {
  assert.deepEqual(["../a/b", ".profile", "-rf", "a\u202egpj.exe", ".."].map(fileName), [
    "_a_b",
    "profile",
    "rf",
    "a_gpj.exe",
    "value",
  ]);
  assert.deepEqual(
    [size(1), size(35_112), duration(250_000), plural(100_000, "key")],
    ["1 byte", "35.1 kB", "4 minutes", "100,000 keys"],
  );
});

test("names that differ look different", () => {
  assert.deepEqual(["a b", "a  b", " a ", "a\tb", "a\u00a0b", "a\u200bb", "a␣", "👩‍🔧"].map(visibleName), [
    "a b",
    "a␣␣b",
    "␣a␣",
    "a\\u{9}b",
    "a\\u{a0}b",
    "a\\u{200b}b",
    "a\\u{2423}",
    "👩‍🔧",
  ]);
});

test("a typed duration may have days", () => {
  assert.deepEqual(["", "90m", "7d", " 1.5D ", "1d 12h"].map(apiDuration), ["", "90m", "168h", "36h", "24h12h"]);
  for (const text of ["7", "soon", "-1h", "d"]) assert.throws(() => apiDuration(text), /with a unit/);
});

test("failure tolerance counts voters that are alive", () => {
  for (const [states, expected] of [
    ["alive alive alive alive alive", "5 of 5 servers, can lose 2"],
    ["failed unhealthy alive alive alive", "3 of 5 servers, can lose none"],
    ["failed failed alive", "1 of 3 servers, no quorum"],
    ["alive alive unknown", "3 servers, state of 1 unknown"],
  ]) {
    const voters = states.split(" ").map((state) => ({ Voter: true, state }));
    assert.equal(describeQuorum(/** @type {any} */ ([...voters, { Voter: false, state: "failed" }])), expected);
  }
});

test("changes in health follow the whole instance, in their order", () => {
  // A step is a node, a check of the service, and its new status; `-` removes it.
  for (const [steps, expected] of [
    ["a up critical, a up passing, a up critical", "became critical a, passed for the first time a"],
    ["a up passing, a up critical, a up passing, a up critical", "became critical a, recovered a, became critical a"],
    ["a up passing, b up passing, a up critical, b up critical", "became critical a,b"],
    ["a up critical", "became critical a"],
    ["a up warning, a up passing", "passed for the first time a"],
    ["a up passing, a db critical, a up critical, a up passing", "is still critical a, became critical a"],
    ["a up passing, a _service_maintenance critical, a up critical, a up passing", "entered maintenance a"],
    [
      "a up passing, a _service_maintenance critical, a up critical, a _service_maintenance -",
      "left maintenance a critical, entered maintenance a",
    ],
  ]) {
    const checks = new Map();
    const records = steps.split(", ").map((step, Index) => {
      const [Node, CheckID, Status] = step.split(" ");
      const Name = `${Node}/${CheckID}`;
      const Before = checks.get(Name);
      const After = Status === "-" ? null : { Node, CheckID, Status, ServiceID: "shop", ServiceName: "shop" };
      checks.set(Name, After);
      const Action = Before ? (After ? "update" : "delete") : "create";
      return { changes: [{ Kind: "check", Time: "2027-01-12T09:00:00Z", Index, Name, Action, Before, After }] };
    });
    const failing = [...checks.values()].filter((check) => check && check.Status !== "passing");
    const events = findEvents(/** @type {any} */ (records.reverse()), failing);
    const texts = events.map(
      ({ text, nodes, status }) => `${text} ${nodes}${text.startsWith("left") ? ` ${status}` : ""}`,
    );
    assert.equal(texts.join(", "), expected, steps);
  }
});

test("a record is summarized by its cause, and keys by their deepest folder", () => {
  for (const [changes, expected] of [
    ["delete kv app/db/a, delete kv app/dba", "deleted 2 keys in app/"],
    ["create kv a, delete kv /b/c", "changed 2 keys"],
    ["update kv a//b, update kv a//c", "changed 2 keys in a//"],
    ["delete kv lock, delete check db/up, delete node db", "deleted node db and 2 more"],
    ["create policy 0123456789", "created policy 01234567"],
    ["create future x", "created future x"],
  ]) {
    const parsed = changes.split(", ").map((it) => it.split(" "));
    const record = { changes: parsed.map(([Action, Kind, Name]) => ({ Action, Kind, Name })) };
    const { verb, what, name, rest } = summarize(/** @type {any} */ (record));
    assert.equal([verb, what, name, rest].filter(Boolean).join(" "), expected);
  }
});

test("a partly listed record has the servers' count of its keys, or else a lower bound", () => {
  const change = { Action: "delete", Kind: "kv", Name: "app/b" };
  for (const [keyCounts, expected] of [
    [undefined, "deleted 1+ keys in"],
    [{ Created: 0, Changed: 0, Deleted: 1400 }, "deleted 1,400 keys in"],
    [{ Created: 1, Changed: 0, Deleted: 1400 }, "changed 1,401 keys in"],
  ]) {
    const { verb, what } = summarize(/** @type {any} */ ({ changes: [change], first: change, keyCounts }));
    assert.equal(`${verb} ${what}`, expected);
  }
});

test("the token of a login is named by its auth method and subject", () => {
  const Description = 'token created via login (ci "shop")';
  const record = { changes: [{ Action: "delete", Kind: "token", Name: "id" }] };
  const { name } = summarize(/** @type {any} */ (record), new Map([["id", Description]]));
  assert.equal(name, 'login (ci "shop")');
  assert.equal(authorName({ Accessor: "id", Description, Address: "" }), name);
});

test("a point is an index or a fixed time", () => {
  const now = Date.parse("2027-01-12T09:00:00Z");
  for (const [text, expected] of [
    [" 4711 ", "4711"],
    ["-1h30m", "2027-01-12T07:30:00.000Z"],
    ["2027-01-12T09:14:03+01:00", "2027-01-12T08:14:03.000Z"],
    ["2027-01-12 09:14", new Date(2027, 0, 12, 9, 14).toISOString()],
    ["09:14", new Date(new Date(now).setHours(9, 14, 0)).toISOString()],
    ["Jan 05, 09:14:03", new Date(2027, 0, 5, 9, 14, 3).toISOString()],
    ["Dec 31 2026, 23:59", new Date(2026, 11, 31, 23, 59).toISOString()],
    ["2 hours ago", "2027-01-12T07:00:00.000Z"],
    ["7d", "2027-01-05T09:00:00.000Z"],
    ["index 7", "7"],
    ...["24:00", "Feb 30, 09:14", "Foo 05, 09:14"].map((invalid) => [invalid, ""]),
    ...["", "10x", "-10", "May 5", "2027-13-40 09:14", "-99999999999d"].map((invalid) => [invalid, ""]),
  ])
    assert.equal(parsePoint(text, now), expected, text);
});

test("an image has a line for each value, and none for indexes and secrets", () => {
  const image = {
    Tags: ["a", "b"],
    Meta: { v: "1" },
    Rules: "x\ny",
    Port: 0,
    Notes: "",
    ModifyIndex: 7,
    SecretID: "s",
  };
  assert.equal(imageText(image), "Tags: a\nTags: b\nMeta.v: 1\nRules:\n  x\n  y\nPort: 0");
});
