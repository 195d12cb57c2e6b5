// Tables that can be sorted by any column, and exported as CSV.

import * as api from "./api.js";
import { exportList } from "./csv.js";
import { h, patch } from "./dom.js";
import * as format from "./format.js";
import { dim, empty, payload } from "./widgets.js";

/** @import { Export } from "./csv.js" */
/** @import { Child } from "./dom.js" */
/** @import { Payload } from "./model.js" */
/**
 * A phone leaves the `minor` columns out, and shows the others side by side.
 * @template Row
 * @typedef {[title: string, cell: (row: Row) => Child, style?: "number" | "actions" | "wide" | "widest" | "minor" | "minor number"]} Column
 */

/** @type {Column<Payload>} A message's payload. An export has all its bytes, and not what the page shows. */
export const PAYLOAD = ["Payload", payload, "wide"];

const COLLATOR = new Intl.Collator("en", { numeric: true });

/** @type {Map<string, {column: number, direction: number}>} The chosen order of each table, by its titles. */
const orders = new Map();

/**
 * A table. At phone width, each row becomes a block of labelled values.
 * @template Row
 * @param {readonly Row[]} rows
 * @param {(row: Row, index: number) => string | number} key Identifies a row across refreshes.
 * @param {(Column<Row> | false)[]} columns
 * @param {Child} [ifEmpty]
 * @param {Export} [file]
 */
export function table(rows, key, columns, ifEmpty, file) {
  if (rows.length === 0) return empty(ifEmpty);
  const shown = columns.filter((column) => column !== false);
  const id = shown.map(([title]) => title).join();

  /**
   * Cycles through ascending, descending and the list's own order.
   * @param {number} column
   * @param {Element} button
   */
  function sortBy(column, button) {
    const order = orders.get(id);
    if (order?.column !== column) orders.set(id, { column, direction: 1 });
    else if (order.direction > 0) orders.set(id, { column, direction: -1 });
    else orders.delete(id);
    patch(/** @type {Element} */ (button.closest(".table")), content());
  }

  function content() {
    const order = orders.get(id);
    const titles = shown.map(([title, , style], column) => {
      const sorted = order?.column === column && (order.direction > 0 ? "ascending" : "descending");
      const label =
        style === "actions"
          ? h("span", { class: "unseen" }, title)
          : h(
              "button",
              { class: "sort", onclick: (event) => sortBy(column, event.currentTarget) },
              title,
            );
      return h("th", { scope: "col", class: style, "aria-sort": sorted }, label);
    });
    const lines = rows.map((row, index) =>
      h(
        "tr",
        { "data-key": key(row, index) },
        shown.map((column) => cellOf(row, column)),
      ),
    );
    if (order)
      lines.sort(
        (a, b) =>
          order.direction * compare(valueOf(a.cells[order.column]), valueOf(b.cells[order.column])),
      );
    const save =
      file &&
      h(
        "button",
        { class: "export", onclick: (event) => exportRows(event.currentTarget, rows, shown, file) },
        "Export CSV",
      );
    const isBrief = shown.some(([, , style]) => style?.startsWith("minor"));
    const tools =
      file &&
      h("div", { class: "tools" }, dim(amount(rows.length, file.total ?? api.totalOf(rows))), save);
    return [
      tools,
      h(
        "table",
        { class: isBrief ? "brief" : "blocks" },
        h("thead", {}, h("tr", {}, titles)),
        h("tbody", {}, lines),
      ),
    ];
  }

  return h("div", { class: "table" }, content());
}

/**
 * @param {number} shown
 * @param {number | undefined} total
 */
function amount(shown, total) {
  if (total === undefined) return `${format.number(shown)} shown`;
  return total > shown
    ? `${format.number(shown)} of ${format.number(total)}`
    : `${format.number(shown)} in total`;
}

/**
 * @template Row
 * @param {Row} row
 * @param {Column<Row>} column
 */
function cellOf(row, [title, cell, style]) {
  return h("td", { class: style, "data-label": title }, h("div", {}, cell(row)));
}

/**
 * The exact value behind a cell's text.
 * @param {Element} cell
 */
function valueOf(cell) {
  const exact = cell.querySelector("data, time, pre");
  const text =
    exact?.getAttribute("value") ??
    exact?.getAttribute("datetime") ??
    (exact ?? cell).textContent ??
    "";
  if (cell.classList.contains("number") && /^[\d,]+(\.\d+)?$/.test(text))
    return Number(text.replaceAll(",", ""));
  return text === "–" && cell.querySelector(".dim") ? "" : text;
}

/**
 * @param {string | number} a
 * @param {string | number} b
 */
function compare(a, b) {
  return typeof a === "number" && typeof b === "number"
    ? a - b
    : COLLATOR.compare(String(a), String(b));
}

/** @type {WeakSet<Element>} The buttons whose export runs. */
const exporting = new WeakSet();

/**
 * @template Row
 * @param {Element} button
 * @param {readonly Row[]} rows
 * @param {Column<Row>[]} shown
 * @param {Export} file
 */
async function exportRows(button, rows, shown, file) {
  if (exporting.has(button)) return;
  exporting.add(button);
  const isPayload = (/** @type {unknown} */ column) => column === PAYLOAD;
  const columns = shown.filter((column) => column[2] !== "actions" && !isPayload(column));
  const titles = columns.map(([title]) => title);
  const lineOf = (/** @type {Row} */ row) => columns.map((column) => valueOf(cellOf(row, column)));
  await exportList(file, rows, titles, lineOf, shown.some(isPayload));
  exporting.delete(button);
}
