/** Restores, and the guards before them. */

import assert from "node:assert/strict";
import { readFileSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { ACL_SETTINGS, Agent, MASTER_TOKEN, until } from "./support/agent.js";
import { visit } from "./support/user.js";

const agent = await Agent.start();
const CHOOSE = "Restore from file…";

/** @param {import("./support/user.js").User} user */
async function confirmRestore(user) {
  await user.fill("Type dc1 to restore", "dc1");
  await user.click("Back up and restore");
}

test("one prefix is restored, and the restore is undone", async (t) => {
  const state = () => Promise.all(["app/changed", "app/deleted", "app/new", "other"].map((key) => agent.value(key)));
  await agent.setKeys({ "app/changed": "old", "app/deleted": "old", other: "old" });
  const user = await visit(t, agent, "dc1/backup");
  const { bytes } = await user.download("Save snapshot");
  await agent.setKeys({ "app/changed": "new", "app/new": "new", other: "new" });
  await agent.request("DELETE", "kv/app/deleted");
  await agent.put("agent/service/register", { Name: "web" });
  await until(async () => (await agent.get("catalog/service/web")).length);

  await user.upload(CHOOSE, "yesterday.snap", bytes);
  await user.sees("~ other", "- app/new", "- s1/web comes back by itself");
  assert.ok(await user.control("Back up and restore").isDisabled());
  await user.click(user.page.getByLabel("Keys with prefix"), user.page.getByLabel("Keep keys"));
  await user.fill("Prefix", "app/");
  await until(async () => (await user.text(".diff")) === "Keys ~ app/changed + app/deleted");
  await confirmRestore(user);
  await user.sees("Restored yesterday.snap");
  assert.deepEqual(await state(), ["old", "old", "new", "new"]);

  await agent.setKeys({ other: "later" });
  await user.click("Key/Value", "Backup");
  assert.match((await user.download("Download previous state")).name, /^dc1-.*\.snap$/);
  await user.click("Undo restore…", "Undo restore");
  await user.sees("Restore undone");
  assert.deepEqual(await state(), ["new", undefined, "new", "later"]);
});

test("nothing is restored without an intact, current backup and a current preview", async (t) => {
  const outdated = await agent.snapshot();
  await agent.setKeys({ precious: "kept" });
  const user = await visit(t, agent, "dc1/backup");
  await user.upload(CHOOSE, "old.snap", outdated);
  for (const body of [(await agent.snapshot()).subarray(0, -20), outdated]) {
    await user.page.route(/v1\/snapshot\?/, (route) =>
      route.request().method() === "GET" ? route.fulfill({ body }) : route.continue(),
    );
    await confirmRestore(user);
    await user.sees("Nothing was restored");
    await user.page.unrouteAll();
  }
  await agent.setKeys({ unseen: "kept" });
  await confirmRestore(user);
  await user.sees("changed since the preview", "- unseen");
  assert.equal(await agent.value("precious"), "kept");
});

test("a redacted file and a deleted token need consent", async (t) => {
  const own = await Agent.start(ACL_SETTINGS);
  const leaked = await own.put("acl/token", { Description: "leaked" });
  await own.setKeys({ theme: "old" });
  const bytes = await own.snapshot();
  writeFileSync(join(own.folder, "night.snap"), bytes);
  await own.shell("consul snapshot redact night.snap ticket.snap");
  await own.request("DELETE", `acl/token/${leaked.AccessorID}`);
  await own.setKeys({ theme: "new" });
  const user = await visit(t, own, "dc1/backup");
  await user.signIn(MASTER_TOKEN);

  await user.upload(CHOOSE, "ticket.snap", readFileSync(join(own.folder, "ticket.snap")));
  await user.sees("probably the wrong file: the snapshot is redacted");
  await user.fill("Type dc1 to restore", "dc1");
  assert.ok(await user.control("Back up and restore").isDisabled());
  await user.click(user.page.getByLabel("Restore it anyway"));
  await until(() => user.control("Back up and restore").isEnabled());
  await user.click("Cancel");

  await user.upload(CHOOSE, "night.snap", bytes);
  await user.sees(`${leaked.AccessorID} leaked`);
  await user.click(user.page.getByLabel("Make these tokens valid again"));
  await user.sees("Permissions change too");
  await confirmRestore(user);
  await user.sees("Restored night.snap");
  assert.equal((await own.get(`acl/token/${leaked.AccessorID}`)).Description, "leaked");
});

test("damaged, encrypted and oversized files are refused", async (t) => {
  const user = await visit(t, agent, "dc1/backup");
  for (const bytes of [Buffer.from("no snapshot"), (await agent.snapshot()).subarray(0, 200)]) {
    await user.upload(CHOOSE, "broken.snap", bytes);
    await user.sees(/^The file is cut off or damaged, or it is no snapshot/);
    assert.equal(await user.control("Back up and restore").count(), 0);
    await user.click("Cancel");
  }
  await user.upload(CHOOSE, "a $b.age", Buffer.from("age-encryption.org/v1\n"));
  await user.sees("-identity=recovery.key './a $b.age'");
  const sparse = join(agent.folder, "large.snap");
  writeFileSync(sparse, "");
  truncateSync(sparse, 256e6 + 1);
  await user.page.getByLabel(CHOOSE).setInputFiles(sparse);
  await user.sees("larger than 256 MB", "consul snapshot save -datacenter=dc1");
  await user.page.route(/v1\/snapshot\?/, (route) =>
    route.fulfill({ body: "x", headers: { "content-length": "256000001" } }),
  );
  await user.click("Save snapshot");
  await user.sees("The current state is larger than 256 MB");
});
