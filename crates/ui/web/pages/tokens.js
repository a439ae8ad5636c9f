/**
 * Tokens: the list, and one token with its rules.
 *
 * @import { Token, TokenSummary } from "../lib/acl.js"
 * @import { Page } from "../lib/page.js"
 */

import {
  actions,
  button,
  codeBlock,
  copy,
  crumb,
  field,
  heading,
  noMatches,
  notFound,
  properties,
  searchBox,
  writeButton,
} from "../components/controls.js";
import { confirmAction, openForm } from "../components/dialog.js";
import { table } from "../components/table.js";
import { toast } from "../components/toast.js";
import { deleteToken, isAnonymous, readToken, saveToken, tokenName, watchTokens } from "../lib/acl.js";
import { currentToken } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { matcher, plural } from "../lib/format.js";
import { loadTokenName, setToken } from "../lib/identity.js";
import { navigate } from "../lib/router.js";

const EXAMPLE_RULES = 'key "app/" { policy = "write" }\nservice "" { policy = "read" }';

/** @param {Page} page */
export const open = (page) => (page.route.name ? openToken(page) : openList(page));

/** @param {Page} page */
function openList(page) {
  /** @type {TokenSummary[]} */
  let all = [];
  watchTokens(page, (tokens) => (all = tokens.sort((a, b) => tokenName(a).localeCompare(tokenName(b)))));
  /** @type {import("../components/table.js").Column<TokenSummary>[]} */
  const columns = [
    { title: "Name", slot: "name", cell: (row) => page.rowLink("tokens", row.AccessorID, tokenName(row)) },
    { title: "Type", width: "20%", slot: "aside", cell: (row) => row.Type },
    { title: "Accessor", slot: "detail", cell: (row) => h("code", "quiet", row.AccessorID) },
  ];
  return () => {
    const matches = matcher(page.route.query.filter);
    const rows = all.filter((token) => matches(`${tokenName(token)} ${token.Type} ${token.AccessorID}`.toLowerCase()));
    return [
      heading(
        "Tokens",
        plural(all.length, "token"),
        writeButton(page, "New token", () => edit(page, {}), { class: "primary" }),
      ),
      h("div", "toolbar", searchBox(page, "Search by name or accessor")),
      rows.length ? table({ label: "Tokens", rows, columns, key: (row) => row.AccessorID }) : noMatches(page, "tokens"),
    ];
  };
}

/** @param {Page} page */
function openToken(page) {
  const accessor = page.route.name;
  /** @type {Token | null} */
  let token = null;
  let isRevealed = false;
  watchTokens(page, async (tokens) => {
    token = tokens.some(({ AccessorID }) => AccessorID === accessor) ? await readToken(page, accessor) : null;
  });
  return () => {
    const parent = crumb("Tokens", page.href("tokens"));
    if (!token) return [heading([parent, "Token"]), notFound("All tokens", page.href("tokens"))];
    const { SecretID, Rules, Type } = token;
    return [
      heading([parent, tokenName(token)], SecretID === currentToken() && "In use", tokenActions(page, token)),
      properties({
        Type,
        Accessor: h("code", null, accessor),
        Secret: actions(
          h("code", null, isRevealed ? SecretID : "•".repeat(12)),
          button(isRevealed ? "Hide" : "Show", () => (isRevealed = !isRevealed), { key: "reveal" }),
          button("Copy secret", () => copy(SecretID, "the secret")),
        ),
      }),
      h("h2", null, "Rules"),
      Rules
        ? h("div", "stack", codeBlock(Rules), actions(button("Copy rules", () => copy(Rules, "the rules"))))
        : h(
            "p",
            "quiet",
            Type === "management" ? "A management token has all permissions." : "No rules. The default policy applies.",
          ),
    ];
  };
}

/** @param {Page} page @param {Token} token */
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
        setToken(token.SecretID);
      },
    });
  const remove = () =>
    confirmAction(
      "Delete token",
      `Every client that uses ${name} loses access${isInUse ? ", including you" : ""}. This can't be undone.`,
      async () => {
        await deleteToken(page, token.AccessorID);
        navigate(page.href("tokens"));
        if (isInUse) setToken("");
        toast(`Deleted ${name}`);
      },
    );
  return [
    writeButton(page, "Edit", () => edit(page, token), { class: "primary", hint: "e" }),
    writeButton(page, "Duplicate…", () =>
      edit(page, { Description: `Copy of ${name}`, Type: token.Type, Rules: token.Rules }),
    ),
    !isInUse && button("Use…", use),
    !isAnonymous(token) && writeButton(page, "Delete…", remove, { class: "danger" }),
  ];
}

/** @param {Page} page @param {Partial<Token>} token */
function edit(page, token) {
  const form = { Description: token.Description ?? "", Type: token.Type ?? "client", Rules: token.Rules ?? "" };
  openForm({
    title: token.AccessorID ? "Edit token" : "New token",
    submit: "Save token",
    body: () => [
      field("Name", form, "Description"),
      field("Type", form, "Type", { options: ["client", "management"] }),
      form.Type === "client" && field("Rules", form, "Rules", { rows: 10, placeholder: EXAMPLE_RULES }),
    ],
    async action() {
      if (token.AccessorID && (await readToken(page, token.AccessorID))?.ModifyIndex !== token.ModifyIndex) {
        throw new Error("This token was changed while you were editing. Copy your rules, and open the editor again.");
      }
      const accessor = await saveToken(page, { ...token, ...form });
      if (!token.AccessorID) navigate(page.href("tokens", accessor));
      loadTokenName();
      toast("Saved the token");
    },
  });
}
