/** How full the cluster is, on the overview. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Agent } from "./support/agent.js";
import { visit } from "./support/user.js";

test("the overview says how full the cluster is, and leads to the largest folders", async (t) => {
  const agent = await Agent.start({ limits: { max_state_bytes: 4 << 20 } });
  await agent.setKeys({ "<b>small/a": "x" });
  const user = await visit(t, agent);
  const count = (/** @type {string} */ path) => user.requests.filter((url) => url.includes(path)).length;
  await user.sees(/^\d % used: 0\.\d MiB of the 4\.0 MiB that the setting of \S+ allows$/);
  assert.equal(count("kv-usage"), 0);
  await user.click("Show the largest folders");
  await user.sees("<b>small/", "1 key, 0.0 MiB");

  // Small steps end between the warning and the first refusal.
  for (let at = 0; (await agent.get("operator/capacity")).State === "ok"; at++) {
    await agent.setKeys({ [`flood/${at}`]: "x".repeat(60_000) });
  }
  await user.open("");
  await user.sees(/^7\d % used/, /^capacity: the state takes .* Largest folders: "flood\/"/, "consul kv usage");
  await user.page.waitForResponse((response) => response.url().includes("operator/capacity"));
  assert.equal(count("kv-usage"), 2);
  await user.click("flood/");
  assert.match(user.page.url(), /kv\?key=flood(\/|%2F)$/);
});
