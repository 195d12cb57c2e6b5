// Trace recordings of MQTT packets.

import { traceAction } from "../actions.js";
import * as api from "../api.js";
import { action } from "../confirm.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
  badge,
  card,
  code,
  dim,
  download,
  heading,
  href,
  live,
  missing,
  notice,
  time,
} from "../widgets.js";

/** @import { List, Trace, TraceLine } from "../model.js" */

const LINES = 500;

/** @param {import("../widgets.js").Context} context */
export default function traces(context) {
  const name = context.query.get("name");
  if (name) return lines(context, name);
  /** @returns {unknown} */
  const then = () => region.refresh();
  const actions = (/** @type {Trace} */ { name, state }) => {
    const path = api.path`management/trace-recordings/${name}`;
    const stop = action(context, {
      label: "Stop",
      title: `Stop ${name}?`,
      harmless: true,
      body: () => h("p", {}, "What was recorded so far can still be downloaded."),
      run: () =>
        api
          .send("PATCH", path, { body: { traceRecording: { state: "STOPPED" } } })
          .then(() => `Stopped ${name}.`),
      then,
    });
    const remove = action(context, {
      label: "Delete",
      title: `Delete ${name}?`,
      body: () => h("p", {}, "Its files are deleted on all nodes."),
      run: () => api.send("DELETE", path).then(() => `Deleted ${name}.`),
      then,
    });
    const file =
      state !== "SCHEDULED" &&
      download(context, api.path`management/files/trace-recordings/${name}`);
    return [["SCHEDULED", "IN_PROGRESS"].includes(state) && stop, file, remove];
  };
  const filters = (/** @type {Trace["topicFilters"]} */ list) =>
    list?.length ? code(list.map(({ regex }) => regex).join(" | ")) : dim("All");
  const state = (/** @type {Trace} */ { state }) =>
    state === "ABORTED"
      ? badge("warn", "Size limit reached")
      : badge(state === "IN_PROGRESS" ? "good" : "plain", format.words(state));
  const region = live(
    context,
    () => api.get("management/trace-recordings"),
    (/** @type {List<Trace>} */ { items, missingNodes }) => [
      missingNodes &&
        items.length > 0 &&
        notice(
          "warn",
          `No answer from ${missingNodes.join(", ")}. A download lacks the packets that were recorded there.`,
        ),
      card(
        "Recordings",
        table(
          items,
          (trace) => trace.name,
          [
            [
              "Name",
              ({ name }) =>
                context.operator
                  ? h("a", { href: href("traces", { name }) }, code(name))
                  : code(name),
            ],
            ["State", state],
            ["Clients (regex)", (trace) => filters(trace.clientIdFilters)],
            ["Topics (regex)", (trace) => filters(trace.topicFilters)],
            ["Start", (trace) => time(trace.startAt)],
            ["End", (trace) => time(trace.endAt)],
            context.operator && ["Actions", actions, "actions"],
          ],
          "There are no recordings. An operator can start a trace here, or on a client's page.",
        ),
      ),
    ],
  );
  return [
    heading(
      "Traces",
      "A trace records the MQTT packets of chosen clients and topics on all nodes.",
      traceAction(context, then),
    ),
    region.element,
  ];
}

/**
 * The latest lines of a recording. Each read is audited, so they are loaded only on request.
 * @param {import("../widgets.js").Context} context
 * @param {string} name
 */
function lines(context, name) {
  const load = () =>
    api.find(api.path`management/trace-recordings/${name}/lines`, { limit: LINES });
  const region = live(
    context,
    load,
    (/** @type {List<TraceLine> | null} */ list) =>
      list === null
        ? notice("plain", "This recording does not exist.")
        : [
            missing(list.missingNodes),
            card(
              "Packets",
              table(
                list.items.toReversed(),
                (_, index) => index,
                [
                  [
                    "Time",
                    (line) =>
                      h(
                        "time",
                        { datetime: line.time, title: line.time },
                        format.moment(line.time),
                        line.time.slice(-5, -1),
                      ),
                  ],
                  ["Node", (line) => line.node],
                  ["Packet", (line) => code(line.text), "widest"],
                ],
                "No packet has been recorded yet.",
              ),
              dim(`The latest ${LINES} at most, newest first. The download has all.`),
            ),
          ],
    0,
  );
  const reload = h("button", { onclick: region.refresh }, "Reload");
  return [
    heading(
      code(name),
      h("a", { href: href("traces") }, "All traces"),
      download(context, api.path`management/files/trace-recordings/${name}`),
      reload,
    ),
    region.element,
  ];
}
