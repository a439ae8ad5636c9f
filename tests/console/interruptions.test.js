/** What happens between two steps of a user: other writers, late responses, navigation. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Agent, until } from "./support/agent.js";
import { visit } from "./support/user.js";

const agent = await Agent.start();

/** Previews the restore of a folder in which the key `a` has changed. @param {import("node:test").TestContext} t @param {string} folder */
async function preview(t, folder) {
  await agent.setKeys({ [`${folder}/a`]: "old", [`${folder}/b`]: "old" });
  const bytes = await agent.snapshot();
  await agent.setKeys({ [`${folder}/a`]: "new" });
  const user = await visit(t, agent, "dc1/backup");
  await user.upload("Restore from file…", "first.snap", bytes);
  await user.sees(`~ ${folder}/a`);
  const confirm = async () => {
    await user.fill("Type dc1 to restore", "dc1");
    await user.click("Back up and restore");
  };
  return { user, bytes, confirm };
}

test("neither a restore nor its undo changes a key that wasn't in the preview", async (t) => {
  const { user, confirm } = await preview(t, "swap");
  await agent.setKeys({ "swap/a": "old", "swap/b": "unseen" });
  await confirm();
  await user.sees("changed since the preview", "~ swap/b");
  await confirm();
  await user.click("Undo restore…");
  await user.sees("It discards 0 later writes.");
  await agent.setKeys({ "swap/late": "kept" });
  await user.click("Undo restore");
  await user.sees("The preview was out of date", "- swap/late");
  assert.equal(await agent.value("swap/late"), "kept");
});

test("the undo of a restore deletes no write behind the objects that its preview lists", async (t) => {
  const { user, confirm } = await preview(t, "cut");
  for (const folder of ["cut/1", "cut/2", "cut/3"])
    await agent.setKeys(Object.fromEntries(Array.from({ length: 100 }, (_, number) => [`${folder}/${number}`, "x"])));
  await confirm();
  await user.sees("changed since the preview");
  await confirm();
  await user.click("Undo restore…");
  await user.sees("It discards 0 later writes.");
  await agent.setKeys({ "unlisted/a": "kept", "unlisted/b": "kept" });
  await user.click("Undo restore");
  await user.sees("The preview was out of date", "2 deleted");
  assert.deepEqual([await agent.value("unlisted/a"), await agent.value("unlisted/b")], ["kept", "kept"]);
  await user.click("Undo restore");
  await user.sees("Restore undone");
});

test("a refused restore keeps the earlier backup, and an abandoned one says so", async (t) => {
  const { user, bytes, confirm } = await preview(t, "twice");
  await user.click(user.page.getByLabel("Keys with prefix"));
  await user.fill("Prefix", "twice");
  await user.sees("add a slash");
  await confirm();
  await user.sees("Restored first.snap (keys with prefix twice)");
  await agent.setKeys({ "twice/b": "new" });
  await user.upload("Restore from file…", "second.snap", bytes);
  await user.sees("no longer undo the restore of first.snap");
  await user.page.route(/v1\/snapshot\?/, (route) =>
    route.request().method() === "PUT" ? route.fulfill({ status: 403, body: "Permission denied" }) : route.continue(),
  );
  await confirm();
  await user.sees("Permission denied");
  await user.page.route(/snapshot\/compare/, () => {});
  await confirm();
  await user.click("Nodes");
  await user.sees("second.snap in dc1 didn't finish");
  await user.click("Backup");
  await user.sees("Restored first.snap");
});

