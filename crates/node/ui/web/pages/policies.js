/** Policies: the list, and one policy with its rules and what links it. */

import { checkbox, field, heading, notice, properties } from "../components/controls.js";
import { h } from "../lib/dom.js";
import {
  deleteButton,
  editButton,
  isBuiltIn,
  linkedBy,
  openEditor,
  openList,
  openObject,
  rulesView,
} from "./acl/objects.js";

const EXAMPLE_RULES = 'key_prefix "app/" { policy = "write" }\nservice "web" { policy = "read" }';

/** @param {import("../lib/acl.js").AclObject} policy */
const scope = (policy) => policy.Datacenters?.join(", ") ?? "All";

/** @param {import("../lib/acl.js").AclObject} policy */
const summary = (policy) => [policy.Enforce === false && h("strong", null, "Not enforced. "), policy.Description];

/** @type {import("./acl/objects.js").Kind} */
const POLICY = {
  one: "policy",
  many: "policies",
  title: "Policies",
  columns: [
    { title: "Datacenters", width: "20%", slot: "aside", cell: scope },
    { title: "Description", width: "50%", slot: "detail", cell: summary },
  ],
  edit(page, policy) {
    const { Name = "", Description = "", Rules = "", Datacenters = [], Enforce = true } = policy;
    const form = { Name, Description, Rules, Enforce, Datacenters: Datacenters.join(", ") };
    const body = () => [
      field("Name", form, "Name", { required: true }),
      field("Description", form, "Description"),
      field("Rules", form, "Rules", { rows: 10, placeholder: EXAMPLE_RULES }),
      field("Datacenters", form, "Datacenters", { placeholder: "All" }),
      checkbox("Only log and count what it would deny", !form.Enforce, (isOn) => (form.Enforce = !isOn)),
    ];
    openEditor(page, POLICY, policy, body, (put) => put({ ...form, Datacenters: form.Datacenters.match(/[^\s,]+/g) }));
  },
};

/** @param {import("../lib/page.js").Page} page */
export function open(page) {
  if (!page.route.name) return openList(page, POLICY);
  const [tokens, roles] = [linkedBy(page, POLICY, "tokens"), linkedBy(page, POLICY, "roles")];
  return openObject(page, POLICY, (policy, title) => [
    isBuiltIn(policy)
      ? heading(title, "Built in")
      : heading(
          title,
          null,
          editButton(page, POLICY, policy),
          deleteButton(
            page,
            POLICY,
            policy,
            `Tokens and roles lose the rules of ${policy.Name}, including its denials.`,
          ),
        ),
    policy.Enforce === false &&
      notice("warning", "This policy is not enforced. Its grants apply; its denials are only logged and counted."),
    properties({ ID: h("code", null, policy.ID), Description: policy.Description, Datacenters: scope(policy) }),
    rulesView(policy),
    tokens(),
    roles(),
  ]);
}
