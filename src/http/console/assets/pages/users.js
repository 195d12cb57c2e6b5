// The built-in users: adding, changing and importing them.

import { accessIsOff, loadAccess } from "../access.js";
import * as api from "../api.js";
import { howToConnect } from "../connect.js";
import { saveCsv } from "../csv.js";
import { h, patch } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
  action,
  badge,
  card,
  choice,
  code,
  dim,
  field,
  form,
  heading,
  href,
  live,
  notice,
  pager,
} from "../widgets.js";

/** @import { Import, NodeDetails, Role, User } from "../model.js" */
/** @import { Context } from "../widgets.js" */

/** A dialog offers this many roles. */
const ROLES_OFFERED = 200;
const PROGRESS_EVERY_MS = 1000;
const PASSWORD_CHARS_MIN = 8;

/** @typedef {{username: string, password?: string, roles: string[], clientIds: string[]}} Login `password` is set if it was generated. */

/** @param {Context} context */
export default function users(context) {
  const search = context.query.get("search");
  const buttons = h("div", { class: "actions" });
  const connect = h("div", { class: "problem" });
  /** @returns {unknown} */
  const then = () => region.refresh();
  /** @returns {Promise<[{items: User[], next: string | null} | null, {items: Role[]} | null]>} */
  const load = () =>
    Promise.all([
      loadAccess("users", { search, limit: 50, cursor: context.query.get("cursor") }),
      loadAccess("roles", { limit: ROLES_OFFERED }),
    ]);
  const region = live(
    context,
    load,
    ([list, roles]) => {
      if (!list) return accessIsOff();
      const ids = (roles?.items ?? []).map((role) => role.id);
      const show = async (/** @type {Login} */ login) => {
        const details = await api.get("management/node").catch(() => ({ listeners: [] }));
        connect.replaceChildren(
          connectCard(details, login, roles?.items ?? [], () => patch(connect)),
        );
        connect.scrollIntoView({ block: "nearest" });
      };
      patch(buttons, importAction(context, ids, then), editAction(context, null, ids, then, show));
      const none = search
        ? "No user name contains this text."
        : [
            "There are no users. ",
            h("a", { href: href("roles") }, "Add a role"),
            " first, then add or import users.",
          ];
      return card("Users", [
        table(
          list.items,
          (user) => user.name,
          [
            [
              "User name",
              (user) =>
                h(
                  "a",
                  { href: href("clients", { username: user.name }), title: "Its clients" },
                  code(user.name),
                ),
            ],
            [
              "State",
              (user) => (user.enabled ? badge("good", "Enabled") : badge("warn", "Disabled")),
              context.operator ? "minor" : undefined,
            ],
            [
              "Roles",
              (user) => (user.roles.length > 0 ? code(user.roles.join(", ")) : dim("–")),
              "minor",
            ],
            [
              "Client ids",
              (user) => (user.clientIds ? code(user.clientIds.join(", ")) : dim("Any")),
              "minor",
            ],
            [
              "Login",
              (user) =>
                user.mechanisms
                  .map((name) => (name === "PLAIN" ? "Password" : name))
                  .join(", ")
                  .replace("256, SCRAM-SHA-512", "256/512") || "Certificate or token",
              "minor",
            ],
            ["Attributes", (user) => code(attributeLines(user).join(", ") || null), "minor"],
            context.operator && [
              "Actions",
              (user) => [
                editAction(context, user, ids, then, show),
                stateAction(context, user, then),
                deleteAction(context, user, then),
              ],
              "actions",
            ],
          ],
          none,
          { name: "users", path: "access/users", query: { search } },
        ),
        pager("users", context.query, list.next),
      ]);
    },
    5000,
  );
  const controls = form(
    { class: "card fields", role: "search" },
    (values) => (location.hash = href("users", values)),
    field("User name contains", "search", { value: search, autofocus: Boolean(search) }),
    h("button", { class: "primary" }, "Search"),
    search && h("a", { class: "button", href: href("users") }, "Clear"),
  );
  const lastImport = live(context, findImport, importNotice, 2 * PROGRESS_EVERY_MS);
  return [
    heading(
      "Users",
      "The logins of devices and applications. A change holds on all nodes at once.",
      buttons,
    ),
    connect,
    controls,
    lastImport.element,
    region.element,
  ];
}

/** @returns {Promise<Import | null>} */
function findImport() {
  return api.find("access/import");
}

/** @param {Import | null} last */
function importNotice(last) {
  if (last?.state === "FAILED")
    return notice(
      "bad",
      `The import of ${format.moment(last.startedAt)} failed. ${format.visible((last.failReason ?? "").replaceAll("\n", " "))}`,
    );
  if (last?.state === "COMPLETED") {
    return (
      last.warnings &&
      notice(
        "warn",
        `The import of ${format.moment(last.startedAt)} has warnings: ${format.visible(last.warnings.join("; "))}.`,
      )
    );
  }
  const text = last?.users
    ? `Importing: ${format.number(last.done)} of ${format.count(last.users, "user")} prepared. All take effect at the end.`
    : "Importing: checking the file.";
  return (
    last &&
    notice(
      "plain",
      h("span", { role: "status" }, text),
      h("progress", { value: last.done, max: last.users || 1, "aria-label": "Import" }),
    )
  );
}

