// The built-in users: adding, changing and importing them.

import { accessIsOff, loadAccess } from "../access.js";
import * as api from "../api.js";
import { action } from "../confirm.js";
import { howToConnect } from "../connect.js";
import { saveCsv } from "../csv.js";
import { h, patch } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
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

/** @import { Import, NodeDetails, Page, Role, User } from "../model.js" */
/** @import { Context } from "../widgets.js" */

const PROGRESS_EVERY_MS = 1000;
const PASSWORD_CHARS_MIN = 8;
const SEED_BYTES = 32;

/** @typedef {{username: string, password?: string, roles: string[], clientIds: string[]}} Login `password` is set if it was generated. */

/** @param {Context} context */
export default function users(context) {
  const search = context.query.get("search");
  const buttons = h("div", { class: "actions" });
  const connect = h("div", { class: "problem" });
  /** @returns {unknown} */
  const then = () => region.refresh();
  /** @type {(login: Login, roles: Role[]) => Promise<void>} */
  const show = async (login, roles) => {
    const details = await api.get("management/node").catch(() => ({ listeners: [] }));
    connect.replaceChildren(connectCard(details, login, roles, () => patch(connect)));
    connect.scrollIntoView({ block: "nearest" });
  };
  const region = live(
    context,
    () => loadAccess("users", { search, limit: 50, cursor: context.query.get("cursor") }),
    (/** @type {Page<User> | null} */ list) => {
      if (!list) return accessIsOff();
      patch(buttons, importAction(context, then), editAction(context, null, then, show));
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
              (user) =>
                user.roles.length > 0
                  ? code(user.roles.map((id) => roleLabel(user, id)).join(", "))
                  : dim("–"),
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
                editAction(context, user.name, then, show),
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

/** @returns {Promise<Role[]>} */
function loadRoles() {
  return api.all("access/roles", { limit: 2500 });
}

/**
 * @param {User | null} user
 * @param {string} id
 */
function roleLabel(user, id) {
  return user?.deletedRoles?.includes(id) ? `${id} (deleted)` : id;
}

/**
 * @param {User | null} user
 * @param {Role[]} roles
 */
function roleBoxes(user, roles) {
  const offered = new Set([...roles.map((role) => role.id), ...(user?.roles ?? [])]);
  if (offered.size === 0)
    return dim(
      "There are none yet. Without a role, a user can connect, but not publish or subscribe.",
    );
  return [...offered].map((id) =>
    field(format.marked(roleLabel(user, id)), "role", {
      type: "checkbox",
      value: id,
      checked: user ? user.roles.includes(id) : roles.length === 1,
    }),
  );
}

/**
 * @param {Context} context
 * @param {string | null} existing The user's name. `null` adds one.
 * @param {() => unknown} then
 * @param {(login: Login, roles: Role[]) => Promise<void>} show Shows how a device connects.
 */
function editAction(context, existing, then, show) {
  /** @type {() => Promise<{value: User | null, headers: Record<string, string>}>} */
  const loadUser = async () =>
    existing === null
      ? { value: null, headers: api.IF_NEW }
      : api.getForChange(api.path`access/users/${existing}`);
  return action(context, {
    label: existing ? "Change" : "Add user",
    title: existing ? ["Change ", code(existing)] : "Add a user",
    harmless: true,
    load: () => Promise.all([loadUser(), loadRoles()]),
    body: ([{ value: user }, roles]) => [
      !user && field("User name", "name", { required: true }),
      passwordField(user ? "New password (optional; closes its connections)" : "Password"),
      h("fieldset", {}, h("legend", {}, "Roles"), roleBoxes(user, roles)),
      h(
        "label",
        {},
        "Client ids (optional; one per line)",
        h(
          "textarea",
          { name: "clientIds", rows: 3, autocapitalize: "none", spellcheck: "false" },
          user?.clientIds?.join("\n"),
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
          attributeLines(user).join("\n"),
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
    run: async (values, { data, loaded: [{ value: user, headers }, roles] }) => {
      const { name = existing ?? "", password, generate } = values;
      const clientIds = values.clientIds
        .split(/\r?\n/)
        .map((line) => (user?.clientIds?.includes(line) ? line : line.trim()))
        .filter(Boolean);
      // Parsing would trim the values of attributes that were not touched.
      const keepsAttributes =
        values.attributes.replaceAll("\r", "") === attributeLines(user).join("\n");
      const granted = data.getAll("role").map(String);
      const answer = await api.send("PUT", api.path`access/users/${name}`, {
        headers,
        body: {
          password: password || undefined,
          generatePassword: generate ? true : undefined,
          roles: granted,
          clientIds,
          attributes: keepsAttributes ? undefined : parseAttributes(values.attributes),
        },
      });
      const login = {
        username: name,
        password: answer.generatedPassword,
        roles: granted,
        clientIds,
      };
      if (login.password || (!user && password)) await show(login, roles);
      const isUnseen = login.password && context.signal.aborted;
      const advice = isUnseen
        ? " You left before its password was shown, so generate another."
        : "";
      return `${user ? "Changed" : "Added"} ${name}.${advice}${format.warnings(answer)}`;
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
    load: () => api.getForChange(api.path`access/users/${name}`),
    body: () =>
      h(
        "p",
        {},
        enabled
          ? "Its connections are closed, and its logins are refused. Its sessions stay."
          : "The user can log in again.",
      ),
    run: (_, { loaded: { headers } }) =>
      api
        .send("PUT", api.path`access/users/${name}`, { headers, body: { enabled: !enabled } })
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
    load: () => api.getForChange(api.path`access/users/${name}`),
    body: () => h("p", {}, "Its connections are closed. Its sessions stay until they expire."),
    run: (_, { loaded: { headers } }) =>
      api
        .send("DELETE", api.path`access/users/${name}`, { headers })
        .then(() => `Deleted ${name}.`),
    then,
  });
}

/**
 * @param {Context} context
 * @param {() => unknown} then
 */
function importAction(context, then) {
  const progress = h("div", { class: "problem" });
  return action(context, {
    label: "Import",
    title: "Import users",
    harmless: true,
    load: loadRoles,
    body: (roles) => [
      h(
        "p",
        {},
        "CSV with the columns username, password and roles, EMQX's CSV or JSON, File RBAC's credentials.xml, or a Mosquitto password file. Existing users are updated. A file with a mistake changes nothing.",
      ),
      field("File", "file", { type: "file", required: true }),
      choice("Role for users without one", "role", [
        ["", "None"],
        ...roles.map(({ id }) => /** @type {[string, string]} */ ([id, format.marked(id)])),
      ]),
      field("Generate and download passwords for new users without one", "generate", {
        type: "checkbox",
      }),
      progress,
    ],
    review: reviewImport,
    run: async (_, { reviewed: { request, logins } }) => {
      let isRunning = true;
      const show = (/** @type {Import | null} */ last) =>
        patch(progress, isRunning && last?.state === "IN_PROGRESS" && importNotice(last));
      const timer = setInterval(() => findImport().then(show, () => {}), PROGRESS_EVERY_MS);
      try {
        const answer = await api.send("POST", "access/import", request);
        // Another operator may have added or deleted a user since the review.
        const hasChanged = JSON.stringify(answer.generatedPasswords) !== JSON.stringify(logins);
        if (hasChanged) saveLogins(answer.generatedPasswords);
        return `Imported ${describeUsers(answer)}.${hasChanged ? " Other users needed passwords than before, so use the new download." : ""}`;
      } finally {
        isRunning = false;
        clearInterval(timer);
        patch(progress);
      }
    },
    then,
  });
}

/**
 * Checks the file, and saves its passwords before any user exists. The import derives the same ones from the seed.
 * @param {Record<string, string>} values
 * @param {FormData} data
 * @returns {Promise<[import("../dom.js").Child, {request: Parameters<typeof api.send>[2], logins: unknown}]>}
 */
async function reviewImport({ role, generate }, data) {
  const seed = format.hex(crypto.getRandomValues(new Uint8Array(SEED_BYTES)), "");
  const request = {
    query: { role, generatePasswords: generate && "true" },
    headers: { "TroupeMQ-Password-Seed": seed },
    body: /** @type {File} */ (data.get("file")),
  };
  const query = { ...request.query, dryRun: true };
  const answer = await api.send("POST", "access/import", { ...request, query });
  const logins = answer.generatedPasswords;
  if (logins?.length > 0) saveLogins(logins);
  const content = [
    notice(
      "plain",
      format.visible(`This imports ${describeUsers(answer)}.${format.warnings(answer)}`),
    ),
    logins?.length > 0 &&
      notice(
        "warn",
        `Your browser downloads ${format.count(logins.length, "password")} as logins.csv. Import only once that file is saved, because they cannot be shown later.`,
        h("button", { type: "button", onclick: () => saveLogins(logins) }, "Download again"),
      ),
  ];
  return [content, { request, logins }];
}

/** @param {{users: number, updated: number}} answer */
function describeUsers({ users, updated }) {
  return `${format.count(users, "user")}${updated > 0 ? `, of which ${format.number(updated)} existed` : ""}`;
}

/** @param {{name: string, password: string}[]} logins */
function saveLogins(logins) {
  const rows = logins.map(({ name, password }) => [name, password]);
  saveCsv("logins", [["username", "password"], ...rows]);
}
