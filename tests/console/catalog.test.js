/** What the pages show of instances and nodes, and how searches find them. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Agent, until } from "./support/agent.js";
import { seedShop } from "./support/seed.js";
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