test("a restore that was undone elsewhere offers no second undo", async (t) => {
  const { user, bytes, confirm } = await preview(t, "undone");
  const offersNoUndo = async () => assert.equal(await user.control("Undo restore…").count(), 0);
  await confirm();
  await user.sees("Restored first.snap");
  await user.click("History", user.record("restored a snapshot"), "Undo restore…", "Undo restore");
  await user.sees("Restore undone");
  await user.click("Backup");
  await user.sees("The restore of first.snap was undone.");
  await offersNoUndo();

  await user.upload("Restore from file…", "part.snap", bytes);
  await user.click(user.page.getByLabel("Keys with prefix"));
  await confirm();
  await user.sees("Restored part.snap");
  await user.click("History", user.record("by a partial restore"), "Undo…", "Undo");
  await user.sees("Undid index");
  await user.click("Backup");
  await user.sees("The restore of part.snap (all keys) was undone.");
  await offersNoUndo();

  // Another client undoes it: first while the page is closed, then while it is open, and writes again.
  const restorePart = async (/** @type {string} */ name) => {
    await user.upload("Restore from file…", name, bytes);
    await user.click(user.page.getByLabel("Keys with prefix"));
    await confirm();
    await user.sees(`Restored ${name}`);
    return agent.lastChange("undone/a");
  };
  const closed = await restorePart("closed.snap");
  await user.click("Nodes");
  await agent.put(`history/undo/${closed}`);
  await agent.setKeys({ "undone/newer": "kept" });
  await user.click("Backup");
  await user.sees("The restore of closed.snap (all keys) was undone.");
  await offersNoUndo();

  const open = await restorePart("open.snap");
  await user.click("Nodes");
  // The page asks once when it opens, so only the click can notice this undo.
  await Promise.all([user.page.waitForResponse(/history\/undo/), user.click("Backup")]);
  await agent.put(`history/undo/${open}`);
  await agent.setKeys({ "undone/a": "newest" });
  await user.click("Undo restore…");
  await user.sees("The restore of open.snap (all keys) was undone or replaced since.");
  assert.equal(await user.page.getByRole("dialog").count(), 0);
  await offersNoUndo();

  await user.upload("Restore from file…", "last.snap", bytes);
  await confirm();
  await user.sees("Restored last.snap");
  await agent.put(`history/undo/${(await agent.get("history/status")).TimelineIndex}`);
  await user.click("Nodes", "Backup");
  await user.sees("The restore of last.snap was undone or replaced since.", "Restores that can be undone");
  await offersNoUndo();
  assert.equal(await user.page.getByRole("button", { name: "Undo…" }).count(), 1);
});

test("a discarded edit returns after a look at another key, and takes no input while it is saved", async (t) => {
  await agent.setKeys({ one: "1", two: "2" });
  const user = await visit(t, agent, "dc1/kv?key=one");
  await user.edit("mine");
  await user.click("Cancel", "two", "one", "Undo", "Review changes");
  await user.sees("+ mine");
  await user.page.route(/v1\/txn/, () => {});
  await user.click("Save");
  await user.press("Escape");
  assert.equal(await user.page.locator("textarea").count(), 0);
});

test("navigation closes a confirmation, and a form with text names its datacenter and guards a reload", async (t) => {
  await agent.setKeys({ "folder/a": "1" });
  const user = await visit(t, agent, "dc1/kv?key=folder/");
  const mayUnload = () => user.page.evaluate(() => dispatchEvent(new Event("beforeunload", { cancelable: true })));
  await user.click("Delete folder…");
  await user.sees("Delete folder/?");
  await user.go("dc1/kv");
  assert.equal(await user.page.locator("dialog[open]").count(), 0);
  await user.click("New key");
  await user.fill("Value", "unsaved");
  assert.equal(await mayUnload(), false);
  await user.go("dc2/kv");
  await user.sees("This form still applies to dc1");
  await user.click("Cancel");
  await until(mayUnload);
});

test("a check that has never passed shows its first output at once", async (t) => {
  await agent.put("agent/service/register", { Name: "pay", Check: { TTL: "1h" } });
  await until(async () => (await agent.get("health/checks/pay")).length);
  const user = await visit(t, agent, "dc1/overview");
  await user.sees("A new check is critical until it passes");
  await agent.put("agent/check/fail/service:pay?note=refused");
  await user.click("pay");
  await user.sees("refused");
  await until(async () => (await agent.get("health/checks/pay"))[0].Output === "refused");
});
