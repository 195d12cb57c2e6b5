// KubeMQ channels, and the messages of one.

import { deleteWithMessages, loadQueue, purgeAction } from "../actions.js";
import * as api from "../api.js";
import { action } from "../confirm.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { PAYLOAD, table } from "../table.js";
import {
  card,
  code,
  dim,
  field,
  heading,
  href,
  live,
  notice,
  pager,
  size,
  time,
} from "../widgets.js";

/** @import { Channel, ChannelMessage, Page, Selection } from "../model.js" */
/** @import { Context } from "../widgets.js" */

/** The other types hold no messages. */
const STORING = ["queues", "events_store"];

/**
 * The messages that end with a channel. Those on their way to another queue still arrive there.
 * @param {Channel} channel
 */
function ownMessages({ type, messages, waiting, delayed, inFlight }) {
  return type === "queues" ? waiting + delayed + inFlight : messages;
}

/** @param {Context} context */
export default function channels(context) {
  const [type, name] = [context.query.get("type"), context.query.get("name")];
  if (type && name) return one(context, type, name);
  /** @returns {unknown} */
  const then = () => region.refresh();
  const remove = (/** @type {Channel} */ { type, name }) =>
    action(context, {
      label: "Delete",
      title: ["Delete the channel ", code(name), "?"],
      load: () => api.get(api.path`kubemq/channels/${type}/${name}`),
      body: (/** @type {{channel: Channel}} */ { channel }) =>
        h(
          "p",
          {},
          `It holds ${format.count(ownMessages(channel), "message")} now. They are deleted with its counts, and so are any that arrive meanwhile. This cannot be undone.`,
        ),
      run: async () =>
        `Deleted ${name}.${await deleteWithMessages(api.path`kubemq/channels/${type}/${name}`)}`,
      then,
    });
  const held =
    (/** @type {(channel: Channel) => Node | string} */ value) =>
    (/** @type {Channel} */ channel) =>
      STORING.includes(channel.type) ? value(channel) : dim("–");
  const channelTable = (/** @type {Channel[]} */ items) =>
    table(
      items,
      (channel) => `${channel.type} ${channel.name}`,
      [
        [
          "Channel",
          ({ type, name }) =>
            STORING.includes(type)
              ? h("a", { href: href("channels", { type, name }) }, code(name))
              : code(name),
        ],
        ["Type", (channel) => format.words(channel.type)],
        ["Last used", (channel) => time(channel.lastActivityAt)],
        ["In", (channel) => format.number(channel.incomingMessages), "number"],
        ["Out", (channel) => format.number(channel.outgoingMessages), "number"],
        ["Stored", held((channel) => format.number(channel.messages)), "number"],
        ["Size", held((channel) => size(channel.bytes)), "number"],
        ["In flight", held((channel) => format.number(channel.inFlight)), "number"],
        ["Consumers", (channel) => format.number(channel.consumers), "number"],
        context.operator && ["Actions", remove, "actions"],
      ],
      "There are no channels. Enable <kubemq> in config.xml, and a channel appears when a client first uses it.",
      { name: "channels", path: "kubemq/channels" },
    );
  const load = () =>
    api
      .page("kubemq/channels", { limit: 100, cursor: context.query.get("cursor") })
      .catch((error) => (error.status === 404 ? { items: [], next: null } : Promise.reject(error)));
  const region = live(
    context,
    load,
    ({ items, next }) =>
      card("KubeMQ channels", [channelTable(items), pager("channels", context.query, next)]),
    3000,
  );
  return [
    heading("Channels", "KubeMQ's events, event stores, queues, commands and queries."),
    region.element,
  ];
}

/**
 * @param {Context} context
 * @param {string} type
 * @param {string} name
 */
function one(context, type, name) {
  const path = api.path`kubemq/channels/${type}/${name}/messages`;
  /** @returns {unknown} */
  const then = () => region.refresh();
  const spared = "Those that are delayed or in flight are not among them, and stay.";
  const sendBack = () =>
    action(context, {
      label: "Send back",
      title: ["Send the messages of ", code(name), " back?"],
      harmless: true,
      load: () => /** @type {Promise<Selection>} */ (api.get(`${path}/count`)),
      body: ({ count }) => [
        h(
          "p",
          {},
          `Of the ${format.count(count, "waiting message")}, each dead letter moves to the queue that it came from. There it has no limit on its deliveries. Other messages stay.`,
        ),
        field("Or move all messages to this queue (optional)", "to", { placeholder: "jobs.retry" }),
      ],
      run: async ({ to }, { loaded: { upTo } }) => {
        const route = api.path`kubemq/channels/${type}/${name}/return`;
        const answer = await api.send("POST", route, { query: { to, upTo } });
        return `Sent ${format.count(answer.returned, "message")} ${to ? `to ${answer.to ?? to}` : "back"}.`;
      },
      then,
    });
  const messageTable = (/** @type {ChannelMessage[]} */ items) =>
    table(
      items,
      (message) => message.sequence,
      [
        ["Sequence", (message) => message.sequence],
        ["Received", (message) => time(message.receivedAt)],
        ["Sender", (message) => code(message.clientId || null)],
        [
          "Metadata",
          ({ metadata }) =>
            h(
              "data",
              { value: metadata },
              code(metadata.length > 200 ? `${metadata.slice(0, 200)}…` : metadata || null),
            ),
        ],
        PAYLOAD,
        ["Size", (message) => size(message.payloadBytes), "number"],
      ],
      context.query.has("cursor")
        ? "The channel holds no further messages."
        : "The channel holds no messages.",
      {
        name: "messages",
        path,
        payloadUrl: ({ sequence }) => api.url(`${path}/payload`, { sequence }),
      },
    );
  const load = () => loadQueue(context, path);
  const region = live(context, load, (/** @type {Page<ChannelMessage> | null} */ list) =>
    list === null
      ? notice("plain", "This channel does not exist.")
      : card(
          "Messages",
          [messageTable(list.items), pager("channels", context.query, list.next)],
          type === "queues" &&
            list.items.length > 0 && [
              sendBack(),
              purgeAction(context, { path, owner: name, spared, then }),
            ],
        ),
  );
  return [
    heading(code(name), [
      `${format.words(type)}. `,
      h("a", { href: href("channels") }, "All channels"),
    ]),
    region.element,
  ];
}
