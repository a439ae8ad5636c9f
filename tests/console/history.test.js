/** History: finding a change, undoing it, the past of keys, and the tabs of objects. @import { User } from "./support/user.js" */

import assert from "node:assert/strict";
import { test } from "node:test";
import { ACL_SETTINGS, Agent, MASTER_TOKEN, until } from "./support/agent.js";
import { ALL_BYTES, lock, register, seedKeys } from "./support/seed.js";
import { visit } from "./support/user.js";

const agent = await Agent.start(ACL_SETTINGS);
const deployer = await agent.createToken("deploy job", 'key_prefix "" { policy = "write" }');

/** @param {import("node:test").TestContext} t @param {string} path below the datacenter */
async function open(t, path, secret = MASTER_TOKEN) {
  const user = await visit(t, agent, `dc1/${path}`);
  await user.signIn(secret);
  return user;
}

/** @param {...string} keys */
const values = (...keys) => Promise.all(keys.map((key) => agent.value(key)));

/** @param {User} user */
const rows = async (user) =>
  (await user.page.locator(".records .deed").allInnerTexts()).map((text) => text.replace(/\s+/g, " ").trim());

test("a new user finds who deleted a folder, and brings it back", async (t) => {
  await agent.setKeys({ "shop/db/host": "db1", "shop/db/port": "5432", "shop/theme": "winter" });
  await agent.request("DELETE", "kv/shop/?recurse", undefined, deployer.SecretID);
  await agent.setKeys({ later: "stays" });
  const user = await open(t, "overview");
  user.effort = { clicks: 0, keys: 0 };
  await user.click("History");
  assert.match(await user.text("summary:has-text('deleted')"), /^\d\d:\d\d:\d\d deleted 3 keys in shop\/ deploy job$/);
  await user.click(user.record("deleted 3 keys"));
  await user.sees("- db1", "kv.delete-tree", /from 127\..* on s1/);
  await user.click("Undo…");
  assert.doesNotMatch(await user.text("main"), /are hidden/);
  await user.sees("Dry run: 3 created, 0 changed, 0 deleted", "+ shop/db/host");
  assert.equal(await agent.value("shop/theme"), undefined);
  await user.click("Undo");
  await user.sees(/Undid index \d+: 3 created/);
  assert.deepEqual(await values("shop/db/port", "shop/theme", "later"), ["5432", "winter", "stays"]);
  assert.deepEqual(user.effort, { clicks: 4, keys: 0 });
});

test("the list is live with one blocking query, and its filters are in the address", async (t) => {
  const user = await open(t, "history?filter=live");
  await user.sees("No changes match these filters");
  const waiting = new Set();
  user.page.on("request", (request) => request.url().includes("wait=") && waiting.add(request));
  user.page.on("requestfinished", (request) => waiting.delete(request));
  user.page.on("requestfailed", (request) => waiting.delete(request));
  await agent.request("PUT", "kv/live/a", "1", deployer.SecretID);
  await user.sees("created key live/a");
  await until(() => waiting.size === 1);

  await lock(agent, "live/lock", "worker");
  await user.click("History");
  await user.sees("created key live/lock");
  assert.ok(!(await rows(user)).includes("created session worker"));
  await user.click(user.page.getByLabel("Show sessions and checks"));
  await user.sees("created session worker");
  await user.page.getByLabel("Kind").selectOption("policies");
  await user.sees("created policy deploy-job");
  assert.match(user.page.url(), /history\?all=1&kind=policy$/);

  await user.go("dc1/history?filter=live/");
  await user.click(user.record("live/a"), "its changes");
  await user.sees(`By token ${deployer.AccessorID.slice(0, 8)}`, "live/a");
  assert.ok(!(await rows(user)).includes("created key live/lock"));
  await user.click("Before…");
  await user.fill("Time or index", "yesterday");
  await user.press("Enter");
  await user.sees("Write a time as");
  await user.fill("Time or index", String(await agent.lastChange("live/a")));
  await user.press("Enter");
  await user.sees("Before index");
  await user.record("live/a").waitFor({ state: "detached" });
});

