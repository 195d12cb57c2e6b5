// The cluster's state, totals and live charts.

import * as api from "../api.js";
import { chart } from "../chart.js";
import { howToConnect } from "../connect.js";
import { h, patch } from "../dom.js";
import * as format from "../format.js";
import { banner, isSilent, memoryCard, nodeTable } from "../health.js";
import { card, heading, href, live, tiles } from "../widgets.js";

/** @import { Failover, List, NodeDetails, Overview, Series } from "../model.js" */

/** @type {[number, string][]} */
const RANGES = [
  [60, "1 min"],
  [300, "5 min"],
  [3600, "1 hour"],
  [21_600, "6 hours"],
  [86_400, "1 day"],
  [604_800, "7 days"],
];

/** @param {import("../widgets.js").Context} context */
export default function overview(context) {
  const [seconds] =
    RANGES.find(([range]) => String(range) === context.query.get("seconds")) ?? RANGES[1];
  /** @type {[title: string, lines: (series: Series) => Record<string, (number | null)[]>, isStacked?: boolean][]} */
  const definitions = [
    ["Messages per second", (series) => ({ In: series.messagesIn, Out: series.messagesOut })],
    ["Connections, stacked", connections, true],
    [
      "Connects per second",
      (series) => ({ Accepted: series.connectsAccepted, Refused: series.connectsRefused }),
    ],
    ["Queued messages", (series) => ({ Queued: series.queued })],
    [
      "Undelivered per second",
      (series) => ({ Dropped: series.dropped, Expired: series.expired, Dead: series.dead }),
    ],
  ];
  const charts = definitions.map(([title, lines, isStacked]) => ({
    lines,
    ...chart(title, context.signal, isStacked),
  }));
  const nodes = h("div", { class: "stack" });
  /** @type {Failover[]} */
  let failovers = [];
  let turn = 0;
  /** @type {NodeDetails | undefined} */
  let details;
  const plots = h(
    "div",
    { class: "charts", hidden: true },
    charts.map(({ element }) => element),
  );

  /** @returns {Promise<[Overview, Series]>} */
  async function load() {
    // This asks all nodes, so the charts do not wait for it. Without it they only lack their marks.
    if (turn++ % 3 === 0)
      api.get("management/failovers").then(
        (/** @type {List<Failover>} */ list) => (failovers = list.items),
        () => {},
      );
    details ??= await api.get("management/node").catch(() => undefined);
    return Promise.all([
      api.get("management/overview"),
      api.get("management/samples", { seconds }),
    ]);
  }

  const state = live(
    context,
    load,
    ([overview, series]) => {
      const isUnused =
        overview.totals.sessions === 0 &&
        [series.messagesIn, series.queued, ...Object.values(series.connections)]
          .concat([series.connectsAccepted ?? [], series.connectsRefused ?? []])
          .flat()
          .every((value) => value === 0);
      plots.hidden = isUnused && !context.query.has("seconds");
      const to = (seconds <= 3600 && series.times.at(-1)) || api.now() / 1000;
      const marks = failovers.map(({ node, cause, start, startedAt }) => ({
        at: Date.parse(startedAt) / 1000,
        text: `${node} ${start === "MAJORITY_LOST" ? "no majority" : cause.toLowerCase()}`,
      }));
      for (const { lines, update } of charts) {
        const named = Object.entries(lines(series)).map(([name, values]) => ({
          name,
          values: values ?? [],
        }));
        update({
          from: to - seconds,
          to,
          step: series.stepSeconds,
          times: series.times,
          lines: named,
          marks,
        });
      }
      patch(nodes, card("Nodes", nodeTable(overview)), memoryCard(overview));
      const { totals, perSecond, missingNodes = [], groups } = overview;
      const silent = overview.nodes.filter(isSilent).map((node) => node.name);
      /** @type {(label: string, value: string, lacking: string[], note?: string) => [string, string, string | undefined]} */
      const tile = (label, value, lacking, note) =>
        lacking.length > 0
          ? [label, `≥ ${value}`, `Unknown for ${lacking.join(", ")}`]
          : [label, value, note];
      // Without a majority, this node's replicas may be behind the cluster.
      const stale = groups.some((group) => group.margin < 0) ? "Last known value" : undefined;
      return [
        banner(overview),
        isUnused &&
          details &&
          card(
            "Connect a client",
            howToConnect(details, details.checksLogins ? {} : { topic: "test" }),
            details.checksLogins && h("a", { href: href("users") }, "Users"),
          ),
        tiles([
          tile(
            "Connections",
            format.number(totals.connections),
            silent,
            format.count(totals.sessions, "session"),
          ),
          tile(
            "Messages in",
            `${format.number(perSecond.messagesIn)}/s`,
            missingNodes,
            `${format.bytes(perSecond.bytesIn)}/s`,
          ),
          tile(
            "Messages out",
            `${format.number(perSecond.messagesOut)}/s`,
            missingNodes,
            `${format.bytes(perSecond.bytesOut)}/s`,
          ),
          ["Subscriptions", format.number(totals.subscriptions), stale],
          stale
            ? ["Queued messages", format.number(totals.queued), stale]
            : tile("Queued messages", format.number(totals.queued), missingNodes),
          ["Retained messages", format.number(totals.retained), stale],
        ]),
      ];
    },
    1000,
  );
  const ranges = RANGES.map(([range, text]) =>
    h(
      "a",
      {
        class: "button",
        href: href("overview", { seconds: String(range) }),
        "aria-current": range === seconds && "true",
      },
      text,
    ),
  );
  return [
    heading("Overview", null, h("nav", { class: "segments", "aria-label": "Range" }, ranges)),
    state.element,
    plots,
    nodes,
  ];
}

/** @param {Series} series */
function connections({ times, connections, unknownConnections = {} }) {
  return Object.fromEntries(
    Object.entries(connections).map(([node, values]) => {
      const unknown = new Set(unknownConnections[node]);
      return [node, values.map((value, index) => (unknown.has(times[index]) ? null : value))];
    }),
  );
}
