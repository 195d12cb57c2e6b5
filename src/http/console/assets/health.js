// Shows the state of the cluster and its nodes.

import { h } from "./dom.js";
import * as format from "./format.js";
import { table } from "./table.js";
import { badge, card, clientLink, code, dim, facts, href, meter, notice, size } from "./widgets.js";

/** @import { Child } from "./dom.js" */
/** @import { Attention, ClusterNode, Overview } from "./model.js" */
/** @import { Column } from "./table.js" */
/** @import { Tone } from "./widgets.js" */

/** @type {Record<Overview["health"] | ClusterNode["state"], Tone>} */
const TONES = {
  HEALTHY: "good",
  DEGRADED: "warn",
  DOWN: "bad",
  UP: "good",
  DRAINING: "warn",
  STARTING: "warn",
  UNREACHABLE: "bad",
};

/** @type {Record<string, [address: string, text: string]>} The page that has the details of each condition. */
const DETAILS = {
  CONNECTOR_FAILING: [href("connectors"), "Connectors"],
  DEAD_LETTERS: [href("connectors"), "Connectors"],
  QUEUES_FULL: [href("clients"), "Fullest queues"],
  MESSAGES_DROPPED: [href("undelivered"), "Undelivered messages"],
  LOGINS_FAILED: [href("findings", { kind: "refused-connect" }), "Refused clients"],
  CLIENT_FINDINGS: [href("findings"), "Findings"],
};

/** @param {Overview["health"]} health */
export function healthTone(health) {
  return TONES[health];
}

/** @param {Overview} overview */
export function banner({ health, summary, warnings, attention = [], nodes, groups }) {
  // Beyond a lost majority or an election, other nodes may serve clients or soon will.
  const isLocal = nodes.length === 0 || groups.some(({ margin, leader }) => margin < 0 || !leader);
  const title = {
    HEALTHY: "Nodes healthy. Clients can connect.",
    DEGRADED: "Degraded. Clients can connect.",
    DOWN: isLocal ? "Down. Clients cannot connect to this node." : "Down. No client can connect.",
  }[health];
  const link =
    nodes.some((node) => node.state !== "UP") &&
    h("a", { href: href("failovers") }, "Failover timeline");
  const state = notice(TONES[health], h("span", {}, h("b", {}, `${title} `), summary), link);
  const items = [
    ...warnings.map((warning) => h("li", {}, sentence(warning))),
    ...attention.map(condition),
  ];
  const list =
    items.length > 0 &&
    h(
      "div",
      { class: "card attention", "data-key": "attention" },
      h("h2", {}, "Needs attention"),
      h("ul", { "aria-label": "Needs attention" }, items),
    );
  return h("div", { class: "stack" }, health === "HEALTHY" ? [list, state] : [state, list]);
}

/** @param {Attention} attention */
function condition({ kind, message, names }) {
  const link = (/** @type {string} */ id) =>
    id.startsWith("$share/") ? h("a", { href: href("shared", { id }) }, code(id)) : clientLink(id);
  const [address, text] = DETAILS[kind] ?? [];
  return h(
    "li",
    {},
    h(
      "span",
      {},
      format.visible(message),
      names.map((name, index) => [index > 0 ? ", " : " ", link(name)]),
    ),
    address && h("a", { href: address }, text),
  );
}

/**
 * Whether the answering node has no link to a node, and so does not know its clients.
 * @param {ClusterNode} node
 */
export function isSilent({ state }) {
  return state === "UNREACHABLE" || state === "DOWN";
}

/**
 * @param {Overview} overview
 * @param {string} node
 */
export function cpu({ cpuPercent = {} }, node) {
  return Object.hasOwn(cpuPercent, node)
    ? h("data", { value: cpuPercent[node], title: "100 % is one core" }, `${cpuPercent[node]} %`)
    : dim("unknown");
}

/**
 * @param {Overview} overview
 * @param {string} node
 */
export function flushTime({ flushes = {} }, node) {
  const found = Object.hasOwn(flushes, node) && flushes[node];
  if (!found) return dim("–");
  const text = `${found.milliseconds.toFixed(1)} ms`;
  return h(
    "data",
    { value: found.milliseconds, title: `Flushing ${found.utilization} % of the time` },
    found.saturated ? badge("warn", text) : text,
  );
}

/**
 * @param {Overview} overview
 * @param {string} from
 * @param {string} to
 */
export function roundTrip({ delays = {} }, from, to) {
  const all = Object.hasOwn(delays, from) ? delays[from].rtt : {};
  return Object.hasOwn(all, to)
    ? h("data", { value: all[to], title: `From ${from}` }, `${all[to].toFixed(1)} ms`)
    : dim("–");
}