test("the search finds a word anywhere in a name, and a path at its start", async (t) => {
  for (const key of ["config/Payments/url", "payments/url", "config/mail/url"]) await agent.setKeys({ [key]: "1" });
  const user = await open(t, "history");
  for (const [text, expected] of [
    ["payments", "created key payments/url,created key config/Payments/url"],
    ["url mail", "created key config/mail/url"],
    ["payments/", "created key payments/url"],
  ]) {
    await user.fill("A word, or the start of a path: app/", text);
    await until(async () => String(await rows(user)) === expected);
  }
});

test("an undo names later changes, overwrites them only on request, and never more than it has shown", async (t) => {
  await agent.setKeys({ "clash/a": "1", "clash/b": "1" });
  await agent.request("DELETE", "kv/clash/?recurse");
  const index = await agent.lastChange("clash/a");
  await agent.setKeys({ "clash/b": "newer" });
  const user = await open(t, `history/${index}`);
  await user.click("Undo…");
  await user.sees("1 object has changed since");
  assert.equal(await user.text("dialog pre"), "clash/b");
  assert.ok(await user.control("Undo").isDisabled());
  await user.click(user.page.getByLabel("Overwrite the later changes"));
  await user.sees("+ clash/a", "~ clash/b");
  await agent.setKeys({ "clash/a": "unseen" });
  await user.click("Undo");
  await user.sees("Nothing was written", "~ clash/a");
  assert.deepEqual(await values("clash/a", "clash/b"), ["unseen", "newer"]);
  await user.click("Undo");
  await user.sees("Undid index");
  assert.deepEqual(await values("clash/a", "clash/b"), ["1", "1"]);
});

test("a revert leaves a locked key alone until it is asked to write it", async (t) => {
  await agent.setKeys({ "held/config": "good" });
  const index = await agent.lastChange("held/config");
  await lock(agent, "held/leader", "holder");
  const user = await open(t, `kv?key=held/&at=${index}`);
  await user.click("Revert folder to this state…", user.page.getByLabel("Keep keys that were created since"));
  await user.sees("Nothing would change", /because sessions hold .* held\/leader/);
  await user.click(user.page.getByLabel("Also write the keys of sessions"));
  await user.sees("- held/leader");
});

test("a key's tab shows its versions, and reverts that key alone", async (t) => {
  await agent.setKeys({ "tab/a": "one", "tab/b": "one" });
  await agent.setKeys({ "tab/a": "two", "tab/b": "two" });
  const user = await open(t, "kv?key=tab/a");
  await user.click(user.tab("History"));
  await user.sees("- one", "+ two", "created key tab/a");
  await user.click("Revert…");
  await user.sees("- two", "+ one", "0 created, 1 changed");
  await user.click("Revert");
  await until(
    async () => (await rows(user)).length === 3 || (await user.control("The list has changed. Show").count()),
  );
  assert.deepEqual(await values("tab/a", "tab/b"), ["one", "two"]);
});

test("binary and large values, flags and purged versions are told apart", async (t) => {
  const large = Array.from({ length: 20_000 }, (_, at) => `line ${at}`).join("\n");
  await agent.put("kv/odd", ALL_BYTES);
  await agent.put("kv/odd", large);
  await agent.put("kv/odd", large.replace("line 12345", "changed"));
  await agent.put("kv/odd?flags=18446744073709551615", large.replace("line 12345", "changed"));
  const user = await open(t, "kv?key=odd&tab=history");
  await user.sees("Same value · Flags 0 → 18446744073709551615", "shown as hex");
  await user.click("Show difference");
  await user.sees("- line 12345");
  assert.deepEqual((await user.download("Download old value (256 bytes)")).bytes, ALL_BYTES);

  await agent.put("history/purge", { Kind: "kv", Name: "odd" });
  await user.open("dc1/kv?key=odd&tab=history");
  await user.sees("A version was purged");
  await user.click("Revert…");
  await user.sees("This version was purged");
  assert.ok(await user.control("Revert").isDisabled());
});

