/** `consul ui` in front of an agent that has access control, HTTPS and no console of its own. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { existsSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { ACL_SETTINGS, Agent, DEADLINE_MS, listen, MASTER_TOKEN, until } from "./support/agent.js";
import { launchBrowser } from "./support/browser.js";
import { seedShop } from "./support/seed.js";
import { User } from "./support/user.js";

const agent = new Agent();
await agent.shell("consul tls ca create && consul tls cert create -server && consul tls cert create -cli");
await agent.start({
  ...ACL_SETTINGS,
  ui: false,
  ui_dir: undefined,
  ca_file: "consul-agent-ca.pem",
  cert_file: "dc1-server-consul-0.pem",
  key_file: "dc1-server-consul-0-key.pem",
  verify_incoming_https: true,
});
await seedShop(agent);

test("the link admits one browser, which works with the command's token", async (t) => {
  const browser = await launchBrowser();
  const cookiesElsewhere = new Set();
  const elsewhere = createServer((request, response) => {
    cookiesElsewhere.add(request.headers.cookie);
    response.setHeader("Content-Type", "text/html").end("another program");
  });
  const opener = join(agent.folder, "opener");
  writeFileSync(opener, '#!/bin/sh\nprintf %s "$1" > opened\n', { mode: 0o700 });
  const command = agent.spawnWith({ BROWSER: opener, HOME: agent.folder }, "ui");
  t.after(() => {
    command.kill();
    elsewhere.close();
    return browser.close();
  });
  const link = String((await once(command.stdout, "data"))[0]).trim();
  const opened = () => readFileSync(join(agent.folder, "opened"), "utf8");
  await until(opened);
  assert.equal(statSync(opened()).mode & 0o777, 0o600);

  const user = new User(await browser.newPage(), "");
  user.page.setDefaultTimeout(DEADLINE_MS);
  await user.page.goto(pathToFileURL(opened()).href, { waitUntil: "commit" });
  await user.page.waitForURL(/\/ui\/dc1\/overview/);
  user.url = user.page.url().split("/ui/")[0];
  await user.sees("checkout", (await agent.get("acl/token/self")).Description);
  await until(() => !existsSync(opened()));
  await user.open("dc1/kv?key=app/web/theme");
  await user.edit("summer");
  await user.click("Review changes", "Save");
  await until(async () => (await agent.value("app/web/theme")) === "summer");
  await agent.put("kv/app/web/theme", "autumn");
  await user.sees("autumn");
  await user.click("Backup");
  assert.ok((await user.download("Save snapshot")).bytes.length > 1000);
  assert.ok(!JSON.stringify([user.requests, await user.page.context().storageState()]).includes(MASTER_TOKEN));

  const stranger = await browser.newPage();
  for (const address of [link, `${user.url}/v1/kv/greeting`]) {
    assert.equal((await stranger.goto(address))?.status(), 403);
  }
  // A page on another port of this machine gets no cookie, and can't write even if it knows the address.
  await user.page.goto(`http://127.0.0.1:${await listen(elsewhere, "127.0.0.1")}/`);
  const write = `${user.url}/v1/event/fire/forged`;
  const [refused] = await Promise.all([
    user.page.waitForResponse(write),
    user.page.evaluate((url) => location.assign(url), write),
  ]);
  assert.equal(refused.status(), 403);
  assert.deepEqual([...cookiesElsewhere], [undefined]);
  assert.deepEqual(user.faults, []);

  command.kill("SIGINT");
  assert.deepEqual(await once(command, "exit"), [0, null]);
});

/** Runs the command with more variables, and opens its link. @param {import("node:test").TestContext} t @param {Record<string, string>} variables */
async function openConsole(t, variables) {
  const browser = await launchBrowser();
  const command = agent.spawnWith({ BROWSER: "true", HOME: agent.folder, ...variables }, "ui");
  t.after(() => {
    command.kill();
    return browser.close();
  });
  const link = String((await once(command.stdout, "data"))[0]).trim();
  const user = new User(await browser.newPage(), "");
  user.page.setDefaultTimeout(DEADLINE_MS);
  await user.page.goto(link, { waitUntil: "commit" });
  await user.page.waitForURL(/\/ui\/dc1\/overview/);
  return user;
}

test("a command whose token reads only operator data shows the servers", async (t) => {
  const { SecretID } = await agent.createToken("operators", 'operator = "read"');
  const user = await openConsole(t, { CONSUL_HTTP_TOKEN: SecretID });
  await user.sees("operators", "1 of 1 server");
  await user.click("Services");
  await user.sees("You need another token");
});

test("over TLS, the command presents its certificate, and checks the agent's", async (t) => {
  const variables = {
    CONSUL_HTTP_ADDR: `https://${agent.host}:${agent.ports.https}`,
    CONSUL_CACERT: "consul-agent-ca.pem",
    CONSUL_CLIENT_CERT: "dc1-cli-consul-0.pem",
    CONSUL_CLIENT_KEY: "dc1-cli-consul-0-key.pem",
    CONSUL_TLS_SERVER_NAME: "server.dc1.consul",
  };
  const misnamed = agent.spawnWith({ ...variables, CONSUL_TLS_SERVER_NAME: "server.dc2.consul" }, "ui", "-no-browser");
  assert.deepEqual(await once(misnamed, "close"), [1, null]);
  assert.match(agent.log, /certificate.*server\.dc2\.consul/);

  const user = await openConsole(t, variables);
  await user.click("Key/Value", "greeting");
  await user.edit("over TLS");
  await user.click("Review changes", "Save");
  await user.sees("Saved greeting");
  assert.equal(await agent.value("greeting"), "over TLS");
  await agent.setKeys({ greeting: "and live" });
  await user.sees("and live");
});
