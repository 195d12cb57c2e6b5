// The state and backlog of each connector.

import * as api from "../api.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { action, badge, card, code, dim, empty, facts, heading, live, meter, notice, time } from "../widgets.js";

/** @import { Connector, List } from "../model.js" */

/** @type {Record<string, import("../widgets.js").Tone>} */
const TONES = { RUNNING: "good", STARTING: "warn", UNCONFIGURED: "warn", FAILING: "bad" };

/** @param {import("../widgets.js").Context} context */
export default function connectors(context) {
  /** @returns {unknown} */
  const then = () => region.refresh();
  const purge = (/** @type {string} */ name) =>
    action(context, {
      label: "Purge",
      title: ["Purge the queue of ", code(name), "?"],
      body: () => h("p", {}, "The queued messages are deleted and never passed on. This cannot be undone."),
      run: async () => `Removed ${format.count((await api.send("DELETE", api.path`connectors/${name}/queue`)).removed, "message")}.`,
      then,
    });
  const none = "There are no connectors. Configure Kafka, MongoDB, a webhook or an MQTT bridge, and its state and backlog appear here.";
  const region = live(context, () => api.get("connectors"), (/** @type {List<Connector>} */ { items }) =>
    items.length === 0
      ? card("No connectors", empty(none))
      : items.map((it) => card(it.name, details(it), it.backlog > 0 && purge(it.name), badge(TONES[it.state] ?? "plain", format.words(it.state)))),
  );
  return [heading("Connectors", "Each connector runs on one node at a time. Its queue is replicated."), region.element];
}

/** @param {Connector} connector */
function details({ kind, node, state, since, backlog, backlogBytes, backlogMax, oldestAgeMs, lastError, delivered, rejected, failures }) {
  const error = lastError && format.visible(lastError);
  return h(
    "div",
    { class: "stack" },
    state === "FAILING" && notice("bad", `It keeps retrying: ${error}`),
    state === "UNCONFIGURED" && notice("warn", "This queue has no configuration. Configure the connector again, or purge the queue."),
    facts([
      ["Kind", kind || dim("–")],
      ["Node", node],
      ["In this state since", time(since)],
      backlogMax > 0 && ["Backlog", [`${format.number(backlog)} of ${format.number(backlogMax)}`, meter(backlog, backlogMax, "Use of the limit")]],
      backlog > 0 && ["Backlog size", format.bytes(backlogBytes)],
      backlog > 0 && oldestAgeMs != null && ["Oldest message", format.duration(oldestAgeMs)],
      ["Delivered", format.number(delivered)],
      ["Rejected", format.number(rejected)],
      ["Failed attempts", format.number(failures)],
    ]),
    state !== "FAILING" && error && h("p", { class: "dim" }, `Last error: ${error}`),
  );
}
