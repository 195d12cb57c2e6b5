// The cluster's state, totals and live charts.

import * as api from "../api.js";
import { chart } from "../chart.js";
import { h, patch } from "../dom.js";
import * as format from "../format.js";
import { banner, nodeTable } from "../health.js";
import { card, heading, href, live, tiles } from "../widgets.js";

/** @import { Failover, List, Overview, Series } from "../model.js" */

/** @type {[number, string][]} */
const RANGES = [[60, "1 min"], [300, "5 min"], [900, "15 min"], [3600, "1 hour"]];

/** @param {import("../widgets.js").Context} context */
export default function overview(context) {
  const [seconds] = RANGES.find(([range]) => String(range) === context.query.get("seconds")) ?? RANGES[1];
  /** @type {[title: string, lines: (series: Series) => Record<string, number[]>, unit?: (value: number) => string][]} */
  const definitions = [
    ["Messages per second", (series) => ({ In: series.messagesIn, Out: series.messagesOut })],
    ["Connections", (series) => series.connections],
    ["Queued messages", (series) => ({ Queued: series.queued })],
    ["Undelivered per second", (series) => ({ Dropped: series.dropped, Expired: series.expired, Dead: series.dead })],
  ];
  const charts = definitions.map(([title, lines, unit]) => ({ lines, ...chart(title, context.signal, unit) }));
  const nodes = h("div");
  /** @type {Failover[]} */
  let failovers = [];
  let turn = 0;

  /** @returns {Promise<[Overview, Series]>} */
  function load() {
    // This asks all nodes, so the charts do not wait for it. Without it they only lack their marks.
    if (turn++ % 3 === 0) api.get("management/failovers", { limit: 20 }).then((/** @type {List<Failover>} */ list) => (failovers = list.items), () => {});
    return Promise.all([api.get("management/overview"), api.get("management/samples", { seconds })]);
  }

  const state = live(context, load, ([overview, series]) => {
    const to = series.times.at(-1) ?? api.now() / 1000;
    const marks = failovers.map(({ node, cause, startedAt }) => ({ at: Date.parse(startedAt) / 1000, text: `${node} ${cause.toLowerCase()}` }));
    for (const { lines, update } of charts) {
      const named = Object.entries(lines(series)).map(([name, values]) => ({ name, values }));
      update({ from: to - seconds, to, step: series.stepSeconds, times: series.times, lines: named, marks });
    }
    patch(nodes, card("Nodes", nodeTable(overview)));
    const { totals, perSecond } = overview;
    return [
      banner(overview),
      tiles([
        ["Connections", format.number(totals.connections), format.count(totals.sessions, "session")],
        ["Messages in", `${format.number(perSecond.messagesIn)}/s`, `${format.bytes(perSecond.bytesIn)}/s`],
        ["Messages out", `${format.number(perSecond.messagesOut)}/s`, `${format.bytes(perSecond.bytesOut)}/s`],
        ["Subscriptions", format.number(totals.subscriptions)],
        ["Queued messages", format.number(totals.queued)],
        ["Retained messages", format.number(totals.retained)],
      ]),
    ];
  }, 1000);
  const ranges = RANGES.map(([range, text]) =>
    h("a", { class: "button", href: href("overview", { seconds: String(range) }), "aria-current": range === seconds && "true" }, text),
  );
  return [heading("Overview", null, ranges), state.element, h("div", { class: "columns charts" }, charts.map(({ element }) => element)), nodes];
}