/**
 * @param {Context} context
 * @param {User | null} user `null` adds one.
 * @param {string[]} ids
 * @param {() => unknown} then
 * @param {(login: Login) => Promise<void>} show Shows how a device connects.
 */
function editAction(context, user, ids, then, show) {
  const offered = [...new Set([...ids, ...(user?.roles ?? [])])];
  const shownIds = (user?.clientIds ?? []).join("\n");
  const shownAttributes = attributeLines(user).join("\n");
  const box = (/** @type {string} */ id) =>
    field(format.visible(id), "role", {
      type: "checkbox",
      value: id,
      checked: user ? user.roles.includes(id) : ids.length === 1,
    });
  return action(context, {
    label: user ? "Change" : "Add user",
    title: user ? ["Change ", code(user.name)] : "Add a user",
    harmless: true,
    body: () => [
      !user && field("User name", "name", { required: true }),
      passwordField(user ? "New password (optional; closes its connections)" : "Password"),
      h(
        "fieldset",
        {},
        h("legend", {}, "Roles"),
        offered.map(box),
        offered.length === 0 &&
          dim(
            "There are none yet. Without a role, a user can connect, but not publish or subscribe.",
          ),
      ),
      h(
        "label",
        {},
        "Client ids (optional; one per line)",
        h(
          "textarea",
          { name: "clientIds", rows: 3, autocapitalize: "none", spellcheck: "false" },
          shownIds,
        ),
      ),
      h(
        "p",
        {},
        dim(
          "With an empty list, the user may use any client id. ",
          code("${{username}}"),
          " stands for its name, and a final ",
          code("*"),
          " for any text.",
        ),
      ),
      h(
        "label",
        {},
        "Attributes (optional; one per line)",
        h(
          "textarea",
          {
            name: "attributes",
            rows: 2,
            placeholder: "team=acme",
            autocapitalize: "none",
            spellcheck: "false",
          },
          shownAttributes,
        ),
      ),
      h(
        "p",
        {},
        dim(
          "A mount point uses them as ",
          code("${{attr.team}}"),
          ". A change closes the user's connections.",
        ),
      ),
    ],
    run: async (
      {
        name = user?.name ?? "",
        password,
        generate,
        clientIds: typedIds,
        attributes: typedAttributes,
      },
      data,
    ) => {
      const path = api.path`access/users/${name}`;
      if (!user && (await api.find(path)))
        throw new Error("This user exists. Change it in the list.");
      const lines = typedIds.split(/\r?\n/);
      // An unchanged list is not sent, so that it cannot undo another operator's change.
      const clientIds =
        lines.join("\n") === shownIds ? undefined : lines.filter((line) => line.trim());
      const attributes =
        typedAttributes.replaceAll("\r", "") === shownAttributes
          ? undefined
          : parseAttributes(typedAttributes);
      const { generatedPassword } = await api.send("PUT", path, {
        body: {
          password: password || undefined,
          generatePassword: generate ? true : undefined,
          roles: data.getAll("role"),
          clientIds,
          attributes,
        },
      });
      if (generatedPassword || (!user && password)) {
        await show({
          username: name,
          password: generatedPassword,
          roles: data.getAll("role").map(String),
          clientIds: clientIds ?? user?.clientIds ?? [],
        });
      }
      return `${user ? "Changed" : "Added"} ${name}.`;
    },
    then,
  });
}

/** @param {User | null} user */
function attributeLines(user) {
  return Object.entries(user?.attributes ?? {}).map(([name, value]) => `${name}=${value}`);
}

/** @param {string} text */
function parseAttributes(text) {
  /** @type {Map<string, string>} */
  const attributes = new Map();
  for (const line of text.split(/\r?\n/).filter((line) => line.trim())) {
    const at = line.indexOf("=");
    if (at < 0) throw new Error("Write each attribute as name=value, such as team=acme.");
    const name = line.slice(0, at).trim();
    if (attributes.has(name))
      throw new Error(`The attribute ${name} is given twice. Remove one of them.`);
    attributes.set(name, line.slice(at + 1).trim());
  }
  return Object.fromEntries(attributes);
}

/** @param {string} label */
function passwordField(label) {
  const input = h("input", {
    name: "password",
    type: "password",
    autocomplete: "new-password",
    spellcheck: "false",
    minlength: PASSWORD_CHARS_MIN,
  });
  const toggle = h(
    "button",
    { type: "button", onclick: () => reveal(input.type === "password") },
    "Show",
  );
  /** @param {boolean} isShown */
  function reveal(isShown) {
    input.type = isShown ? "text" : "password";
    toggle.textContent = isShown ? "Hide" : "Show";
  }
  const generate = field("Generate", "generate", {
    type: "checkbox",
    onchange: () => {
      input.disabled = !input.disabled;
      input.value = "";
      input.placeholder = input.disabled ? "Shown after saving" : "";
    },
  });
  return h("div", { class: "fields" }, h("label", {}, label, input), toggle, generate);
}

