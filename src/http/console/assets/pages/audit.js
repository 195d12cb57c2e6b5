// The latest entries of all nodes' audit logs.

import * as api from "../api.js";
import { h } from "../dom.js";
import { table } from "../table.js";
import { badge, card, code, dim, empty, heading, live, missing, time } from "../widgets.js";

/** @import { AuditEntry, List } from "../model.js" */

const ENTRIES = 200;

/** @param {import("../widgets.js").Context} context */
export default function audit(context) {
  const description = `The latest ${ENTRIES} changes, downloads and logins on all nodes, newest first.`;
  if (!context.operator) return [heading("Audit log", description), card("Entries", empty("The audit log needs the role operator. Log in as an operator."))];
  // Each read adds an entry, so the list is loaded only on request.
  const region = live(context, () => api.get("management/audit-log", { limit: ENTRIES }), (/** @type {List<AuditEntry>} */ { items, missingNodes }) => [
    missing(missingNodes),
    card("Entries", table(items, (_, index) => index, [
      ["Request", (entry) => code(`${entry.method} ${entry.path}`), "wide"],
      ["Time", (entry) => time(entry.time)],
      ["User", (entry) => code(entry.user)],
      ["Address", (entry) => entry.address ?? dim("–")],
      ["Node", (entry) => entry.node],
      ["Status", ({ status }) => (status === null ? dim("unknown") : badge(status < 400 ? "good" : "warn", String(status)))],
      ["Details", (entry) => code(entry.detail)],
    ], "There are no entries yet, or security/rest-api-audit-log is turned off.", { name: "audit-log" })),
  ], 0);
  return [heading("Audit log", description, h("button", { onclick: region.refresh }, "Reload")), region.element];
}
