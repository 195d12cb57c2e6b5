// The log level of each node, and diagnostic archives.

import * as api from "../api.js";
import { action } from "../confirm.js";
import { h } from "../dom.js";
import { table } from "../table.js";
import {
  card,
  choice,
  code,
  download,
  field,
  heading,
  live,
  missing,
  size,
  time,
} from "../widgets.js";

/** @import { Archive, List, LogLevel } from "../model.js" */

/** @param {import("../widgets.js").Context} context */
export default function diagnostics(context) {
  /** @returns {unknown} */
  const then = () => region.refresh();
  const change = (/** @type {LogLevel[]} */ levels) =>
    action(context, {
      label: "Change",
      title: "Change the log level",
      harmless: true,
      body: () => [
        h(
          "p",
          {},
          "The change lasts until the node restarts. Give a level such as debug, or a filter such as ",
          code("info,troupemq::cluster=debug"),
          ".",
        ),
        field("Level", "level", { value: levels[0]?.level, required: true }),
        choice("Node", "node", [
          ["", "All nodes"],
          ...levels.map(({ node }) => /** @type {[string, string]} */ ([node, node])),
        ]),
      ],
      run: async ({ level, node }) => {
        /** @type {List<LogLevel>} */
        const { items, missingNodes } = await api.send("PUT", "management/log-level", {
          body: { level, node: node || undefined },
        });
        const rest = missingNodes ? ` No answer from ${missingNodes.join(", ")}.` : "";
        return `Changed the log level of ${items.map((item) => item.node).join(", ")}.${rest}`;
      },
      then,
    });
  const create = () =>
    action(context, {
      label: "Create archive",
      title: "Create a diagnostic archive",
      harmless: true,
      body: () =>
        h(
          "p",
          {},
          "It has the status, metrics and settings of every node that answers, and the last 256 KiB of its broker, event and audit logs. It has no secrets.",
        ),
      run: async () => {
        const { diagnosticArchive } = await api.send("POST", "management/diagnostic-archives");
        const { id, missingNodes } = diagnosticArchive;
        return `Created ${id}.${missingNodes ? ` No answer from ${missingNodes.join(", ")}.` : ""}`;
      },
      then,
    });
  /** @returns {Promise<[List<LogLevel>, List<Archive>]>} */
  const load = () =>
    Promise.all([api.get("management/log-level"), api.get("management/diagnostic-archives")]);
  const region = live(
    context,
    load,
    ([levels, archives]) => [
      missing(levels.missingNodes ?? archives.missingNodes),
      card(
        "Log level",
        table(levels.items, (item) => item.node, [
          ["Node", (item) => item.node],
          ["Level", (item) => code(item.level), "widest"],
        ]),
        change(levels.items),
      ),
      card(
        "Diagnostic archives",
        table(
          archives.items,
          (archive) => archive.id,
          [
            ["Id", (archive) => code(archive.id)],
            ["Created", (archive) => time(archive.createdAt)],
            ["Node", (archive) => archive.node],
            ["Size", (archive) => size(archive.bytes), "number"],
            context.operator && [
              "Actions",
              ({ id }) => download(context, api.path`management/files/diagnostic-archives/${id}`),
              "actions",
            ],
          ],
          "There are no archives. An operator can create one to attach to a bug report.",
        ),
        create(),
      ),
    ],
    5000,
  );
  return [
    heading(
      "Diagnostics",
      "What the nodes log, and archives for a bug report. Each node keeps five.",
    ),
    region.element,
  ];
}