/**
 * How often a node has used up its CPU limit, or `null` if it has none.
 * @param {Overview} overview
 * @param {string} node
 */
export function throttling({ delays = {} }, node) {
  const percent = Object.hasOwn(delays, node) ? delays[node].throttled : null;
  if (percent === null) return null;
  return h(
    "data",
    { value: percent, title: "How often it used up its CPU limit in the last 10 seconds" },
    percent > 0 ? badge("warn", `${percent} %`) : "0 %",
  );
}

/**
 * The same figure as in the memory card. A node of an older release reports only its resident memory.
 * @param {Overview} overview
 * @param {ClusterNode} node
 */
export function memoryUse({ memory = {} }, { name, reading }) {
  if (!reading) return dim("unknown");
  const bytes = Object.hasOwn(memory, name) ? memory[name].used : reading.memoryBytes;
  return bytes ? memorySize(bytes) : "–";
}

/** @param {number} bytes */
function memorySize(bytes) {
  return h("data", { value: bytes }, format.memory(bytes));
}

/**
 * Describes the fullest node, because that one decides what the cluster refuses.
 * @param {Overview} overview
 */
export function memoryCard({ memory = {} }) {
  const [fullest] = Object.entries(memory).sort(
    ([, a], [, b]) => Number(b.full) - Number(a.full) || b.percent - a.percent,
  );
  if (!fullest) return false;
  const [name, { limit, used, mark, counted, percent, full, parts }] = fullest;
  /** @type {[string, Child][]} */
  const sizes = Object.entries(parts)
    .filter(([, bytes]) => bytes > 0)
    .sort(([, a], [, b]) => b - a)
    .map(([kind, bytes]) => [format.words(kind), memorySize(bytes)]);
  return card(
    "Memory",
    facts([
      ["Memory mark", [`${percent} % of `, memorySize(mark), meter(counted, mark, "Memory mark")]],
      [
        `Used on ${name}`,
        [memorySize(used), " of ", memorySize(limit), meter(used, limit, "Memory limit")],
      ],
      ...sizes,
    ]),
    full && badge("bad", "Full"),
  );
}

/** @param {string} warning It may begin with a node's name, and has commands in backticks. */
function sentence(warning) {
  const parts = warning.replace(/^(setting|traffic)\b/, format.words).split("`");
  return h(
    "span",
    {},
    parts.map((part, index) => (index % 2 === 1 ? code(part) : part)),
    ".",
  );
}

/**
 * @param {Overview} overview
 * @param {...(Column<ClusterNode> | false)} more
 */
export function nodeTable(overview, ...more) {
  /** @type {(value: (reading: NonNullable<ClusterNode["reading"]>) => Child) => (node: ClusterNode) => Child} */
  const measured = (value) => (node) => (node.reading ? value(node.reading) : dim("–"));
  return table(overview.nodes, (node) => node.name, [
    [
      "Node",
      (node) => [
        h("a", { href: href("node", { name: node.name }) }, h("b", {}, node.name)),
        node.name === overview.node && dim(" (this)"),
      ],
    ],
    ["State", (node) => badge(TONES[node.state], format.words(node.state))],
    ["Leads", (node) => format.groups(node.leads) || dim("–")],
    [
      "Clients",
      (node) =>
        isSilent(node)
          ? dim("unknown")
          : h("a", { href: href("clients", { node: node.name }) }, format.number(node.connections)),
      "number",
    ],
    ["In/s", measured((reading) => format.number(reading.perSecond.messagesIn)), "number"],
    ["Out/s", measured((reading) => format.number(reading.perSecond.messagesOut)), "number"],
    ["CPU", (node) => cpu(overview, node.name), "number"],
    overview.nodes.some((node) => throttling(overview, node.name)) && [
      "Throttled",
      (node) => throttling(overview, node.name) ?? dim("–"),
      "number",
    ],
    ["Memory", (node) => memoryUse(overview, node), "number"],
    [
      "Disk free",
      measured((reading) => (reading.diskSizeBytes ? size(reading.diskFreeBytes) : "–")),
      "number",
    ],
    ["Flush", (node) => flushTime(overview, node.name), "number"],
    overview.nodes.length > 1 && [
      "RTT",
      (node) => roundTrip(overview, overview.node, node.name),
      "number",
    ],
    [
      "Uptime",
      measured((reading) =>
        h(
          "data",
          { value: reading.uptimeSeconds },
          format.duration(Math.max(reading.uptimeSeconds, 1) * 1000),
        ),
      ),
      "number",
    ],
    ...more,
  ]);
}
