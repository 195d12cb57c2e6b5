// The failover timeline: each time a node left, step by step.

import * as api from "../api.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
  badge,
  card,
  clientLink,
  dim,
  empty,
  heading,
  href,
  live,
  notice,
  pager,
  tiles,
  time,
} from "../widgets.js";

/** @import { Failover, LeaderChange, List, Page } from "../model.js" */
/** @import { Tone } from "../widgets.js" */
/** @typedef {[at: string | undefined, tone: Tone, text: string]} Step */

const CAUSES = { LOST: "was lost", STOPPED: "was stopped", DRAINED: "was drained" };
const STARTS = {
  ESTIMATED: "was last known to run",
  MAJORITY_LOST: "kept running, but reached no majority",
};
/** How often the nodes sample the cluster. */
const RESOLUTION_MS = 50;

/** @param {import("../widgets.js").Context} context */
export default function failovers(context) {
  const id = context.query.get("missing");
  if (id) return missingClients(context, id);
  const none =
    "No node has left so far. When one is killed, stopped or drained, its failover appears here within seconds.";
  const render = (/** @type {List<Failover>} */ { items }) => [
    items.length > 0 ? items.map(failover) : card("No failovers", empty(none)),
  ];
  return [
    heading(
      "Failover timeline",
      "Which node left, when leadership moved, and where its clients went. Newest first.",
    ),
    live(context, () => api.get("management/failovers"), render, 1000).element,
  ];
}

/**
 * @param {import("../widgets.js").Context} context
 * @param {string} id
 */
function missingClients(context, id) {
  const path = `management/failovers/${encodeURIComponent(id)}/missing-clients`;
  const load = () => api.page(path, { cursor: context.query.get("cursor") });
  const render = (/** @type {Page<{id: string}>} */ page) =>
    card("Clients", [
      table(
        page.items,
        (client) => client.id,
        [["Client id", (client) => clientLink(client.id)]],
        "No client is known to be missing.",
        { name: "missing-clients", path },
      ),
      pager("failovers", context.query, page.next),
    ]);
  return [
    heading(
      "Missing clients",
      "These clients were cut off by the failover, and have not connected since. They are listed for a day.",
      h("a", { class: "button", href: href("failovers") }, "Back to the timeline"),
    ),
    live(context, load, render).element,
  ];
}

/**
 * Says whether anything was lost, and who is still missing.
 * @param {Failover} failover
 */
function outcome({
  id,
  endedAt,
  messagesDropped,
  droppedByReason = {},
  sessionsEnded,
  clientsMissing,
}) {
  if (id === undefined) return null;
  /** @type {(number: number, noun: string, target: string) => Element} */
  const link = (number, noun, target) => h("a", { href: target }, format.count(number, noun));
  const dropped = messagesDropped
    ? link(messagesDropped, "message", href("undelivered"))
    : "no message";
  const reasons = Object.entries(droppedByReason)
    .map(([reason, count]) => `${reason}: ${format.number(count)}`)
    .join(", ");
  const missing = clientsMissing
    ? [
        link(clientsMissing, "client", href("failovers", { missing: String(id) })),
        ` ${clientsMissing === 1 ? "is" : "are"} still missing. `,
      ]
    : clientsMissing === 0 && "No client is missing. ";
  const ended = sessionsEnded
    ? `${format.count(sessionsEnded, "clean session")} ended, so nothing was queued for ${sessionsEnded === 1 ? "its client" : "their clients"} in the meantime.`
    : null;
  return notice(
    messagesDropped || clientsMissing ? "warn" : endedAt && !ended ? "good" : "plain",
    h(
      "span",
      {},
      "The cluster dropped ",
      dropped,
      reasons && ` (${reasons})`,
      endedAt ? ". " : " so far. ",
      missing,
      ended,
    ),
  );
}

