// Lists the sessions that have been offline for long, and deletes them together.

import * as api from "../api.js";
import { action } from "../confirm.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
  card,
  clientLink,
  code,
  field,
  form,
  heading,
  href,
  live,
  notice,
  pager,
  time,
} from "../widgets.js";

/** @import { Abandoned } from "../model.js" */

const PATH = "mqtt/abandoned-sessions";

/** @param {import("../widgets.js").Context} context */
export default function abandoned(context) {
  const days = context.query.get("days") || "30";
  const query = {
    offlineSeconds: Math.round(Number(days) * 86_400),
    clientId: context.query.get("clientId"),
  };
  const controls = form(
    { class: "card fields", role: "search" },
    (values) =>
      href("abandoned", values) === location.hash
        ? then()
        : (location.hash = href("abandoned", values)),
    field("Offline for at least (days)", "days", {
      type: "number",
      min: 0,
      step: "any",
      required: true,
      value: days,
    }),
    field("Client id pattern, with * and ?", "clientId", {
      value: query.clientId,
      placeholder: "sensor-*",
    }),
    h("button", { class: "primary" }, "Search"),
  );
  /** @returns {unknown} */
  const then = () => region.refresh();
  const amount = (/** @type {Abandoned} */ { total, messages }) =>
    `${format.count(total, "session")} with ${format.count(messages, "queued message")}`;
  /** @type {(found: Abandoned) => Promise<string>} */
  const removeFound = async ({ total, upTo }) => {
    /** @type {Abandoned} */
    const deleted = await api.send("DELETE", PATH, { query: { ...query, upTo } });
    const rest = total - deleted.total;
    return `Deleted ${amount(deleted)}.${rest > 0 ? ` The other ${format.number(rest)} had reconnected or were gone.` : ""}`;
  };
  const remove = (/** @type {Abandoned} */ found) =>
    action(context, {
      label: "Delete all",
      title: `Delete ${amount(found)}?`,
      body: () =>
        h(
          "p",
          {},
          "The sessions that this search for ",
          code(query.clientId || "*"),
          " has found are deleted, also those on other pages. One whose client has connected since stays. This cannot be undone.",
        ),
      run: () => removeFound(found),
      then,
    });
  // The search reads all sessions, so it is not repeated.
  const region = live(
    context,
    async () =>
      /** @type {Abandoned} */ (
        await api.page(PATH, { ...query, cursor: context.query.get("cursor") })
      ),
    (found) => [
      found.undated > 0 &&
        notice(
          "plain",
          `The time of the disconnect is unknown for ${format.count(found.undated, "more session")}. A search for 0 days includes them.`,
        ),
      card(
        "Sessions",
        [
          table(
            found.items,
            (session) => session.clientId,
            [
              ["Client id", (session) => clientLink(session.clientId)],
              ["User", (session) => code(session.username), "minor"],
              ["Offline since", (session) => time(session.disconnectedAt)],
              ["Queued", (session) => format.number(session.messageQueueSize), "number"],
            ],
            "No session matches.",
            { name: "abandoned-sessions", path: PATH, query, total: found.total },
          ),
          pager("abandoned", context.query, found.next),
        ],
        found.total > 0 && remove(found),
      ),
    ],
    0,
  );
  return [
    heading(
      "Abandoned sessions",
      "Sessions whose clients have not come back. A search deletes nothing.",
    ),
    controls,
    region.element,
  ];
}
