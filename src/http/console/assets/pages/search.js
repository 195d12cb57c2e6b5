// The results of the header's search. A client id can look like a topic, so the text is tried as both.

import * as api from "../api.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
  card,
  clientLink,
  code,
  connectionBadge,
  empty,
  heading,
  href,
  live,
  missing,
  payload,
  time,
} from "../widgets.js";
import { clientTable } from "./clients.js";
import { findingTable } from "./findings.js";

const SHOWN = 10;

/** @param {import("../widgets.js").Context} context */
export default function search(context) {
  const text = context.query.get("text") ?? "";
  // A topic stands for the levels below it too.
  const filter = text.endsWith("#") ? text : `${text.replace(/\/$/, "")}/#`;
  // The API refuses a text that is no topic filter.
  const byTopic = (/** @type {string} */ path) =>
    api
      .page(path, { filter, limit: 50 })
      .catch((error) => (error.status === 400 ? { items: [] } : Promise.reject(error)));
  const load = () =>
    Promise.all([
      api.page("mqtt/clients", { clientId: text, details: true, findings: true, limit: 50 }),
      api.get("mqtt/findings", { clientId: text, limit: SHOWN }),
      byTopic("mqtt/subscriptions"),
      byTopic("mqtt/retained"),
    ]);
  const all = (/** @type {string} */ page, /** @type {string} */ parameter) =>
    h(
      "a",
      { href: href(page, { [parameter]: parameter === "filter" ? filter : text }) },
      "All matches",
    );
  const region = live(
    context,
    load,
    (lists) => {
      /** @type {any[][]} */
      const [clients, findings, subscriptions, retained] = lists.map(({ items }) =>
        items.slice(0, SHOWN),
      );
      return [
        missing(lists[1].missingNodes),
        lists.every(({ items }) => items.length === 0) &&
          card(
            "No matches",
            empty(
              "No client id contains this text, and no subscription or retained message has it as its topic, or as the first levels of its topic.",
            ),
          ),
        clients.length > 0 &&
          card("Clients", clientTable(clients, null), all("clients", "clientId")),
        findings.length > 0 &&
          card("Findings", findingTable(findings), all("findings", "clientId")),
        subscriptions.length > 0 &&
          card(
            "Subscriptions",
            table(subscriptions, (_, index) => index, [
              ["Topic filter", (row) => code(row.topicFilter)],
              ["Client id", (row) => clientLink(row.clientId)],
              ["State", (row) => connectionBadge(row.connected), "minor"],
              ["QoS", (row) => format.qos(row.qos), "minor number"],
            ]),
            all("subscriptions", "filter"),
          ),
        retained.length > 0 &&
          card(
            "Retained messages",
            table(retained, (message) => message.topic, [
              ["Topic", (message) => code(message.topic)],
              ["Payload", (message) => payload(message), "wide"],
              ["Received", (message) => time(message.receivedAt)],
            ]),
            all("retained", "filter"),
          ),
      ];
    },
    0,
  );
  const link = (/** @type {string} */ address, /** @type {string} */ label) =>
    h("a", { class: "button", href: address }, label);
  return [
    heading(
      ["Search for ", code(text)],
      null,
      link(href("client", { id: text }), "Open as a client"),
      link(href("publish", { topic: text }), "Watch as a topic"),
    ),
    region.element,
  ];
}
