// Dropped, expired and dead messages by reason.

import { sharedLink } from "../actions.js";
import * as api from "../api.js";
import { action } from "../confirm.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
  badge,
  card,
  clientLink,
  code,
  dim,
  empty,
  heading,
  live,
  missing,
  payload,
  tiles,
  time,
} from "../widgets.js";

/** @import { List, Undelivered } from "../model.js" */

const UNHEARD = "Broker Event Without Subscriber";
const FIRST_EXAMPLES = 5;
const EXCERPT_BYTES = 256;
/** @type {Record<string, string>} */
const ADVICE = {
  "Client Message Queue Full":
    "The receiver is offline or too slow. Bring it back, or raise max-queue-size. If a message has the property troupemq-drop-detail, that names another limit.",
  "QoS 0 Memory Exceeded":
    "Slow receivers have used up the memory for QoS 0 messages. Look for full queues under Clients.",
  "QoS 0 Channel Not Writable":
    "The receiver does not read its socket fast enough. With QoS 1, messages would wait for it.",
  "Maximum Packet Size Exceeded":
    "The message is larger than the Maximum Packet Size that the receiver set in its CONNECT.",
  "Refused By Subscriber":
    "The subscriber answered with an error. The report on $dropped has its reason code and Reason String.",
  "Retained Message Limit Reached":
    "The message was not retained. Delete retained messages, or raise their limits.",
  "Memory Full": "Delete abandoned sessions or retained messages, or give the nodes more memory.",
  "Disk Full": "Drain the queues, delete abandoned sessions, or enlarge the volumes.",
  "Stored Bytes Limit Reached":
    "Drain the queues, delete abandoned sessions, or raise resources/stored-max-bytes.",
  "Grace Period Ended":
    "Only nodes of release 0.6.0 and earlier drop messages for this reason. Finish the upgrade.",
  "Shared Subscription Ended":
    "Its last member left. Use persistent sessions, or declare the shared subscription.",
  "Session Expired": "The client was offline for longer than its Session Expiry Interval.",
  "Clean Start": "The client connected with Clean Start, which discards its session.",
  "Session Ended":
    "The session ended with its connection. A persistent session would have kept the messages.",
  "Session Deleted": "An operator deleted the session. The audit log shows who did it.",
  "Queue Purged": "An operator purged the queue. The audit log shows who did it.",
  "Message Damaged": "Every stored copy was damaged. Check the disks of the nodes.",
  "Internal Error":
    "A connector rejected the message, or the broker could not pass it on. Check the connector's last error and the nodes' logs.",
  "Node Lost":
    "The subscriber's node had failed or could not be reached. Check the failover timeline.",
  "No Matching Subscription":
    "No client subscribed to the topic. Check it for typing errors. A message with the Retain flag was still retained.",
  [UNHEARD]: "No client subscribed to this add-on topic. No client's message was lost.",
};
const EXPIRED = "The Message Expiry Interval passed before the receiver took the message.";

/** @param {import("../widgets.js").Context} context */
export default function undelivered(context) {
  const region = live(
    context,
    () => api.get("mqtt/undelivered"),
    (/** @type {List<Undelivered>} */ { items, missingNodes }) => {
      const lost = items.filter((item) => item.reason !== UNHEARD);
      const total = (/** @type {string} */ kind) =>
        format.number(lost.reduce((sum, item) => sum + (item.kind === kind ? item.count : 0), 0));
      return [
        missing(missingNodes),
        tiles([
          ["Dropped", total("DROPPED"), "A limit applied, or its queue was removed"],
          ["Expired", total("EXPIRED"), "It waited too long in a queue"],
          ["Dead", total("DEAD"), "No subscription matched"],
        ]),
        lost.length === 0 &&
          card("Reasons", empty("No message was dropped, expired or dead so far.")),
        [...lost, ...items.filter((item) => item.reason === UNHEARD)].map((item) =>
          reason(context, item),
        ),
      ];
    },
  );
  return [
    heading(
      "Undelivered messages",
      "Counted across restarts. The examples are the latest since the nodes started.",
    ),
    region.element,
  ];
}

/**
 * @param {import("../widgets.js").Context} context
 * @param {Undelivered} item
 */
function reason(context, { kind, reason, count, lastAt, examples }) {
  const shown = reason === UNHEARD ? 0 : FIRST_EXAMPLES;
  const rest = examples.slice(shown);
  return card(
    reason,
    [
      h("p", { class: "dim" }, ADVICE[reason] ?? (kind === "EXPIRED" && EXPIRED)),
      shown > 0 && examples.length > 0 && exampleTable(context, kind, examples.slice(0, shown)),
      rest.length > 0 &&
        h(
          "details",
          {},
          h(
            "summary",
            {},
            shown > 0 ? `${rest.length} more` : format.count(rest.length, "example"),
          ),
          exampleTable(context, kind, rest),
        ),
    ],
    dim("Last at ", time(lastAt)),
    badge(
      kind === "DROPPED" ? "bad" : kind === "EXPIRED" ? "warn" : "plain",
      `${format.number(count)} ${kind.toLowerCase()}`,
    ),
  );
}

/**
 * @param {import("../widgets.js").Context} context
 * @param {Undelivered["kind"]} kind
 * @param {Undelivered["examples"]} examples
 */
function exampleTable(context, kind, examples) {
  const receiver = (
    /** @type {Undelivered["examples"][0]} */ { receiver = "", receiverIsClient },
  ) =>
    receiverIsClient
      ? clientLink(receiver)
      : receiver.startsWith("$share/")
        ? sharedLink(receiver)
        : code(receiver);
  return table(examples, (_, index) => index, [
    ["Topic", (example) => (example.topic ? code(example.topic) : dim("–"))],
    ["Time", (example) => time(example.at)],
    ["Publisher", (example) => (example.publisher ? clientLink(example.publisher) : dim("–"))],
    kind !== "DEAD" && ["Receiver", receiver],
    ["QoS", (example) => example.qos],
    [
      "Payload",
      (example) => (example.payloadBytes === undefined ? dim("Not read") : payload(example)),
      "wide",
    ],
    context.operator && [
      "Actions",
      (example) => isWhole(example) && publishAgain(context, example),
      "actions",
    ],
  ]);
}

/** @param {Undelivered["examples"][0]} example An example keeps only the start of a long topic or payload. */
function isWhole({ topic, payloadBytes }) {
  return payloadBytes <= EXCERPT_BYTES && !topic.endsWith("…") && !topic.startsWith("$");
}

/**
 * @param {import("../widgets.js").Context} context
 * @param {Undelivered["examples"][0]} example
 */
function publishAgain(context, { topic, payload, payloadEncoding, qos }) {
  return action(context, {
    label: "Publish again",
    title: ["Publish to ", code(topic), " again?"],
    harmless: true,
    body: () =>
      h(
        "p",
        {},
        "Every subscriber of the topic gets the payload, also one that has had it. The message's properties are not kept.",
      ),
    run: async () =>
      `Published to ${topic}.${(await api.send("POST", "mqtt/publish", { body: { topic, payload, payloadEncoding, qos } })).matched ? "" : " No subscription matched."}`,
  });
}
