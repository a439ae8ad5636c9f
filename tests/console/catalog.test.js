/** What the pages show of instances and nodes, and how searches find them. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Agent, until } from "./support/agent.js";
import { register, seedShop } from "./support/seed.js";
import { visit } from "./support/user.js";

const RUNBOOK = "https://wiki.example/run_(book)?a=1#b";
const agent = await Agent.start();
await seedShop(agent);
await agent.put("catalog/register", {
  Node: "dock-1",
  Address: "10.9.0.1",
  NodeMeta: { zone: "eu-b" },
  Service: {
    Service: "cart",
    Address: "172.17.0.9",
    Port: 8443,
    Meta: { version: "v42" },
    Weights: { Passing: 10, Warning: 2 },
    TaggedAddresses: { wan: { Address: "198.51.100.7", Port: 443 } },
  },
  Check: {
    Name: "ready",
    ServiceID: "cart",
    Status: "critical",
    Output: "see https://output.example/",
    Notes: `Follow ${RUNBOOK}, not javascript:alert(1).`,
  },
});

test("metadata, weights and further addresses are shown", async (t) => {
  const user = await visit(t, agent, "dc1/services/cart");
  await user.sees("version=v42", "passing 10", "warning 2", "wan=198.51.100.7:443", "No instance is healthy.");
  await user.click("dock-1");
  await user.sees("Nodes / dock-1", "zone=eu-b", "version=v42");
});

test("web addresses in notes are links, and nothing else is", async (t) => {
  const user = await visit(t, agent);
  await user.sees(RUNBOOK);
  const links = await user.page.locator("article a[target]").all();
  assert.deepEqual(await Promise.all(links.map((link) => link.getAttribute("href"))), [RUNBOOK]);
});

test("every search finds addresses", async (t) => {
  const user = await visit(t, agent);
  for (const [text, title] of [
    ["172.17.0.9", "Services / cart"],
    ["10.9.0.1", "Nodes / dock-1"],
  ]) {
    await user.sees("Search or jump to…");
    await user.press("Control+k");
    await user.type(text);
    await user.press("Enter");
    await user.sees(title);
  }
  for (const [section, name] of [
    ["services", "cart"],
    ["nodes", "dock-1"],
  ]) {
    await user.go(`dc1/${section}?filter=198.51.100.7:443`);
    await until(async () => String(await user.page.locator("tbody [data-row]").allInnerTexts()) === name);
  }
});

test("maintenance isn't red, even if its checks fail, and hides no other failure", async (t) => {
  const own = await Agent.start();
  await own.put("agent/service/register", { Name: "mail", Check: { TTL: "1h", Status: "passing" } });
  await own.put("agent/service/maintenance/mail?enable=true");
  await own.put("agent/check/fail/service:mail");
  await until(async () => (await own.get("health/state/critical")).length === 2);
  const user = await visit(t, own);
  const staysCalm = async () => {
    for (const path of ["overview", "services", "services/mail", "nodes", "nodes/s1"]) {
      await user.open(`dc1/${path}`);
      await user.sees(path === "overview" ? "entered maintenance" : /^Maintenance: /);
      assert.equal(await user.page.locator("main .critical:not(.zero *), main .outage").count(), 0, path);
    }
    await user.click("Overview");
    await user.sees(/No (problems|failing checks)/, "1 in maintenance");
  };
  await staysCalm();
  await own.shell("consul status | grep -F '2 (1 down, 0 degraded)'");
  await user.sees("1 down for maintenance");
  await user.click("Services");
  await user.sees(/^Maintenance: /);
  assert.match(await user.text("tbody tr"), /^down mail /);
  assert.equal(await user.text(".toggles"), "down 1 degraded 0 passing 1");
  await own.put("agent/maintenance?enable=true");
  await own.put("agent/service/maintenance/mail?enable=false");
  await until(
    async () =>
      String((await own.get("health/state/critical")).map((/** @type {any} */ it) => it.CheckID)) ===
      "_node_maintenance,service:mail",
  );
  await staysCalm();

  await register(own, { Service: "mail", Node: "z", Status: "critical", Output: "no spool" });
  await user.click("Services");
  await user.sees("no spool");
  assert.equal(await user.text("tbody .outage"), "down");
});

test("versions are releases of this program", async (t) => {
  const own = await Agent.start();
  const { Build, Version } = (await own.get("agent/self")).Config;
  const user = await visit(t, own);
  for (const [path, text] of [
    ["servers/members", Build],
    ["nodes/s1", "Serf Health Status"],
    ["servers/metrics?filter=version", Build],
    ["services/consul", "1 instance"],
  ]) {
    await user.open(`dc1/${path}`);
    await user.sees(text);
    assert.ok(!(await user.text("main")).includes(Version), path);
  }
});
