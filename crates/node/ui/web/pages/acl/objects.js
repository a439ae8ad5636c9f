/**
 * What the pages of tokens, policies, roles and auth methods share: the list, the page of one object, saving and deleting.
 *
 * @import { AclObject } from "../../lib/acl.js"
 * @import { Attributes, Child, View } from "../../lib/dom.js"
 * @import { Page } from "../../lib/page.js"
 * @typedef {{ one: string, many: string, title: string, columns: import("../../components/table.js").Column<AclObject>[],
 *   edit: (page: Page, object: AclObject) => unknown, isNamed?: boolean, isNested?: boolean }} Kind
 */

import {
  actions,
  button,
  codeBlock,
  copy,
  crumb,
  emptyState,
  heading,
  noMatches,
  notFound,
  searchBox,
  writeButton,
} from "../../components/controls.js";
import { confirmAction, openForm } from "../../components/dialog.js";
import { table } from "../../components/table.js";
import { toast } from "../../components/toast.js";
import { tokenName } from "../../lib/acl.js";
import { segment } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { matcher, plural } from "../../lib/format.js";
import { requires } from "../../lib/permissions.js";
import { navigate } from "../../lib/router.js";
import { openUndo } from "../history/revert.js";
import { HistoryTab } from "../history/tab.js";
import { privilegeNames } from "./privileges.js";

/** Returns the name of a kind in a sentence. @param {string} name */
const words = (name) => name.replace("-", " ");

/** The parameters of a list without secrets. */
const REDACTED = { redact: "" };

/** @param {AclObject} object */
export const idOf = (object) => object.AccessorID ?? object.ID ?? object.Name ?? "";

/** @param {AclObject} object */
const nameOf = (object) => object.Name ?? tokenName(object);

/** @param {AclObject} object */
export const isBuiltIn = (object) => /^[0-]{35}[12]$/.test(idOf(object));

/** @param {Kind} kind @param {string} id empty for a new object */
const pathOf = (kind, id) => `acl/${kind.one}${id && `/${segment(id)}`}`;

/** A button that needs `acl = "write"`. @param {Page} page @param {string} label @param {() => unknown} action @param {Attributes} [attributes] */
export const aclButton = (page, label, action, attributes) =>
  writeButton(page, label, action, { ...attributes, ...requires(page, "acl") });

/** @param {Page} page @param {Kind} kind @returns {View} */
export function openList(page, { one, many, title, columns: own, edit }) {
  /** @type {AclObject[]} */
  let all = [];
  const receive = (/** @type {AclObject[]} */ list) => (all = list.sort((a, b) => nameOf(a).localeCompare(nameOf(b))));
  page.watch(`acl/${many}`, receive, () => REDACTED);
  /** @type {Kind["columns"]} */
  const columns = [{ title: "Name", slot: "name", cell: (row) => page.rowLink(many, idOf(row), nameOf(row)) }, ...own];
  return () => {
    const matches = matcher(page.route.query.filter);
    const rows = all.filter((it) =>
      matches([it.Name, it.Description, it.Type, idOf(it), privilegeNames(it)].join(" ").toLowerCase()),
    );
    return [
      heading(
        title,
        plural(all.length, words(one), words(many)),
        aclButton(page, `New ${words(one)}`, () => edit(page, {}), { class: "primary" }),
      ),
      all.length
        ? [
            h("div", "toolbar", searchBox(page, `Search ${words(many)}`)),
            rows.length ? table({ label: title, rows, columns, key: idOf }) : noMatches(page, words(many)),
          ]
        : emptyState(`No ${words(many)} yet`, `Choose New ${words(one)} to create one.`),
    ];
  };
}

/**
 * Opens the object in the address. `view` returns its heading, then what the tab Details shows.
 * @param {Page} page @param {Kind} kind @param {(object: AclObject, title: Child) => Child[]} view @returns {View}
 */
