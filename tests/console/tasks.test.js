/** Ten everyday tasks, each from the first page, with the clicks and keys that it takes. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Agent } from "./support/agent.js";
import { seedShop } from "./support/seed.js";
import { visit } from "./support/user.js";

const agent = await Agent.start();
await seedShop(agent);
await agent.put("agent/service/register", { Name: "mailer", Port: 2525 });

/** @type {[name: string, clicks: number, keys: number, steps: (user: import("./support/user.js").User) => Promise<void>][]} */
const TASKS = [
  [
    "see what is broken, causes first",
    0,
    0,
    async (user) => {
      await user.sees("2 critical, 3 warnings", "affects checkout", /2 of 4 healthy, for/);
      assert.deepEqual((await user.page.locator("article h2").allInnerTexts()).slice(0, 2), ["pgbouncer", "checkout"]);
    },
  ],
  [
    "see why",
    0,
    0,
    async (user) => {
      assert.match(await user.text("article:has(h2:has-text('checkout'))"), /on web-2, web-3.*503 Service Unavailable/);
    },
  ],
  [
    "follow an output to the service that it names",
    1,
    0,
    async (user) => {
      await user.click(user.page.getByRole("link", { name: /critical ?pgbouncer/ }));
      await user.sees("Services / pgbouncer", "connection refused");
    },
  ],
  [
    "copy the address of an instance",
    2,
    0,
    async (user) => {
      await user.click("checkout", "10.0.1.12:8081");
      assert.equal(await user.clipboard(), "10.0.1.12:8081");
    },
  ],
  [
    "tell a failing node from a failing service",
    1,
    0,
    async (user) => {
      await user.click("Nodes");
      assert.match(await user.text("tr:has-text('web-2')"), /^passing web-2 .* 2 of 3 1 critical checkout/);
      assert.match(await user.text("tr:has-text('db-2')"), /^warning db-2/);
    },
  ],
  [
    "see whether the cluster can write",
    0,
    0,
    async (user) => {
      await user.sees("can lose none", "All alive");
      assert.match(await user.text(".summary"), /^Leader s1 1 of 1 server/);
    },
  ],
  [
    "find a key by words of its name",
    0,
    2,
    async (user) => {
      await user.press("Control+k");
      await user.type("theme WEB");
      await user.press("Enter");
      await user.sees("winter");
    },
  ],
  [
    "change a value and take it back",
    1,
    3,
    async (user) => {
      await user.go("dc1/kv?key=greeting");
      await user.sees("hello");
      await user.press("e");
      await user.type(" world");
      await user.press("Control+Enter");
      await user.sees("- hello", "+ hello world");
      assert.equal(await agent.value("greeting"), "hello");
      await user.press("Enter");
      await user.sees("Saved greeting");
      assert.equal(await agent.value("greeting"), "hello world");
      await user.click("Undo");
      await user.sees("Change undone");
      assert.equal(await agent.value("greeting"), "hello");
    },
  ],
  [
    "take an instance out of use",
    3,
    1,
    async (user) => {
      await user.click("Services", "mailer", "Maintenance…");
      await user.sees("Start maintenance of mailer");
      await user.type("new disks");
      await user.press("Enter");
      await user.sees("Maintenance: new disks", "End maintenance…");
      assert.deepEqual(await agent.get("health/service/mailer?passing"), []);
    },
  ],
  [
    "bring back deleted keys",
    3,
    1,
    async (user) => {
      const snapshot = await agent.snapshot();
      await agent.request("DELETE", "kv/app/web/?recurse");
      await user.click("Backup");
      await user.upload("Restore from file…", "monday.snap", snapshot);
      await user.sees("+ app/web/theme");
      await user.type("dc1");
      await user.press("Enter");
      await user.sees("Restored monday.snap");
      assert.equal(await agent.value("app/web/theme"), "winter");
    },
  ],
];

test("tasks", async (t) => {
  const user = await visit(t, agent);
  for (const [name, clicks, keys, steps] of TASKS) {
    await t.test(name, async () => {
      await user.go("");
      await user.sees("Problems");
      user.effort = { clicks: 0, keys: 0 };
      await steps(user);
      assert.deepEqual(user.effort, { clicks, keys });
    });
  }
});
