/** Large catalogs and key spaces. The benchmarks measure larger ones. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Agent } from "./support/agent.js";
import { inParallel, seedKeys, seedServices } from "./support/seed.js";
import { visit } from "./support/user.js";

const agent = await Agent.start();

test("2,000 services scroll and filter with few rows in the document", async (t) => {
  await seedServices(agent, 2000);
  const user = await visit(t, agent, "dc1/services");
  await user.sees("2,001 services");
  await user.press("j", "End");
  await user.sees("service-01999");
  assert.equal(await user.text(":focus"), "consul");
  assert.ok((await user.page.locator("tr").count()) < 50);
  await user.click("service-01999");
  await user.sees("1 instance");
  await user.page.goBack();
  await user.sees("service-01998");
  await user.press("/");
  await user.type("01711");
  assert.deepEqual(await user.page.locator("tbody a").allInnerTexts(), ["service-01711"]);
});

test("20,000 keys are listed in parts and searched by the server", async (t) => {
  await seedKeys(agent, 20_000);
  const user = await visit(t, agent, "dc1/kv?key=flat/");
  await user.sees("Showing 500 of 20,000");
  await user.click("Show more");
  await user.sees("Showing 5,000 of 20,000");
  assert.ok((await user.page.locator("tr").count()) < 50);
  await user.fill("Search keys in flat/", "18765");
  await user.click("key-18765");
  await user.sees("1 match", "value 18765");
});

test("a service lists all failing checks, and more than 500 passing ones on request", async (t) => {
  const Checks = Array.from({ length: 502 }, (_, at) => ({
    CheckID: `check-${1000 + at}`,
    Name: `check-${1000 + at}`,
    ServiceID: "checked",
    Status: at === 501 ? "critical" : "passing",
  }));
  await agent.put("catalog/register", { Node: "busy", Address: "10.0.0.9", Service: { Service: "checked" }, Checks });
  const user = await visit(t, agent, "dc1/services/checked");
  await user.sees("only the first 500 are listed", "check-1499", "check-1501");
  assert.equal(await user.page.getByText("check-1500").count(), 0);
  await user.click("List all");
  await user.sees("check-1500");
});

test("a node with 5,000 instances scrolls smoothly, and has a search", async (t) => {
  const Node = "crowded";
  await agent.put("catalog/register", { Node, Address: "10.0.0.8" });
  await inParallel(100, (batch) => {
    const ids = Array.from({ length: 50 }, (_, at) => `job-${10_000 + batch * 50 + at}`);
    const services = ids.map((ID) => ({ Service: { Verb: "set", Node, Service: { ID, Service: ID } } }));
    const checks = ids.map((ID) => ({
      Check: { Verb: "set", Check: { Node, CheckID: ID, ServiceID: ID, Status: "passing" } },
    }));
    return agent.put("txn", [...services, ...checks]);
  });
  const user = await visit(t, agent, `dc1/nodes/${Node}`);
  await user.sees("5,000 services");
  const fastestFrame = await user.page.evaluate(async () => {
    const times = [];
    while (times.length < 20) {
      const start = performance.now();
      scrollBy(0, 100);
      await new Promise(requestAnimationFrame);
      times.push(performance.now() - start);
    }
    return Math.min(...times.slice(2));
  });
  // A busy machine delays some frames, but work that grows with the square of the instances delays all.
  assert.ok(fastestFrame < 100, `${fastestFrame} ms`);
  await user.press("/");
  await user.type("14711");
  assert.deepEqual(await user.page.locator("tbody a").allInnerTexts(), ["job-14711"]);
});
