/** Runs axe-core on every page in both colour schemes and widths, and leaves pictures in `target/console`. */

import assert from "node:assert/strict";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { test } from "node:test";
import { ACL_SETTINGS, Agent, MASTER_TOKEN, until } from "./support/agent.js";
import { inspect } from "./support/inspect.js";
import { CONFIG, CONFIG_KEY, register, seedShop } from "./support/seed.js";
import { visit } from "./support/user.js";

const agent = await Agent.start(ACL_SETTINGS);
await seedShop(agent);
await agent.put("acl/create", { Name: "Deploy", Rules: 'key "deploy/" {\n  policy = "write"\n}' });
const { publicKey } = generateKeyPairSync("ed25519");
const Config = { JWTValidationPubKeys: [publicKey.export({ type: "spki", format: "pem" })] };
await agent.put("acl/auth-method", { Name: "builds", Type: "jwt", Config });
await agent.put("acl/binding-rule", { AuthMethod: "builds", BindType: "role", BindName: "auditors" });
await agent.put("acl/role", { Name: "auditors", Policies: [{ Name: "builtin/global-read-only" }] });
await agent.put("event/fire/deploy", "v214");
const snapshotAgent = agent.spawn("snapshot", "agent", "-continuous", "-local-path=backups");
await until(() => agent.value("consul-snapshot/status"));
const snapshot = await agent.snapshot();
const { SecretID } = await agent.createToken("deploy job", 'key_prefix "app/" { policy = "write" }');
await agent.request("DELETE", "kv/app/web/?recurse", undefined, SecretID);
const deletion = await agent.lastChange("app/web/theme");
await register(agent, {
  Service: "web",
  ID: "web-1",
  Node: "web-1",
  Address: "10.0.1.11",
  Port: 8080,
  Tags: ["v215", "eu"],
  Status: "critical",
  Output: "no theme",
});

/** Each view is reached from the one before. @type {[name: string, text: string, reach: (user: import("./support/user.js").User) => Promise<unknown>][]} */
const VIEWS = [
  ["sign-in", "You need a token", (user) => user.click("Sign in")],
  ["overview", "Just before", (user) => user.signIn(MASTER_TOKEN).then(() => user.click("Overview"))],
  ["overview-folders", "Count again", (user) => user.click("Show the largest folders")],
  ["datacenters", "failing checks", (user) => user.click("Datacenter dc1")],
  ["palette", CONFIG_KEY, (user) => user.press("Control+k", "c", "h", "e")],
  ["services", "Healthy instances", (user) => user.click("Services")],
  ["service", "4 instances", (user) => user.click("checkout")],
  ["service-history", "+ Tags: v215", (user) => user.go("dc1/services/web?tab=history")],
  ["nodes", "Healthy services", (user) => user.click("Nodes")],
  ["node", "Disk space", (user) => user.click("db-2")],
  ["keys", "replicas", (user) => user.go("dc1/kv?key=app/checkout/")],
  ["key", "timeout_ms", (user) => user.click("config.json")],
  ["key-editor", "Review changes", (user) => user.edit(CONFIG.replace('"retries": 3', '"retries": 5'))],
  [
    "key-conflict",
    "Their changes",
    (user) => agent.setKeys({ [CONFIG_KEY]: CONFIG.replace("2000", "5000") }).then(() => user.click("Review changes")),
  ],
  ["key-history", '+     "timeout_ms": 5000', (user) => user.click(user.tab("History"))],
  ["key-revert", "Dry run", (user) => user.click("Revert…")],
  ["keys-deleted", "by deploy job", (user) => user.go("dc1/kv?key=app/&deleted=1")],
  ["keys-as-of", "A local time", (user) => user.click("As of…")],
  ["keys-past", "listen", (user) => user.go(`dc1/kv?key=app/web/&at=${deletion - 1}`)],
  ["key-past", "winter", (user) => user.click("theme")],
  ["history", "- winter", (user) => user.click("History", user.record("deleted 2 keys"))],
  ["history-undo", "Dry run", (user) => user.click("Undo…")],
  ["locks", "reports leader", (user) => user.click("Sessions and locks")],
  ["session", "Time left", (user) => user.click("reports leader")],
  ["queries", "nearest-web", (user) => user.click("Prepared queries")],
  ["query", "10.0.1.12:8080", (user) => user.click("nearest-web")],
  ["servers", "Raft peers", (user) => user.click("Servers")],
  ["members", "alive", (user) => user.click("Members")],
  ["log", "[INFO]", (user) => user.click("Log")],
  ["metrics", "agent.checks", (user) => user.click("Metrics")],
  ["events", "v214", (user) => user.click("Events")],
  ["backup", "Copy command", (user) => user.click("Backup", user.page.getByText("Earliest"))],
  ["restore", "+ app/web/theme", (user) => user.upload("Restore from file…", "monday.snap", snapshot)],
  ["tokens", "Anonymous Token", (user) => user.click("Tokens")],
  ["token", "Copy rules", (user) => user.click("Deploy")],
  ["token-editor", "Expires after", (user) => user.click("Tokens", "New token")],
  ["query-editor", "Save query", (user) => user.click("Prepared queries", "New query")],
  ["policy-editor", "Save policy", (user) => user.click("Policies", "New policy")],
  ["auth-method-editor", "Save auth method", (user) => user.click("Auth methods", "New auth method")],
  ["shortcuts", "Keyboard shortcuts", (user) => user.click("Shortcuts")],
  ["role", "Linked by", (user) => user.click("Roles", "auditors")],
  ["policy", "Linked by 1 role", (user) => user.click("builtin/global-read-only")],
  ["role-history", "+ Name: auditors", (user) => user.click("auditors", user.tab("History"))],
  ["policies", "global-management", (user) => user.click("Policies")],
  ["roles", "auditors", (user) => user.click("Roles")],
  ["auth-methods", "builds", (user) => user.click("Auth methods")],
  ["auth-method", "all logins", (user) => user.click("builds")],
  [
    "history-conflict",
    "~ app/web/theme",
    async (user) => {
      await agent.setKeys({ "app/web/theme": "spring" });
      await user.go(`dc1/history/${deletion}`);
      await user.click("Undo…", user.page.getByLabel("Overwrite the later changes"));
    },
  ],
  [
    "history-disabled",
    "consul history enable",
    async (user) => {
      snapshotAgent.kill("SIGKILL");
      await once(snapshotAgent, "exit");
      const { Destinations } = await agent.get("operator/backup");
      await agent.put("operator/backup", { Remove: [Destinations[0].Name] });
      await agent.put("history/config", { Enabled: false });
      await user.click("History");
    },
  ],
];

test("accessibility", async (t) => {
  const user = await visit(t, agent);
  for (const [name, text, reach] of VIEWS) {
    await t.test(name, async () => {
      await reach(user);
      await user.sees(text);
      assert.deepEqual(await inspect(user.page, name), []);
    });
  }
});
