// One client: its state, findings, permissions, subscriptions, queue and recent events.

import {
  banAction,
  deleteWithMessages,
  loadQueue,
  queueCard,
  revokeAction,
  sharedLink,
  traceAction,
} from "../actions.js";
import * as api from "../api.js";
import { action } from "../confirm.js";
import { checkCard, counterTiles, findingsCard, permissionsCard } from "../diagnosis.js";
import { h, patch } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
  badge,
  card,
  choice,
  code,
  connectionBadge,
  dim,
  facts,
  field,
  heading,
  href,
  live,
  messageOf,
  mountPointLink,
  notice,
  pager,
  time,
} from "../widgets.js";

/** @import { Client, ClientEvent, Diagnosis, List, Message, Page, Subscription } from "../model.js" */

const NEVER_EXPIRES = 0xffff_ffff;
const SUBSCRIPTIONS_SHOWN = 200;

/** @param {import("../widgets.js").Context} context */
export default function client(context) {
  const id = context.query.get("id") ?? "";
  const path = api.path`mqtt/clients/${id}`;
  const buttons = h("div", { class: "actions" });
  /** @returns {unknown} */
  const then = () => region.refresh();

  /** @returns {Promise<[{client: Client} | null, Subscription[] | null, Page<Message> | null, List<ClientEvent>]>} */
  const loadSession = () =>
    Promise.all([
      api.find(path),
      api.all(`${path}/subscriptions`).catch(api.nullIfMissing),
      loadQueue(context, `${path}/queue`),
      api.get(`${path}/events`),
    ]);
  // The diagnosis needs no majority, so it is shown even if the session cannot be read.
  /** @returns {Promise<[Diagnosis, Awaited<ReturnType<typeof loadSession>> | string]>} */
  const load = () => Promise.all([api.get(`${path}/diagnosis`), loadSession().catch(messageOf)]);

  const will = () => field("Do not publish its will", "prevent", { type: "checkbox" });
  const disconnect = () =>
    action(context, {
      label: "Disconnect",
      title: ["Disconnect ", code(id), "?"],
      body: () => [
        h(
          "p",
          {},
          "The connection is closed with the reason Administrative action. A persistent session stays, and the client may reconnect.",
        ),
        will(),
      ],
      run: async ({ prevent }) => {
        // The API answers the same whether or not there was a connection.
        const { connection } = await api.get(`${path}/connection`);
        await api.send("DELETE", `${path}/connection`, {
          query: { preventWillMessage: Boolean(prevent) },
        });
        return connection.connected === false
          ? `${id} was offline already.`
          : `Disconnected ${id}.`;
      },
      then,
    });
  const remove = () =>
    action(context, {
      label: "Delete session",
      title: ["Delete the session of ", code(id), "?"],
      load: () => Promise.all([api.get(`${path}/queue/count`), api.all(`${path}/subscriptions`)]),
      body: ([queued, subscriptions]) => [
        h(
          "p",
          {},
          `The client is disconnected. Its ${format.count(subscriptions.length, "subscription")} and ${format.count(queued.count, "queued message")} are deleted, and so are any that arrive meanwhile. This cannot be undone.`,
        ),
        will(),
      ],
      run: async ({ prevent }) => {
        const held = await deleteWithMessages(path, { preventWillMessage: Boolean(prevent) });
        return `Deleted the session of ${id}.${held}`;
      },
      then,
    });

  const subscribe = (/** @type {Client} */ { mountPoint }) =>
    action(context, {
      label: "Subscribe",
      title: ["Add a subscription to ", code(id)],
      harmless: true,
      body: () => [
        h(
          "p",
          {},
          "The client gets the messages that are published from now on. It needs the permission for the filter. A subscription to the same filter is replaced.",
        ),
        field("Topic filter", "topicFilter", { required: true, value: mountPoint }),
        choice(
          "QoS",
          "qos",
          [
            ["0", "0"],
            ["1", "1"],
            ["2", "2"],
          ],
          "1",
        ),
      ],
      run: ({ topicFilter, qos }) =>
        api
          .send("POST", `${path}/subscriptions`, { body: { topicFilter, qos: Number(qos) } })
          .then((answer) => `Subscribed to ${topicFilter}.${format.warnings(answer)}`),
      then,
    });
  const unsubscribe = (/** @type {Subscription} */ { topicFilter }) =>
    action(context, {
      label: "Unsubscribe",
      title: ["Remove the subscription to ", code(topicFilter), "?"],
      body: () => h("p", {}, "The client is not told. The messages that are already queued stay."),
      run: () =>
        api
          .send("DELETE", `${path}/subscriptions`, { query: { topicFilter } })
          .then(() => `Unsubscribed from ${topicFilter}.`),
      then,
    });

  // The form between the two parts is not refreshed, so that it keeps its answer.
  const lower = h("div", { class: "stack" });
  const region = live(context, load, ([diagnosis, session]) => {
    if (typeof session === "string") {
      patch(lower, permissionsCard(diagnosis));
      return [notice("bad", session), findingsCard(diagnosis), counterTiles(diagnosis)];
    }
    const [found, subscriptions, queue, events] = session;
    const client = found?.client;
    const revoke =
      diagnosis.certificateSha256 && revokeAction(context, then, diagnosis.certificateSha256);
    patch(
      buttons,
      traceAction(context, () => (location.hash = href("traces")), id),
      banAction(context, then, id),
      revoke,
      client && remove(),
      client?.connected && disconnect(),
    );
    const history = card("Recent events", eventTable(events.items));
    if (!client) {
      patch(lower, history);
      return [
        notice(
          "plain",
          h(
            "span",
            {},
            h("b", {}, "No session. "),
            "This client id was never accepted, or its session has ended.",
          ),
        ),
        findingsCard(diagnosis),
      ];
    }
    const ifEmpty =
      client.messageQueueSize > 0
        ? "The queued messages are in memory and cannot be shown."
        : "No messages are waiting for this client.";
    const all = subscriptions ?? [];
    const first = Number(context.query.get("from")) || 0;
    const end = first + SUBSCRIPTIONS_SHOWN;
    const file = { name: "subscriptions", path: `${path}/subscriptions`, total: all.length };
    patch(
      lower,
      counterTiles(diagnosis),
      card(
        "Subscriptions",
        [
          subscriptionTable(all.slice(first, end), context.operator && unsubscribe, file),
          pager("client", context.query, end < all.length ? String(end) : null, "from"),
        ],
        subscribe(client),
      ),
      permissionsCard(diagnosis),
      history,
      queueCard(context, {
        page: "client",
        path: `${path}/queue`,
        owner: id,
        spared: "Those that the client has been sent stay until it acknowledges them.",
        length: client.messageQueueSize,
        list: queue,
        ifEmpty,
        then,
      }),
    );
    return [card("Session", details(client)), findingsCard(diagnosis)];
  });
  return [
    heading(code(id), h("a", { href: href("clients") }, "All clients"), buttons),
    region.element,
    checkCard(id),
    lower,
  ];
}

