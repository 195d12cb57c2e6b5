// Banned client ids and addresses.

import { banAction, describeBan } from "../actions.js";
import * as api from "../api.js";
import { action } from "../confirm.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import { card, clientLink, code, dim, heading, live, pager, time } from "../widgets.js";

/** @import { Ban } from "../model.js" */

/** @param {import("../widgets.js").Context} context */
export default function bans(context) {
  /** @returns {unknown} */
  const then = () => region.refresh();
  const remove = (/** @type {Ban} */ { clientId, address }) =>
    action(context, {
      label: "Remove",
      title: ["Remove the ban of ", code(clientId ?? address), "?"],
      harmless: true,
      load: () => api.getForChange("mqtt/ban", { clientId, address }),
      body: ({ value: { ban } }) =>
        h(
          "p",
          {},
          ban && `It is banned ${describeBan(ban)} `,
          "Matching clients may then connect again.",
        ),
      run: async (_, { loaded: { value, headers } }) => {
        const query = { clientId, address };
        await api.send("DELETE", "mqtt/bans", { query, headers: value.ban ? headers : api.IF_NEW });
        return `Removed the ban of ${clientId ?? address}.`;
      },
      then,
    });
  const banTable = (/** @type {Ban[]} */ items) =>
    table(
      items,
      (ban) => JSON.stringify([ban.clientId, ban.address, ban.cause]),
      [
        [
          "Client id or address",
          (ban) => (ban.clientId == null ? code(ban.address) : clientLink(ban.clientId)),
        ],
        ["Kind", (ban) => (ban.clientId == null ? "Address" : "Client id")],
        [
          "Banned by",
          (ban) =>
            ban.cause === "OPERATOR"
              ? format.visible(ban.createdBy ?? "An operator")
              : `The broker (${ban.cause.toLowerCase()})`,
        ],
        ["Note", (ban) => (ban.reason ? format.visible(ban.reason) : dim("–"))],
        ["Since", (ban) => time(ban.createdAt)],
        ["Until", (ban) => (ban.expiresAt ? time(ban.expiresAt) : "No end")],
        context.operator && ["Actions", remove, "actions"],
      ],
      "Nothing is banned. An operator can ban a client id or an address here, or on a client's page.",
      { name: "bans", path: "mqtt/bans" },
    );
  const load = () => api.page("mqtt/bans", { cursor: context.query.get("cursor") });
  const region = live(
    context,
    load,
    ({ items, next }) => card("Active bans", [banTable(items), pager("bans", context.query, next)]),
    5000,
  );
  return [
    heading("Bans", "All nodes refuse these client ids and addresses.", banAction(context, then)),
    region.element,
  ];
}
