/** Roles: the list, and one role with what it grants and the tokens that link it. */

import { field, heading, properties } from "../components/controls.js";
import { h } from "../lib/dom.js";
import { abridge } from "../lib/format.js";
import { deleteButton, editButton, linkedBy, openEditor, openList, openObject } from "./acl/objects.js";
import { privilegeEditor, privilegeNames, privilegeProperties } from "./acl/privileges.js";

/** @type {import("./acl/objects.js").Kind} */
const ROLE = {
  one: "role",
  many: "roles",
  title: "Roles",
  columns: [
    { title: "Grants", slot: "detail", cell: (row) => abridge(privilegeNames(row)) },
    { title: "Description", cell: (row) => row.Description },
  ],
  async edit(page, role) {
    const form = { Name: role.Name ?? "", Description: role.Description ?? "" };
    const privileges = await privilegeEditor(page, role, false);
    const body = () => [
      field("Name", form, "Name", { required: true }),
      field("Description", form, "Description"),
      privileges.view(),
    ];
    openEditor(page, ROLE, role, body, (put) => put({ ...form, ...privileges.value() }));
  },
};

/** @param {import("../lib/page.js").Page} page */
export function open(page) {
  if (!page.route.name) return openList(page, ROLE);
  const tokens = linkedBy(page, ROLE, "tokens");
  return openObject(page, ROLE, (role, title) => [
    heading(
      title,
      null,
      editButton(page, ROLE, role),
      deleteButton(page, ROLE, role, `Tokens lose the policies and identities of ${role.Name}.`),
    ),
    properties({ ID: h("code", null, role.ID), Description: role.Description, ...privilegeProperties(page, role) }),
    tokens(),
  ]);
}
