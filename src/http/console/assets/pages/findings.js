// The clients that have findings, including those that were refused.

import * as api from "../api.js";
import { findingBadge, gapsNote, kindName } from "../diagnosis.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
  card,
  choice,
  clientLink,
  code,
  connectionBadge,
  dim,
  field,
  form,
  heading,
  href,
  live,
  missing,
  pager,
  time,
} from "../widgets.js";

/** @import { ClientFindings, FindingList } from "../model.js" */

const PATH = "mqtt/findings";

/** @param {import("../widgets.js").Context} context */
export default function findings(context) {
  const search = Object.fromEntries(
    ["kind", "clientId", "withinSeconds"].map((name) => [name, context.query.get(name)]),
  );
  const sort = context.query.get("sort");
  const controls = form(
    { class: "card fields", role: "search" },
    (values) => (location.hash = href("findings", { ...search, ...values })),
    field("Client id contains", "clientId", { value: search.clientId }),
    choice(
      "Last seen",
      "withinSeconds",
      [
        ["", "At any time"],
        ["300", "Within 5 minutes"],
        ["3600", "Within 1 hour"],
        ["86400", "Within 1 day"],
      ],
      search.withinSeconds,
    ),
    choice(
      "Order",
      "sort",
      [
        ["", "Latest first"],
        ["clientId", "By client id"],
      ],
      sort,
    ),
    h("button", { class: "primary" }, "Search"),
  );
  /** @type {(kind: string | null, ...content: import("../dom.js").Child[]) => Element} */
  const filter = (kind, ...content) =>
    h(
      "a",
      {
        class: "button",
        href: href("findings", { ...search, sort, kind }),
        "aria-current": kind === search.kind && "true",
      },
      ...content,
    );
  const none = Object.values(search).some(Boolean)
    ? "No finding matches. Remove a condition."
    : "No client has a finding since the nodes started.";
  const region = live(
    context,
    async () =>
      /** @type {FindingList} */ (
        await api.page(PATH, { ...search, sort, cursor: context.query.get("cursor") })
      ),
    (list) => {
      const least = list.truncated || list.missingNodes ? "≥ " : "";
      const kinds = list.kinds.map(({ kind, clients }) =>
        filter(kind, kindName(kind), " ", h("b", {}, least + format.number(clients))),
      );
      // A client moves with each new finding in the default order, so the export would miss it.
      const file = { name: "findings", path: PATH, query: { ...search, sort: "clientId" }, rowsOf };
      return [
        missing(list.missingNodes),
        kinds.length > 0 &&
          h("nav", { class: "actions", "aria-label": "Kinds" }, filter(null, "All kinds"), kinds),
        card(
          "Clients with findings",
          [
            findingTable(list.items, none, file),
            pager("findings", context.query, list.next),
            gapsNote(list),
          ],
          list.total > list.items.length && dim(least, format.count(list.total, "client")),
        ),
      ];
    },
    5000,
  );
  return [
    heading(
      "Findings",
      "Clients that were refused, were disconnected or missed messages. Open one to see what to do.",
    ),
    controls,
    region.element,
  ];
}

/** @param {ClientFindings[]} clients */
function rowsOf(clients) {
  return clients.flatMap((client) =>
    client.findings.map((finding, index) => ({ ...client, ...finding, index })),
  );
}

/**
 * @param {ClientFindings[]} clients
 * @param {string} [none]
 * @param {import("../csv.js").Export} [file]
 */
export function findingTable(clients, none, file) {
  return table(
    rowsOf(clients),
    (row) => `${row.index} ${row.clientId}`,
    [
      [
        "Client id",
        ({ clientId, exactId }) => (exactId ? clientLink(clientId) : code(clientId || null)),
      ],
      ["State", (row) => connectionBadge(row.connected)],
      ["Finding", (row) => findingBadge(row.kind)],
      ["Count", (row) => format.number(row.count), "number"],
      ["Last", (row) => time(row.lastAt)],
      ["What happened", (row) => h("p", { class: "sentence" }, format.visible(row.detail)), "wide"],
    ],
    none,
    file,
  );
}
