/** Points of the past, the previews of restores, their undo, and the proofs of the backup. */

import assert from "node:assert/strict";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { Agent, until } from "./support/agent.js";
import { inspect } from "./support/inspect.js";
import { seedKeys } from "./support/seed.js";
import { visit } from "./support/user.js";

const agent = await Agent.start({ backup: { allow: [tmpdir()] } });
await agent.setKeys({ theme: "first" });
await agent.put("operator/backup", { Add: [join(agent.folder, "store")] });
await until(async () => (await agent.get("history/status")).Archives[0].FirstIndex);

/** @param {import("./support/user.js").User} user */
const restoreCommand = (user) => user.page.locator(".points .command code").innerText();

test("a point that is chosen by its age stays, and so does the last snapshot", async (t) => {
  const user = await visit(t, agent, "dc1/nodes");
  const status = await agent.get("history/status");
  const archive = { ...status.Archives[0], FirstTime: new Date(Date.now() - 6e8).toISOString() };
  await user.page.route(/v1\/history\/status/, (route) => route.fulfill({ json: { ...status, Archives: [archive] } }));
  await user.click("Backup");
  await user.fill("Time or index", "-1h");
  await user.click(user.page.getByLabel("Dry run"));
  const dryRun = await restoreCommand(user);
  assert.match(dryRun, /-dry-run -at=\d{4}-/);
  await user.page.evaluate(() => {
    const { now } = Date;
    Date.now = () => now() + 60_000;
  });
  await user.click(user.page.getByLabel("Dry run"));
  await until(async () => (await restoreCommand(user)) === dryRun.replace("-dry-run ", ""));

  await user.click(user.page.getByRole("button", { name: "Last snapshot" }));
  await user.sees(".snap");
  const chosen = await restoreCommand(user);
  await agent.setKeys({ theme: "second" });
  await agent.put("operator/backup/sync?snapshot");
  await user.page.getByRole("button", { name: "Last snapshot", pressed: false }).waitFor();
  assert.equal(await restoreCommand(user), chosen);
});

test("a time is accepted as it is shown", async (t) => {
  const user = await visit(t, agent, "dc1/backup");
  const earliest = user.page.getByRole("button", { name: "Earliest" });
  await user.click(earliest);
  await user.sees("-timeline=");
  const expected = await restoreCommand(user);
  await user.fill("Time or index", "x");
  await user.sees("no point of the span");
  await user.fill("Time or index", await earliest.locator("small").innerText());
  assert.equal(await restoreCommand(user), expected);

  await user.click("History");
  const time = user.record("theme").locator("time");
  const [shown, title] = [await time.innerText(), String(await time.getAttribute("title"))];
  for (const [path, control, name] of [
    ["history", "Before…", "before"],
    ["kv", "As of…", "at"],
  ]) {
    await user.go(`dc1/${path}`);
    await user.click(control);
    await user.fill("Time or index", shown);
    await user.click("Show");
    await until(() => new URL(user.page.url()).searchParams.get(name) === `${title.slice(0, 19)}.000Z`);
  }
});

test("the page shows what is proved of the backup, and what is due", async (t) => {
  const user = await visit(t, agent, "dc1/backup");
  await user.sees("Rehearsal due", "None has succeeded");
  await agent.shell(await user.page.locator(".command code", { hasText: "rehearse" }).innerText());
  await user.sees(/^Rehearsed \d+ \w+ ago/);
  assert.doesNotMatch(await user.text("main"), /Rehearsal due/);
  const json = await agent.get("operator/backup");
  json.Destinations[0].Reread = { Time: new Date().toISOString(), Objects: 40, Unverified: 2, Damaged: 1 };
  await user.page.route(/v1\/operator\/backup/, (route) => route.fulfill({ json }));
  await user.click("Nodes", "Backup");
  await user.sees("40 objects, 2 unverified, 1 damaged");
  assert.equal(await user.text(".store .badge.critical"), "Integrity check");
});

test("a preview says what agents will undo, and any restore can be undone from the page", async (t) => {
  const own = await Agent.start();
  const services = async () => Object.keys(await own.get("catalog/services")).join();
  await own.put("agent/service/register", { Name: "retired" });
  await own.put("agent/service/register", { Name: "web", Port: 1 });
  await own.put("catalog/register", { Node: "far", Address: "10.0.0.1", Service: { Service: "external" } });
  await until(async () => (await services()) === "consul,external,retired,web");
  const bytes = await own.snapshot();
  await own.put("agent/service/deregister/retired");
  await own.put("agent/service/register", { Name: "web", Port: 2 });
  await own.put("catalog/deregister", { Node: "far" });
  await until(
    async () => (await services()) === "consul,web" && (await own.get("catalog/service/web"))[0].ServicePort === 2,
  );
  const user = await visit(t, own, "dc1/backup");
  await user.upload("Restore from file…", "old.snap", bytes);
  await user.sees(
    "+ s1/retired its agent removes it again",
    "~ s1/web its agent changes it back",
    "2 more changes won't last",
  );
  assert.match(await user.text("tr:has-text('Services')"), /^Services 1 – – /);
  await user.click("Cancel");

  await own.request("PUT", "snapshot", bytes);
  await until(async () => (await services()) === "consul,external,web");
  await user.sees("Restores that can be undone");
  assert.deepEqual(await inspect(user.page, "backup-undo"), []);
  await user.click("Undo…", "Undo restore");
  await user.sees("Restore undone");
  assert.equal(await services(), "consul,web");
});

test("a large folder has its count, also after its deletion", async (t) => {
  const own = await Agent.start();
  await seedKeys(own, 6000);
  const user = await visit(t, own, "dc1/kv?key=flat/");
  await user.sees("6,000 entries");
  await own.request("DELETE", "kv/flat/?recurse");
  await user.go("dc1/kv?deleted=1");
  await user.sees(/^6,000 keys$/);
  await user.page.route(/history\/count/, (route) => route.fulfill({ status: 500, body: "broken" }));
  await user.open("dc1/kv?deleted=1");
  await user.sees(/^more than [\d,]+ keys$/);
});
