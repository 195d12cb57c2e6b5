// The dialogs and tables that several pages share.

import * as api from "./api.js";
import { action } from "./confirm.js";
import { h } from "./dom.js";
import * as format from "./format.js";
import { PAYLOAD, table } from "./table.js";
import { card, choice, code, field, href, notice, pager, size, time } from "./widgets.js";

/** @import { Child } from "./dom.js" */
/** @import { Ban, Message, Page, Selection } from "./model.js" */
/** @import { Context } from "./widgets.js" */

const PACKETS =
  "CONNECT CONNACK SUBSCRIBE SUBACK PUBLISH PUBACK PUBREC PUBREL PUBCOMP UNSUBSCRIBE UNSUBACK PINGREQ PINGRESP DISCONNECT AUTH";
/** @type {Record<string, string>} */
const BAN_KINDS = { clientId: "client id", address: "address" };
/** How many messages of a queue are shown on one page. */
const PEEK = 20;

/**
 * @param {Context} context
 * @param {() => unknown} then
 * @param {string} [clientId]
 */
export function banAction(context, then, clientId = "") {
  return action(context, {
    label: "Ban",
    title: "Ban a client or an address",
    body: () => [
      h(
        "p",
        {},
        "Matching clients are disconnected, and all nodes refuse them until the ban ends. Their sessions stay.",
      ),
      field("Client id, address or network", "target", { value: clientId, required: true }),
      choice(
        "Ban by",
        "by",
        [
          ["", "Detect from the text"],
          ["clientId", "Client id"],
          ["address", "IP address or network"],
        ],
        clientId && "clientId",
      ),
      choice(
        "Duration",
        "seconds",
        [
          ["600", "10 minutes"],
          ["3600", "1 hour"],
          ["86400", "1 day"],
          ["", "Until it is removed"],
        ],
        "3600",
      ),
      field("Note for other operators (optional)", "reason", { maxlength: 200 }),
    ],
    review: reviewBan,
    run: async ({ target, seconds, reason }, { reviewed: { by, headers } }) => {
      const body = {
        [by]: target,
        durationSeconds: Number(seconds) || undefined,
        reason: reason || undefined,
      };
      const { disconnected } = await api.send("POST", "mqtt/bans", { body, headers });
      return `Banned the ${BAN_KINDS[by]} ${target} and closed ${format.count(disconnected, "connection")}.`;
    },
    then,
  });
}

/**
 * @param {Record<string, string>} values
 * @returns {Promise<[Child, {by: string, headers: Record<string, string>}]>}
 */
async function reviewBan(values) {
  const { target, seconds } = values;
  const by = values.by || "address";
  let found;
  try {
    found = await api.getForChange("mqtt/ban", { [by]: target });
  } catch (error) {
    if (values.by || !(error instanceof api.ApiError && error.status === 400)) throw error;
    return reviewBan({ ...values, by: "clientId" });
  }
  /** @type {{ban?: Ban, connections: number, warnings?: string[]}} */
  const { ban, connections, warnings } = found.value;
  const closes = `, and closes ${format.count(connections, "connection")}.`;
  const end = seconds ? `ends in ${format.duration(Number(seconds) * 1000)}` : "has no end";
  const content = [
    notice(
      warnings ? "warn" : "plain",
      h(
        "span",
        {},
        `This bans the ${BAN_KINDS[by]} `,
        code(target),
        closes,
        format.visible(format.warnings({ warnings })),
      ),
    ),
    ban &&
      notice(
        "warn",
        h(
          "span",
          {},
          "It is banned already ",
          describeBan(ban),
          ` The new ban replaces that one, and ${end}.`,
        ),
      ),
  ];
  return [content, { by, headers: ban ? found.headers : api.IF_NEW }];
}

/** @param {Ban} ban */
export function describeBan({ expiresAt, createdBy, reason }) {
  const origin = [createdBy, reason].filter(Boolean).join(": ");
  const until = expiresAt ? `until ${format.moment(expiresAt)}` : "without an end";
  return format.visible(`${until}${origin && ` (${origin})`}.`);
}

