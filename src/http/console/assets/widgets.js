// The parts that pages are made of.

import * as api from "./api.js";
import { byId, h, patch } from "./dom.js";
import * as format from "./format.js";

/** @import { Attributes, Child } from "./dom.js" */
/** @typedef {"good" | "warn" | "bad" | "plain"} Tone */
/**
 * What a page is given. `signal` aborts when the user leaves the page.
 * @typedef {{query: URLSearchParams, signal: AbortSignal, operator: boolean}} Context
 */

/**
 * The address of a console page.
 * @param {string} page
 * @param {Record<string, string | null | undefined>} [query]
 */
export function href(page, query = {}) {
  const search = new URLSearchParams();
  for (const [name, value] of Object.entries(query)) if (value) search.set(name, value);
  return `#/${page}${search.size > 0 ? `?${search}` : ""}`;
}

/** Data counts as stale when its reload takes this long, as it does on a frozen node. */
export const LATE_MS = 4000;

/**
 * A region that loads its data, shows it, and reloads it while the page is visible. If a reload fails, the last data stays, in grey.
 * @template Data
 * @param {Context} context
 * @param {() => Promise<Data>} load
 * @param {(data: Data) => Child} render
 * @param {number} [everyMs] 0 loads once.
 */
export function live({ signal }, load, render, everyMs = 2000) {
  const problem = h("div", { role: "alert" });
  const content = h(
    "div",
    { class: "stack" },
    h("p", { class: "empty", role: "status" }, "Loading…"),
  );
  /** @type {number | undefined} */
  let timer;
  /** @type {number | undefined} */
  let loadedAt;
  let latest = 0;
  const element = h("div", { class: "live" }, problem, content);
  /**
   * @param {Tone} tone
   * @param {string} message
   */
  function showProblem(tone, message) {
    const age = loadedAt !== undefined && ` The data below is from ${format.moment(loadedAt)}.`;
    const retry = h("button", { onclick: refresh }, "Try again");
    patch(problem, notice(tone, h("span", {}, message, age), retry));
    element.classList.toggle("stale", loadedAt !== undefined);
  }
  async function refresh() {
    clearTimeout(timer);
    if (signal.aborted) return;
    const turn = ++latest;
    if (!document.hidden || loadedAt === undefined) {
      const late = setTimeout(() => {
        if (turn === latest && loadedAt !== undefined && !problem.hasChildNodes())
          showProblem("warn", "The node has not answered yet.");
      }, LATE_MS);
      try {
        const data = await load();
        if (turn !== latest) return;
        patch(content, render(data));
        patch(problem);
        element.classList.remove("stale");
        loadedAt = Date.now();
      } catch (error) {
        if (turn !== latest) return;
        if (loadedAt === undefined) patch(content);
        showProblem("bad", messageOf(error));
      } finally {
        clearTimeout(late);
      }
    }
    if (everyMs > 0) timer = setTimeout(refresh, everyMs);
  }
  refresh();
  return { element, refresh };
}

/** @param {unknown} error */
export function messageOf(error) {
  const text = error instanceof Error ? error.message : String(error);
  return text.charAt(0).toUpperCase() + text.slice(1) + (/[.!?]$/.test(text) ? "" : ".");
}

/**
 * @param {Child} title
 * @param {Child} description
 * @param {...Child} actions
 */
export function heading(title, description, ...actions) {
  return h(
    "header",
    { class: "heading" },
    h("div", {}, h("h1", { tabindex: -1 }, title), description && h("p", {}, description)),
    h("div", { class: "actions" }, ...actions),
  );
}

/**
 * @param {string} title
 * @param {Child} content
 * @param {...Child} actions
 */
export function card(title, content, ...actions) {
  const top = h("header", {}, h("h2", {}, title), h("div", { class: "actions" }, ...actions));
  return h("section", { class: "card", "data-key": title, "aria-label": title }, top, content);
}

/**
 * @param {Tone} tone
 * @param {...Child} content
 */
export function notice(tone, ...content) {
  return h("div", { class: `notice ${tone}` }, ...content);
}

/** @param {...Child} advice What the user can do about it. */
export function empty(...advice) {
  return h("p", { class: "empty" }, ...advice);
}

/**
 * @param {Tone} tone
 * @param {string} text
 */
export function badge(tone, text) {
  return h("span", { class: `badge ${tone}` }, text);
}

/**
 * Text that a client chose, such as an id or a topic. White space at its ends is marked.
 * @param {string | null | undefined} text
 */
export function code(text) {
  if (text == null) return dim("–");
  const shown = format.visible(text);
  const start = shown.length - shown.trimStart().length;
  const end = start + shown.trim().length;
  const space = (/** @type {string} */ part) =>
    part && h("span", { class: "space", title: "White space" }, part);
  return h(
    "code",
    {},
    space(shown.slice(0, start)),
    shown.slice(start, end),
    space(shown.slice(end)),
  );
}

/** @param {boolean} connected */
export function connectionBadge(connected) {
  return connected ? badge("good", "Connected") : badge("plain", "Offline");
}

/** @param {...Child} content */
export function dim(...content) {
  return h("span", { class: "dim" }, ...content);
}

/** @param {string} mountPoint */
export function mountPointLink(mountPoint) {
  return h("a", { href: href("clients", { mountPoint }), title: "Its clients" }, code(mountPoint));
}

/**
 * @param {string} id
 * @param {string} [label] A long one loses its middle, so that it does not fill a list.
 */
export function clientLink(id, label = id) {
  const characters = [...label];
  const shown =
    characters.length > 100
      ? `${characters.slice(0, 30).join("")}…${characters.slice(-30).join("")}`
      : label;
  return h("a", { href: href("client", { id }) }, h("data", { value: id }, code(shown)));
}