test("a folder shows its deleted keys, and brings back one or all", async (t) => {
  await agent.setKeys({ "bin/key": "k", "bin/sub/a": "a", "bin/sub/b": "b", "bin/again": "old" });
  for (const path of ["bin/again", "bin/key", "bin/sub/?recurse"])
    await agent.request("DELETE", `kv/${path}`, undefined, deployer.SecretID);
  await agent.setKeys({ "bin/again": "new", "bin/sub/since": "kept" });
  const user = await open(t, "kv?key=bin/");
  await user.click(user.page.getByLabel("Show deleted keys"));
  await user.sees("by deploy job");
  assert.match(
    await user.text(".deleted tbody"),
    /^sub\/ ?2 keys \S+ by deploy job Bring back… key \S+ by deploy job Bring back…$/,
  );
  await user.click(user.page.locator(".deleted tr:has-text('key'):not(:has-text('sub')) button"));
  await user.sees("+ k");
  await user.click("Bring back");
  await until(async () => (await agent.value("bin/key")) === "k");
  await user.click(user.page.locator(".deleted tr:has-text('sub/') button"));
  await user.sees("2 created, 0 changed, 0 deleted");
  await user.click("Bring back");
  await user.sees("No deleted keys");
  assert.deepEqual(await values("bin/sub/a", "bin/sub/since", "bin/again"), ["a", "kept", "new"]);

  await agent.request("DELETE", "kv/bin/?recurse");
  await user.click("Bring back folder…", "Bring back");
  await user.sees("Reverted bin/: 5 created");
});

