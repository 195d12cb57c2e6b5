// The roles of the built-in users, with their permissions.

import { accessIsOff, conditionsOf, loadAccess, permissionLine } from "../access.js";
import * as api from "../api.js";
import { action } from "../confirm.js";
import { h, patch } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import { card, choice, code, dim, field, heading, live, pager } from "../widgets.js";

/** @import { Permission, Role } from "../model.js" */
/** @import { Context } from "../widgets.js" */

/** @param {Context} context */
export default function roles(context) {
  const buttons = h("div", { class: "actions" });
  /** @returns {unknown} */
  const then = () => region.refresh();
  const remove = (/** @type {Role} */ { id }) =>
    action(context, {
      label: "Delete",
      title: ["Delete the role ", code(id), "?"],
      load: () =>
        Promise.all([
          api.getForChange(api.path`access/roles/${id}`),
          api.get(api.path`access/roles/${id}/usage`),
        ]),
      body: ([, { users }]) =>
        h(
          "p",
          {},
          `It is a role of ${format.count(users, "user")}. They lose its permissions, and the subscriptions that need them. A new role with this id would apply to them again.`,
        ),
      run: (_, { loaded: [{ headers }] }) =>
        api.send("DELETE", api.path`access/roles/${id}`, { headers }).then(() => `Deleted ${id}.`),
      then,
    });
  const region = live(
    context,
    () => loadAccess("roles", { cursor: context.query.get("cursor") }),
    (list) => {
      if (!list) return accessIsOff();
      patch(buttons, editAction(context, null, then));
      return card("Roles", [
        table(
          /** @type {Role[]} */ (list.items),
          (role) => role.id,
          [
            ["Role", (role) => code(role.id)],
            [
              "Permissions",
              (role) =>
                role.permissions.length > 0 ? role.permissions.map(permissionLine) : dim("–"),
              "widest",
            ],
            context.operator && [
              "Actions",
              (role) => [editAction(context, role.id, then), remove(role)],
              "actions",
            ],
          ],
          "There are no roles. A user can publish and subscribe only as its roles allow.",
          { name: "roles", path: "access/roles" },
        ),
        pager("roles", context.query, list.next),
      ]);
    },
    5000,
  );
  return [
    heading("Roles", "The topics that users may publish and subscribe to.", buttons),
    region.element,
  ];
}

/**
 * The fields of one permission. Its further conditions, which only the API and the command line set, are kept.
 * @param {Permission} [permission]
 */
function permissionFields(permission) {
  const conditions = permission && conditionsOf(permission);
  return h(
    "div",
    { class: "fields" },
    field(`Topic filter${conditions ? ` (${conditions})` : ""}`, "topic", {
      value: permission?.topic,
      placeholder: "devices/${{username}}/#",
    }),
    choice(
      "Allows",
      "activity",
      [
        ["ALL", "Publish and subscribe"],
        ["PUBLISH", "Publish"],
        ["SUBSCRIBE", "Subscribe"],
      ],
      permission?.activity,
    ),
  );
}

/**
 * @param {Context} context
 * @param {string | null} existing The role's id. `null` adds one.
 * @param {() => unknown} then
 */
function editAction(context, existing, then) {
  /** @type {() => Promise<{value: Role | null, headers: Record<string, string>}>} */
  const load = async () =>
    existing === null
      ? { value: null, headers: api.IF_NEW }
      : api.getForChange(api.path`access/roles/${existing}`);
  const body = (/** @type {{value: Role | null}} */ { value: role }) => {
    const rows = h(
      "div",
      { class: "stack" },
      role?.permissions.map(permissionFields),
      permissionFields(),
    );
    return [
      !role && field("Id", "id", { required: true, placeholder: "device" }),
      rows,
      h(
        "div",
        {},
        h(
          "button",
          { type: "button", onclick: () => rows.append(permissionFields()) },
          "Add a permission",
        ),
      ),
      h(
        "p",
        { class: "dim" },
        "${{username}} and ${{clientid}} stand for each client's own. An empty filter removes its permission, and the subscriptions that need it.",
      ),
    ];
  };
  return action(context, {
    label: existing ? "Change" : "Add role",
    title: existing ? ["Change the role ", code(existing)] : "Add a role",
    harmless: true,
    load,
    body,
    run: async ({ id = existing ?? "" }, { data, loaded: { value: role, headers } }) => {
      const permissions = data.getAll("topic").map((topic, index) => ({
        ...role?.permissions[index],
        topic,
        activity: data.getAll("activity")[index],
      }));
      const answer = await api.send("PUT", api.path`access/roles/${id}`, {
        headers,
        body: { permissions: permissions.filter(({ topic }) => topic !== "") },
      });
      return `${role ? "Changed" : "Added"} ${id}.${format.warnings(answer)}`;
    },
    then,
  });
}
