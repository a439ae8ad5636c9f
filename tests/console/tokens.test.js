/** Signing in, missing permissions, and the management of tokens, policies, roles and auth methods. */

import assert from "node:assert/strict";
import { generateKeyPairSync } from "node:crypto";
import { test } from "node:test";
import { ACL_SETTINGS, Agent, MASTER_TOKEN } from "./support/agent.js";
import { PHONE } from "./support/browser.js";
import { CONFIG_KEY, seedShop } from "./support/seed.js";
import { visit } from "./support/user.js";

const agent = await Agent.start(ACL_SETTINGS);
await seedShop(agent);

test("a missing, wrong, limited or deleted token is explained, and locks nobody out", async (t) => {
  const { ID } = await agent.put("acl/create", {
    Name: "Reader",
    Rules: 'service "web" { policy = "read" } node "" { policy = "read" } key "app/" { policy = "write" }',
  });
  const user = await visit(t, agent);
  await user.sees("You need a token to view this datacenter");
  await user.submitToken("wrong");
  await user.sees("The servers don't know this token");
  await user.click("Cancel");
  await user.signIn(ID);
  await user.sees("Reader", "lacks read access to operator data");
  await user.click("Services");
  await user.sees("Some results are hidden by access control", "1 service");
  await user.click("Tokens");
  await user.sees("Permission denied");
  await user.go("dc1/kv?key=app/web/theme");
  await user.edit("summer");
  await agent.put("acl/update", { ID, Rules: 'key "app/" { policy = "read" }' });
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

test("a token's page names the rule that decides, and a phone keeps the datacenter's name", async (t) => {
  await agent.put("acl/policy", { Name: "why-app", Rules: 'key_prefix "app/" { policy = "write" }' });
  await agent.put("acl/policy", { Name: "why-guard", Rules: 'key "app/pw" { policy = "deny" }' });
  await agent.put("acl/role", { Name: "why-team", Policies: [{ Name: "why-guard" }] });
  const { AccessorID, SecretID } = await agent.put("acl/token", {
    Description: "A token whose name is far too long for the bar of a phone",
    Policies: [{ Name: "why-app" }, { Name: "builtin/global-read-only" }],
    Roles: [{ Name: "why-team" }],
  });
  const user = await visit(t, agent, `dc1/tokens/${AccessorID}`);
  await user.signIn(SecretID);
  await user.page.getByLabel(/^Access/).selectOption("write");
  for (const [name, answer] of /** @type {const} */ ([
    ["app/x", /^Answer Allowed Reason key_prefix "app\/" .* in policy "why-app"/],
    ["app/pw", /^Answer Denied .* in policy "why-guard" of role "why-team" Overridden .* Remove first/],
  ])) {
    await user.fill("Named", name);
    await user.press("Enter");
    assert.match(await user.text("[role=status] dl"), answer);
  }
  await user.page.getByLabel(/^Resource/).selectOption("operator");
  await user.click("Explain");
  await user.sees('operator = "write"');

  await user.page.setViewportSize(PHONE);
  assert.ok(await user.page.locator(".datacenter span").evaluate((it) => it.clientWidth >= it.scrollWidth));
});

test("a legacy token is created, edited and deleted without its secret in any address", async (t) => {
  const user = await visit(t, agent, "dc1/tokens");
  await user.signIn(MASTER_TOKEN);
  await user.click("New token");
  await user.fill("Name", "<b>deploy</b>");
  await user.page.getByLabel("Type").selectOption("legacy client");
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

test("a token gets a policy through a role, and loses it with the policy", async (t) => {
  const user = await visit(t, agent, "dc1/policies");
  await user.signIn(MASTER_TOKEN);
  await user.click("New policy");
  await user.fill("Name", "deployer");
  await user.fill("Rules", 'keys "a" { policy = "write" }');
  await user.click("Save policy");
  await user.sees("Failed to parse ACL rules");
  await user.fill("Rules", 'key "a" { policy = "write" }');
  await user.click("Save policy");
  await user.sees("Policies / deployer");

  await user.click("Roles", "New role", user.page.getByLabel("deployer"));
  await user.fill("Name", "pipeline");
  await user.fill("Service identities", "web cart:dc1,dc2");
  await user.click("Save role");
  await user.sees("Roles / pipeline", "cart:dc1,dc2");

  await user.click("Tokens", "New token", user.page.getByLabel("pipeline"));
  await user.fill("Expires after", "a week");
  await user.click("Save token");
  await user.sees("as in 90m, 12h or 7d");
  await user.fill("Expires after", "7d 3h");
  await user.click("Save token", "Edit");
  await user.fill("Node identities", "db-1");
  await user.click("Save token");
  await user.sees("db-1:dc1", "in 7 days");
  await user.click("Copy secret");
  const headers = { Authorization: `Bearer ${await user.clipboard()}` };
  const write = async () => (await fetch(`${agent.url}/v1/kv/a`, { method: "PUT", headers })).status;
  assert.equal(await write(), 200);

  await user.click("pipeline", "deployer");
  await user.sees("Linked by 1 role");
  await user.click("Delete…", "Delete policy");
  await user.sees("Deleted deployer");
  assert.equal(await write(), 403);
});

test("a policy is marked as not enforced until it is enforced", async (t) => {
  const user = await visit(t, agent, "dc1/policies");
  const onlyLog = user.page.getByLabel("Only log and count");
  const stored = () => agent.get("acl/policy/name/trial");
  await user.signIn(MASTER_TOKEN);
  await user.click("New policy", onlyLog);
  await user.fill("Name", "trial");
  await user.click("Save policy");
  await user.sees("This policy is not enforced");
  assert.equal((await stored()).Enforce, false);
  await user.click("Policies");
  await user.sees("Not enforced");

  await user.click("trial", "Edit", onlyLog, "Save policy");
  await user.page.getByText("This policy is not enforced").waitFor({ state: "detached" });
  assert.equal((await stored()).Enforce, undefined);
});

test("controls that the token may not use are disabled, and name the rule", async (t) => {
  await agent.put("acl/policy", { Name: "theme", Rules: 'key "app/web/theme" { policy = "write" }' });
  const token = await agent.put("acl/token", { Policies: [{ Name: "builtin/global-read-only" }, { Name: "theme" }] });
  const user = await visit(t, agent, "dc1/roles");
  await user.signIn(token.SecretID);
  for (const [path, label, rule] of [
    ["roles", "New role", "tokens and policies"],
    [`tokens/${token.AccessorID}`, "Edit", "tokens and policies"],
    ["snapshots", "Restore from file…", "tokens and policies"],
    ["kv?key=app/", "Delete folder…", 'some keys in "app/"'],
    [`kv?key=${CONFIG_KEY}`, "Edit", `the key "${CONFIG_KEY}"`],
  ]) {
    await user.go(`dc1/${path}`);
    assert.ok(
      await user
        .control(label)
        .and(user.page.getByTitle(`lacks write access to ${rule}`))
        .isDisabled(),
      path,
    );
  }
  await user.go("dc1/kv?key=app/web/theme");
  await user.edit("autumn");
  await user.click("Review changes", "Save");
  await user.sees("Saved theme");
});

test("an auth method gets a binding rule, and takes it along when it is deleted", async (t) => {
  const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).publicKey.export({ type: "spki", format: "pem" });
  const user = await visit(t, agent, "dc1/auth-methods");
  await user.signIn(MASTER_TOKEN);
  await user.click("New auth method");
  await user.fill("Name", "ci");
  await user.click("Save auth method");
  await user.sees("Invalid Auth Method");
  await user.fill("Configuration in JSON", JSON.stringify({ JWTValidationPubKeys: [key] }));
  await user.click("Save auth method");
  await user.sees("Auth methods / ci", "0 binding rules");
  await user.click("New binding rule");
  await user.page.getByLabel(/^Grants/).selectOption("templated-policy");
  await user.fill("Name", "builtin/service");
  await user.fill("Variable name", "web");
  await user.click("Save binding rule");
  await user.sees("1 binding rule", "templated-policy builtin/service web");
  await user.page.getByRole("button", { name: "Delete…" }).first().click();
  await user.click("Delete auth method");
  await user.sees("Deleted ci");
  assert.deepEqual(await agent.get("acl/binding-rules"), []);
});

test("the state before a restore stays with the token that has saved it", async (t) => {
  const { SecretID } = await agent.put("acl/token", { Policies: [{ Name: "builtin/global-read-only" }] });
  const before = await agent.snapshot();
  await agent.put("acl/policy", { Name: "made-later" });
  const user = await visit(t, agent, "dc1/backup");
  await user.signIn(MASTER_TOKEN);
  await user.upload("Restore from file…", "before.snap", before);
  await user.sees("the current state is downloaded first");
  await user.fill("Type dc1 to restore", "dc1");
  assert.match((await user.download("Back up and restore")).name, /^dc1-.*\.snap$/);
  await user.sees("Restored before.snap", "Download previous state");
  await user.signIn(SecretID);
  await user.page.getByText("Download previous state").waitFor({ state: "detached" });
  await user.signIn(MASTER_TOKEN);
  await user.sees("Save snapshot");
  assert.equal(await user.control("Download previous state").count(), 0);
});
