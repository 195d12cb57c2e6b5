// Trace recordings of MQTT packets.

import { traceAction } from "../actions.js";
import * as api from "../api.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { action, badge, card, code, dim, download, heading, live, missing, table, time } from "../widgets.js";

/** @import { List, Trace } from "../model.js" */

/** @param {import("../widgets.js").Context} context */
export default function traces(context) {
  /** @returns {unknown} */
  const then = () => region.refresh();
  const actions = (/** @type {Trace} */ { name, state }) => {
    const path = api.path`management/trace-recordings/${name}`;
    const stop = action(context, {
      label: "Stop",
      title: `Stop ${name}?`,
      harmless: true,
      body: () => h("p", {}, "What was recorded so far can still be downloaded."),
      run: () => api.send("PATCH", path, { body: { traceRecording: { state: "STOPPED" } } }).then(() => `Stopped ${name}.`),
      then,
    });
    const remove = action(context, {
      label: "Delete",
      title: `Delete ${name}?`,
      body: () => h("p", {}, "Its files are deleted on all nodes."),
      run: () => api.send("DELETE", path).then(() => `Deleted ${name}.`),
      then,
    });
    const file = state !== "SCHEDULED" && download(context, api.path`management/files/trace-recordings/${name}`);
    return [["SCHEDULED", "IN_PROGRESS"].includes(state) && stop, file, remove];
  };
  const filters = (/** @type {Trace["topicFilters"]} */ list) => (list?.length ? code(list.map(({ regex }) => regex).join(" | ")) : dim("All"));
  const state = (/** @type {Trace} */ { state }) =>
    state === "ABORTED" ? badge("warn", "Size limit reached") : badge(state === "IN_PROGRESS" ? "good" : "plain", format.words(state));
  const region = live(context, () => api.get("management/trace-recordings"), (/** @type {List<Trace>} */ { items, missingNodes }) => [
    missing(missingNodes),
    card("Recordings", table(items, (trace) => trace.name, [
      ["Name", (trace) => code(trace.name)],
      ["State", state],
      ["Clients", (trace) => filters(trace.clientIdFilters)],
      ["Topics", (trace) => filters(trace.topicFilters)],
      ["Start", (trace) => time(trace.startAt)],
      ["End", (trace) => time(trace.endAt)],
      context.operator && ["Actions", actions, "actions"],
    ], "There are no recordings. An operator can start a trace here, or on a client's page.")),
  ]);
  return [heading("Traces", "A trace records the MQTT packets of chosen clients and topics on all nodes.", traceAction(context, then)), region.element];
}
