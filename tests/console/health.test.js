/** The console shows nothing as good that it doesn't know to be. The tests mostly wait for the servers, so they overlap. */

import assert from "node:assert/strict";
import { Resolver } from "node:dns/promises";
import { readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, test } from "node:test";
import { ACL_SETTINGS, Agent, until } from "./support/agent.js";
import { register, semaphore } from "./support/seed.js";
import { visit } from "./support/user.js";

describe("health", { concurrency: 3 }, () => {
  test("answers from copies are named while no server answers", async (t) => {
    const server = await Agent.start();
    const client = await server.addClient("c1");
    await register(server, { Service: "db" });
    const resolver = new Resolver({ timeout: 10_000 });
    resolver.setServers([`${client.host}:${client.ports.dns}`]);
    await until(() => resolver.resolve4("db.service.consul"));
    const read = () => client.request("GET", "health/service/db?stale", undefined, "");
    await read();
    await server.kill();
    await Promise.all([until(() => resolver.resolve4("db.service.consul")), read()]);
    const user = await visit(t, client);
    await user.sees("this agent's DNS answers are stale", "this agent's HTTP answers are stale");
    await user.sees("No server answers", "Applications get only this agent's copies");
    assert.doesNotMatch(await user.text("main"), /rpc error|Unexpected response/);
  });

  test("a stopped server isn't alive to a token that reads only the operator's data", async (t) => {
    const agent = await Agent.start(ACL_SETTINGS);
    const settings = { ...ACL_SETTINGS, bootstrap: false, start_join: [`${agent.host}:${agent.ports.serf_lan}`] };
    const others = await Promise.all(["s2", "s3"].map((node_name) => Agent.start({ ...settings, node_name })));
    const { SecretID } = await agent.createToken("operator", 'operator = "read"');
    const user = await visit(t, agent, "dc1/servers");
    await user.signIn(SecretID);
    await user.sees("3 of 3 servers, can lose 1");
    await others[1].kill();
    await user.sees("2 of 3 servers, can lose none");
    assert.match(await user.text("tr:has-text('s3')"), /^(failed|unhealthy) s3/);
    await user.click("Overview");
    await user.sees("2 of 3 servers", "not healthy: s3", "unchecked");
    assert.doesNotMatch(await user.text("main"), /All alive|No problems/);

    // Only gossip is left to ask, whose members this token may not read.
    await user.page.route(/autopilot\/state/, (route) => route.fulfill({ status: 500, body: "No cluster leader" }));
    await user.click("Servers");
    await user.sees("3 servers, state of 3 unknown");
  });

  test("the overview says what consul status says, without a backup and after a server has left", async (t) => {
    const agent = await Agent.start({ backup: { allow: [tmpdir()] } });
    const [, third] = await Promise.all([agent.addServer("s2"), agent.addServer("s3")]);
    const user = await visit(t, agent);
    await user.sees("none; start one with `consul snapshot configure`", "3 of 3 servers");
    assert.notEqual(await user.text("h1"), "No problems");
    await third.shell("consul leave");
    await user.sees("0 more of 2 voters may fail");
    assert.equal(await user.text("h1"), "Problems");
    await until(async () => {
      await agent.shell("consul status -format=json > status.json");
      /** @type {{ Problems: { Message: string }[] }} */
      const { Problems } = JSON.parse(readFileSync(join(agent.folder, "status.json"), "utf8"));
      const shown = await user.page.locator(".doctor b").allInnerTexts();
      return String(shown.map((line) => line.replace(/^.*?: /, ""))) === String(Problems.map((it) => it.Message));
    });

    await user.page.route(/ui\/status/, (route) => route.fulfill({ status: 500, body: "broken" }));
    await user.click("Nodes", "Overview");
    await user.sees("Unknown: broken");
    assert.notEqual(await user.text("h1"), "No problems");
  });

  test("a service hasn't recovered on a node while another instance fails there", async (t) => {
    const agent = await Agent.start();
    for (const Status of ["passing", "critical"])
      for (const ID of ["web-1", "web-2"]) await register(agent, { Service: "web", ID, Status });
    const user = await visit(t, agent);
    await user.sees("became critical");
    await register(agent, { Service: "web", ID: "web-1" });
    await user.sees("is still critical", /^web-2 on external$/);
    assert.doesNotMatch(await user.text(".timeline"), /recovered/);
    await register(agent, { Service: "web", ID: "web-2" });
    await user.sees("recovered");
  });

  test("an output has its age on every page, since agents hold a new one back", async (t) => {
    const agent = await Agent.start();
    await agent.put("agent/service/register", { Name: "disk", Check: { TTL: "1h" } });
    await agent.put("agent/check/warn/service:disk?note=first");
    await until(async () => (await agent.get("health/state/warning")).length);
    await agent.put("agent/check/warn/service:disk?note=held-back");
    const user = await visit(t, agent);
    for (const path of ["overview", "services", "nodes", "nodes/s1", "services/disk"]) {
      await user.open(`dc1/${path}`);
      await user.sees("first", /^(Output from )?(\d+ \w+ ago|before \d\d:\d\d)$/);
    }
    await register(agent, { Service: "api", Status: "warning", Output: "slow" });
    for (const path of ["overview", "services", "services/api", "nodes/external"]) {
      await user.open(`dc1/${path}`);
      await user.sees(/^(slow|seen on )/);
      await register(agent, { Service: "api", Status: "warning", Output: `seen on ${path}` });
      await user.sees(`seen on ${path}`);
    }
  });

  test("a semaphore's waiter is no holder", async (t) => {
    const agent = await Agent.start();
    const { sessions, grant } = await semaphore(agent, "jobs/", ["first", "second"]);
    await grant(sessions[0]);
    const user = await visit(t, agent, "dc1/locks");
    for (const path of ["nodes/s1", "kv?key=jobs/", "locks"]) {
      await user.open(`dc1/${path}`);
      await user.sees("holds a slot", "waiting");
      assert.equal((await user.text("main")).match(/holds a slot|\blocked\b/g)?.length, 1, path);
    }
    assert.match(await user.text("tr:has-text('second')"), /waiting: jobs\//);
    await user.click("second", `jobs/${sessions[1]}`);
    await user.sees("Waiting for a slot of this semaphore: second");
    await grant(sessions[1]);
    await user.sees("A slot of this semaphore is held by second");
  });
});