export function openObject(page, kind, view) {
  /** @type {AclObject | null} */
  let object = null;
  const { name } = page.route;
  /** @type {HistoryTab} */
  const history = new HistoryTab(page, ({ Index }) =>
    aclButton(page, "Revert…", () => openUndo(page, Index, history.feed.names, "Revert")),
  );
  const receive = (/** @type {AclObject | null} */ found) => {
    object = found;
    history.feed.check();
  };
  if (kind.isNamed || /^[\da-f-]{36}$/i.test(name)) page.watch(pathOf(kind, name), receive);
  else page.isLoaded = true;
  return () => {
    const list = page.href(kind.many);
    const title = [crumb(kind.title, list), object ? nameOf(object) : history.feed.names.get(name) || name];
    const [top, ...details] = object
      ? view(object, title)
      : [heading(title), notFound(`All ${words(kind.many)}`, list)];
    return [top, history.links("Details"), history.view({ kind: kind.one, name }) ?? details];
  };
}

/** @param {Page} page @param {Kind} kind @param {AclObject} object */
export const editButton = (page, kind, object) =>
  aclButton(page, "Edit", () => kind.edit(page, object), { class: "primary", hint: "e" });

/** @param {Page} page @param {Kind} kind @param {AclObject} object @param {string} consequence */
export function deleteButton(page, kind, object, consequence) {
  const action = async () => {
    await page.write(pathOf(kind, idOf(object)), { method: "DELETE" });
    if (!kind.isNested) navigate(page.href(kind.many));
    toast(`Deleted ${kind.isNested ? `the ${words(kind.one)}` : nameOf(object)}`);
  };
  const ask = () =>
    confirmAction(`Delete ${words(kind.one)}`, `${consequence} Only history, if it is enabled, can undo this.`, action);
  return aclButton(page, "Delete…", ask, { class: "danger" });
}

/**
 * Opens the form for a new or existing object. `save` returns the written object; `put` writes it with changed fields.
 * @param {Page} page @param {Kind} kind @param {AclObject} object @param {View} body
 * @param {(put: (fields: object) => Promise<AclObject>) => Promise<AclObject>} save
 */
export function openEditor(page, kind, object, body, save) {
  const id = idOf(object);
  const path = pathOf(kind, id);
  openForm({
    title: `${id ? "Edit" : "New"} ${words(kind.one)}`,
    submit: `Save ${words(kind.one)}`,
    body,
    async action() {
      // The API has no check-and-set. This catches all but simultaneous edits.
      if (id && (await page.get(path, { stale: undefined }))?.ModifyIndex !== object.ModifyIndex) {
        throw new Error(
          `This ${words(kind.one)} was changed while you were editing. Copy your text, and open the editor again.`,
        );
      }
      const saved = await save((fields) => page.write(path, { body: JSON.stringify({ ...object, ...fields }) }));
      if (!id && !kind.isNested) navigate(page.href(kind.many, idOf(saved)));
      toast(`Saved the ${words(kind.one)}`);
    },
  });
}

/** @param {AclObject} object */
export const rulesView = ({ Rules }) =>
  Rules && [
    h("h2", null, "Rules"),
    h("div", "stack", codeBlock(Rules), actions(button("Copy rules", () => copy(Rules, "the rules")))),
  ];

/**
 * Returns a view of the objects that link the policy or role in the address.
 * @param {Page} page @param {Kind} kind @param {"tokens" | "roles"} section @returns {View}
 */
export function linkedBy(page, kind, section) {
  /** @type {AclObject[] | null} */
  let users = null;
  page.poll(async () => {
    users = await page.get(`acl/${section}`, { ...REDACTED, [kind.one]: page.route.name }).catch(() => null);
  });
  /** @type {Kind["columns"]} */
  const columns = [{ title: "Name", slot: "name", cell: (row) => page.rowLink(section, idOf(row), nameOf(row)) }];
  return () =>
    users && [
      h("h2", null, `Linked by ${plural(users.length, section.slice(0, -1))}`),
      users.length > 0 && table({ label: `Linking ${section}`, rows: users, columns, key: idOf }),
    ];
}
