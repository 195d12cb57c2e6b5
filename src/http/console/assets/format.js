// Formats values for people.

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const SMALL = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/** @param {number} value */
export function number(value) {
  return (Math.abs(value) < 10 ? SMALL : WHOLE).format(value);
}

/** @param {number} value */
export function compact(value) {
  return COMPACT.format(value);
}

/**
 * @param {number} value
 * @param {string} noun Its plural must end in "s".
 */
export function count(value, noun) {
  return `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/** @param {number} value */
export function bytes(value) {
  const power = Math.max(0, Math.min(4, Math.floor(Math.log10(value) / 3)));
  const scaled = value / 1000 ** power;
  return `${number(power === 0 ? Math.round(scaled) : scaled)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

/**
 * Memory is in binary units, like the limits of containers.
 * @param {number} value
 */
export function memory(value) {
  const power = Math.max(0, Math.min(4, Math.floor(Math.log2(value) / 10)));
  return `${number(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @param {number} ms */
export function duration(ms) {
  if (ms < 1000) return `${Math.max(0, Math.round(ms))} ms`;
  if (ms < 10_000) return `${Number((ms / 1000).toFixed(1))} s`;
  const seconds = Math.round(ms / 1000);
  /** @type {[number, string][]} */
  const parts = [
    [Math.floor(seconds / 86_400), "d"],
    [Math.floor(seconds / 3600) % 24, "h"],
    [Math.floor(seconds / 60) % 60, "min"],
    [seconds % 60, "s"],
  ];
  const first = parts.findIndex(([amount]) => amount > 0);
  const shown = parts.slice(first, first + 2).filter(([amount]) => amount > 0);
  return shown.map((part) => part.join(" ")).join(" ");
}

/**
 * The local time of day, with the date unless it is today.
 * @param {string | number} at
 */
export function moment(at) {
  const date = new Date(at);
  const time = date.toLocaleTimeString("en-GB");
  return date.toDateString() === new Date().toDateString()
    ? time
    : `${date.toLocaleDateString("sv")} ${time}`;
}

/** @param {string} name An API constant such as `IN_PROGRESS`. */
export function words(name) {
  return name.charAt(0).toUpperCase() + name.slice(1).toLowerCase().replaceAll(/[_-]/g, " ");
}

/** @param {string} group */
export function group(group) {
  return group === "meta" ? "meta" : `shard ${group}`;
}

/**
 * `meta, shards 0, 2`.
 * @param {string[]} names
 */
export function groups(names) {
  const shards = names.filter((name) => name !== "meta");
  return [
    names.includes("meta") && "meta",
    shards.length > 0 && `shard${shards.length > 1 ? "s" : ""} ${shards.join(", ")}`,
  ]
    .filter(Boolean)
    .join(", ");
}

/** @param {string | number} level */
export function qos(level) {
  return typeof level === "number"
    ? level
    : ["AT_MOST_ONCE", "AT_LEAST_ONCE", "EXACTLY_ONCE"].indexOf(level);
}

/**
 * Replaces control characters and marks that reorder text, which could make one name look like another.
 * @param {string} text
 */
export function visible(text) {
  return text.replaceAll(
    /[\p{Cc}\u200b\u200e\u200f\u2028-\u202e\u2066-\u2069]/gu,
    (mark) => `\\u{${mark.charCodeAt(0).toString(16)}}`,
  );
}

/**
 * Like `visible`, and marks the spaces around a name where it can have no markup.
 * @param {string} text
 */
export function marked(text) {
  return visible(text).replaceAll(/^ +| +$/g, (spaces) => "␣".repeat(spaces.length));
}

/**
 * Like `visible`, but keeps line breaks and tabs.
 * @param {string} text
 */
export function visibleLines(text) {
  return text.replaceAll(/\r\n|[^\r\n\t]+|\r/g, (part) => (part === "\r\n" ? part : visible(part)));
}

/**
 * The bytes of a payload. They may be only its beginning.
 * @param {import("./model.js").Payload} message
 */
export function payloadData({ payload, payloadEncoding }) {
  return payloadEncoding === "base64"
    ? Uint8Array.from(atob(payload), (character) => character.charCodeAt(0))
    : new TextEncoder().encode(payload);
}

const HEX_DIGITS = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));
/** An array with a string for each byte of a large payload would exhaust the page's memory. */
const HEX_PART_BYTES = 65_536;

/**
 * @param {Uint8Array} data
 * @param {string} separator
 */
export function hex(data, separator) {
  const parts = [];
  for (let at = 0; at < data.length; at += HEX_PART_BYTES) {
    const part = data.subarray(at, at + HEX_PART_BYTES);
    parts.push(Array.from(part, (byte) => HEX_DIGITS[byte]).join(separator));
  }
  return parts.join(separator);
}

/**
 * A payload as text, or in hexadecimal if it is not UTF-8.
 * @param {import("./model.js").Payload} message The payload may be only the beginning.
 */
export function payload(message) {
  const binary = message.payloadEncoding === "base64";
  const data = payloadData(message);
  const text = binary ? hex(data, " ") : message.payload;
  return { text: data.length < message.payloadBytes ? `${text}…` : text, binary };
}

/**
 * The sentences of an answer's warnings, to follow a message.
 * @param {{warnings?: string[]}} answer
 */
export function warnings({ warnings = [] }) {
  return warnings.map((warning) => ` Warning: ${warning}.`).join("");
}
