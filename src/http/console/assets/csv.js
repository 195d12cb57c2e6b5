// Exports lists as CSV files (RFC 4180) in which no text can act as a spreadsheet formula.

import * as api from "./api.js";
import * as format from "./format.js";
import { messageOf, toast } from "./widgets.js";

/** @import { Payload } from "./model.js" */
/** @typedef {(string | number)[]} Line */
/**
 * `name` is that of the file. With `path`, the export reads all pages of that list instead of the rows that are shown.
 * @typedef {object} Export
 * @property {string} name
 * @property {string} [path]
 * @property {api.Query} [query]
 * @property {number} [total] The length of the list, if the page knows it.
 * @property {(items: any[]) => any[]} [rowsOf] The rows of a page, if they are not its items.
 * @property {(message: any) => URL} [payloadUrl] Where to get a payload that is longer than a list gives it.
 */

/**
 * Where a spreadsheet could see the start of a formula. One that expects another separator splits a quoted text at its
 * commas or semicolons, so a cell can begin there too.
 */
const FORMULA = /(^|[,;])(?=[\s\p{Cf}"]*[=+\-@＝＋－＠])/gu;
const PAGE_ROWS = 2500;
/** The most that a list gives of a payload. */
const PAYLOAD_BYTES_MAX = 1_048_576;

/** @param {string} text */
function defused(text) {
  return format.visible(text).replaceAll(FORMULA, "$1'");
}

/** @param {Line[]} lines */
function encode(lines) {
  const cell = (/** @type {string | number} */ value) =>
    typeof value === "number" ? String(value) : `"${defused(value).replaceAll('"', '""')}"`;
  return new Blob(lines.map((line) => `${line.map(cell).join(",")}\r\n`));
}

/**
 * Makes the browser save a file. The byte order mark tells Excel that it is UTF-8.
 * @param {string} name
 * @param {Blob[]} parts
 */
function save(name, parts) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob(["\ufeff", ...parts], { type: "text/csv" }));
  link.download = `${name}.csv`;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

/**
 * @param {string} name
 * @param {Line[]} lines
 */
export function saveCsv(name, lines) {
  save(name, [encode(lines)]);
}

/**
 * Downloads a payload of which a list has given only the beginning. Resolves with `null` if the message is gone.
 * @param {Payload} message
 * @param {Export["payloadUrl"]} payloadUrl
 */
async function loadPayload(message, payloadUrl) {
  const response =
    payloadUrl && (await api.request(payloadUrl(message), {}).catch(api.nullIfMissing));
  return response ? new Uint8Array(await response.arrayBuffer()) : null;
}

/**
 * `null` unless the bytes are UTF-8.
 * @param {Uint8Array} data
 */
function decode(data) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data);
  } catch {
    return null;
  }
}

/**
 * The cells of a payload and of its encoding. A payload that a cell cannot hold unchanged is written in hexadecimal.
 * @param {Payload} message
 * @param {Export["payloadUrl"]} payloadUrl
 * @returns {Promise<[cells: Line, isCut: boolean]>}
 */
async function payloadCells(message, payloadUrl) {
  const listed = format.payloadData(message);
  const data =
    listed.length < message.payloadBytes ? await loadPayload(message, payloadUrl) : listed;
  if (!data) return [[format.hex(listed, ""), `hex, first ${listed.length} bytes`], true];
  const payload = decode(data);
  const isText = payload !== null;
  if (isText && defused(payload) === payload) return [[payload, "text"], false];
  // A negative number is no formula.
  if (isText && /^-[\d.]+$/.test(payload) && String(Number(payload)) === payload)
    return [[Number(payload), "text"], false];
  return [[format.hex(data, ""), "hex"], false];
}

/**
 * Saves a whole list, and says what it lacks.
 * @template Row
 * @param {Export} file
 * @param {readonly Row[]} shown
 * @param {Line} titles
 * @param {(row: Row) => Line} lineOf
 * @param {boolean} hasPayloads The rows are messages, whose payloads follow the other cells.
 */
export async function exportList(file, shown, titles, lineOf, hasPayloads) {
  const { name, path, query, rowsOf = (items) => items, payloadUrl } = file;
  const parts = [encode([hasPayloads ? [...titles, "Payload", "Payload encoding"] : titles])];
  const maxPayloadBytes = hasPayloads ? PAYLOAD_BYTES_MAX : null;
  /** @type {Set<string>} */
  const gaps = new Set();
  let count = 0;
  /** @param {readonly Row[]} rows */
  async function add(rows) {
    const lines = [];
    for (const row of rows) {
      const [cells, isCut] = hasPayloads
        ? await payloadCells(/** @type {Payload} */ (row), payloadUrl)
        : [[], false];
      if (isCut)
        gaps.add(
          " Some large messages left during the export. The last column says which are cut.",
        );
      lines.push([...lineOf(row), ...cells]);
    }
    parts.push(encode(lines));
    count += lines.length;
  }
  try {
    if (!path) await add(shown);
    else
      for await (const page of api.pages(path, { limit: PAGE_ROWS, ...query, maxPayloadBytes })) {
        await add(rowsOf(page.items));
        for (const node of page.missingNodes ?? [])
          gaps.add(` The rows of ${node} are missing, because it did not answer.`);
        if (page.truncated) gaps.add(" The nodes have more than they can list. Narrow the search.");
        toast(`Exporting… ${format.count(count, "row")}`);
      }
    save(name, parts);
    toast(`Exported ${format.count(count, "row")}.${[...gaps].join("")}`);
  } catch (error) {
    toast(`The export failed. ${messageOf(error)}`);
  }
}
