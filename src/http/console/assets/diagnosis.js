// The parts of a client's page that say why it gets no messages, and what it may do.

import { activityOf, conditionsOf } from "./access.js";
import * as api from "./api.js";
import { h, patch } from "./dom.js";
import * as format from "./format.js";
import { table } from "./table.js";
import { badge, card, choice, code, dim, field, form, missing, notice, tiles, time } from "./widgets.js";

/** @import { Diagnosis } from "./model.js" */

/** @param {Diagnosis} diagnosis */
export function findingsCard({ findings, missingNodes, evictedClients }) {
  const list = table(findings, (finding, index) => `${finding.kind} ${index}`, [
    ["Finding", (finding) => badge(finding.kind === "taken-over" ? "warn" : "bad", format.words(finding.kind))],
    ["What happened, and what to do", ({ detail, remedy }) => [h("p", { class: "sentence" }, format.visible(detail)), h("p", { class: "dim" }, remedy)], "widest"],
    ["Last", (finding) => time(finding.lastAt)],
  ], "No problem is known since the nodes started. If messages are missing, check their topic above.");
  const evicted = evictedClients > 0 && h("p", { class: "dim" }, `The findings of ${format.count(evictedClients, "client id")} made room for newer ones, so some may be missing.`);
  return [missing(missingNodes), card("Findings", [list, evicted])];
}

/** @param {Diagnosis} diagnosis */
export function counterTiles({ counters: { received, sent, inFlight, maxInFlight, lastPacketAt } }) {
  return lastPacketAt && tiles([
    ["Received", format.number(received), "Messages from this connection"],
    ["Sent", format.number(sent), "Messages to this connection"],
    ["In flight", format.number(inFlight), `Of at most ${format.number(maxInFlight)}`],
    ["Last packet", time(lastPacketAt), `${format.duration(api.now() - Date.parse(lastPacketAt))} ago`],
  ]);
}

/** @param {Diagnosis} diagnosis */
export function permissionsCard({ permissions: { detail, rules } }) {
  return card("Permissions", [h("p", { class: "dim" }, detail), rules.length > 0 && table(rules, (_, index) => index, [
    ["Topic filter", (rule) => code(rule.topic)],
    ["Allows", activityOf],
    ["Only for", (rule) => conditionsOf(rule) || dim("–")],
    ["Role", (rule) => code(rule.role || null)],
  ])]);
}

/** @param {string} clientId */
export function checkCard(clientId) {
  const result = h("div", { class: "problem", role: "status" });
  /** @param {Record<string, string>} values */
  async function check(values) {
    patch(result);
    /** @type {{allowed: boolean, known: boolean, detail: string, matchingSubscriptions: string[]}} */
    const { allowed, known, detail, matchingSubscriptions } = await api.send("POST", "access/check", { body: { clientId, ...values } });
    const matches = matchingSubscriptions.length > 0 ? ["Matching subscriptions: ", ...matchingSubscriptions.flatMap((filter) => [code(filter), " "])] : "None of the client's subscriptions matches.";
    const otherwise = known ? "Not allowed. " : "Unknown. ";
    const isGood = allowed && (values.activity === "PUBLISH" || matchingSubscriptions.length > 0);
    patch(result, notice(isGood ? "good" : "warn", h("span", {}, h("b", {}, allowed ? "Allowed. " : otherwise), format.visible(detail), " ", matches)));
  }
  return card("Check a topic", form(
    { class: "fields", role: "search" },
    check,
    field("Topic", "topic", { required: true, placeholder: "plant/7/command" }),
    choice("The client would", "activity", [["SUBSCRIBE", "Receive it"], ["PUBLISH", "Publish to it"]]),
    field("As user (optional)", "username"),
    h("button", { class: "check-topic" }, "Check"),
    result,
  ));
}
