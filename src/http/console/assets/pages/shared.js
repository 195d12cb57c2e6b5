// Shared subscriptions, and the members and queue of one.

import { loadQueue, queueCard, sharedLink } from "../actions.js";
import * as api from "../api.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
  badge,
  card,
  clientLink,
  code,
  dim,
  heading,
  href,
  live,
  notice,
  pager,
  size,
  tiles,
} from "../widgets.js";

/** @import { Message, Page, Shared } from "../model.js" */
/** @import { Context } from "../widgets.js" */

/** @param {Context} context */
export default function shared(context) {
  const id = context.query.get("id");
  if (id) return one(context, id);
  const sharedTable = (/** @type {Shared[]} */ items) =>
    table(
      items,
      (item) => item.id,
      [
        ["Subscription", (item) => sharedLink(item.id)],
        ["State", state],
        ["Declared", (item) => (item.declared ? "Yes" : "No")],
        [
          "Connected members",
          (item) => `${format.number(item.connectedCount)} of ${format.number(item.memberCount)}`,
          "number",
        ],
        ["Queued", (item) => format.number(item.messageQueueSize), "number"],
        ["Size", (item) => size(item.queuedBytes), "number"],
      ],
      [
        "There are no shared subscriptions. One appears when a client subscribes to ",
        code("$share/<name>/<filter>"),
        ".",
      ],
      { name: "shared-subscriptions", path: "mqtt/shared-subscriptions" },
    );
  const load = () =>
    api.page("mqtt/shared-subscriptions", { limit: 100, cursor: context.query.get("cursor") });
  const region = live(context, load, ({ items, next }) =>
    card("Subscriptions", [sharedTable(items), pager("shared", context.query, next)]),
  );
  return [
    heading("Shared subscriptions", "Each message goes to one member of the group."),
    region.element,
  ];
}

/** @param {Shared} shared */
function state({ connectedCount }) {
  return connectedCount > 0 ? badge("good", "Consuming") : badge("warn", "No member connected");
}

/**
 * @param {Context} context
 * @param {string} id
 */
function one(context, id) {
  const path = api.path`mqtt/shared-subscriptions/${id}`;
  /** @returns {Promise<[{sharedSubscription: Shared} | null, Page<Message> | null]>} */
  const load = () => Promise.all([api.find(path), loadQueue(context, `${path}/queue`)]);
  /** @returns {unknown} */
  const then = () => region.refresh();
  const region = live(context, load, ([found, queue]) => {
    if (!found)
      return notice(
        "plain",
        "This shared subscription does not exist. It ends when its last member leaves, unless it is declared.",
      );
    const {
      members = [],
      memberCount,
      connectedCount,
      messageQueueSize,
      queuedBytes,
    } = found.sharedSubscription;
    return [
      tiles([
        ["Connected members", `${format.number(connectedCount)} of ${format.number(memberCount)}`],
        ["Queued messages", format.number(messageQueueSize), format.bytes(queuedBytes)],
      ]),
      card(
        "Members",
        table(
          members,
          (member) => member.clientId,
          [
            ["Client id", (member) => clientLink(member.clientId)],
            [
              "State",
              (member) => (member.node ? badge("good", "Connected") : badge("plain", "Offline")),
            ],
            ["Node", (member) => member.node ?? dim("–")],
            ["QoS", (member) => format.qos(member.qos)],
          ],
          "No client is a member. Messages wait in the queue until one subscribes.",
        ),
        memberCount > members.length &&
          members.length > 0 &&
          h(
            "a",
            { href: href("subscriptions", { filter: id }) },
            `These are the first ${format.number(members.length)}. Show all`,
          ),
      ),
      queueCard(context, {
        page: "shared",
        path: `${path}/queue`,
        owner: id,
        spared: "Those that a member has been sent stay until they are acknowledged.",
        length: messageQueueSize,
        list: queue,
        ifEmpty: "No messages are waiting.",
        then,
      }),
    ];
  });
  return [
    heading(code(id), h("a", { href: href("shared") }, "All shared subscriptions")),
    region.element,
  ];
}