/**
 * A size that tables sort and export by its exact value.
 * @param {number} bytes
 */
export function size(bytes) {
  return h("data", { value: bytes }, format.bytes(bytes));
}

/** @param {string | null | undefined} at */
export function time(at) {
  return at ? h("time", { datetime: at, title: at }, format.moment(at)) : dim("–");
}

/**
 * A payload on one line. A long one can be opened.
 * @param {import("./model.js").Payload} message
 */
export function payload(message) {
  if (message.payloadBytes === 0) return dim("empty");
  const { text, binary } = format.payload(message);
  const line = [binary && dim("hex "), code(text.length > 60 ? `${text.slice(0, 60)}…` : text)];
  return text.length > 60
    ? h(
        "details",
        { class: "payload" },
        h("summary", {}, line),
        h("pre", {}, format.visibleLines(text)),
      )
    : line;
}

/**
 * @param {number} used
 * @param {number} limit
 * @param {string} label
 */
export function meter(used, limit, label) {
  const max = Math.max(limit, 1);
  return h("meter", {
    value: used,
    max,
    low: max * 0.7,
    high: max * 0.9,
    optimum: 0,
    "aria-label": label,
  });
}

/** @param {([string, Child] | false | undefined)[]} entries Those without a value are left out. */
export function facts(entries) {
  const entry = (/** @type {[string, Child]} */ [name, value]) =>
    h("div", {}, h("dt", {}, name), h("dd", {}, value));
  return h(
    "dl",
    { class: "facts" },
    entries.map((pair) => pair && pair[1] != null && entry(pair)),
  );
}

/** @param {[label: string, value: Child, note?: Child][]} entries */
export function tiles(entries) {
  const tile = entries.map(([label, value, note]) =>
    h("div", {}, h("dt", {}, label), h("dd", {}, h("b", {}, value), dim(note))),
  );
  return h("dl", { class: "tiles" }, tile);
}

/**
 * Links to the first and the next page of a list.
 * @param {string} page
 * @param {URLSearchParams} query
 * @param {string | null} next
 * @param {string} [name] That of the position in the address, if the page has two lists.
 */
export function pager(page, query, next, name = "cursor") {
  const link = (/** @type {string | null} */ position, /** @type {string} */ text) =>
    h(
      "a",
      { class: "button", href: href(page, { ...Object.fromEntries(query), [name]: position }) },
      text,
    );
  if (!next && !query.has(name)) return null;
  const note = dim("Sorting applies to this page.");
  return h(
    "nav",
    { class: "actions pager", "aria-label": "Pages" },
    note,
    query.has(name) && link(null, "First page"),
    next && link(next, "Next page"),
  );
}

/**
 * @param {string} label
 * @param {string} name
 * @param {Attributes} [attributes]
 */
export function field(label, name, attributes = {}) {
  const input = h("input", {
    name,
    autocomplete: "off",
    autocapitalize: "none",
    spellcheck: "false",
    ...attributes,
  });
  return attributes.type === "checkbox"
    ? h("label", { class: "check" }, input, label)
    : h("label", {}, label, input);
}

/**
 * @param {string} label
 * @param {string} name
 * @param {[value: string, text: string][]} options
 * @param {string | null} [selected]
 */
export function choice(label, name, options, selected) {
  const items = options.map(([value, text]) =>
    h("option", { value, selected: value === selected }, text),
  );
  return h("label", {}, label, h("select", { name }, items));
}

/**
 * Removes the white space around what was typed or pasted. A password stays as it is, and so does a name that the page filled in.
 * @param {HTMLFormElement} element
 */
function trimFields(element) {
  for (const input of element.querySelectorAll("input"))
    if (input.type === "text" && input.name !== "password" && input.value !== input.defaultValue)
      input.value = input.value.trim();
}

/** @param {FormData} data */
export function valuesOf(data) {
  return Object.fromEntries([...data].map(([name, value]) => [name, String(value)]));
}

/**
 * A form that shows the error of `submit`, and ignores a second submission while the first one runs.
 * @param {Attributes} attributes
 * @param {(values: Record<string, string>, data: FormData) => unknown} submit
 * @param {...Child} content
 */
export function form(attributes, submit, ...content) {
  const problem = h("div", { class: "problem", role: "alert" });
  const element = h("form", attributes, ...content, problem);
  element.onsubmit = async (event) => {
    event.preventDefault();
    trimFields(element);
    if (element.ariaBusy || !element.reportValidity()) return;
    element.ariaBusy = "true";
    patch(problem);
    try {
      const data = new FormData(element);
      await submit(valuesOf(data), data);
    } catch (error) {
      patch(problem, notice("bad", messageOf(error)));
    }
    element.ariaBusy = null;
  };
  return element;
}

/**
 * A download link for operators.
 * @param {Context} context
 * @param {string} path
 */
export function download(context, path) {
  return (
    context.operator &&
    h("a", { class: "button", href: api.url(path).href, download: true }, "Download")
  );
}

/**
 * Reports that a change was made.
 * @param {string} text
 */
export function toast(text) {
  const message = h("p", {}, format.visible(text));
  byId("toast").replaceChildren(message);
  // A long message has a warning, which needs time to be read.
  setTimeout(() => message.remove(), Math.max(6000, text.length * 80));
}

/** @param {string[] | undefined} nodes The nodes whose data is missing from an answer. */
export function missing(nodes) {
  if (!nodes?.length) return null;
  return notice(
    "warn",
    `No answer from ${nodes.join(", ")}. What only ${nodes.length === 1 ? "that node" : "those nodes"} recorded is missing here.`,
  );
}
