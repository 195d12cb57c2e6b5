// The parts of a client's page that say why it gets no messages, and what it may do.

import { activityOf, conditionsOf } from "./access.js";
import * as api from "./api.js";
import { h, patch } from "./dom.js";
import * as format from "./format.js";
import { table } from "./table.js";
import {
  badge,
  card,
  choice,
  code,
  dim,
  field,
  form,
  missing,
  notice,
  tiles,
  time,
} from "./widgets.js";

/** @import { Diagnosis } from "./model.js" */

/** @type {Record<string, string>} */
const KIND_NAMES = {
  "qos0-subscription": "QoS 0 subscription",
  "keep-alive-timeout": "Keep Alive timeout",
};
/** These can be intended. */
const MILD_KINDS = ["taken-over", "disconnected", "qos0-subscription", "keep-alive-timeout"];

/** @param {string} kind */
export function kindName(kind) {
  return KIND_NAMES[kind] ?? format.words(kind);
}

/** @param {string} kind */
export function findingBadge(kind) {
  return badge(MILD_KINDS.includes(kind) ? "warn" : "bad", kindName(kind));
}

/**
 * Says why findings may be missing, and their counts too low.
 * @param {{evictedClients: number, countedSince?: string}} answer
 */
export function gapsNote({ evictedClients, countedSince }) {
  return h(
    "p",
    { class: "dim" },
    countedSince && [
      "Counts are complete only since ",
      time(countedSince),
      ", when a node last started. ",
    ],
    evictedClients > 0 &&
      `The findings of ${format.count(evictedClients, "client id")} made room for newer ones, so some may be missing.`,
  );
}

/** @param {Diagnosis} diagnosis */
export function findingsCard(diagnosis) {
  const { findings, missingNodes, subscribed } = diagnosis;
  const list = table(
    findings,
    (finding, index) => `${finding.kind} ${index}`,
    [
      ["Finding", (finding) => findingBadge(finding.kind)],
      [
        "What happened, and what to do",
        ({ detail, remedy }) => [
          h("p", { class: "sentence" }, format.visible(detail)),
          h("p", { class: "dim" }, remedy),
        ],
        "widest",
      ],
      ["Last", (finding) => time(finding.lastAt)],
    ],
    `No ${subscribed === false ? "other " : ""}problem is known since the nodes started. If messages are missing, check their topic below.`,
  );
  const unsubscribed =
    subscribed === false &&
    h(
      "p",
      { class: "sentence" },
      "The client has no subscription, so it receives no messages. If it should, make it subscribe after each connect that starts a new session.",
    );
  return [missing(missingNodes), card("Findings", [unsubscribed, list, gapsNote(diagnosis)])];
}

/** @param {Diagnosis} diagnosis */
export function counterTiles({
  counters: { received, sent, inFlight, maxInFlight, lastPacketAt },
}) {
  return (
    lastPacketAt &&
    tiles([
      ["Received", format.number(received), "Messages from this connection"],
      ["Sent", format.number(sent), "Messages to this connection"],
      ["In flight", format.number(inFlight), `Of at most ${format.number(maxInFlight)}`],
      [
        "Last packet",
        time(lastPacketAt),
        `${format.duration(api.now() - Date.parse(lastPacketAt))} ago`,
      ],
    ])
  );
}

/** @param {Diagnosis} diagnosis */
export function permissionsCard({ permissions: { detail, rules } }) {
  return card("Permissions", [
    h("p", { class: "dim" }, detail),
    rules.length > 0 &&
      table(rules, (_, index) => index, [
        ["Topic filter", (rule) => code(rule.topic)],
        ["Allows", activityOf],
        ["Only for", (rule) => conditionsOf(rule) || dim("–")],
        ["Role", (rule) => code(rule.role || null)],
      ]),
  ]);
}

/** @param {string} clientId */
export function checkCard(clientId) {
  const result = h("div", { class: "problem", role: "status" });
  /** @param {Record<string, string>} values */
  async function check(values) {
    patch(result);
    /** @type {{answer: string, succeeds: boolean | null, explanation: string}} */
    const { answer, succeeds, explanation } = await api.send("POST", "access/check", {
      body: { clientId, ...values },
    });
    const tone = succeeds === null ? "warn" : succeeds ? "good" : "bad";
    patch(
      result,
      notice(tone, h("span", {}, h("b", {}, `${answer}. `), format.visible(explanation))),
    );
  }
  return card(
    "Check a topic",
    form(
      { class: "fields", role: "search" },
      check,
      field("Topic", "topic", { required: true, placeholder: "plant/7/command" }),
      choice("The client would", "activity", [
        ["SUBSCRIBE", "Receive it"],
        ["PUBLISH", "Publish to it"],
      ]),
      field("As user (optional)", "username"),
      h("button", { class: "check-topic" }, "Check"),
      result,
    ),
  );
}
