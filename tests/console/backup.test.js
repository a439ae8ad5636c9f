/** The Backup page, with real stores. It leaves pictures in `target/console`. @import { User } from "./support/user.js" */

import assert from "node:assert/strict";
import { readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { Agent, until } from "./support/agent.js";
import { isFirefox } from "./support/browser.js";
import { inspect } from "./support/inspect.js";
import { visit } from "./support/user.js";

const agent = await Agent.start({ backup: { allow: [tmpdir()] } });
const STORE = join(agent.folder, `it's "<b>$(echo x)`);
await agent.shell("consul keygen -snapshot -save-secret=recovery.key");
const Recipients = String(readFileSync(join(agent.folder, "recovery.key"))).match(/age1\w+/);

/** @param {User} user */
const restoreCommand = (user) => user.page.locator(".points .command code").innerText();

/** Writes a key, and waits until the servers know that the store has it. @param {string} value */
async function save(value) {
  await agent.setKeys({ theme: value });
  await agent.put("operator/backup/sync");
  const index = await agent.lastChange("theme");
  await until(async () => (await agent.get("history/status")).Archives[0].Index >= index);
  return index;
}

test("the old address leads to the page, and the command of a chosen point restores it", async (t) => {
  const user = await visit(t, agent, "dc1/snapshots");
  await user.sees("The servers know of no backup");
  assert.match(user.page.url(), /dc1\/backup$/);
  await agent.setKeys({ theme: "first" });
  await agent.put("operator/backup", { Add: [STORE], Recipients });
  await until(async () => (await agent.get("operator/backup")).State === "ok");
  const index = await save("second");
  await save("third");
  await user.open("dc1/backup");
  await user.sees("A disaster now would be survived", "Restorable", STORE);
  await user.sees("The backup has neither the certificates nor the gossip key.");
  assert.equal(await user.page.locator(".store").count(), 1);
  assert.doesNotMatch(await user.text("main"), /->/);

  await user.fill("Time or index", "1");
  await user.sees("no point of the span");
  await user.fill("Time or index", `${index}`);
  const commands = [["second", await restoreCommand(user)]];
  await user.click(user.page.getByRole("button", { name: "Last snapshot" }));
  commands.push(["first", await restoreCommand(user)]);
  await user.page.getByRole("slider").press("End");
  commands.push(["third", await restoreCommand(user)]);
  const { Changes } = await agent.get("history/changes?kind=kv&name=theme&order=desc");
  await user.fill("Time or index", Changes[1].Time);
  commands.push(["second", await restoreCommand(user)]);
  for (const [value, line] of commands) {
    // A restore of everything would begin a timeline and a snapshot for each.
    await agent.shell(line.replace("restore", "restore -kv-key=theme"));
    assert.equal(await agent.value("theme"), value);
  }
});

test("a point is chosen by mouse, keyboard and touch", async (t) => {
  const user = await visit(t, agent, "dc1/nodes");
  const FirstTime = new Date(Date.now() - 6e8).toISOString();
  await user.page.route(/v1\/history\/status/, async (route) => {
    const json = await agent.get("history/status");
    await route.fulfill({ json: { ...json, Archives: [{ ...json.Archives[0], FirstTime }] } });
  });
  await user.click("Backup");
  const slider = user.page.getByRole("slider");
  const share = async () =>
    (Date.parse((await restoreCommand(user)).match(/-at=(\S+)/)?.[1] ?? "") - Date.parse(FirstTime)) / 6e8;
  await slider.click();
  assert.equal((await share()).toFixed(1), "0.5");
  await user.press("PageUp", "PageUp");
  assert.equal((await share()).toFixed(1), "0.7");
  assert.deepEqual(await inspect(user.page, "backup-healthy"), []);
  // Only Chromium's own protocol can touch a window that has a mouse.
  if (isFirefox) return;
  const box = await slider.boundingBox();
  assert.ok(box);
  const session = await user.page.context().newCDPSession(user.page);
  await session.send("Input.dispatchTouchEvent", {
    type: "touchStart",
    touchPoints: [{ x: box.x + box.width * 0.3, y: box.y + 22 }],
  });
  await session.send("Input.dispatchTouchEvent", { type: "touchEnd", touchPoints: [] });
  await until(async () => (await share()).toFixed(1) === "0.3");
});

test("what is unknown or overdue is neither good nor absent", async (t) => {
  const user = await visit(t, agent, "dc1/nodes");
  await user.page.route(/v1\/history\/status/, (route) => route.fulfill({ status: 500, body: "broken" }));
  const json = await agent.get("operator/backup");
  json.Destinations[0].Coverage = null;
  json.Destinations[0].DueTime = new Date(Date.now() - 90_000).toISOString();
  await user.page.route(/v1\/operator\/backup/, (route) => route.fulfill({ json }));
  await user.click("Backup");
  await user.sees("What the stores can restore is unknown", "span is unknown", "snapshot due 1 minute ago");
  assert.equal(await user.page.locator(".store.passing, .span").count(), 0);
  await user.page.route(/v1\/operator\/backup/, (route) => route.fulfill({ status: 500, body: "broken" }));
  await user.click("Overview");
  await until(async () => /Backup Unknown/.test(await user.text(".summaries")));
  await user.click("Backup");
  await user.sees("The state of the backup is unknown");
});

test("a gap and an earlier timeline are drawn, and their points and snapshots are restored", async (t) => {
  const own = await Agent.start({ backup: { allow: [tmpdir()] } });
  const store = join(own.folder, "share");
  const coverage = async () => (await own.get("operator/backup")).Destinations[0].Coverage;
  /** @param {string} theme */
  const write = async (theme) => {
    await own.setKeys({ theme });
    await own.put("operator/backup/sync");
    return own.lastChange("theme");
  };
  await own.setKeys({ theme: "first" });
  await own.put("operator/backup", { Add: [store] });
  await until(async () => (await own.get("operator/backup")).State === "ok");
  const kept = await write("kept");
  await own.put("operator/backup/sync?snapshot");
  const lost = await write("lost");
  await write("saved");
  await own.put("operator/backup/sync?snapshot");
  const folder = join(store, "changes", readdirSync(join(store, "changes"))[0]);
  for (const name of readdirSync(folder).filter((it) => Number(it.split(/[-_.]/)[1]) >= lost))
    rmSync(join(folder, name));
  await write("later");
  await until(async () => (await coverage())?.Spans.length === 2);
  await own.shell("consul snapshot save all.snap && consul snapshot restore all.snap");
  await until(async () => (await coverage())?.Spans.length === 3);

  const user = await visit(t, own, "dc1/nodes");
  // A follower answers such a request.
  const json = await own.get("operator/backup");
  json.Destinations[0].Coverage = null;
  await user.page.route(/v1\/operator\/backup.*stale/, (route) => route.fulfill({ json }));
  await user.click("Backup");
  await user.sees("Gap", "New timeline");
  await user.fill("Time or index", `${lost}`);
  await user.sees("no point of the span");
  await user.fill("Time or index", `${kept}`);
  const commands = [["kept", await restoreCommand(user)]];
  await user.page.getByRole("combobox", { name: "Snapshot" }).selectOption((await coverage()).Snapshots[0]);
  await user.sees(".snap");
  commands.push(["first", await restoreCommand(user)]);
  assert.deepEqual(await inspect(user.page, "backup-gap"), []);
  for (const [value, line] of commands) {
    await own.shell(line.replace("restore", "restore -kv-key=theme"));
    assert.equal(await own.value("theme"), value);
  }
});

test("a second cluster in the store is a second head", async (t) => {
  const rival = await Agent.start({ backup: { allow: [tmpdir()] } });
  await rival.put("operator/backup", { Add: [STORE], Recipients });
  const user = await visit(t, rival, "dc1/backup");
  await user.sees("Don't count on the backup", "A second timeline", "Earliest");
  assert.equal(await user.page.locator(".conflict tbody tr").count(), 2);
  await user.sees("this cluster, up to now", "consul snapshot release -timeline=");
  await user.click(user.page.getByRole("button", { name: "Head" }));
  assert.deepEqual(await inspect(user.page, "backup-two-heads"), []);
  await agent.shell((await restoreCommand(user)).replace("restore", "restore -kv-key=theme"));
  assert.equal(await agent.value("theme"), "second");
  await rival.kill();
});

test("a store that is down fails the page and the overview, and a snapshot agent's has its path", async (t) => {
  const own = await Agent.start({ backup: { allow: [tmpdir()] } });
  const store = join(own.folder, "share");
  own.spawn("snapshot", "agent", `-local-path=${join(own.folder, "copies")}`);
  await own.put("operator/backup", { Add: [store], Recipients });
  await until(async () => (await own.get("history/status")).Archives.length);
  renameSync(store, `${store}-away`);
  writeFileSync(store, "");
  await own.setKeys({ unsaved: "1" });
  const user = await visit(t, own, "dc1/backup");
  await user.sees("Don't count on the backup", "cannot use", "Only snapshots");
  assert.deepEqual(await user.page.locator(".store h2").allInnerTexts(), [store, join(own.folder, "copies")]);
  assert.doesNotMatch(await user.text("main"), /->/);
  assert.equal(await user.page.locator(".store.critical").count(), 1);
  assert.equal(await user.page.locator(".store.passing .span").count(), 0);
  assert.deepEqual(await inspect(user.page, "backup-down"), []);
  await user.click("Overview");
  await until(async () => /Backup Failing/.test(await user.text(".summaries")));
  await user.sees("consul-backup");
  assert.doesNotMatch(await user.text("main"), /->/);
});
