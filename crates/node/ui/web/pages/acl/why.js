/**
 * Answers whether a token may do something, as `consul acl why` does.
 *
 * @typedef {{ Rule: string, Source: string }[]} Rules
 * @typedef {{ Allowed: boolean, Reason: string, WouldDeny: Rules, Overridden: Rules, OtherDatacenters: Rules,
 *   Conflicts: Rules, ProposedPolicy: string | null }} Verdict
 */

import { codeBlock, field, notice, properties } from "../../components/controls.js";
import { badge } from "../../components/status.js";
import { messageOf } from "../../lib/api.js";
import { h } from "../../lib/dom.js";

const NAMED = ["key", "service", "node", "session", "agent", "event", "query"];
const RESOURCES = [...NAMED, "keyring", "operator", "acl"];

/** @param {import("../../lib/page.js").Page} page @returns {(version: unknown) => import("../../lib/dom.js").Child} */
export function openWhy(page) {
  const form = { access: "read", resource: "key", name: "" };
  /** The answer or the error, and what it was for. @type {{ question: string, verdict: Verdict | string } | undefined} */
  let last;
  return (version) => {
    const accesses = ["read", "write", ...(form.resource === "key" ? ["list", "write-prefix"] : [])];
    if (!accesses.includes(form.access)) form.access = "read";
    const question = JSON.stringify([form, version]);
    /** @type {import("../../lib/dom.js").Handler} */
    const onsubmit = async (event) => {
      event.preventDefault();
      last = { question, verdict: await page.get(`internal/acl/why/${page.route.name}`, form).catch(messageOf) };
    };
    return [
      h("h2", null, "May it…?"),
      h(
        "form",
        { class: "toolbar", onsubmit },
        field("Access", form, "access", { options: accesses }),
        field("Resource", form, "resource", { options: RESOURCES }),
        NAMED.includes(form.resource) && field("Named", form, "name"),
        h("button", null, "Explain"),
      ),
      h("div", { role: "status" }, last?.question === question && answer(last.verdict)),
    ];
  };
}

/** @param {Verdict | string} verdict */
function answer(verdict) {
  if (typeof verdict === "string") return notice("warning", verdict);
  const list = (/** @type {Rules} */ rules) =>
    rules.length > 0 && rules.map(({ Rule, Source }) => h("div", null, h("code", null, Rule), ` in ${Source}`));
  return properties({
    Answer: verdict.Allowed ? badge("passing", "Allowed") : badge("critical", "Denied"),
    Reason: verdict.Reason,
    "Would deny if enforced": list(verdict.WouldDeny),
    Overridden: list(verdict.Overridden),
    "Only in other datacenters": list(verdict.OtherDatacenters),
    "Remove first, since deny wins": list(verdict.Conflicts),
    "A policy that allows it": verdict.ProposedPolicy && codeBlock(verdict.ProposedPolicy),
  });
}
