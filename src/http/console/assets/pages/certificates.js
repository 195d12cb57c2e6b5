// Revoked client certificates.

import { accessIsOff, loadAccess } from "../access.js";
import { revokeAction } from "../actions.js";
import * as api from "../api.js";
import { action } from "../confirm.js";
import { h, patch } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import { card, code, dim, heading, live, pager, time } from "../widgets.js";

/** @import { RevokedCertificate } from "../model.js" */

/** @param {import("../widgets.js").Context} context */
export default function certificates(context) {
  const buttons = h("div", { class: "actions" });
  /** @returns {unknown} */
  const then = () => region.refresh();
  const accept = (/** @type {RevokedCertificate} */ { sha256 }) =>
    action(context, {
      label: "Accept again",
      title: "Remove the revocation?",
      harmless: true,
      body: () => h("p", {}, "Clients can connect with the certificate ", code(sha256), " again."),
      run: () =>
        api
          .send("DELETE", api.path`access/revoked-certificates/${sha256}`)
          .then(() => "The certificate is accepted again."),
      then,
    });
  const region = live(
    context,
    () => loadAccess("revoked-certificates", { cursor: context.query.get("cursor") }),
    (list) => {
      if (!list) return accessIsOff();
      patch(buttons, revokeAction(context, then));
      return card("Certificates", [
        table(
          /** @type {RevokedCertificate[]} */ (list.items),
          (entry) => entry.sha256,
          [
            ["SHA-256", (entry) => code(entry.sha256), "wide"],
            ["Note", (entry) => (entry.note ? format.visible(entry.note) : dim("–"))],
            ["Revoked", (entry) => time(entry.revokedAt)],
            ["By", (entry) => format.visible(entry.revokedBy)],
            context.operator && ["Actions", accept, "actions"],
          ],
          "No certificate is revoked. An operator can revoke one here, or on the page of a connected client.",
          { name: "revoked-certificates", path: "access/revoked-certificates" },
        ),
        pager("certificates", context.query, list.next),
      ]);
    },
    5000,
  );
  return [
    heading("Revoked certificates", "All nodes refuse these client certificates.", buttons),
    region.element,
  ];
}
