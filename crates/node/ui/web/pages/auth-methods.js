/** Auth methods: the list, and one method with its configuration and binding rules. */

import { actions, codeBlock, field, heading, properties } from "../components/controls.js";
import { table } from "../components/table.js";
import { h } from "../lib/dom.js";
import { apiDuration, plural } from "../lib/format.js";
import { aclButton, deleteButton, editButton, idOf, openEditor, openList, openObject } from "./acl/objects.js";

/** @param {object} [config] */
const configText = (config = {}) => JSON.stringify(config, null, 2);

/** @type {import("./acl/objects.js").Kind} */
const METHOD = {
  one: "auth-method",
  many: "auth-methods",
  title: "Auth methods",
  isNamed: true,
  columns: [
    { title: "Type", slot: "detail", cell: (row) => row.Type },
    { title: "Description", cell: (row) => row.Description },
  ],
  edit(page, method) {
    const { Name = "", Type = "jwt", Description = "", MaxTokenTTL = "", TokenLocality = "local" } = method;
    const form = { Name, Type, Description, MaxTokenTTL, TokenLocality, Config: configText(method.Config) };
    const body = () => [
      !method.Name &&
        h(
          "div",
          "pair",
          field("Name", form, "Name", { required: true }),
          field("Type", form, "Type", { options: ["jwt", "kubernetes"] }),
        ),
      field("Description", form, "Description"),
      h(
        "div",
        "pair",
        field("Lifetime of tokens", form, "MaxTokenTTL", { placeholder: "unlimited, or 1m to 24h" }),
        field("Locality of tokens", form, "TokenLocality", { options: ["local", "global"] }),
      ),
      field("Configuration in JSON", form, "Config", { rows: 12 }),
    ];
    openEditor(page, METHOD, method, body, (put) =>
      put({ ...form, MaxTokenTTL: apiDuration(form.MaxTokenTTL) || undefined, Config: JSON.parse(form.Config) }),
    );
  },
};

/** @type {import("./acl/objects.js").Kind} */
const RULE = {
  one: "binding-rule",
  many: "binding-rules",
  title: "Binding rules",
  isNested: true,
  columns: [
    { title: "Grants", slot: "name", cell: (row) => [row.BindType, row.BindName, row.BindVars?.Name].join(" ") },
    { title: "Selector", slot: "detail", cell: (row) => row.Selector || "all logins" },
  ],
  edit(page, rule) {
    const { Description = "", Selector = "", BindType = "service", BindName = "" } = rule;
    const form = { Description, Selector, BindType, BindName, name: rule.BindVars?.Name ?? "" };
    const isTemplate = () => form.BindType === "templated-policy";
    const body = () => [
      field("Selector", form, "Selector", { placeholder: "all logins" }),
      field("Grants", form, "BindType", { options: ["service", "node", "role", "policy", "templated-policy"] }),
      field("Name", form, "BindName", { required: true }),
      isTemplate() && field("Variable name", form, "name"),
      field("Description", form, "Description"),
    ];
    openEditor(page, RULE, rule, body, (put) => {
      const { name, ...fields } = form;
      return put({ ...fields, AuthMethod: page.route.name, BindVars: isTemplate() ? { Name: name } : undefined });
    });
  },
};

/** @param {import("../lib/page.js").Page} page */
export function open(page) {
  if (!page.route.name) return openList(page, METHOD);
  /** @type {import("../lib/acl.js").AclObject[]} */
  let rules = [];
  page.watch(
    "acl/binding-rules",
    (/** @type {typeof rules} */ found) => (rules = found),
    () => ({ authmethod: page.route.name }),
  );
  /** @type {typeof RULE.columns} */
  const columns = [
    ...RULE.columns,
    {
      title: "Actions",
      cell: (rule) =>
        actions(
          aclButton(page, "Edit rule", () => RULE.edit(page, rule)),
          deleteButton(page, RULE, rule, "Later logins no longer get what it grants."),
        ),
    },
  ];
  return openObject(page, METHOD, (method, title) => [
    heading(
      title,
      null,
      editButton(page, METHOD, method),
      deleteButton(page, METHOD, method, `The binding rules and all tokens of ${method.Name} are deleted with it.`),
    ),
    properties({
      Type: method.Type,
      Description: method.Description,
      "Lifetime of tokens": method.MaxTokenTTL ?? "unlimited",
      "Locality of tokens": method.TokenLocality ?? "local",
    }),
    h("h2", null, "Configuration"),
    codeBlock(configText(method.Config)),
    h("h2", null, plural(rules.length, "binding rule")),
    rules.length > 0 && table({ label: RULE.title, rows: rules, columns, key: idOf }),
    actions(aclButton(page, "New binding rule", () => RULE.edit(page, {}))),
  ]);
}
