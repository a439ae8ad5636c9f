/** Edits of keys: conflicts, drafts, exact bytes, creation and deletion. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { Agent, until } from "./support/agent.js";
import { ALL_BYTES, CONFIG, lock, semaphore } from "./support/seed.js";
import { visit } from "./support/user.js";

const agent = await Agent.start();
const FLAGS = "18446744073709551615";
const CONFLICT = "This value was changed while you were editing";

/** @param {string} key */
const flagsOf = async (key) => /"Flags":(\d+)/.exec(String(await agent.request("GET", `kv/${key}`)))?.[1];

test("a concurrent edit is announced, and the merge is shown before it is saved", async (t) => {
  await agent.setKeys({ merged: CONFIG });
  const user = await visit(t, agent, "dc1/kv?key=merged");
  await user.edit(CONFIG.replace("20,", "40,"));
  const theirs = CONFIG.replace("2000", "5000");
  await agent.setKeys({ merged: theirs });
  await user.sees(CONFLICT);
  await user.press("Control+Enter");
  await user.sees("Their changes");
  await user.press("Enter");
  assert.match(await user.text(".diff"), /- "pool": 20, \+ "pool": 40, "timeout_ms": 5000/);
  assert.equal(await agent.value("merged"), theirs);
  await user.press("Enter");
  await user.sees("Saved merged");
  assert.equal(await agent.value("merged"), theirs.replace("20,", "40,"));
});

test("neither save nor undo overwrites a change that the page hasn't seen", async (t) => {
  await agent.setKeys({ raced: "base" });
  const user = await visit(t, agent, "dc1/kv?key=raced");
  await user.click("Live");
  await user.edit("mine");
  await agent.setKeys({ raced: "theirs" });
  await user.click("Review changes", "Save");
  await user.sees(CONFLICT, "can't be merged");
  await user.click("Discard my changes");
  await user.sees("Discarded your changes");
  assert.equal(await agent.value("raced"), "theirs");

  await user.click("Undo", "Review changes", "Overwrite with my version");
  await user.sees("Saved raced");
  assert.equal(await agent.value("raced"), "mine");
  await agent.setKeys({ raced: "later" });
  await user.click("Undo");
  await user.sees("Nothing was written");
  assert.equal(await agent.value("raced"), "later");
});

test("a draft survives navigation, a reload and the deletion of its key", async (t) => {
  await agent.setKeys({ "draft.json": "{}" });
  const user = await visit(t, agent, "dc1/kv?key=draft.json");
  await user.edit("{ unfinished");
  await user.sees("Invalid JSON");
  await user.click("Nodes", "Key/Value");
  await user.sees("unsaved");
  await agent.request("DELETE", "kv/draft.json");
  await user.open("dc1/kv?key=draft.json");
  await user.click("Review changes", "Create with my version");
  await until(async () => (await agent.value("draft.json")) === "{ unfinished");
});

test("the editor numbers its lines, and names the line of invalid YAML", async (t) => {
  const lines = Array.from({ length: 500 }, (_, at) => `key${at}: 1\n`).join("");
  await agent.setKeys({ "app.yaml": "a: 1" });
  const user = await visit(t, agent, "dc1/kv?key=app.yaml");
  await user.edit(`${lines} indented: 2`);
  await user.press("Control+End");
  await user.sees("Invalid YAML at line 501");
  await until(async () => /^4\d\d .* 501$/.test(await user.text(".numbered div")));
  await user.fill("Value", lines);
  await user.page.getByText("Invalid YAML").waitFor({ state: "detached" });
});

test("line endings, flags and binary values stay exact", async (t) => {
  await agent.put(`kv/crlf?flags=${FLAGS}`, "a\r\nb\r\n");
  await agent.put(`kv/binary?flags=${FLAGS}`, ALL_BYTES);
  const user = await visit(t, agent, "dc1/kv?key=crlf");
  await user.sees("Text, CRLF line endings", `Flags ${FLAGS}`);
  await user.edit("a\nb\nc\n");
  await user.click("Review changes", "Save");
  await user.sees("Saved crlf");
  assert.deepEqual([await agent.value("crlf"), await flagsOf("crlf")], ["a\r\nb\r\nc\r\n", FLAGS]);

  await user.click("binary");
  await user.sees("Binary, shown as hex");
  assert.equal(await user.control("Edit").count(), 0);
  assert.deepEqual((await user.download("Download")).bytes, ALL_BYTES);
  await user.upload("Upload…", "large", Buffer.alloc(512 * 1024 + 1));
  await user.sees("limit of 512 KiB");
  const largest = Buffer.alloc(512 * 1024, ALL_BYTES);
  await user.upload("Upload…", "largest", largest);
  await user.click("Replace value", "Delete");
  await user.sees("Deleted binary");
  assert.equal(await agent.value("binary"), undefined);
  await user.click("Undo");
  await until(async () => (await agent.value("binary", "hex")) === largest.toString("hex"));
  assert.equal(await flagsOf("binary"), FLAGS);
});

