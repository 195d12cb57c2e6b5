// The dialogs and tables that several pages share.

import * as api from "./api.js";
import { h } from "./dom.js";
import * as format from "./format.js";
import { table } from "./table.js";
import { action, card, choice, code, field, href, pager, payload, size, time } from "./widgets.js";

/** @import { Child } from "./dom.js" */
/** @import { List, Message } from "./model.js" */
/** @import { Context } from "./widgets.js" */

const PACKETS =
  "CONNECT CONNACK SUBSCRIBE SUBACK PUBLISH PUBACK PUBREC PUBREL PUBCOMP UNSUBSCRIBE UNSUBACK PINGREQ PINGRESP DISCONNECT AUTH";
/** How many messages of a queue are shown on one page. */
export const PEEK = 20;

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
      choice("Ban by", "by", [
        ["clientId", "Client id"],
        ["address", "IP address or network"],
      ]),
      field("Client id, address or network", "target", { value: clientId, required: true }),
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
    run: async ({ by, target, seconds, reason }) => {
      const body = {
        [by]: target,
        durationSeconds: Number(seconds) || undefined,
        reason: reason || undefined,
      };
      const { disconnected } = await api.send("POST", "mqtt/bans", { body });
      return `Banned ${target} and closed ${format.count(disconnected, "connection")}.`;
    },
    then,
  });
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
        "All nodes record the MQTT packets that match. Passwords are masked. An empty expression matches everything.",
      ),
      field("Name", "name", {
        value: name(),
        required: true,
        pattern: "[A-Za-z0-9_\\-]{3,100}",
        title: "3 to 100 letters, digits, - and _",
      }),
      field("Client id (regular expression)", "client", {
        value: clientId.replaceAll(/[\\^$.*+?()[\]{}|]/g, "\\$&"),
      }),
      field("Topic (regular expression)", "topic"),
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
    run: async ({ name, client, topic, minutes }) => {
      const now = api.now();
      const traceRecording = {
        name,
        startAt: new Date(now),
        endAt: new Date(now + Number(minutes) * 60_000),
        clientIdFilters: client ? [{ regex: client }] : [],
        topicFilters: topic ? [{ regex: topic }] : [],
        events: PACKETS.split(" ").map((packet) => `MQTT_MESSAGE_${packet}`),
      };
      await api.send("POST", "management/trace-recordings", { body: { traceRecording } });
      return `Recording ${name}.`;
    },
    then,
  });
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
        .send("PUT", api.path`access/revoked-certificates/${sha256.trim()}`, { query: { note } })
        .then(() => "Revoked the certificate."),
    then,
  });
}

/**
 * The page of a queue that the address asks for. Resolves with `null` if there is no such queue.
 * @param {Context} context
 * @param {string} path
 * @returns {Promise<List<Message> | null>}
 */
export function loadQueue(context, path) {
  return api.find(path, { limit: PEEK, cursor: context.query.get("cursor") });
}

/**
 * One page of a queue's messages.
 * @param {Context} context
 * @param {{page: string, path: string, owner: string, length: number, list: List<Message> | null, ifEmpty: string, then: () => unknown}} queue
 */
export function queueCard(context, { page, path, owner, length, list, ifEmpty, then }) {
  const [messages, isFirst] = [list?.items ?? [], !context.query.has("cursor")];
  const purge = action(context, {
    label: "Purge",
    title: ["Purge the queue of ", code(owner), "?"],
    body: () =>
      h("p", {}, "The queued messages are deleted and never delivered. This cannot be undone."),
    run: async () =>
      `Removed ${format.count((await api.send("DELETE", path)).removed, "message")}.`,
    then,
  });
  const shown = messageTable(
    messages,
    isFirst || length === 0 ? ifEmpty : "No further messages are waiting.",
    path,
    length,
  );
  return card(
    "Queue",
    [shown, pager(page, context.query, list && api.nextCursor(list))],
    length > 0 && purge,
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
      ["Payload", payload, "wide"],
      messages.some(cause) && ["Cause", (message) => format.visible(cause(message)), "wide"],
      ["Size", (message) => size(message.payloadBytes), "number"],
      ["QoS", (message) => message.qos, "number"],
      ["Received", (message) => time(message.receivedAt)],
      ["Expires", (message) => time(message.expiresAt)],
    ],
    ifEmpty,
    { name: "queue", path, total },
  );
}

/** @param {string} id `$share/<name>/<filter>` */
export function sharedLink(id) {
  return h("a", { href: href("shared", { id }) }, code(id));
}
