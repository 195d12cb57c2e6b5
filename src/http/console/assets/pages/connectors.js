// The state and backlog of each connector.

import { loadQueue, queueCard } from "../actions.js";
import * as api from "../api.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import {
  action,
  badge,
  card,
  code,
  dim,
  empty,
  facts,
  heading,
  href,
  live,
  meter,
  missing,
  notice,
  time,
} from "../widgets.js";

/** @import { Connector, List, Message } from "../model.js" */

/** @type {Record<string, import("../widgets.js").Tone>} */
const TONES = { RUNNING: "good", STARTING: "warn", UNCONFIGURED: "warn", FAILING: "bad" };

/** @param {import("../widgets.js").Context} context */
export default function connectors(context) {
  const name = context.query.get("name");
  if (name) return backlog(context, name);
  const messages = (/** @type {string} */ name) =>
    h("a", { class: "button", href: href("connectors", { name }) }, "Messages");
  const deadLetters = (/** @type {string} */ name) =>
    h("a", { class: "button", href: href("connectors", { name, dead: "1" }) }, "Dead letters");
  /** @returns {unknown} */
  const then = () => region.refresh();
  const purge = (/** @type {string} */ name) =>
    action(context, {
      label: "Purge",
      title: ["Purge the queue of ", code(name), "?"],
      body: () =>
        h("p", {}, "The queued messages are deleted and never passed on. This cannot be undone."),
      run: async () =>
        `Removed ${format.count((await api.send("DELETE", api.path`connectors/${name}/queue`)).removed, "message")}.`,
      then,
    });
  const replay = (/** @type {string} */ name) =>
    action(context, {
      label: "Replay dead letters",
      title: ["Replay the dead letters of ", code(name), "?"],
      harmless: true,
      body: () =>
        h(
          "p",
          {},
          "The messages that the other system refused are written again. Those that it still refuses stay dead letters.",
        ),
      run: () => replayAll(name, context.signal),
      then,
    });
  const connectorCard = (/** @type {Connector} */ it) =>
    card(
      it.name,
      details(it),
      Boolean(it.deadLetters) && deadLetters(it.name),
      it.canReplay && it.deadLetters !== 0 && replay(it.name),
      it.backlog > 0 && [messages(it.name), purge(it.name)],
      badge(TONES[it.state] ?? "plain", format.words(it.state)),
    );
  const none =
    "There are no connectors. Configure Kafka, MongoDB, PostgreSQL, a webhook or an MQTT bridge, and its state and backlog appear here.";
  const region = live(
    context,
    () => api.get("connectors"),
    (/** @type {List<Connector>} */ { items, missingNodes }) => [
      missing(missingNodes),
      items.every(isBuiltIn)
        ? card("No connectors", empty(none))
        : items.filter((it) => !isBuiltIn(it)).map(connectorCard),
      items
        .filter((it) => isBuiltIn(it) && (it.state === "FAILING" || it.backlog > 0))
        .map(connectorCard),
    ],
  );
  return [
    heading("Connectors", "Each connector runs on one node at a time. Its queue is replicated."),
    region.element,
  ];
}

/**
 * Nobody configures this one, so it is shown only if it has work or trouble.
 * @param {Connector} connector
 */
function isBuiltIn({ name }) {
  return name === "kubemq-wills";
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
async function replayAll(name, signal) {
  let replayed = 0;
  let refused = 0;
  let lastError = "";
  let cursor = null;
  do {
    /** @type {{replayed: number, refused: number, lastError: string | null, cursor: string | null}} */
    const part = await api.send("POST", api.path`connectors/${name}/dead-letters/replay`, {
      query: { cursor },
    });
    replayed += part.replayed;
    refused += part.refused;
    lastError = part.lastError ?? lastError;
    cursor = part.cursor;
  } while (cursor && !signal.aborted);
  const done = `Replayed ${format.count(replayed, "dead letter")}${cursor ? ", and stopped before the end" : ""}.`;
  if (refused > 0)
    throw new Error(
      `${done} The other system refused ${format.number(refused)} again: ${format.visible(lastError)}`,
    );
  return done;
}

/**
 * @param {import("../widgets.js").Context} context
 * @param {string} name
 */
function backlog(context, name) {
  const isDead = context.query.has("dead");
  const path = api.path`connectors/${name}/${isDead ? "dead-letters" : "queue"}`;
  const owner = isDead ? `${name} (dead letters)` : name;
  /** @returns {unknown} */
  const then = () => region.refresh();
  /** @returns {Promise<[List<Connector>, List<Message> | null]>} */
  const load = () => Promise.all([api.get("connectors"), loadQueue(context, path)]);
  const region = live(context, load, ([{ items }, list]) => {
    if (!list) return notice("plain", "No connector of this name has a queue.");
    const connector = items.find((it) => it.name === name);
    const length = (isDead ? connector?.deadLetters : connector?.backlog) ?? 0;
    return queueCard(context, {
      page: "connectors",
      path,
      owner,
      length,
      list,
      ifEmpty: isDead ? "There are no dead letters." : "No messages are waiting.",
      then,
    });
  });
  return [
    heading(code(owner), h("a", { href: href("connectors") }, "All connectors")),
    region.element,
  ];
}

/** @param {Connector} connector */
function details({
  destination,
  topics = [],
  kind,
  node,
  state,
  since,
  backlog,
  backlogBytes,
  backlogMax,
  oldestAgeMs,
  lastError,
  delivered,
  rejected,
  failures,
  deadLetters,
}) {
  const error = lastError && format.visible(lastError);
  return h(
    "div",
    { class: "stack" },
    state === "FAILING" && notice("bad", `It keeps retrying: ${error}`),
    state === "UNCONFIGURED" &&
      notice(
        "warn",
        "This queue has no configuration. Configure the connector again, or purge its queue and its dead letters.",
      ),
    h(
      "div",
      { class: "route" },
      facts([
        topics.length > 0 && [
          "Topics",
          topics.map((topic, index) => [index > 0 && ", ", code(topic)]),
        ],
        destination != null && ["Destination", code(destination)],
      ]),
    ),
    facts([
      ["Kind", kind || dim("–")],
      ["Node", node],
      ["In this state since", time(since)],
      backlogMax > 0 && [
        "Backlog",
        [
          `${format.number(backlog)} of ${format.number(backlogMax)}`,
          meter(backlog, backlogMax, "Use of the limit"),
        ],
      ],
      backlog > 0 && ["Backlog size", format.bytes(backlogBytes)],
      backlog > 0 && oldestAgeMs != null && ["Oldest message", format.duration(oldestAgeMs)],
      ["Delivered", format.number(delivered)],
      ["Rejected", format.number(rejected)],
      deadLetters != null && ["Dead letters", format.number(deadLetters)],
      ["Failed attempts", format.number(failures)],
    ]),
    state !== "FAILING" && error && h("p", { class: "dim" }, `Last error: ${error}`),
  );
}
