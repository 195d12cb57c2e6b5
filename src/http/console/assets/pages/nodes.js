// Nodes, and the replicas of each Raft group.

import * as api from "../api.js";
import { action } from "../confirm.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { banner, nodeTable } from "../health.js";
import { table } from "../table.js";
import { badge, card, code, dim, heading, live, messageOf, notice } from "../widgets.js";

/** @import { ClusterNode, Group, Overview } from "../model.js" */
/** @import { Column } from "../table.js" */

/** @param {import("../widgets.js").Context} context */
export default function nodes(context) {
  /** @returns {unknown} */
  const then = () => region.refresh();
  /** @type {(command: string, query?: api.Query) => Promise<string>} */
  const send = async (command, query) =>
    (await api.send("POST", `cluster/${command}`, { query })).message;
  const drain = (/** @type {string} */ node) =>
    action(context, {
      label: "Drain",
      title: `Drain ${node}?`,
      load: () => /** @type {Promise<Overview>} */ (api.get("management/overview")),
      body: ({ nodes }) => [
        h(
          "p",
          {},
          `The node disconnects its ${format.count(nodes.find(({ name }) => name === node)?.connections ?? 0, "client")}, refuses new ones and gives up leadership. It still replicates and votes.`,
        ),
        nodes.every(({ name, state }) => name === node || state !== "UP") &&
          notice("bad", "No other node accepts clients, so none can connect afterwards."),
      ],
      run: () => send("drain", { node }).then(() => `Drained ${node}.`),
      then,
    });
  const undrain = (/** @type {string} */ node) =>
    action(context, {
      label: "Undrain",
      title: `End the drain of ${node}?`,
      harmless: true,
      body: () => h("p", {}, "The node accepts clients and leadership again."),
      run: () =>
        send("undrain", { node }).then(
          () => `${node} accepts clients again. Rebalance moves some there from busier nodes.`,
        ),
      then,
    });
  const rebalance = () =>
    action(context, {
      label: "Rebalance",
      title: "Rebalance the clients?",
      body: () =>
        h(
          "p",
          {},
          "Nodes with more than their share of clients disconnect the excess. The clients choose where to reconnect.",
        ),
      run: () => send("rebalance").then(messageOf),
      then,
    });
  const forget = (/** @type {string} */ member) =>
    action(context, {
      label: "Forget",
      title: `Forget ${member}?`,
      body: () =>
        h(
          "p",
          {},
          "The node is removed from the cluster, and no longer counts towards a majority. If it starts again, it rejoins.",
        ),
      run: () => send("forget", { member }),
      then,
    });
  const actions = (/** @type {ClusterNode} */ { name, state }) => [
    state === "UP" && drain(name),
    state === "DRAINING" && undrain(name),
    state === "DOWN" && forget(name),
  ];
  const region = live(
    context,
    () => api.get("management/overview"),
    (/** @type {Overview} */ overview) => [
      banner(overview),
      card(
        "Nodes",
        nodeTable(overview, context.operator && ["Actions", actions, "actions"]),
        overview.nodes.length > 1 && rebalance(),
      ),
      card(
        "Shards",
        groupTable(overview),
        dim("Margin: how many more voters can fail before the group stops"),
      ),
      card(
        "Members",
        table(overview.nodes, (node) => node.name, [
          ["Node", (node) => h("b", {}, node.name)],
          ["Address", (node) => code(node.address)],
          ["Version", (node) => node.version ?? dim("–"), "widest"],
        ]),
      ),
    ],
    1000,
  );
  return [
    heading(
      "Nodes and shards",
      "Every node holds a replica of each shard, and of the meta group, which records the members.",
    ),
    region.element,
  ];
}

/** @param {Overview} overview */
function groupTable({ groups, nodes }) {
  const amount = (/** @type {number | undefined} */ value) =>
    value === undefined ? dim("–") : format.number(value);
  /** @type {Column<Group>[]} */
  const replicas = nodes.map(({ name }) => [name, (group) => replica(group, name)]);
  return table(groups, (group) => group.name, [
    ["Group", (group) => h("b", {}, format.group(group.name))],
    ["Margin", margin],
    ...replicas,
    ["Sessions", (group) => amount(group.sessions), "number"],
    ["Queued", (group) => amount(group.queued), "number"],
    ["Retained", (group) => amount(group.retained), "number"],
    ["Term", (group) => format.number(group.term), "number"],
    ["Lag here", (group) => format.number(group.lag), "number"],
  ]);
}

/** @param {Group} group */
function margin({ margin, leader, voters, unreachable }) {
  const full = Math.floor((voters.length - 1) / 2);
  if (margin < 0) return badge("bad", "No majority");
  if (!leader) return badge("bad", "No leader");
  if (unreachable.length > 0)
    return badge("warn", margin < full ? `${margin}, down from ${full}` : String(margin));
  return badge(margin > 0 ? "good" : "plain", String(margin));
}

/**
 * @param {Group} group
 * @param {string} node
 */
function replica({ leader, voters, learners, unreachable }, node) {
  if (unreachable.includes(node)) return badge("bad", "Lost");
  if (leader === node) return badge("good", "Leader");
  if (voters.includes(node)) return "Follower";
  return dim(learners.includes(node) ? "Learner" : "–");
}