/** @param {Failover} failover */
function failover(failover) {
  const { node, cause, startedAt, returnedAt, removedAt, leadership, clients } = failover;
  const isSoon = (/** @type {string} */ at) =>
    Date.parse(at) - Date.parse(startedAt) < RESOLUTION_MS;
  const isOwnRecord = failover.id === undefined && failover.observer === node;
  const isEstimate = isOwnRecord || failover.start === "ESTIMATED";
  const since = (/** @type {string} */ at) =>
    format.duration(Date.parse(at) - Date.parse(startedAt));
  const after = (/** @type {string} */ at) => {
    if (isSoon(at)) return `under ${RESOLUTION_MS} ms`;
    return isEstimate ? `up to ${since(at).replaceAll(" ", "\u00a0")}` : since(at);
  };
  const offset = (/** @type {string} */ at) =>
    isSoon(at) ? `< ${RESOLUTION_MS} ms` : `+${since(at)}`;
  const isUncounted = clients.incomplete && clients.disconnected === 0;
  const ended = returnedAt ?? removedAt;
  const elected = leadership
    .map((change) => change.at)
    .filter((at) => at !== undefined)
    .sort();
  const electing = leadership.length - elected.length;
  const tone = ended ? "good" : cause === "LOST" ? "bad" : "warn";
  const least = clients.incomplete ? "≥ " : "";
  const row = (/** @type {Step} */ [at, tone, text], /** @type {number} */ index) =>
    h(
      "li",
      { class: tone },
      h("span", { title: at }, index === 0 ? "start" : at ? offset(at) : ended ? "" : "now"),
      h("i"),
      h("span", {}, text),
    );
  return h(
    "article",
    { class: `card failover ${tone}`, "data-key": `${node} ${startedAt}` },
    h(
      "header",
      {},
      h(
        "h2",
        {},
        `${node} ${failover.start === "MAJORITY_LOST" ? "lost its majority" : CAUSES[cause]} ${isEstimate ? "after" : "at"} `,
        time(startedAt),
      ),
      badge(
        tone,
        removedAt
          ? "Removed"
          : returnedAt
            ? "Back in service"
            : cause === "DRAINED" && !failover.declaredDeadAt
              ? "Draining"
              : "Still down",
      ),
    ),
    h(
      "div",
      { class: "stack" },
      outcome(failover),
      failover.majorityLost &&
        !isOwnRecord &&
        notice(
          "bad",
          failover.id === undefined
            ? `${failover.observer} could not reach a majority of the nodes during this failover.`
            : "The cluster had no majority during this failover.",
        ),
      isUncounted
        ? tiles([
            ["Clients cut off", "unknown"],
            ["Out of service for", ended ? after(ended) : "–"],
          ])
        : tiles([
            [
              "New leaders in",
              electing === 0 && elected.length > 0 ? after(elected[elected.length - 1]) : "–",
              leadership.length === 0
                ? !failover.majorityLost && "It led no group"
                : `${elected.length} of ${format.count(leadership.length, "group")}`,
            ],
            [
              "Clients cut off",
              least + format.number(clients.disconnected),
              `${least}${format.number(clients.reconnected)} reconnected`,
            ],
            [
              "Last client back",
              clients.lastReconnectedAt ? after(clients.lastReconnectedAt) : "–",
              clients.medianReconnectedAt && `Median ${after(clients.medianReconnectedAt)}`,
            ],
            [
              ended ? "Out of service for" : "Out so far",
              ended
                ? after(ended)
                : format.duration(
                    Math.max(1000, Math.floor((api.now() - Date.parse(startedAt)) / 1000) * 1000),
                  ),
            ],
          ]),
      h("ol", { class: "steps" }, steps(failover).map(row)),
      h(
        "p",
        {},
        dim(
          isEstimate
            ? `No node saw this begin, so the start is an estimate: it is when ${node} was last known to run.`
            : `${failover.id === undefined ? "As seen" : "Recorded"} by ${failover.observer}.`,
        ),
      ),
    ),
  );
}

/**
 * The steps in order of time, followed by what is still outstanding.
 * @param {Failover} failover
 * @returns {Step[]}
 */
function steps({
  node,
  cause,
  start,
  startedAt,
  declaredDeadAt,
  returnedAt,
  removedAt,
  leadership,
  leadershipRegained,
  clients,
  clientsMissing,
}) {
  const groups = (/** @type {LeaderChange[]} */ changes) =>
    changes.map((change) => format.group(change.group)).join(", ");
  const destinations = Object.entries(clients.reconnectedTo).map(
    ([to, count]) => `${format.number(count)} on ${to}`,
  );
  const away = clients.disconnected - clients.reconnected;
  const pending = leadership.filter((change) => !change.at);
  /** @type {Step[]} */
  const past = [
    [
      start === "MAJORITY_LOST" ? undefined : declaredDeadAt,
      "warn",
      {
        LOST: `The cluster declared ${node} dead.`,
        STOPPED: `${node} shut down.`,
        DRAINED: `${node} went offline after its drain.`,
      }[cause],
    ],
    [
      clients.firstDisconnectedAt,
      "warn",
      `${format.count(clients.disconnected, "client")} of ${node} disconnected.`,
    ],
    [
      clients.reconnected > 1 ? clients.firstReconnectedAt : undefined,
      "plain",
      "The first client reconnected.",
    ],
    [
      clients.lastReconnectedAt,
      "good",
      `${format.count(clients.reconnected, "client")} reconnected: ${destinations.join(", ")}.`,
    ],
    [returnedAt, "good", `${node} is back in service.`],
    [removedAt, "plain", `${node} was removed from the cluster.`],
    [leadershipRegained.at(-1)?.at, "good", `${node} took over ${groups(leadershipRegained)}.`],
  ];
  for (const { group, to, at } of leadership.toReversed())
    past.unshift([at, "good", `${to} became the leader of ${format.group(group)}.`]);
  /** @type {Step[]} */
  const all = [
    [
      startedAt,
      cause === "LOST" ? "bad" : "warn",
      `${node} ${start ? STARTS[start] : cause === "LOST" ? "stopped answering" : "began to drain"}.`,
    ],
  ];
  all.push(
    ...past.filter(([at]) => at).sort(([a = ""], [b = ""]) => Date.parse(a) - Date.parse(b)),
  );
  if (pending.length > 0 && !returnedAt && !removedAt)
    all.push([undefined, "bad", `No new leader yet for ${groups(pending)}.`]);
  if (away > 0 && !clients.incomplete && clientsMissing === undefined)
    all.push([
      undefined,
      "warn",
      `${format.count(away, "client")} did not reconnect with the same client id.`,
    ]);
  return all;
}
