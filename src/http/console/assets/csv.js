// Writes CSV files (RFC 4180) in which no text can act as a spreadsheet formula.

import * as format from "./format.js";

/**
 * Where a spreadsheet could see the start of a formula. One that expects another separator splits a quoted text at its
 * commas or semicolons, so a cell can begin there too.
 */
const FORMULA = /(^|[,;])(?=[\s\p{Cf}"]*[=+\-@＝＋－＠])/gu;

/** @param {string | number} value */
function cell(value) {
  if (typeof value === "number") return String(value);
  return `"${format.visible(value).replaceAll(FORMULA, "$1'").replaceAll('"', '""')}"`;
}

/**
 * Makes the browser save a file. The byte order mark tells Excel that it is UTF-8.
 * @param {string} name
 * @param {(string | number)[][]} rows
 */
export function saveCsv(name, rows) {
  const lines = rows.map((row) => `${row.map(cell).join(",")}\r\n`);
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob(["\ufeff", ...lines], { type: "text/csv" }));
  link.download = `${name}.csv`;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