/** @param {Client} client */
function details({
  connected,
  connection,
  lastConnection,
  connectedAt,
  sessionExpiryInterval,
  messageQueueSize,
  willPresent,
  restrictions,
  holdingPublishers,
  mountPoint,
  clientId,
}) {
  const latest = connection ?? lastConnection;
  const tls = connection?.tlsInformation;
  const certificate = tls?.certificateInformation;
  const seconds = (/** @type {number} */ value) => format.duration(value * 1000);
  const expiry =
    sessionExpiryInterval === 0
      ? "On disconnect"
      : `${seconds(sessionExpiryInterval)} after disconnect`;
  return facts([
    ["State", connectionBadge(connected)],
    mountPoint != null && ["Mount point", mountPointLink(mountPoint)],
    clientId != null && ["Own client id", code(clientId)],
    lastConnection?.disconnectedAt != null && [
      "Offline since",
      time(lastConnection.disconnectedAt),
    ],
    ["Node", connection?.connectedNodeId],
    lastConnection
      ? ["Last connected at", time(lastConnection.connectedAt)]
      : ["Connected at", connectedAt && time(connectedAt)],
    ["Address", latest?.sourceIp],
    latest && ["User", code(latest.username)],
    ["Protocol", latest?.mqttVersion.replace("MQTTv", "MQTT ").replaceAll("_", ".")],
    ["Listener", connection?.connectedListenerId],
    connection?.keepAlive != null && [
      "Keep Alive",
      connection.keepAlive === 0 ? "Off" : seconds(connection.keepAlive),
    ],
    connection?.cleanStart != null && ["Clean Start", connection.cleanStart ? "Yes" : "No"],
    ["Session expires", sessionExpiryInterval >= NEVER_EXPIRES ? "Never" : expiry],
    ["Will", willPresent ? "Yes" : "No"],
    [
      "Queued",
      format.number(messageQueueSize) +
        (restrictions?.maxQueueSize ? ` of ${format.number(restrictions.maxQueueSize)}` : ""),
    ],
    holdingPublishers && ["Publishers", "Held back by this client's full queue"],
    restrictions && [
      "When the queue is full",
      restrictions.maxQueueSize
        ? format.words(restrictions.queuedMessageStrategy)
        : "Its publishers wait or are refused",
    ],
    tls && ["TLS", `${tls.tlsVersion}, ${tls.cipherSuite}`],
    certificate && [
      "Certificate",
      [code(certificate.commonName), " until ", time(certificate.validUntil)],
    ],
  ]);
}

