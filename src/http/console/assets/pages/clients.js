// Searches the clients, and lists the fullest queues.

import { sharedLink } from "../actions.js";
import * as api from "../api.js";
import { findingBadge } from "../diagnosis.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
  card,
  choice,
  clientLink,
  code,
  connectionBadge,
  dim,
  field,
  form,
  heading,
  href,
  live,
  meter,
  mountPointLink,
  pager,
  size,
  time,
} from "../widgets.js";

/** @import { ClientItem, List, Queue } from "../model.js" */

const FIELDS = [
  ["Client id contains", "clientId"],
  ["User name", "username"],
  ["Address or network", "address"],
  ["Subscribed to topic", "topic"],
  ["Node", "node"],
  ["Mount point", "mountPoint"],
];

/** @param {import("../widgets.js").Context} context */
export default function clients(context) {
  const { query } = context;
  const search = Object.fromEntries(
    [...FIELDS.map(([, name]) => name), "connected"].map((name) => [name, query.get(name)]),
  );
  const isSearch = Object.values(search).some(Boolean);
  const controls = form(
    { class: "card fields", role: "search" },
    (values) => (location.hash = href("clients", values)),
    FIELDS.map(([label, name], index) =>
      field(label, name, { value: query.get(name), autofocus: isSearch && index === 0 }),
    ),
    choice(
      "State",
      "connected",
      [
        ["", "Any"],
        ["true", "Connected"],
        ["false", "Offline"],
      ],
      query.get("connected"),
    ),
    h("button", { class: "primary" }, "Search"),
    isSearch && h("a", { class: "button", href: href("clients") }, "Clear"),
  );
  const id = query.get("clientId");
  const none = isSearch
    ? [
        "No session matches. Remove a condition",
        id
          ? [", or see ", h("a", { href: href("client", { id }) }, "why this client id has none")]
          : "",
        ".",
      ].flat()
    : "There are no sessions. Connect an MQTT client, and it appears here.";
  const load = () =>
    api.page("mqtt/clients", {
      ...search,
      details: true,
      findings: true,
      limit: 50,
      cursor: query.get("cursor"),
    });
  // A search may read all sessions, so it is repeated less often.
  const list = live(
    context,
    load,
    ({ items, next }) =>
      card("Sessions", [
        clientTable(items, none, { ...search, details: true, findings: true }),
        pager("clients", query, next),
      ]),
    isSearch ? 10_000 : 3000,
  );
  const queues =
    !isSearch &&
    !query.has("cursor") &&
    live(context, () => api.get("mqtt/queues", { limit: 5 }), fullest, 10_000);
  return [
    heading("Clients", "Connected clients and offline sessions of the whole cluster."),
    controls,
    queues && queues.element,
    list.element,
  ];
}

/**
 * @param {ClientItem[]} clients
 * @param {import("../dom.js").Child} none
 * @param {api.Query} [query] That of the export, if there is one.
 */
export function clientTable(clients, none, query) {
  return table(
    clients,
    (client) => client.id,
    [
      [
        "Client id",
        ({ id, clientId, mountPoint }) => [
          clientLink(id, clientId),
          mountPoint && h("div", {}, dim("in "), mountPointLink(mountPoint)),
        ],
      ],
      [
        "State",
        (client) => [
          connectionBadge(client.connected),
          (client.findings ?? []).map((kind) => [" ", findingBadge(kind)]),
        ],
      ],
      ["Node", (client) => client.node ?? dim("–"), "minor"],
      ["User", (client) => code(client.username), "minor"],
      ["Address", (client) => client.sourceIp ?? dim("–"), "minor"],
      ["Last connect", (client) => time(client.connectedAt), "minor"],
      ["Subscriptions", (client) => format.number(client.subscriptionCount), "minor number"],
      ["Queued", (client) => format.number(client.messageQueueSize), "number"],
    ],
    none,
    query && { name: "clients", path: "mqtt/clients", query },
  );
}

/** @param {List<Queue>} queues */
function fullest({ items }) {
  const filling = items.filter((queue) => queue.percent >= 10);
  return (
    filling.length > 0 &&
    card(
      "Fullest queues",
      table(filling, (queue) => `${queue.kind} ${queue.owner}`, [
        [
          "Owner",
          (queue) =>
            queue.kind === "SHARED_SUBSCRIPTION"
              ? sharedLink(queue.owner)
              : clientLink(queue.owner),
        ],
        ["Messages", (queue) => format.number(queue.messages), "number"],
        ["Size", (queue) => size(queue.bytes), "number"],
        [
          "Of its limit",
          (queue) => [`${queue.percent} %`, meter(queue.percent, 100, "Use of the limit")],
          "number",
        ],
        filling.some((queue) => queue.graceEndsAt) && [
          "Drops messages from",
          (queue) => time(queue.graceEndsAt),
        ],
      ]),
    )
  );
}
