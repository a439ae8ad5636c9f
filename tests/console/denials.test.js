/** What a token may not do or see is explained by the right that it lacks. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { ACL_SETTINGS, Agent } from "./support/agent.js";
import { lock, seedShop } from "./support/seed.js";
import { visit } from "./support/user.js";

const agent = await Agent.start(ACL_SETTINGS);
await seedShop(agent);
await agent.put("event/fire/deploy");
const RULES =
  'key_prefix "app/web/" { policy = "read" } node "s1" { policy = "read" } query "nearest-web" { policy = "read" }';

/** @param {import("node:test").TestContext} t @param {string} name */
async function signIn(t, name) {
  const token = await agent.createToken(name, RULES);
  const user = await visit(t, agent, "dc1/kv");
  await user.signIn(token.SecretID);
  await user.sees(name);
  return { user, token };
}

test("a page doesn't take what is hidden for absent, and names the missing right", async (t) => {
  const [[session], [query]] = [await agent.get("session/list"), await agent.get("query")];
  const { user } = await signIn(t, "viewer");
  for (const [path, expected] of [
    ["kv?key=greeting", 'Your token lacks read access to the key "greeting".'],
    ["kv?key=deploy/", "Your token can read no key in this folder"],
    ["kv?key=app/web/theme", 'Your token lacks write access to the key "app/web/theme".'],
    ["kv?key=app/web/&at=-0s", 'Permission denied Your token lacks write access to some keys in "app/web/".'],
    ["services/web", "Your token can read no instance of this service"],
    ["nodes/db-1", "Your token can read no node with this name"],
    ["locks", "Your token lacks read access to some sessions or keys."],
    [`locks/${session.ID}`, "Your token can read no session with this id"],
    [`queries/${query.ID}`, "Your token can read no instance of this query's service"],
    ["history", "Changes that your token may not read are hidden. It lacks read access to some keys, services, nodes"],
    ["overview", "backup: Permission denied. Your token lacks read access to operator data"],
    ["servers", 'Your token lacks read access to operator data (operator = "read").'],
    ["servers/log", 'Events Permission denied Your token lacks read access to the agent "s1".'],
    ["servers/events", "Your token can read no recent event"],
    ["backup", 'Your token lacks write access to tokens and policies (acl = "write").'],
    ["tokens", 'Your token lacks read access to tokens and policies (acl = "read").'],
  ]) {
    await user.go(`dc1/${path}`);
    await user.sees(new RegExp(expected.replace(/[().]/g, "\\$&").replaceAll(" ", " ?")));
    assert.doesNotMatch(
      await user.text("main"),
      /Not found|No sessions|No instances|no healthy|requires|Unexpected|rpc error/,
      path,
    );
  }
});

test("a refused action names the missing right, or the deleted token", async (t) => {
  const { user, token } = await signIn(t, "actor");
  await user.click("New key");
  await user.type("mine\n");
  await user.sees('Permission denied. Your token lacks write access to the key "mine".');
  await user.click("Cancel", "Servers", "Events", "Fire event…");
  await user.type("restart\n");
  await user.sees('Your token lacks write access to the event "restart".');
  await user.click("Cancel", "Nodes", "s1", "Maintenance…");
  await user.sees('which agent serves it. Permission denied. Your token lacks read access to the agent "s1".');
  await user.click("Close", "History", user.record("key"), "Undo…");
  await user.sees("Your token lacks write access to all objects of index");
  await user.click("Cancel");
  await user.press("Control+k");
  await user.type("Save a snapshot\n");
  await user.sees('Your token lacks write access to tokens and policies (acl = "write").');
  await user.click("Close", "Key/Value", "New key");
  await agent.request("DELETE", `acl/token/${token.AccessorID}`);
  await user.type("mine\n");
  await user.page.locator("dialog").getByText("The servers don't know this token").waitFor();
});

test("an open page notices the end of a session, and of its token, long before a blocking query ends", async (t) => {
  const { SecretID, AccessorID } = await agent.put("acl/token", { Policies: [{ Name: "builtin/global-read-only" }] });
  await lock(agent, "brief", "short-lived");
  const user = await visit(t, agent, "dc1/nodes/s1");
  await user.signIn(SecretID);
  await user.sees("short-lived");
  const timeout = 20_000;
  await agent.put(`session/destroy/${(await agent.get("kv/brief"))[0].Session}`);
  await user.page.getByText("short-lived").waitFor({ state: "detached", timeout });
  await agent.request("DELETE", `acl/token/${AccessorID}`);
  await user.page.getByRole("heading", { name: "Invalid token" }).waitFor({ timeout });
  assert.equal(await user.text(".live"), "Disconnected");
});
