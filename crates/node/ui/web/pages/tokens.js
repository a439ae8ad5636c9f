/**
 * Tokens: the list, and one token with its privileges or legacy rules.
 *
 * @import { AclObject } from "../lib/acl.js"
 * @import { Page } from "../lib/page.js"
 * @typedef {{ Rule: string, Source: string }[]} Rules
 * @typedef {{ Allowed: boolean, Reason: string, WouldDeny: Rules, Overridden: Rules, OtherDatacenters: Rules,
 *   Conflicts: Rules, ProposedPolicy: string | null }} Verdict
 */

import {
  actions,
  button,
  checkbox,
  codeBlock,
  copy,
  field,
  heading,
  notice,
  properties,
} from "../components/controls.js";
import { openForm } from "../components/dialog.js";
import { badge } from "../components/status.js";
import { readSelf, tokenName } from "../lib/acl.js";
import { currentToken, lacks, messageOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { abridge, apiDuration, duration } from "../lib/format.js";
import { loadTokenName, setToken } from "../lib/identity.js";
import { navigate } from "../lib/router.js";
import {
  aclButton,
  deleteButton,
  editButton,
  idOf,
  isBuiltIn,
  openEditor,
  openList,
  openObject,
  rulesView,
} from "./acl/objects.js";
import { privilegeEditor, privilegeNames, privilegeProperties } from "./acl/privileges.js";

const NAMED = ["key", "service", "node", "session", "agent", "event", "query"];
const RESOURCES = [...NAMED, "keyring", "operator", "acl"];
const EXAMPLE_RULES = 'key "app/" { policy = "write" }\nservice "" { policy = "read" }';
const STANDARD = "standard";
const TYPES = [STANDARD, "legacy client", "legacy management"];
/** The secret for callers that may only read ACLs. */
const HIDDEN = "<hidden>";

/** @param {AclObject} token */
const typeOf = ({ Type }) => (Type ? `legacy ${Type}` : STANDARD);

/** @param {AclObject} token */
const expiry = ({ ExpirationTime: time }) =>
  time && h("time", { title: time }, `in ${duration(Date.parse(time) - Date.now())}`);

/** @type {import("./acl/objects.js").Kind} */
const TOKEN = {
  one: "token",
  many: "tokens",
  title: "Tokens",
  columns: [
    { title: "Grants", slot: "detail", cell: (row) => (row.Type ? typeOf(row) : abridge(privilegeNames(row))) },
    { title: "Expires", width: "14%", slot: "aside", cell: expiry },
    { title: "Accessor", width: "32%", cell: (row) => h("code", "quiet", row.AccessorID) },
  ],
  edit,
};

/** @param {Page} page */
export function open(page) {
  if (!page.route.name) return openList(page, TOKEN);
  let isRevealed = false;
  const why = openWhy(page);
  /** @param {AclObject} token */
  const secret = ({ SecretID = "" }) =>
    SecretID === HIDDEN
      ? h("span", "quiet", lacks("write", "acl"))
      : actions(
          h("code", null, isRevealed ? SecretID : "•".repeat(12)),
          button(isRevealed ? "Hide" : "Show", () => (isRevealed = !isRevealed), { key: "reveal" }),
          button("Copy secret", () => copy(SecretID, "the secret")),
        );
  return openObject(page, TOKEN, (token, title) => [
    heading(title, token.SecretID === currentToken() && "In use", tokenActions(page, token)),
    properties({
      Type: typeOf(token),
      Accessor: h("code", null, token.AccessorID),
      Secret: secret(token),
      "Valid in": token.Local ? page.dc : "All datacenters",
      Expires: expiry(token),
      ...privilegeProperties(page, token),
      Permissions: !token.Rules && !privilegeNames(token).length && "Only the default policy applies.",
    }),
    rulesView(token),
    why(token.ModifyIndex),
  ]);
}

/** The servers refuse to delete the token of the request. @param {Page} page @param {AclObject} token */
function tokenActions(page, token) {
  const name = tokenName(token);
  const isInUse = token.SecretID === currentToken();
  const use = () =>
    openForm({
      title: `Sign in as ${name}?`,
      submit: "Use token",
      body: () => h("p", null, "This replaces the token in use. You need its secret to switch back."),
      action() {
        navigate(page.href("overview"));
        setToken(token.SecretID ?? "");
      },
    });
  const duplicate = () =>
    edit(page, { ...token, AccessorID: undefined, SecretID: undefined, Description: `Copy of ${name}` });
  return [
    editButton(page, TOKEN, token),
    aclButton(page, "Duplicate…", duplicate),
    !isInUse && token.SecretID !== HIDDEN && button("Use…", use),
    !isInUse && !isBuiltIn(token) && deleteButton(page, TOKEN, token, `Every client that uses ${name} loses access.`),
  ];
}

/** @param {Page} page @param {AclObject} token */
async function edit(page, token) {
  const { Description = "", Rules = "", Local = false, ExpirationTime } = token;
  const form = { Description, Rules, Local, Type: typeOf(token), ttl: "" };
  const isNew = !idOf(token);
  const privileges = await privilegeEditor(page, token, true);
  const body = () => [
    h(
      "div",
      "pair",
      field("Name", form, "Description"),
      (isNew || token.Type) && field("Type", form, "Type", { options: TYPES }),
    ),
    form.Type === "legacy client" && field("Rules", form, "Rules", { rows: 10, placeholder: EXAMPLE_RULES }),
    form.Type === STANDARD && [
      !isNew && Rules && notice("warning", "These privileges replace the token's legacy rules for good."),
      privileges.view(),
      isNew && [
        field("Expires after", form, "ttl", {
          placeholder: ExpirationTime ? "As the source token" : "Never, or 12h, 7d",
        }),
        checkbox(`Valid only in ${page.dc}`, form.Local, (isOn) => (form.Local = isOn)),
      ],
    ],
  ];
  openEditor(page, TOKEN, token, body, async (put) => {
    if (form.Type !== STANDARD) return saveLegacy(page, token.SecretID, form).finally(loadTokenName);
    if (!isNew && Rules && !privilegeNames(privileges.value()).length) {
      throw new Error("Choose a policy, role or identity to replace the rules.");
    }
    const lifetime = form.ttl ? { ExpirationTTL: apiDuration(form.ttl), ExpirationTime: null } : {};
    return put({ ...form, ttl: undefined, Type: "", Rules: "", ...privileges.value(), ...lifetime }).finally(
      loadTokenName,
    );
  });
}

/** @param {Page} page @param {string | undefined} secret none for a new token @param {AclObject} form */
async function saveLegacy(page, secret, { Description, Type, Rules }) {
  const body = JSON.stringify({ ID: secret, Name: Description, Type: Type?.replace("legacy ", ""), Rules });
  const { ID } = await page.write(secret ? "acl/update" : "acl/create", { body });
  // The token exists now, so a failed lookup must not make the user create it again.
  return readSelf(ID).catch(() => ({}));
}

/** Answers whether a token may do something, as `consul acl why` does. @param {Page} page @returns {(version: unknown) => import("../lib/dom.js").Child} */
function openWhy(page) {
  const form = { access: "read", resource: "key", name: "" };
  /** The answer or the error, and what it was for. @type {{ question: string, verdict: Verdict | string } | undefined} */
  let last;
  return (version) => {
    const accesses = ["read", "write", ...(form.resource === "key" ? ["list", "write-prefix"] : [])];
    if (!accesses.includes(form.access)) form.access = "read";
    const question = JSON.stringify([form, version]);
    /** @type {import("../lib/dom.js").Handler} */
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