/**
 * @param {Context} context
 * @param {() => unknown} then
 * @param {string} [clientId]
 */
export function traceAction(context, then, clientId = "") {
  const name = () =>
    `trace-${new Date().toISOString().slice(0, 19).replaceAll(/[-:]/g, "").replace("T", "-")}`;
  return action(context, {
    label: "Trace",
    title: "Record a trace",
    harmless: true,
    body: () => [
      h(
        "p",
        {},
        "All nodes record the MQTT packets that match, with the first 256 bytes of each payload. Passwords are masked. An empty field matches everything.",
      ),
      field("Name", "name", {
        value: name(),
        required: true,
        pattern: "[A-Za-z0-9_\\-]{3,100}",
        title: "3 to 100 letters, digits, - and _",
      }),
      field("Client id pattern, with * and ?", "client", {
        value: clientId,
        placeholder: "sensor-*",
      }),
      field("Topic filter, with + and #", "topic", { placeholder: "plant/#" }),
      field("Both are regular expressions instead", "isRegex", { type: "checkbox" }),
      choice(
        "Duration",
        "minutes",
        [
          ["1", "1 minute"],
          ["5", "5 minutes"],
          ["60", "1 hour"],
        ],
        "5",
      ),
    ],
    run: async ({ name, client, topic, isRegex, minutes }) => {
      const now = api.now();
      /** @type {(text: string, toRegex: (text: string) => string) => {regex: string}[]} */
      const filters = (text, toRegex) => (text ? [{ regex: isRegex ? text : toRegex(text) }] : []);
      const traceRecording = {
        name,
        startAt: new Date(now),
        endAt: new Date(now + Number(minutes) * 60_000),
        clientIdFilters: filters(client, client === clientId ? literalRegex : patternRegex),
        topicFilters: filters(topic, filterRegex),
        events: PACKETS.split(" ").map((packet) => `MQTT_MESSAGE_${packet}`),
      };
      const answer = await api.send("POST", "management/trace-recordings", {
        body: { traceRecording },
      });
      return `Recording ${name}.${format.warnings(answer)}`;
    },
    then,
  });
}

/** @param {string} text */
function literalRegex(text) {
  return text.replaceAll(/[\\^$.*+?()[\]{}|]/g, "\\$&");
}

/** @param {string} pattern */
function patternRegex(pattern) {
  return pattern.replaceAll(/[^*?]+|./g, (part) =>
    part === "*" ? ".*" : part === "?" ? "." : literalRegex(part),
  );
}

