/** The console while agents, leaders and datacenters fail. The tests mostly wait for timeouts, so they overlap. */

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Agent, until } from "./support/agent.js";
import { register } from "./support/seed.js";
import { visit } from "./support/user.js";

describe("outages", { concurrency: true }, () => {
  test("an edit outlives a killed agent", async (t) => {
    const agent = await Agent.start();
    await agent.setKeys({ greeting: "hello" });
    const user = await visit(t, agent, "dc1/kv?key=greeting");
    await user.edit("goodbye");
    await agent.kill();
    await user.sees("Can't reach the agent. Retrying…", "Disconnected");
    await user.click("Review changes", "Save");
    await user.sees("Check whether the change was applied", "+ goodbye");
    await agent.run();
    await user.sees(/^Live$/);
    await user.click("Save");
    await until(async () => (await agent.value("greeting")) === "goodbye");
  });

  test("a failed server is one problem, and can be removed as a peer", async (t) => {
    const agent = await Agent.start();
    await agent.addServer("s2");
    const failing = await agent.addServer("db-2");
    for (const Name of ["postgres", "pgbouncer"])
      await failing.put("agent/service/register", { Name, Check: { TTL: "1h" } });
    await until(async () => (await agent.get("health/state/critical")).length === 2);
    await failing.kill();
    const user = await visit(t, agent);
    await user.sees("Node db-2 is unreachable.", "3 services affected.", "1 failed", "2 of 3 servers");
    assert.equal(await user.page.locator("article").count(), 1);
    await user.click("Servers", "Remove peer…", "Remove peer");
    await user.sees("2 of 2 servers");
  });

  test("a failed node can be removed", async (t) => {
    const agent = await Agent.start();
    const failing = await agent.addClient("web-1");
    await failing.kill();
    const user = await visit(t, agent);
    await user.sees("Node web-1 is unreachable.");
    await user.click("Nodes", "web-1", "Remove failed node…", "Remove failed node");
    await user.sees("Not found. It may have been deleted.");
  });

  test("without a leader, the last state is shown and writes are disabled", async (t) => {
    const leader = await Agent.start();
    await leader.setKeys({ greeting: "hello" });
    const follower = await leader.addServer("s2");
    const user = await visit(t, follower);
    await user.sees("Register your first service", "2 of 2 servers");
    await leader.kill();
    await user.sees(/No leader: writes fail. Showing data from s2, \d+ \w+ old/);
    assert.equal(await user.text("h1"), "Problems");
    await user.open("dc1/nodes/s1");
    await user.sees("was passing");
    assert.equal(await user.page.locator("main .badge.passing").count(), 0);
    await user.open("dc1/kv?key=greeting");
    await user.sees("hello");
    assert.ok(await user.control("Delete").isDisabled());
  });

  test("without a quorum, the overview names every dead server and the remedy", async (t) => {
    const agent = await Agent.start();
    const [second, third] = [await agent.addServer("s2"), await agent.addServer("s3")];
    const user = await visit(t, agent);
    await second.kill();
    await user.sees("Node s2 is unreachable.");
    await third.kill();
    await until(async () => /critical .*(s2.*s3|s3.*s2).*consul operator recover/.test(await user.text(".doctor")));
    await until(async () => (await user.text(".live")) === "No leader");
    await user.click("Services", "Find out why");
    await user.sees("What consul status says");
    await Promise.all([second.run(), third.run()]);
    await user.sees(/^Live$/, "3 of 3 servers");
  });

  test("a client agent without servers says why", async (t) => {
    const server = await Agent.start();
    const start_join = [`${server.host}:${server.ports.serf_lan}`];
    const client = await Agent.start({ node_name: "c1", server: false, bootstrap: false, start_join });
    await server.kill();
    const user = await visit(t, client);
    await until(async () => /critical .*s1/.test(await user.text(".doctor")));
  });

  test("a service without a healthy instance comes first, also behind a failed external node", async (t) => {
    const agent = await Agent.start();
    await register(agent, { Service: "api", Node: "a", Status: "critical" });
    for (const Node of ["b", "vendor"]) await register(agent, { Service: "api", Node });
    await register(agent, { Service: "payments", Node: "a", Status: "critical" });
    await register(agent, { Service: "sms", Node: "vendor" });
    const Check = { CheckID: "ping", Name: "Ping", Status: "critical", Output: "no reply" };
    await agent.put("catalog/register", { Node: "vendor", Address: "10.0.0.1", Check });
    const user = await visit(t, agent);
    await user.sees("2 down, 1 degraded", "1 failed");
    assert.deepEqual(await user.page.locator("article h2").allInnerTexts(), ["Node vendor", "payments", "api"]);
    assert.match(await user.text("article"), /^down .*2 services affected.* sms down api 1 of 3 healthy$/);
    await user.click("Services");
    await user.sees("Healthy instances");
    const rows = await user.page.locator("tbody tr").allInnerTexts();
    assert.deepEqual(
      rows.map((row) => row.trim().split(/\s+/, 2).join(" ")),
      ["down payments", "down sms", "degraded api", "passing consul"],
    );
  });

  test("a datacenter that is cut off blocks no other", async (t) => {
    const agent = await Agent.start();
    const remote = await Agent.start({
      datacenter: "dc2",
      node_name: "far",
      start_join_wan: [`${agent.host}:${agent.ports.serf_wan}`],
    });
    await until(() => agent.put("kv/where?dc=dc2", "remote"));
    const user = await visit(t, agent, "dc1/kv");
    await user.click("Datacenter dc1", "dc2 No failing checks", "where");
    await user.edit("edited");
    await user.click("Review changes", "Save");
    await user.sees("Saved where");
    assert.deepEqual([await agent.value("where"), await remote.value("where")], [undefined, "edited"]);

    // A stopped process keeps its connections open and answers nothing, like a link that drops packets.
    remote.process?.kill("SIGSTOP");
    await user.open("");
    await user.sees("Can't reach datacenter dc2");
    await user.click("Datacenter dc2");
    await user.sees("Unreachable");
    await user.click("dc1 No failing checks");
    await user.sees("All alive");
  });
});
