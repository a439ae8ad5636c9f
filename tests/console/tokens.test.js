/** Signing in, missing permissions, and the management of tokens. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { ACL_SETTINGS, Agent, MASTER_TOKEN } from "./support/agent.js";
import { seedShop } from "./support/seed.js";
import { visit } from "./support/user.js";

const agent = await Agent.start(ACL_SETTINGS);
await seedShop(agent);

test("a missing, wrong, limited or deleted token is explained, and locks nobody out", async (t) => {
  const { ID } = await agent.put("acl/create", {
    Name: "Reader",
    Rules: 'service "web" { policy = "read" } key "app/" { policy = "read" }',
  });
  const user = await visit(t, agent);
  await user.sees("You need a token to view this datacenter");
  await user.signIn("wrong");
  await user.sees("The servers don't know this token");
  await user.click("Cancel");
  await user.signIn(ID);
  await user.sees("Reader", "Requires operator:read");
  await user.click("Services");
  await user.sees("Some results are hidden by access control", "2 services");
  await user.click("Tokens");
  await user.sees("Permission denied");
  await user.go("dc1/kv?key=app/web/theme");
  await user.edit("summer");
  await user.click("Review changes", "Save");
  await user.sees("Permission denied", "+ summer");
  assert.deepEqual(await user.page.context().storageState(), { cookies: [], origins: [] });

  await agent.put(`acl/destroy/${ID}`);
  await user.click("Overview");
  await user.sees("Invalid token");
  await user.click("Sign out");
  await user.sees("You need a token");
  assert.equal(await user.page.evaluate(() => sessionStorage.length), 0);
});

test("a token is created, edited and deleted without its secret in any address", async (t) => {
  const user = await visit(t, agent, "dc1/tokens");
  await user.signIn(MASTER_TOKEN);
  await user.click("New token");
  await user.fill("Name", "<b>deploy</b>");
  await user.fill("Rules", "key {");
  await user.click("Save token");
  await user.sees("ACL rule compilation failed");
  await user.fill("Rules", 'key "" { policy = "read" }');
  await user.click("Save token");
  await user.sees("Tokens / <b>deploy</b>");
  assert.match(user.page.url(), /tokens\/[0-9a-f-]{36}$/);
  await user.click("Copy secret");
  const secret = await user.clipboard();
  assert.ok(!`${user.page.url()} ${await user.page.content()}`.includes(secret));
  await user.click("Show", "Edit");
  await user.fill("Rules", 'key "" { policy = "write" }');
  await user.click("Save token");
  await user.sees(secret, "Saved the token");
  assert.match((await agent.get(`acl/info/${secret}`))[0].Rules, /write/);
  await user.click("Delete…", "Delete token");
  await user.sees("Deleted <b>deploy</b>");
  assert.deepEqual(await agent.get(`acl/info/${secret}`), []);
  assert.ok(!user.requests.join().includes(secret));
});
