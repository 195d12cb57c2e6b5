// The entries of all nodes' audit logs.

import * as api from "../api.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
  badge,
  card,
  code,
  dim,
  empty,
  heading,
  href,
  live,
  missing,
  pager,
  time,
} from "../widgets.js";

/** @import { AuditEntry, Page } from "../model.js" */

const PATH = "management/audit-log";

/** @param {import("../widgets.js").Context} context */
export default function audit(context) {
  const description = "Who changed or downloaded what, on all nodes. Newest first.";
  const showsAll = context.query.has("logins");
  if (!context.operator)
    return [
      heading("Audit log", description),
      card("Entries", empty("The audit log needs the role operator. Log in as an operator.")),
    ];
  // Each read adds an entry, so the list is loaded only on request.
  const region = live(
    context,
    () => api.page(PATH, { logins: showsAll, cursor: context.query.get("cursor") }),
    (/** @type {Page<AuditEntry>} */ { items, next, missingNodes }) => [
      missing(missingNodes),
      card("Entries", [
        table(
          items,
          (_, index) => index,
          [
            ["Time", (entry) => time(entry.time)],
            ["Action", sentence, "widest"],
            ["Result", result],
            ["Address", (entry) => entry.address ?? dim("–")],
            ["Node", (entry) => entry.node],
          ],
          "The log has no changes, or security/rest-api-audit-log is turned off.",
          { name: "audit-log", path: PATH, query: { logins: showsAll } },
        ),
        pager("audit", context.query, next),
      ]),
    ],
    0,
  );
  const toggle = h(
    "a",
    { class: "button", href: href("audit", { logins: showsAll ? null : "true" }) },
    showsAll ? "Hide logins" : "Show logins",
  );
  return [
    heading("Audit log", description, toggle, h("button", { onclick: region.refresh }, "Reload")),
    region.element,
  ];
}

/** @param {AuditEntry} entry It opens to show the request. */
function sentence(entry) {
  const summary = h(
    "summary",
    {},
    h("b", {}, format.visible(entry.user)),
    " ",
    entry.action.map((part, index) => (index % 2 === 1 ? code(part) : format.visible(part))),
  );
  const request = format.visible(`${entry.method} ${entry.path} ${entry.detail ?? ""}`.trim());
  return h(
    "data",
    { value: `${summary.textContent}: ${request}` },
    h(
      "details",
      { class: "sentence" },
      summary,
      h("pre", {}, request, entry.sub && `\nsub: ${format.visible(entry.sub)}`),
    ),
  );
}

/** @param {AuditEntry} entry */
function result({ status }) {
  if (status === null) return badge("plain", "Unknown");
  return status < 400
    ? badge("good", "Done")
    : badge("warn", `${status < 500 ? "Refused" : "Failed"} (${status})`);
}
