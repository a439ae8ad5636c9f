/** One cluster of three voters and a standby, until it loses its majority. Each test continues the one before. */

import assert from "node:assert/strict";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { Agent, MASTER_TOKEN, until } from "./support/agent.js";
import { Link } from "./support/link.js";
import { visit } from "./support/user.js";

/** @param {string} zone */
const inZone = (zone) => ({
  bootstrap: false,
  voters: 3,
  locality: { region: "eu", zone },
  backup: { allow: [tmpdir()] },
  acl: { tokens: { default: MASTER_TOKEN } },
});
const acl = { tokens: { default: MASTER_TOKEN, initial_management: MASTER_TOKEN } };
const leader = await Agent.start({ ...inZone("eu-a"), init: true, acl });
await leader.shell("consul join-token create -server -uses=3 -save-secret=server.token");
/** @param {string} zone */
const joining = (zone) => ({ ...inZone(zone), join_token_file: join(leader.folder, "server.token") });
const voters = await Promise.all([leader.addServer("s2", joining("eu-b")), leader.addServer("s3", joining("eu-c"))]);
await leader.setKeys({ theme: "winter" });
await leader.put("operator/backup", { Add: [join(leader.folder, "store")] });

test("a cluster", async (t) => {
  const standby = new Agent();
  const link = await Link.start(t, standby.host, () => standby.ports.server);
  await standby.start({
    ...joining("eu-a"),
    node_name: "s4",
    advertise_addrs: { rpc: link.address },
  });
  const user = await visit(t, leader, "dc1/servers");

  await t.test("shows who stands by, and the zones", async () => {
    await user.sees("3 of 3 servers, can lose 1; 1 stands by", "eu-c");
    assert.match(await user.text("tr:has-text('s4')"), /^alive s4 \S+ eu-a Standby$/);
    await user.click("s2");
    await user.sees("Zone=eu-b");
  });

  await t.test("reports a recovery that no person has asked for, until one acknowledges it", async () => {
    // The servers wait at least a minute before such a recovery, so the report gets the doctor's finding added.
    const json = await leader.get("internal/ui/status");
    const isAcknowledged = () => user.requests.some((url) => url.includes("recovery/acknowledge"));
    const finding = {
      Severity: "warning",
      Check: "recovery",
      Message: "at 2027-01-12T09:14:03Z, s1 recovered the cluster from the log of s1",
      Remedy: "Check the applications, and then run `consul operator recover -acknowledge`",
    };
    await user.page.route(/ui\/status/, (route) =>
      isAcknowledged() ? route.continue() : route.fulfill({ json: { ...json, Problems: [finding] } }),
    );
    await user.click("Overview");
    await user.sees(finding.Message);
    const [response] = await Promise.all([
      user.page.waitForResponse(/recovery\/acknowledge/),
      user.click("Acknowledge"),
    ]);
    assert.equal(response.status(), 200);
    await user.page.getByText(finding.Message).waitFor({ state: "detached" });
  });

  await t.test("isn't live on a follower that lags, which overwrites nothing", async (t) => {
    const behind = await visit(t, standby, "dc1/kv?key=theme");
    await behind.edit("spring");
    link.hold();
    await leader.setKeys({ theme: "summer" });
    await behind.sees(/Showing data from s4, \d+ seconds? old/);
    assert.notEqual(await behind.text(".live"), "Live");
    await behind.click("Review changes");
    assert.ok(await behind.control("Save").isDisabled());
    link.release();
    await behind.sees("+ summer", "+ spring", /^Live$/);
    assert.equal(await leader.value("theme"), "summer");
  });

  await t.test("knows nothing good of its backup without a majority", async () => {
    await until(async () => (await leader.get("operator/backup")).State === "ok");
    await user.click("Backup");
    await user.page.locator(".store.passing").waitFor();
    await Promise.all([standby, ...voters].map((server) => server.kill()));
    await until(async () => (await leader.get("status/leader")) === "");
    await user.open("dc1/backup");
    await user.sees("The present state is unknown", "has no leader");
    assert.match(await user.text(".store header"), /^Unknown /);
    assert.equal(await user.page.locator("main .passing").count(), 0);
    await user.open("dc1/overview");
    await until(async () => /Backup Unknown 1 problem/.test(await user.text(".summaries")));
  });
});
