// One node: its load, listeners and settings.

import * as api from "../api.js";
import { PROTOCOLS, listenerUrl } from "../connect.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { cpu, flushTime, memoryUse, roundTrip, throttling } from "../health.js";
import { table } from "../table.js";
import { card, code, dim, empty, facts, heading, href, live, tiles } from "../widgets.js";

/** @import { NodeDetails, Overview } from "../model.js" */

/** @param {import("../widgets.js").Context} context */
export default function node(context) {
  const name = context.query.get("name") ?? "";
  const load = live(
    context,
    () => api.get("management/overview"),
    (/** @type {Overview} */ overview) => {
      const found = overview.nodes.find((node) => node.name === name);
      if (!found?.reading)
        return (
          found && tiles([["State", format.words(found.state), "It does not report its load"]])
        );
      const { uptimeSeconds, diskFreeBytes, diskSizeBytes, overloadLevel } = found.reading;
      const peers = overview.nodes.filter((node) => node !== found);
      const figures = tiles([
        ["State", format.words(found.state), `Uptime ${format.duration(uptimeSeconds * 1000)}`],
        [
          "Clients",
          h("a", { href: href("clients", { node: name }) }, format.number(found.connections)),
        ],
        ["CPU", cpu(overview, name), "100 % is one core"],
        ["CPU throttled", throttling(overview, name) ?? dim("–"), "Of the last 10 seconds"],
        ["Memory", memoryUse(overview, found)],
        diskSizeBytes
          ? ["Disk free", format.bytes(diskFreeBytes), `Of ${format.bytes(diskSizeBytes)}`]
          : ["Disk free", "–"],
        ["Flush time", flushTime(overview, name), "Mean of 10 seconds"],
        ["Overload level", `${overloadLevel} of 9`, "Limits begin at 6"],
      ]);
      return [
        figures,
        peers.length > 0 &&
          card(
            "Round trips",
            facts(peers.map((peer) => [`To ${peer.name}`, roundTrip(overview, name, peer.name)])),
          ),
      ];
    },
  );
  const details = live(
    context,
    () => api.get("management/node", { node: name }),
    (/** @type {NodeDetails} */ { listeners, settings }) => [
      card(
        "Listeners",
        table(
          listeners,
          (listener) => listener.name,
          [
            ["Address", (listener) => code(listenerUrl(listener.bindAddress, listener))],
            [
              "Protocol",
              (listener) =>
                PROTOCOLS[listener.scheme] +
                (listener.needsCertificate ? ", with a client certificate" : ""),
            ],
            ["Name", (listener) => listener.name],
          ],
          "The node has no MQTT listener.",
        ),
      ),
      card(
        "Settings",
        context.operator ? sections(settings) : empty("The settings need the role operator."),
        dim("In effect now, with defaults and without secrets"),
      ),
    ],
    10_000,
  );
  return [
    heading(format.visible(name), h("a", { href: href("nodes") }, "All nodes")),
    load.element,
    details.element,
  ];
}

/** @param {Record<string, string>} settings Each name begins with its section and a slash. */
function sections(settings) {
  return [...new Set(Object.keys(settings).map((name) => name.split("/")[0]))].map((section) => {
    const rows = Object.entries(settings).filter(([name]) => name.startsWith(`${section}/`));
    return h(
      "details",
      { class: "settings" },
      h("summary", {}, section, " ", dim(format.count(rows.length, "setting"))),
      table(rows, ([name]) => name, [
        ["Setting", ([name]) => code(name.slice(section.length + 1)), "wide"],
        ["Value", ([, value]) => h("span", { class: "sentence" }, format.visible(value))],
      ]),
    );
  });
}