/**
 * A command with a client id and a topic that the user may use.
 * @param {NodeDetails} node
 * @param {Login} login
 * @param {Role[]} allRoles
 * @param {() => void} close
 */
function connectCard(node, { username, password, roles, clientIds }, allRoles, close) {
  const clientId =
    clientIds[0]?.replace(/\*$/, "1").replaceAll("${{username}}", () => username) ?? username;
  const permissions = allRoles
    .filter((role) => roles.includes(role.id))
    .flatMap((role) => role.permissions);
  const permission =
    permissions.find(({ activity }) => activity !== "SUBSCRIBE") ?? permissions.at(0);
  const subscribes = permission?.activity === "SUBSCRIBE";
  const pattern = subscribes ? permission.topic : permission?.topic.replaceAll(/[+#]/g, "test");
  const topic = pattern?.replaceAll(/\$\{\{(username|clientid)\}\}/g, (_, name) =>
    name === "username" ? username : clientId,
  );
  return card(
    "Connect the device",
    h(
      "div",
      { class: "stack" },
      password &&
        notice(
          "warn",
          h(
            "span",
            {},
            "The password of ",
            code(username),
            " is ",
            code(password),
            ". Save it now, because it cannot be shown again.",
          ),
        ),
      roles.length === 0 && notice("warn", "Without a role, the user cannot publish or subscribe."),
      howToConnect(
        { ...node, checksLogins: true },
        { topic, username, password, clientId, subscribes },
      ),
    ),
    h("button", { onclick: close }, "Close"),
  );
}

/**
 * @param {Context} context
 * @param {User} user
 * @param {() => unknown} then
 */
function stateAction(context, { name, enabled }, then) {
  const label = enabled ? "Disable" : "Enable";
  return action(context, {
    label,
    title: [`${label} `, code(name), "?"],
    harmless: !enabled,
    body: () =>
      h(
        "p",
        {},
        enabled
          ? "Its connections are closed, and its logins are refused. Its sessions stay."
          : "The user can log in again.",
      ),
    run: () =>
      api
        .send("PUT", api.path`access/users/${name}`, { body: { enabled: !enabled } })
        .then(() => `${label}d ${name}.`),
    then,
  });
}

/**
 * @param {Context} context
 * @param {User} user
 * @param {() => unknown} then
 */
function deleteAction(context, { name }, then) {
  return action(context, {
    label: "Delete",
    title: ["Delete ", code(name), "?"],
    body: () => h("p", {}, "Its connections are closed. Its sessions stay until they expire."),
    run: () => api.send("DELETE", api.path`access/users/${name}`).then(() => `Deleted ${name}.`),
    then,
  });
}

/**
 * @param {Context} context
 * @param {string[]} ids
 * @param {() => unknown} then
 */
function importAction(context, ids, then) {
  const progress = h("div", { class: "problem" });
  return action(context, {
    label: "Import",
    title: "Import users",
    harmless: true,
    body: () => [
      h(
        "p",
        {},
        "CSV with the columns username, password and roles, EMQX's CSV or JSON, File RBAC's credentials.xml, or a Mosquitto password file. Existing users are updated. A file with a mistake changes nothing.",
      ),
      field("File", "file", { type: "file", required: true }),
      choice("Role for users without one", "role", [
        ["", "None"],
        ...ids.map((id) => /** @type {[string, string]} */ ([id, format.visible(id)])),
      ]),
      field("Generate and download passwords for new users without one", "generate", {
        type: "checkbox",
      }),
      progress,
    ],
    run: async ({ role, generate }, data) => {
      let isRunning = true;
      const show = (/** @type {Import | null} */ last) =>
        patch(progress, isRunning && last?.state === "IN_PROGRESS" && importNotice(last));
      const timer = setInterval(() => findImport().then(show, () => {}), PROGRESS_EVERY_MS);
      try {
        const { users, updated, generatedPasswords } = await api.send("POST", "access/import", {
          query: { role, generatePasswords: generate && "true" },
          body: /** @type {File} */ (data.get("file")),
        });
        if (generatedPasswords?.length > 0) saveLogins(generatedPasswords);
        return `Imported ${format.count(users, "user")}${updated > 0 ? `, of which ${format.number(updated)} existed` : ""}.`;
      } finally {
        isRunning = false;
        clearInterval(timer);
        patch(progress);
      }
    },
    then,
  });
}

/** @param {{name: string, password: string}[]} logins */
function saveLogins(logins) {
  const rows = logins.map(({ name, password }) => [name, password]);
  saveCsv("logins", [["username", "password"], ...rows]);
}