test("a folder is browsed as of a point, and reverted to it", async (t) => {
  await agent.setKeys({ "past/changed": "old", "past/deep/deleted": "gone" });
  const index = await agent.lastChange("past/changed");
  await agent.setKeys({ "past/changed": "new", "past/later": "new" });
  await agent.request("DELETE", "kv/past/deep/deleted");
  const user = await open(t, "kv?key=past/");
  await user.click("As of…");
  await user.fill("Time or index", String(index));
  await user.press("Enter");
  await user.click("deep/", "deleted");
  await user.sees(`as of index ${index}`, "gone");
  await user.click("past");
  await user.sees("changed");
  assert.equal(await user.control("later").or(user.control("New key")).count(), 0);
  await user.click("Revert folder to this state…", user.page.getByLabel("Keep keys that were created since"));
  await user.sees("1 created, 1 changed, 1 deleted", "- past/later");
  await user.click("Revert", "Back to the present");
  await user.sees("2 entries");
  assert.deepEqual(await values("past/changed", "past/deep/deleted", "past/later"), ["old", "gone", undefined]);

  await user.go("dc1/kv?key=past/&at=-0s");
  await user.sees("changed");
  assert.match(user.page.url(), /at=\d{4}-/);
  await user.go("dc1/kv?key=past/&at=-30d");
  await user.sees(/doesn't reach back that far|had no keys then/);
});

test("a policy is reverted, and a deleted token returns only on request", async (t) => {
  const token = await agent.createToken("intern", 'key "one" { policy = "read" }');
  const [{ ID }] = token.Policies;
  await agent.put(`acl/policy/${ID}`, { Name: "intern", Rules: 'key "two" { policy = "write" }' });
  const user = await open(t, `policies/${ID}?tab=history`);
  await user.sees('- Rules: key "one"', '+ Rules: key "two"');
  await user.click("Revert…");
  await user.sees("~ policy intern");
  await user.click("Revert");
  await until(async () => (await agent.get(`acl/policy/${ID}`)).Rules.includes("one"));

  await agent.request("DELETE", `acl/token/${token.AccessorID}`);
  await user.click(user.page.locator("#sections").getByText("History"), user.record("deleted token intern"), "intern");
  await user.sees("Tokens / intern");
  // The records load in any order, and that of the creation has such a button too.
  await user.click(user.record("deleted token").locator("..").getByRole("button", { name: "Revert…" }));
  await user.sees("This would bring back a deleted token");
  await user.click(user.page.getByLabel("Bring the token back"));
  await user.sees("gets access again");
  assert.ok(!(await user.page.content()).includes(token.SecretID));
  await user.click("Revert", user.tab("Details"));
  await user.sees("Copy secret");
});

test("an instance returns to its earlier definition in the catalog, and other changes say why they can't", async (t) => {
  await register(agent, { Service: "pay", Node: "Vendor", Port: 80, Tags: ["v1"] });
  await register(agent, { Service: "pay", Node: "Vendor", Port: 81, Tags: ["v2"] });
  const user = await open(t, "services/pay?tab=history");
  await user.sees("- Port: 80", "+ Tags: v2", "No revert: deregister a new instance");
  await user.click("Revert…");
  await user.sees("may overwrite it", "+ Port: 80");
  await user.click("Revert");
  await user.sees("Reverted pay");
  const [{ Service, Checks }] = await agent.get("health/service/pay");
  assert.deepEqual([Service.Port, Service.Tags, Checks.length], [80, ["v1"], 1]);
});

test("the overview shows what changed just before a service broke", async (t) => {
  for (const Node of ["a", "b"]) await register(agent, { Service: "cart", Node });
  const user = await open(t, "overview");
  await agent.request("PUT", "kv/cart/pool", "0", deployer.SecretID);
  for (const Node of ["a", "b"]) await register(agent, { Service: "cart", Node, Status: "critical" });
  await until(async () =>
    /cart became critical on a, b Just before \S+ created key cart\/pool by deploy job/.test(await user.text(".event")),
  );
  await register(agent, { Service: "cart", Node: "a" });
  await user.sees("cart recovered on a");
  await user.click(user.page.locator(".timeline a:has-text('cart/pool')"));
  await user.sees("+ 0", "Undo…");
});

test("the overview never ends with the recovery of a service that is down", async (t) => {
  const user = await open(t, "overview");
  for (const Status of ["critical", "passing"]) await register(agent, { Service: "till", Status });
  await user.sees("till passed for the first time");
  await agent.setKeys({ "till/database": "wrong" });
  await register(agent, { Service: "till", Status: "critical" });
  await until(async () => /till became critical .* key till\/database/.test(await user.text(".event")));
  await register(agent, { Service: "till" });
  await user.sees("till recovered");
  await agent.put("catalog/register", {
    Node: "external",
    Address: "10.0.0.1",
    Check: { Name: "power", Status: "critical" },
  });
  await user.sees("till is down now");
  assert.doesNotMatch(await user.text(".timeline"), /till recovered/);
});

test("a reader sees changes, but neither authors nor replaced values", async (t) => {
  const { SecretID } = await agent.createToken("reader", 'key_prefix "db/" { policy = "read" }');
  for (const value of ["replaced", "current"]) await agent.setKeys({ "db/password": value });
  const user = await open(t, "history", SecretID);
  await user.click(user.record("changed key db/password"));
  await user.sees("hidden author", "lacks read access to tokens", "only to tokens that may write", "current");
  assert.doesNotMatch(await user.text("main"), /replaced/);
  await user.click("Undo…");
  await user.sees("Permission denied");
  await user.click("Cancel", "Folder before this");
  await user.sees("Permission denied");
  await user.go(`dc1/history?accessor=${deployer.AccessorID}`);
  await user.sees("Permission denied", "Clear filters");
  await user.click("Backup");
  await user.sees(/backup is unknown. Permission denied.*operator/);
});

test("thousands of changes in one record are one row, and older pages have each record once", async (t) => {
  await seedKeys(agent, 3000);
  await agent.setKeys({ "flat/zone/a": "sorts last" });
  await agent.request("DELETE", "kv/flat/?recurse");
  await agent.setKeys({ "flat/after": "1" });
  const user = await open(t, "history?filter=flat/");
  await user.sees("deleted 3,001 keys in flat/");
  await user.click("Show older");
  await user.sees("History has nothing older");
  assert.deepEqual((await rows(user)).slice(2), [
    "created key flat/zone/a",
    ...Array(60).fill("created 50 keys in flat/"),
  ]);
  await user.click(user.record("deleted"), "Show more changes");
  await until(async () => (await user.page.locator(".change").count()) === 110);
  await user.click("Undo…");
  await user.sees("Dry run: 3,001 created", "and 2,901 more");
  await user.go("dc1/kv?key=flat/&deleted=1");
  await user.sees("zone/", "key-0");
  assert.ok((await user.page.locator("tr").count()) < 60);
});
