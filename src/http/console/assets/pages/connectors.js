// The state and backlog of each connector.

import { loadQueue, purgeAction, queueCard } from "../actions.js";
import * as api from "../api.js";
import { action } from "../confirm.js";
import { h, patch } from "../dom.js";
import * as format from "../format.js";
import {
  badge,
  card,
  code,
  dim,
  empty,
  facts,
  heading,
  href,
  live,
  messageOf,
  meter,
  missing,
  notice,
  time,
} from "../widgets.js";

/** @import { Connector, List, Message, Page } from "../model.js" */

/** @type {Record<string, import("../widgets.js").Tone>} */
const TONES = { RUNNING: "good", STARTING: "warn", UNCONFIGURED: "warn", FAILING: "bad" };
const BEING_WRITTEN = "Those that are being written right now may still reach the other system.";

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
  const purge = (/** @type {string} */ owner) =>
    purgeAction(context, {
      path: api.path`connectors/${owner}/queue`,
      owner,
      spared: BEING_WRITTEN,
      then,
    });
  const connectorCard = (/** @type {Connector} */ it) =>
    card(
      it.name,
      details(it),
      Boolean(it.deadLetters) && deadLetters(it.name),
      replayAction(context, it, then),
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
 * @param {import("../widgets.js").Context} context
 * @param {Connector} connector
 * @param {() => unknown} then
 */
function replayAction(context, { name, canReplay, deadLetters }, then) {
  if (!canReplay || deadLetters === 0) return null;
  const progress = h("p", { class: "problem", role: "status" });
  const which = deadLetters == null ? "dead letters" : format.count(deadLetters, "dead letter");
  return action(context, {
    label: "Replay dead letters",
    title: [`Replay the ${which} of `, code(name), "?"],
    harmless: true,
    stoppable: true,
    body: () => [
      h(
        "p",
        {},
        "The messages that the other system refused are written again. Those that it still refuses stay dead letters.",
      ),
      progress,
    ],
    run: (_, { closed }) => replayAll(name, closed, progress),
    then,
  });
}

/**
 * The broker replays only during a request, so this stops after the one that is under way.
 * @param {string} name
 * @param {AbortSignal} stop
 * @param {Element} progress
 */
async function replayAll(name, stop, progress) {
  let replayed = 0;
  let refused = 0;
  let lastError = "";
  let cursor = null;
  let done;
  do {
    /** @type {{replayed: number, refused: number, remaining: number | null, lastError: string | null, cursor: string | null}} */
    const part = await api.send("POST", api.path`connectors/${name}/dead-letters/replay`, {
      query: { cursor },
    });
    replayed += part.replayed;
    refused += part.refused;
    lastError = part.lastError ?? lastError;
    cursor = part.cursor;
    done = `Replayed ${format.count(replayed, "dead letter")}${part.remaining ? `, with ${format.number(part.remaining)} left` : ""}.`;
    patch(progress, done);
  } while (cursor && !stop.aborted);
  if (refused > 0)
    throw new Error(
      `The other system refused ${format.number(refused)} again: ${format.visible(lastError)}`,
    );
  return cursor ? `Stopped. ${done}` : done;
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
  /** @returns {Promise<[List<Connector>, Page<Message> | null]>} */
  const load = () => Promise.all([api.get("connectors"), loadQueue(context, path)]);
  const region = live(context, load, ([{ items }, list]) => {
    if (!list) return notice("plain", "No connector of this name has a queue.");
    const connector = items.find((it) => it.name === name);
    const length = (isDead ? connector?.deadLetters : connector?.backlog) ?? 0;
    return queueCard(
      context,
      {
        page: "connectors",
        path,
        owner,
        spared: isDead ? "" : BEING_WRITTEN,
        length,
        list,
        ifEmpty: isDead ? "There are no dead letters." : "No messages are waiting.",
        then,
      },
      isDead && connector && replayAction(context, connector, then),
    );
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
    state === "FAILING" &&
      notice(
        "bad",
        h(
          "span",
          {},
          messageOf(error || "It is failing"),
          backlog > 0 && ` It keeps trying to send the ${format.count(backlog, "queued message")}.`,
          Boolean(deadLetters) && " Dead letters are not retried until you replay them.",
        ),
      ),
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
