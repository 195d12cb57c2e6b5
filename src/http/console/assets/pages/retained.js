// Retained messages as a topic tree, which loads one level at a time.

import * as api from "../api.js";
import { action } from "../confirm.js";
import { h, patch } from "../dom.js";
import * as format from "../format.js";
import { PAYLOAD, table } from "../table.js";
import {
  card,
  clientLink,
  code,
  dim,
  empty,
  facts,
  field,
  form,
  heading,
  href,
  live,
  messageOf,
  notice,
  pager,
  size,
  time,
} from "../widgets.js";

/** @import { Message, Selection, TopicLevel } from "../model.js" */
/** @import { Context } from "../widgets.js" */

const PAGE = 100;

/** @param {Context} context */
export default function retained(context) {
  const filter = context.query.get("filter");
  const search = form(
    { class: "card fields", role: "search" },
    (values) => (location.hash = href("retained", values)),
    field("Topic filter", "filter", {
      value: filter,
      placeholder: "plant/+/temperature",
      autofocus: Boolean(filter),
    }),
    h("button", { class: "primary" }, "Search"),
    filter && h("a", { class: "button", href: href("retained") }, "Show the tree"),
  );
  return [
    heading("Retained messages", "The last retained message of each topic."),
    search,
    filter ? matches(context, filter) : browser(context),
  ];
}

/**
 * @param {Context} context
 * @param {string} filter
 */
function matches(context, filter) {
  /** @returns {unknown} */
  const then = () => region.refresh();
  const load = () =>
    api.page("mqtt/retained", { filter, limit: 50, cursor: context.query.get("cursor") });
  const messageTable = (/** @type {Message[]} */ messages) =>
    table(
      messages,
      (message) => message.topic,
      [
        ["Topic", (message) => code(message.topic)],
        PAYLOAD,
        ["Size", (message) => size(message.payloadBytes), "number"],
        ["Received", (message) => time(message.receivedAt)],
        context.operator && [
          "Actions",
          (message) => remove(context, message.topic, then),
          "actions",
        ],
      ],
      "No retained message matches. End the filter with /# to include all levels below it.",
      { name: "retained", path: "mqtt/retained", query: { filter }, payloadUrl },
    );
  const region = live(
    context,
    load,
    ({ items, next }) =>
      card(
        "Matches",
        [messageTable(items), pager("retained", context.query, next)],
        items.length > 0 && remove(context, filter, then, "Delete all"),
      ),
    0,
  );
  return region.element;
}

/** @param {Message} message */
function payloadUrl({ topic }) {
  return api.url("mqtt/retained-payload", { topic });
}

/**
 * @param {Context} context
 * @param {string} filter
 * @param {() => unknown} then
 * @param {string} [label]
 */
function remove(context, filter, then, label = "Delete") {
  return action(context, {
    label,
    title: [`Delete the retained message${/[+#]/.test(filter) ? "s" : ""} of `, code(filter), "?"],
    load: () => /** @type {Promise<Selection>} */ (api.get("mqtt/retained-count", { filter })),
    body: ({ count }) =>
      h(
        "p",
        {},
        "This deletes ",
        h("b", {}, format.count(count, "retained message")),
        ", and cannot be undone. Messages that are retained from now on stay.",
      ),
    run: async (_, { loaded: { count, upTo } }) => {
      const { removed } = await api.send("DELETE", "mqtt/retained", { query: { filter, upTo } });
      const rest =
        removed < count
          ? ` The other ${format.number(count - removed)} had been replaced or were gone.`
          : "";
      return `Deleted ${format.count(removed, "retained message")}.${rest}`;
    },
    then,
  });
}

