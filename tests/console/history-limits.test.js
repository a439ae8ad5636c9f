/** What the console says where history has no answer. */

import assert from "node:assert/strict";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { Agent, until } from "./support/agent.js";
import { visit } from "./support/user.js";

const agent = await Agent.start();
await agent.setKeys({ "app/a": "1" });
const VIEWS = ["history", "kv?key=app/a&tab=history", "kv?deleted=1", "kv?at=5", "services/consul?tab=history"];

test("a gap is a row, and what is missing or ambiguous is explained", async (t) => {
  const user = await visit(t, agent, "dc1/nodes");
  const index = await agent.lastChange("app/a");
  await agent.setKeys({ "app/b": "1" });
  await user.page.route(/v1\/history\/changes\?(?!.*after=)/, async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, json: { ...(await response.json()), Gaps: [{ From: index, To: index + 0.5 }] } });
  });
  await user.click("History");
  await user.sees("app/b");
  assert.match(await user.text(".records"), /app\/b .* Gap Changes from index \d+ to \S+ are missing.* app\/a/);
  await user.page.unrouteAll();
  await user.click("Check again");
  await user.page.locator(".gap").waitFor({ state: "detached" });

  for (const [status, json, text] of /** @type {const} */ ([
    [410, { Reason: "expired", From: 1, To: 39 }, "nothing up to index 39"],
    [410, { Reason: "gap", From: 7, To: 9 }, "lacks indexes 7 to 9"],
    [409, { Reason: "ambiguous", Candidates: [3, index] }, "This time is ambiguous"],
  ])) {
    await user.page.route(/v1\/internal\/ui\/keys.*&at=20/, (route) => route.fulfill({ status, json }));
    await user.open("dc1/kv?key=app/&at=2027-01-12T09:14:03Z");
    await user.sees(text);
  }
  await user.click(`As of index ${index}`, "a");
  await user.sees(`Modified at index ${index}`);
  await user.go("dc1/history/x");
  await user.sees("No change has this index");
});

test("the list continues across a restore, whose past can't be undone", async (t) => {
  const user = await visit(t, agent, "dc1/history");
  await user.sees("app/a");
  await agent.request("PUT", "snapshot", await agent.snapshot());
  await agent.setKeys({ restored: "1" });
  await user.sees("created key restored");
  assert.match(await user.text(".records"), /key restored .* restored a snapshot .* app\/a/);
  await user.go("dc1/history?filter=app/&kind=kv");
  await user.click(user.record("restored a snapshot"));
  await user.sees("The restore replaced all objects");
  await user.click(user.record("app/a"));
  await user.sees("+ 1");
  await user.click("Undo…");
  await user.sees("This is before the current timeline");
});

test("a large loss is shown until the restore is undone or acknowledged", async (t) => {
  const own = await Agent.start();
  await own.setKeys({ early: "1" });
  const early = await own.snapshot();
  await own.setKeys(Object.fromEntries(Array.from({ length: 120 }, (_, at) => [`many/${at}`, "x"])));
  await own.request("PUT", "snapshot", early);
  await own.setKeys({ later: "1" });
  const user = await visit(t, own, "dc1/overview");
  await user.sees("has removed 120 of 121 keys");
  await user.click("Show the restore", "Undo restore…");
  await user.sees("It discards 1 later write.");
  await user.click("Undo restore");
  await user.sees("Restore undone");
  assert.equal(await own.value("many/7"), "x");

  await own.request("PUT", "snapshot", early);
  await user.go("dc1/overview");
  await user.click("Acknowledge");
  await until(async () => !(await own.get("history/status")).Losses);
});

test("the undo of a restore marks what an agent will write again", async (t) => {
  const own = await Agent.start();
  await own.put("agent/service/register", { Name: "web" });
  await until(async () => (await own.get("catalog/service/web")).length);
  await own.request("PUT", "snapshot", await own.snapshot());
  await own.put("agent/service/register", { Name: "later" });
  await until(async () => (await own.get("catalog/service/later")).length);
  const user = await visit(t, own, "dc1/history");
  await user.click(user.record("restored a snapshot"), "Undo restore…");
  await user.sees(/s1\/later\s+comes back by itself/, "won't last. An agent owns the services");
});

test("excluded keys are not mistaken for unchanged ones", async (t) => {
  await agent.put("history/config", { ExcludePrefixes: ["hot/"] });
  await agent.setKeys({ "hot/a": "1" });
  const user = await visit(t, agent, "dc1/nodes");
  for (const path of ["kv?key=hot/a&tab=history", "kv?key=hot/&deleted=1", "kv?key=hot/&at=-0s"]) {
    await user.open(`dc1/${path}`);
    await user.sees("These keys are not recorded");
  }
});

test("each datacenter has its own history and backup, and a disabled history names its command", async (t) => {
  const remote = await Agent.start({
    datacenter: "dc2",
    node_name: "far",
    history: { bootstrap: false },
    backup: { allow: [tmpdir()] },
    start_join_wan: [`${agent.host}:${agent.ports.serf_wan}`],
  });
  await until(() => agent.put("kv/app/a?dc=dc2", "remote"));
  const user = await visit(t, agent, "dc2/overview");
  await user.sees("History is disabled");
  for (const path of VIEWS.toReversed()) {
    await user.open(`dc2/${path}`);
    await user.sees("consul history enable -datacenter=dc2");
  }
  await remote.put("history/config", { Enabled: true });
  await remote.setKeys({ "app/a": "mistake" });
  await user.click(user.record("changed key app/a"), "Undo…", "Undo");
  await user.sees("Undid index");
  assert.deepEqual([await agent.value("app/a"), await remote.value("app/a")], ["1", "remote"]);

  const store = join(remote.folder, "store");
  await remote.put("operator/backup", { Add: [store] });
  await until(async () => (await remote.get("operator/backup")).State === "ok");
  await user.click("Backup", user.page.getByRole("button", { name: "Last snapshot" }));
  await user.sees("A disaster now would be survived", store, "restore -datacenter=dc2");
  await user.click("Overview");
  await user.sees("ask an agent in dc2");
  await until(async () => /^Leader far 1 of 1 server.* Backup Up to date/.test(await user.text(".summaries")));
  await user.go("dc1/backup");
  await user.sees("The servers know of no backup");
});
