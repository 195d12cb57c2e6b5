// Calls the REST API of the node that served the page.

/** @import { Page } from "./model.js" */

/** Relative to the page, so that the console also works under a reverse proxy's path prefix. */
const BASE = new URL("../api/v1/", document.baseURI);
const READ_TIMEOUT_MS = 15_000;

/** A query value that is sent although it is empty. */
export const EMPTY = { toString: () => "" };

/** @typedef {Record<string, string | number | boolean | null | undefined | typeof EMPTY>} Query */

/** @type {Record<string, string>} The key in `mqtt/totals` of each list that has one. */
const TOTAL_KEYS = {
  "mqtt/clients": "sessions",
  "mqtt/subscriptions": "subscriptions",
  "mqtt/retained": "retained",
  "mqtt/shared-subscriptions": "sharedSubscriptions",
  "access/users": "users",
};
const NOT_FILTERS = ["limit", "cursor", "details", "findings"];

/** @type {WeakMap<readonly unknown[], number | undefined>} The length of the whole list, by the items of a page. */
const totals = new WeakMap();

/** How far the broker's clock is ahead of the browser's. */
let skewMs = 0;

/** The time by the broker's clock, in ms since the Unix epoch. */
export function now() {
  return Date.now() + skewMs;
}

export class ApiError extends Error {
  /**
   * @param {number} status The HTTP status, or 0 if the node did not answer.
   * @param {string} message
   * @param {string} [title]
   */
  constructor(status, message, title) {
    super(message);
    this.status = status;
    this.title = title;
  }
}

/**
 * @param {string} path
 * @param {Query} [query] Empty values are left out.
 */
export function url(path, query = {}) {
  const address = new URL(path, BASE);
  for (const [name, value] of Object.entries(query))
    if (value != null && value !== "") address.searchParams.set(name, String(value));
  return address;
}

/**
 * A tag for paths that encodes each inserted value as one segment.
 * @param {TemplateStringsArray} parts
 * @param {...string} values
 */
export function path(parts, ...values) {
  // A browser resolves these segments even if they are encoded, so the request would go to another resource.
  if (values.some((value) => value === "." || value === "..")) {
    throw new ApiError(
      400,
      'A browser cannot address the names "." and "..". Use curl --path-as-is.',
    );
  }
  return String.raw({ raw: parts }, ...values.map(encodeURIComponent));
}

/**
 * @param {URL} address
 * @param {RequestInit} options
 */
export async function request(address, options) {
  let response;
  try {
    response = await fetch(address, options);
  } catch {
    throw new ApiError(
      0,
      `${location.host} does not answer. If its node is down, open the console on another node.`,
    );
  }
  // The Date header is cached and has whole seconds, so a small difference means nothing.
  const difference = Date.parse(response.headers.get("Date") ?? "") - Date.now();
  skewMs = Math.abs(difference) > 3000 ? difference : 0;
  if (response.ok) return response;
  if (response.status === 401 && !address.pathname.includes("/auth/"))
    dispatchEvent(new Event("loginrequired"));
  const body = await response.json().catch(() => null);
  const error = body?.errors?.[0];
  throw new ApiError(
    response.status,
    error?.detail ?? error?.title ?? `The node answered with status ${response.status}.`,
    error?.title,
  );
}

/**
 * @param {string} path
 * @param {Query} [query]
 */
function read(path, query) {
  return request(url(path, query), { signal: AbortSignal.timeout(READ_TIMEOUT_MS) });
}

/**
 * @param {string} path
 * @param {Query} [query]
 * @returns {Promise<any>}
 */
export async function get(path, query) {
  return (await read(path, query)).json();
}

/**
 * Like `get`, but resolves with `null` if there is no such resource.
 * @param {string} path
 * @param {Query} [query]
 */
export function find(path, query) {
  return get(path, query).catch(nullIfMissing);
}

/** @param {ApiError} error */
export function nullIfMissing(error) {
  return error.status === 404 ? null : Promise.reject(error);
}

/** The condition of a change that must not replace anything. */
export const IF_NEW = { "If-None-Match": "*" };

/**
 * Reads a resource in order to change it. With `headers`, the change is refused if another one has come first.
 * @param {string} path
 * @param {Query} [query]
 * @returns {Promise<{value: any, headers: Record<string, string>}>}
 */
export async function getForChange(path, query) {
  const response = await read(path, query);
  const headers = { "If-Match": response.headers.get("ETag") ?? "*" };
  return { value: await response.json(), headers };
}

/**
 * Makes a change. Resolves with the JSON answer, or `null` if there is none.
 * @param {"POST" | "PUT" | "PATCH" | "DELETE"} method
 * @param {string} path
 * @param {{query?: Query, body?: object, headers?: Record<string, string>}} [options]
 * @returns {Promise<any>}
 */
export async function send(method, path, { query, body, headers } = {}) {
  const type = body instanceof Blob ? "application/octet-stream" : "application/json";
  const content = body && {
    headers: { "Content-Type": type, ...headers },
    body: body instanceof Blob ? body : JSON.stringify(body),
  };
  const text = await (await request(url(path, query), { method, headers, ...content })).text();
  return text ? JSON.parse(text) : null;
}

/**
 * Reads at least one item of a list, if there is any. The broker bounds the work for each page, so a page of a search can be
 * empty although more follow. The result also has the other fields of the answer.
 * @param {string} path
 * @param {Query} query
 * @returns {Promise<Page<any> & Record<string, any>>}
 */
export async function page(path, query) {
  let answer;
  let next = query.cursor ? String(query.cursor) : null;
  do {
    answer = await get(path, { ...query, cursor: next });
    next = answer._links ? new URL(answer._links.next, BASE).searchParams.get("cursor") : null;
  } while (next && answer.items.length === 0);
  const isWhole = !next && !query.cursor;
  totals.set(answer.items, isWhole ? answer.items.length : await loadTotal(path, query));
  return { ...answer, next };
}

/**
 * Reads a list to its end.
 * @param {string} path
 * @param {Query} [query]
 */
export async function* pages(path, query) {
  /** @type {string | null} */
  let cursor = null;
  do {
    const found = await page(path, { ...query, cursor });
    yield found;
    cursor = found.next;
  } while (cursor);
}

/**
 * The items of all pages.
 * @param {string} path
 * @param {Query} [query]
 * @returns {Promise<any[]>}
 */
export async function all(path, query) {
  const items = [];
  for await (const found of pages(path, query)) items.push(...found.items);
  return items;
}

/**
 * @param {string} path
 * @param {Query} query
 * @returns {Promise<number | undefined>}
 */
async function loadTotal(path, query) {
  const isSearch = Object.entries(query).some(
    ([name, value]) => value && !NOT_FILTERS.includes(name),
  );
  return isSearch || !TOTAL_KEYS[path]
    ? undefined
    : get("mqtt/totals").then(
        (lengths) => lengths[TOTAL_KEYS[path]],
        () => undefined,
      );
}

/**
 * The length of the list that `page` took these items from. It is unknown for a search with several pages.
 * @param {readonly unknown[]} items
 */
export function totalOf(items) {
  return totals.get(items);
}
