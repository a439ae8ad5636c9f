/** Open pages through a restart of their agent, and through a bucket that refuses or hangs. The tests mostly wait, so they overlap. */

import assert from "node:assert/strict";
import { generateKeyPairSync } from "node:crypto";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, test } from "node:test";
import { ACL_SETTINGS, Agent, MASTER_TOKEN, until } from "./support/agent.js";
import { Bucket, CREDENTIALS } from "./support/bucket.js";
import { lock, register } from "./support/seed.js";
import { visit } from "./support/user.js";

const SETTINGS = { ...ACL_SETTINGS, acl_token: MASTER_TOKEN, backup: { allow: [tmpdir()] } };
/** Each page, and a text that only a change after the restart gives it. */
const PAGES = {
  overview: "later-output",
  services: "later-service",
  "services/later-service": "later-output",
  nodes: "later-node",
  "nodes/later-node": "later-service",
  servers: "later-server",
  "servers/members": "later-server",
  "servers/log": "later-server",
  "servers/metrics": /Suffrage.*Suffrage/,
  "servers/events": "later-event",
  "kv?key=greeting": "later-value",
  locks: "later-session",
  queries: "later-query",
  history: "later-lock",
  backup: "later-store",
  tokens: "later-token",
  policies: "later-token",
  roles: "later-role",
  "auth-methods": "later-method",
};

/** @param {Agent} agent */
async function changeEverything(agent) {
  await until(() => agent.setKeys({ greeting: "later-value" }));
  await register(agent, { Service: "later-service", Node: "later-node", Status: "critical", Output: "later-output" });
  await lock(agent, "later-lock", "later-session");
  await agent.put("event/fire/later-event");
  await agent.request("POST", "query", { Name: "later-query", Service: { Service: "web" } });
  await agent.createToken("later-token", "");
  await agent.put("acl/role", { Name: "later-role" });
  const key = generateKeyPairSync("ec", { namedCurve: "P-256" }).publicKey.export({ type: "spki", format: "pem" });
  await agent.put("acl/auth-method", { Name: "later-method", Type: "jwt", Config: { JWTValidationPubKeys: [key] } });
  await agent.put("operator/backup", { Add: [join(agent.folder, "later-store")] });
  await Agent.start({
    ...SETTINGS,
    node_name: "later-server",
    bootstrap: false,
    start_join: [`${agent.host}:${agent.ports.serf_lan}`],
  });
}

describe("recovery", { concurrency: true }, () => {
  test("every page says that its agent is gone, and is live again after the restart", async (t) => {
    const agent = await Agent.start(SETTINGS);
    await agent.setKeys({ greeting: "hello" });
    const users = [];
    for (const [path, text] of Object.entries(PAGES)) {
      const user = await visit(t, agent, `dc1/${path}`);
      await user.page.locator(".content").waitFor();
      users.push({ user, text });
    }
    await agent.kill();
    for (const { user } of users) {
      await user.sees("Can't reach the agent. Retrying…", "Disconnected");
      assert.equal(await user.page.locator("main .badge.passing").count(), 0);
      assert.doesNotMatch(await user.text("main"), /All alive|All passing/);
    }
    await agent.run();
    await changeEverything(agent);
    for (const { user, text } of users) {
      await user.sees(text, /^Live$/);
      await until(async () => !/Can't reach|is unknown/.test(await user.text("main")));
    }
  });

  test("a bucket that refuses or hangs fails the backup, delays no page, and is good again when it answers", async (t) => {
    const [refusing, hanging] = [await Bucket.start(t), await Bucket.start(t)];
    const urls = [refusing.url, hanging.url];
    const agent = await Agent.start({ backup: { allow: urls } }, CREDENTIALS);
    await agent.setKeys({ greeting: "hello" });
    await agent.put("operator/backup", { Add: urls });
    const user = await visit(t, agent, "dc1/backup");
    const bothPass = () => user.page.locator(".store.passing").nth(1).waitFor();
    await bothPass();
    [refusing.refuses, hanging.hangs] = [true, true];
    await user.go("dc1/kv?key=greeting");
    await user.edit("goodbye");
    await user.click("Review changes", "Save");
    await user.sees("Saved greeting");
    await user.click("Backup");
    await user.sees("Don't count on the backup", "Restorable when last reported", /^Live$/);
    const failing = (/** @type {Bucket} */ { url }) => user.page.locator(".store.critical", { hasText: url });
    assert.match(await failing(refusing).innerText(), /Access ?Denied/);
    refusing.refuses = false;
    await failing(hanging).waitFor();
    await user.click("Overview");
    await until(async () => /Backup Failing/.test(await user.text(".summaries")));
    assert.equal(await user.text("h1"), "Problems");
    hanging.hangs = false;
    await user.click("Backup");
    await bothPass();
  });
});