test("a new key overwrites nothing, and a folder is deleted only with its number", async (t) => {
  await agent.put(`kv/old/a?flags=${FLAGS}`, "1");
  await agent.setKeys({ older: "stays" });
  const user = await visit(t, agent, "dc1/kv?key=old/");
  await user.click("New key");
  await user.type("a\n");
  await user.sees("This key already exists");
  await user.type("b\n");
  await user.sees("Created ab", "Empty value");

  await user.click("old", "Delete folder…");
  await user.fill("Type 2 to delete 2 keys", "1");
  assert.ok(await user.control("Delete 2 keys").isDisabled());
  await agent.setKeys({ "old/deep/c": "3" });
  await user.fill("Type 2 to delete 2 keys", "2");
  await user.press("Enter");
  await user.fill("Type 3 to delete 3 keys", "3");
  const { path } = await user.download("Delete 3 keys");
  await user.sees("Deleted 3 keys");
  assert.deepEqual(await agent.get("kv/old?keys"), ["older"]);
  await once(agent.spawn("kv", "import", `@${path}`), "exit");
  assert.deepEqual(
    [await agent.value("old/a"), await flagsOf("old/a"), await agent.value("old/deep/c")],
    ["1", FLAGS, "3"],
  );
});

test("a locked key asks before a write, and leads to its session", async (t) => {
  await lock(agent, "leader", "worker");
  const user = await visit(t, agent, "dc1/kv?key=leader");
  await user.sees("Locked by worker on s1");
  await user.edit("other");
  await user.click("Review changes", "Save");
  assert.equal(await user.text(":focus"), "Cancel");
  await user.click("Write to locked key");
  await user.sees("Saved leader");
  await user.click("worker", "Invalidate session…");
  await user.sees("1 key will be released");
  await user.click("Invalidate session");
  await user.sees("No sessions");
  assert.equal((await agent.get("kv/leader"))[0].Session, undefined);
});

test("a semaphore's key asks like a lock, and its folder tells holders from waiters", async (t) => {
  const { sessions, grant } = await semaphore(agent, "jobs/", ["first", "second", "third"]);
  await grant(sessions[0], sessions[1]);
  const user = await visit(t, agent, "dc1/kv?key=jobs/.lock");
  await user.click("Delete");
  await user.sees("Delete locked key?", "the 2 holders of a semaphore");
  await user.click("Cancel", "jobs", "Delete folder…");
  await user.sees("2 holders of a semaphore and 1 waiter", "holds a slot: second on s1", "waiting: third on s1");
  await grant(sessions[0], sessions[2]);
  await user.type("4\n");
  await user.sees("Nothing was deleted", "holds a slot: third on s1");
  assert.ok(await agent.value("jobs/.lock"));
});

test("changes that are far apart in a long value are shown alone, and merge", async (t) => {
  const base = Array.from({ length: 2402 }, (_, at) => `line ${at + 1}`);
  await agent.setKeys({ long: base.join("\n") });
  const user = await visit(t, agent, "dc1/kv?key=long");
  await user.click("Edit");
  // Typing, and so `fill`, takes the browser seconds for this many lines.
  await user.press("ControlOrMeta+a");
  await user.paste(base.with(1200, "mine").join("\n"));
  const theirs = base.with(1, "top").with(2400, "bottom");
  await agent.setKeys({ long: theirs.join("\n") });
  await user.click("Review changes");
  await user.sees("Their changes");
  const removed = await user.page.locator(".diff .removed").allInnerTexts();
  assert.deepEqual(
    removed.map((line) => line.trim()),
    ["- line 2", "- line 2401", "- line 1201"],
  );
  await user.click("Review merged value", "Save");
  await user.sees("Saved long");
  assert.equal(await agent.value("long"), theirs.with(1200, "mine").join("\n"));
});

test("a write whose answer is lost counts as stored once it is read back", async (t) => {
  await agent.setKeys({ lost: "old" });
  const user = await visit(t, agent, "dc1/kv?key=lost");
  let isOffline = false;
  let goesOffline = false;
  await user.page.route(/v1\/txn/, async (route) => {
    const body = route.request().postData() ?? "";
    if (isOffline) return route.abort();
    if (!body.includes('"cas"')) return route.continue();
    isOffline = goesOffline;
    await agent.put("txn", body);
    await route.abort();
  });
  await user.edit("at once");
  await user.click("Review changes", "Save");
  await user.sees("Saved lost");

  goesOffline = true;
  await user.edit("later");
  await user.click("Review changes", "Save");
  await user.sees("Check whether the change was applied");
  isOffline = false;
  await user.sees("Your change to lost is stored");
  assert.equal(await user.text(".panel pre"), "later");
  assert.doesNotMatch(await user.text("main"), /not saved|unsaved/);

  await user.click("New key");
  await user.type("fresh\n");
  await user.sees("Check whether the change was applied");
  isOffline = false;
  await user.page.unrouteAll();
  await user.click("Create key");
  await user.sees("Created fresh");
});