/** @param {string} filter */
function filterRegex(filter) {
  if (filter === "#") return ".*";
  const levels = filter.replace(/\/#$/, "").split("/");
  if (levels.some((level) => level !== "+" && /[+#]/.test(level)))
    throw new Error("In a topic filter, + and # must be whole levels, and # must be last.");
  const start = levels.map((level) => (level === "+" ? "[^/]*" : literalRegex(level))).join("/");
  return filter.endsWith("/#") ? `${start}(/.*)?` : start;
}

/**
 * @param {Context} context
 * @param {() => unknown} then
 * @param {string} [sha256]
 */
export function revokeAction(context, then, sha256 = "") {
  return action(context, {
    label: "Revoke certificate",
    title: "Revoke a client certificate",
    body: () => [
      h("p", {}, "The connections that presented it are closed, and all nodes refuse it."),
      field("SHA-256 fingerprint", "sha256", { value: sha256, required: true }),
      field("Note for other operators (optional)", "note", { maxlength: 200 }),
    ],
    run: ({ sha256, note }) =>
      api
        .send("PUT", api.path`access/revoked-certificates/${sha256}`, { query: { note } })
        .then(() => "Revoked the certificate."),
    then,
  });
}

/**
 * The page of a queue that the address asks for. Resolves with `null` if there is no such queue.
 * @param {Context} context
 * @param {string} path
 * @returns {Promise<Page<any> | null>}
 */
export function loadQueue(context, path) {
  const query = { limit: PEEK, cursor: context.query.get("cursor") };
  return api.page(path, query).catch(api.nullIfMissing);
}

/**
 * @param {Context} context
 * @param {{path: string, owner: string, spared?: string, then: () => unknown}} queue `spared` says which further messages stay.
 */
export function purgeAction(context, { path, owner, spared = "", then }) {
  return action(context, {
    label: "Purge",
    title: ["Purge the queue of ", code(owner), "?"],
    load: () => /** @type {Promise<Selection>} */ (api.get(`${path}/count`)),
    body: ({ count }) =>
      h(
        "p",
        {},
        "This deletes ",
        h("b", {}, format.count(count, "message")),
        `, and cannot be undone. ${spared} Messages that arrive from now on stay.`,
      ),
    run: async (_, { loaded: { count, upTo } }) => {
      const { removed } = await api.send("DELETE", path, { query: { upTo } });
      const rest =
        removed < count
          ? ` The other ${format.number(count - removed)} had been sent or were gone.`
          : "";
      return `Removed ${format.count(removed, "message")}.${rest}`;
    },
    then,
  });
}

/**
 * Deletes a session or a channel. Resolves with a sentence that says how many messages it held.
 * @param {string} path
 * @param {api.Query} [query]
 */
export async function deleteWithMessages(path, query) {
  const { headers } = await api.request(api.url(path, query), { method: "DELETE" });
  const stored = format.count(Number(headers.get("TroupeMQ-Removed")), "message");
  const inMemory = Number(headers.get("TroupeMQ-Removed-In-Memory"));
  return inMemory > 0
    ? ` It held ${stored} on disk and about ${format.number(inMemory)} in memory.`
    : ` It held ${stored}.`;
}

/**
 * One page of a queue's messages.
 * @param {Context} context
 * @param {{page: string, path: string, owner: string, spared?: string, length: number, list: Page<Message> | null, ifEmpty: string, then: () => unknown}} queue
 * @param {Child} [buttons]
 */
export function queueCard(context, queue, buttons) {
  const { page, path, length, list, ifEmpty } = queue;
  const [messages, isFirst] = [list?.items ?? [], !context.query.has("cursor")];
  const shown = messageTable(
    messages,
    isFirst || length === 0 ? ifEmpty : "No further messages are waiting.",
    path,
    length,
  );
  return card(
    "Queue",
    [shown, pager(page, context.query, list?.next ?? null)],
    buttons,
    length > 0 && purgeAction(context, queue),
  );
}

/**
 * @param {Message[]} messages
 * @param {Child} ifEmpty
 * @param {string} path
 * @param {number} total
 */
function messageTable(messages, ifEmpty, path, total) {
  const cause = (/** @type {Message} */ { userProperties = [] }) =>
    userProperties.filter(({ name }) => name === "troupemq-drop-detail").pop()?.value ?? "";
  return table(
    messages,
    (message, index) => `${message.receivedAt} ${index}`,
    [
      ["Topic", (message) => code(message.topic)],
      PAYLOAD,
      messages.some(cause) && ["Cause", (message) => format.visible(cause(message)), "wide"],
      ["Size", (message) => size(message.payloadBytes), "number"],
      ["QoS", (message) => message.qos, "number"],
      ["Received", (message) => time(message.receivedAt)],
      ["Expires", (message) => time(message.expiresAt)],
    ],
    ifEmpty,
    {
      name: "queue",
      path,
      total,
      payloadUrl: ({ payloadId }) => api.url(`${path}/payload`, { payloadId }),
    },
  );
}

/** @param {string} id `$share/<name>/<filter>` */
export function sharedLink(id) {
  return h("a", { href: href("shared", { id }) }, code(id));
}