/**
 * @param {Subscription[]} subscriptions
 * @param {false | ((subscription: Subscription) => import("../dom.js").Child)} actions
 * @param {import("../csv.js").Export} file
 */
function subscriptionTable(subscriptions, actions, file) {
  const options = (
    /** @type {Subscription} */ {
      noLocal,
      retainAsPublished,
      retainHandling,
      subscriptionIdentifier,
    },
  ) =>
    [
      noLocal && "No Local",
      retainAsPublished && "Retain As Published",
      retainHandling !== "SEND" &&
        `Retained messages: ${format.words(retainHandling).toLowerCase()}`,
      subscriptionIdentifier && `Identifier ${subscriptionIdentifier}`,
    ]
      .filter(Boolean)
      .join(", ");
  return table(
    subscriptions,
    (subscription) => subscription.topicFilter,
    [
      [
        "Topic filter",
        ({ topicFilter }) =>
          topicFilter.startsWith("$share/") ? sharedLink(topicFilter) : code(topicFilter),
      ],
      ["QoS", (subscription) => format.qos(subscription.qos)],
      ["Options", (subscription) => options(subscription) || dim("–")],
      actions && ["Actions", actions, "actions"],
    ],
    file.total ? "There are no further subscriptions." : "The client has no subscriptions.",
    file,
  );
}

/** @param {ClientEvent[]} events */
function eventTable(events) {
  const describe = (/** @type {ClientEvent} */ event) =>
    event.type === "CONNECTED"
      ? [
          `From ${event.sourceIp ?? "an unknown address"}`,
          event.username != null && [" as ", code(event.username)],
        ]
      : [
          event.reason,
          event.connectedMs != null && dim(` Connected for ${format.duration(event.connectedMs)}.`),
        ];
  const tone = (/** @type {ClientEvent} */ event) =>
    event.type === "CONNECTED" ? "good" : event.initiator === "CLIENT" ? "plain" : "warn";
  return table(
    events,
    (event, index) => events.length - index,
    [
      ["Time", (event) => time(event.at)],
      ["Event", (event) => badge(tone(event), format.words(event.type))],
      ["Node", (event) => event.node],
      ["Details", describe, "widest"],
    ],
    "No connects or disconnects of this client id are remembered.",
  );
}
