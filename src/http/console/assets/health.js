// Shows the state of the cluster and its nodes.

import { h } from "./dom.js";
import * as format from "./format.js";
import { badge, code, dim, href, notice, table } from "./widgets.js";

/** @import { ClusterNode, Overview } from "./model.js" */
/** @import { Column, Tone } from "./widgets.js" */

/** @type {Record<Overview["health"] | ClusterNode["state"], Tone>} */
const TONES = { HEALTHY: "good", DEGRADED: "warn", DOWN: "bad", UP: "good", DRAINING: "warn", STARTING: "warn", UNREACHABLE: "bad" };

/** @param {Overview["health"]} health */
export function healthTone(health) {
  return TONES[health];
}

/** @param {Overview} overview */
export function banner({ health, summary, warnings, nodes }) {
  const link = nodes.some((node) => node.state !== "UP") && h("a", { href: href("failovers") }, "Failover timeline");
  const state = notice(TONES[health], h("span", {}, h("b", {}, `${format.words(health)}. `), summary), link);
  return h("div", { class: "stack" }, state, warnings.map((warning) => notice("warn", sentence(warning))));
}

/** @param {string} warning It may begin with a node's name, and has commands in backticks. */
function sentence(warning) {
  const parts = warning.replace(/^(dead|setting|traffic)\b/, format.words).split("`");
  return h("span", {}, parts.map((part, index) => (index % 2 === 1 ? code(part) : part)), ".");
}

/**
 * @param {Overview} overview
 * @param {...(Column<ClusterNode> | false)} more
 */
export function nodeTable(overview, ...more) {
  /** @type {(value: (reading: NonNullable<ClusterNode["reading"]>) => string) => (node: ClusterNode) => Node | string} */
  const measured = (value) => (node) => (node.reading ? value(node.reading) : dim("–"));
  return table(overview.nodes, (node) => node.name, [
    ["Node", (node) => [h("b", {}, node.name), node.name === overview.node && dim(" (this)")]],
    ["State", (node) => badge(TONES[node.state], format.words(node.state))],
    ["Leads", (node) => node.leads.join(", ") || dim("–")],
    ["Clients", (node) => h("a", { href: href("clients", { node: node.name }) }, format.number(node.connections)), "number"],
    ["In/s", measured((reading) => format.number(reading.perSecond.messagesIn)), "number"],
    ["Out/s", measured((reading) => format.number(reading.perSecond.messagesOut)), "number"],
    ["Memory", measured((reading) => (reading.memoryBytes ? format.bytes(reading.memoryBytes) : "–")), "number"],
    ["Disk free", measured((reading) => (reading.diskSizeBytes ? format.bytes(reading.diskFreeBytes) : "–")), "number"],
    ["Uptime", measured((reading) => format.duration(Math.max(reading.uptimeSeconds, 1) * 1000)), "number"],
    ...more,
  ]);
}