/** @param {Context} context */
function browser(context) {
  const tree = h("div", { class: "tree" });
  const detail = h("div", { class: "sticky" });
  /** The topics that are expanded, so that they stay so when the tree is loaded again. */
  const expanded = new Set();
  let selection = new AbortController();
  context.signal.addEventListener("abort", () => selection.abort());

  function reload() {
    selection.abort();
    detail.replaceChildren(card("Message", empty("Select a topic to see its retained message.")));
    tree.replaceChildren();
    more(tree, undefined, null);
  }

  /**
   * @param {string} topic
   * @param {HTMLElement} button
   */
  function select(topic, button) {
    tree.querySelector("[aria-current]")?.removeAttribute("aria-current");
    button.ariaCurrent = "true";
    selection.abort();
    selection = new AbortController();
    const render = (/** @type {{message: Message} | null} */ found) =>
      found
        ? card(
            "Message",
            view(found.message),
            h(
              "a",
              { class: "button", href: payloadUrl(found.message).href, download: true },
              "Download",
            ),
            remove(context, topic, reload),
          )
        : card("Message", empty("This topic no longer has a retained message."));
    const load = async () => api.find(api.path`mqtt/retained/${topic}`);
    detail.replaceChildren(
      live({ ...context, signal: selection.signal }, load, render, 3000).element,
    );
    detail.scrollIntoView({ block: "nearest" });
  }

  /**
   * Appends one page of a level.
   * @param {HTMLElement} into
   * @param {string | undefined} parent
   * @param {string | null} cursor
   */
  async function more(into, parent, cursor) {
    const status = h("div", { class: "leaf" }, dim("Loading…"));
    const again = (/** @type {string} */ text, /** @type {string | null} */ from) =>
      h(
        "button",
        { class: "link", onclick: () => (status.remove(), more(into, parent, from)) },
        text,
      );
    into.append(status);
    try {
      const { items, next } = await api.page("mqtt/retained-tree", {
        parent: parent === "" ? api.EMPTY : parent,
        limit: PAGE,
        cursor,
      });
      status.before(
        h(
          "ul",
          {},
          items.map((item) => level(item, items.length === 1)),
        ),
      );
      if (next) patch(status, again("Show more", next));
      else if (items.length > 0 || cursor) status.remove();
      else
        status.replaceChildren(
          empty(
            parent === undefined
              ? "There are no retained messages. Publish one with the Retain flag."
              : "Nothing is left here.",
          ),
        );
    } catch (error) {
      patch(status, notice("bad", messageOf(error), again("Try again", cursor)));
    }
  }

  /**
   * @param {TopicLevel} level
   * @param {boolean} isAlone
   */
  function level({ name, topic, hasMessage, descendants, descendantsCapped }, isAlone) {
    const label = () => (name === "" ? h("i", {}, "empty level") : code(name));
    const leaf = (/** @type {Node | string} */ text) =>
      h(
        "div",
        { class: "leaf" },
        h(
          "button",
          { class: "link", onclick: (event) => select(topic, event.currentTarget) },
          text,
        ),
      );
    if (descendants === 0) return h("li", {}, leaf(label()));
    const children = h(
      "div",
      { class: "children" },
      hasMessage && leaf("This topic's own message"),
    );
    let isLoaded = false;
    const ontoggle = () => {
      expanded[branch.open ? "add" : "delete"](topic);
      if (branch.open && !isLoaded) more(children, topic, null);
      isLoaded ||= branch.open;
    };
    const total = dim(format.number(descendants + Number(hasMessage)), descendantsCapped && "+");
    // A level without siblings opens by itself, but not without end.
    const open = expanded.has(topic) || (isAlone && topic.split("/").length < 6);
    const branch = h("details", { ontoggle, open }, h("summary", {}, label(), total), children);
    return h("li", {}, branch);
  }

  reload();
  return h(
    "div",
    { class: "columns" },
    card("Topics", tree, h("button", { onclick: reload }, "Reload")),
    detail,
  );
}

/** @param {Message} message */
function view(message) {
  const { text, binary } = format.payload(message);
  const properties = (message.userProperties ?? []).map(({ name, value }) =>
    h("div", {}, code(`${name} = ${value}`)),
  );
  return h(
    "div",
    { class: "stack" },
    h("p", {}, h("b", {}, code(message.topic))),
    facts([
      ["QoS", message.qos],
      ["Size", format.bytes(message.payloadBytes)],
      ["Received", time(message.receivedAt)],
      ["Expires", message.expiresAt ? time(message.expiresAt) : "Never"],
      ["Publisher", message.publisher && clientLink(message.publisher)],
      ["Content type", message.contentType && code(message.contentType)],
      ["Response topic", message.responseTopic && code(message.responseTopic)],
      properties.length > 0 && ["User properties", properties],
    ]),
    h(
      "div",
      {},
      dim(binary ? "Payload, in hexadecimal" : "Payload"),
      h("pre", { tabindex: 0 }, format.visibleLines(text)),
    ),
  );
}
