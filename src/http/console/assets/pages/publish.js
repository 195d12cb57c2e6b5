// Publishes a message, and shows the messages of a topic filter as they arrive.

import * as api from "../api.js";
import { confirm } from "../confirm.js";
import { h, patch } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
  badge,
  card,
  choice,
  clientLink,
  code,
  dim,
  empty,
  field,
  form,
  heading,
  messageOf,
  notice,
  payload,
  size,
  time,
  toast,
} from "../widgets.js";

/** @import { Message } from "../model.js" */
/** @import { Context } from "../widgets.js" */

const KEPT = 100;
const PAYLOAD_BYTES = 4096;
const DRAW_EVERY_MS = 200;

/** @param {Context} context */
export default function publish(context) {
  const messages = h("div");
  return [
    heading("Publish and subscribe", "Try topics on the whole cluster without an MQTT client."),
    h(
      "div",
      { class: "columns" },
      card("Subscribe", subscriber(context, messages)),
      card("Publish", publisher(context)),
    ),
    messages,
  ];
}

/** @param {Context} context */
function publisher(context) {
  if (!context.operator) return empty("Publishing needs the role operator. Log in as an operator.");
  return form(
    { class: "stack" },
    async ({ topic, payload, payloadEncoding, qos, retain }) => {
      const body = { topic, payload, payloadEncoding, qos: Number(qos), retain: Boolean(retain) };
      const send = async () => {
        const { matched, deletedRetained } = await api.send("POST", "mqtt/publish", { body });
        const effect = deletedRetained ? ", and deleted its retained message" : "";
        return `Published to ${topic}${effect}.${matched ? "" : " No subscription matched."}`;
      };
      const isEmpty = (payloadEncoding === "base64" ? payload.trim() : payload) === "";
      if (!retain || !isEmpty) return toast(await send());
      await confirm(context, {
        label: "Publish and delete",
        title: ["Delete the retained message of ", code(topic), "?"],
        body: () =>
          h(
            "p",
            {},
            "An empty payload with Retain deletes the topic's retained message, if it has one. Subscribers get the empty message.",
          ),
        run: send,
      });
    },
    field("Topic", "topic", { required: true, placeholder: "plant/7/temperature" }),
    h("label", {}, "Payload", h("textarea", { name: "payload", rows: 2, spellcheck: "false" })),
    h(
      "div",
      { class: "fields" },
      choice("Encoding", "payloadEncoding", [
        ["utf8", "Text"],
        ["base64", "Base64"],
      ]),
      choice(
        "QoS",
        "qos",
        [
          ["0", "0"],
          ["1", "1"],
          ["2", "2"],
        ],
        "1",
      ),
      field("Retain", "retain", { type: "checkbox" }),
      h("button", { class: "primary" }, "Publish"),
    ),
  );
}

/**
 * @param {Context} context
 * @param {HTMLElement} output
 */
function subscriber(context, output) {
  /** @type {(Message & {number: number})[]} Newest first. */
  let messages = [];
  let received = 0;
  let skipped = 0;
  /** @type {string | undefined} */
  let filter;
  let stream = new AbortController();
  let isChanged = false;
  const status = h("div", { class: "actions", role: "status" });

  function draw() {
    isChanged = false;
    const stop = h("button", { type: "button", onclick: () => end() }, "Unsubscribe");
    patch(
      status,
      filter === undefined
        ? dim("Not subscribed.")
        : [badge("good", "Subscribed"), code(filter), stop],
    );
    const counts = `${format.number(received)} received${skipped > 0 ? `, ${format.number(skipped)} skipped` : ""}${received > KEPT ? `, the newest ${KEPT} shown` : ""}`;
    const clear = () => {
      [messages, received, skipped] = [[], 0, 0];
      draw();
    };
    patch(
      output,
      card(
        "Messages",
        table(
          messages,
          (message) => message.number,
          [
            ["Topic", (message) => code(message.topic)],
            ["Payload", payload, "wide"],
            ["Time", (message) => time(message.receivedAt)],
            [
              "Publisher",
              (message) => (message.publisher ? clientLink(message.publisher) : dim("–")),
            ],
            ["QoS", (message) => message.qos, "number"],
            ["Retain", (message) => (message.retain ? "Yes" : "No")],
            messages.some((message) => properties(message).length > 0) && [
              "Properties",
              (message) => properties(message).map((text) => h("div", {}, code(text))),
            ],
            ["Size", (message) => size(message.payloadBytes), "number"],
          ],
          filter === undefined
            ? "Subscribe to a topic filter to see its messages."
            : "Waiting for messages.",
        ),
        received > 0 && [dim(counts), h("button", { onclick: clear }, "Clear")],
      ),
    );
  }

  function end() {
    stream.abort();
    filter = undefined;
    draw();
  }

  let number = 0;
  /**
   * @param {string} type
   * @param {any} data
   */
  function onEvent(type, data) {
    if (type === "end") throw new Error(`The subscription ended: ${data.reason}`);
    if (type === "skipped") skipped += data.count;
    if (type === "message") {
      messages = [{ ...data, number: number++ }, ...messages.slice(0, KEPT - 1)];
      received++;
    }
    isChanged = true;
  }

  const problem = h("div", { class: "problem", role: "alert" });
  /** @param {Record<string, string>} values */
  async function subscribe({ topic }) {
    end();
    patch(problem);
    const { signal } = (stream = new AbortController());
    const response = await api.request(
      api.url("mqtt/subscribe", { topic, payloadBytes: PAYLOAD_BYTES }),
      { signal },
    );
    filter = topic;
    draw();
    readEvents(response, onEvent).catch((error) => {
      if (signal.aborted) return;
      end();
      const why =
        error instanceof TypeError ? "The connection to the node was lost." : messageOf(error);
      patch(problem, notice("bad", `${why} Subscribe again to continue.`));
    });
  }

  const timer = setInterval(() => isChanged && draw(), DRAW_EVERY_MS);
  context.signal.addEventListener("abort", () => (clearInterval(timer), stream.abort()));
  draw();
  const input = field("Topic filter", "topic", {
    required: true,
    value: context.query.get("topic"),
    placeholder: "plant/#",
  });
  const advice = h(
    "p",
    { class: "dim" },
    "This page never slows a publisher down: if it falls behind, messages are skipped. Retained messages have their own page.",
  );
  return h(
    "div",
    { class: "stack" },
    form({ class: "fields" }, subscribe, input, h("button", { class: "primary" }, "Subscribe")),
    status,
    problem,
    advice,
  );
}

/** @param {Message} message */
function properties({
  contentType,
  responseTopic,
  correlationData,
  expiresAt,
  userProperties = [],
}) {
  return [
    contentType != null && `Content type: ${contentType}`,
    responseTopic != null && `Response topic: ${responseTopic}`,
    correlationData != null && `Correlation data, in base64: ${correlationData}`,
    expiresAt != null && `Expires: ${format.moment(expiresAt)}`,
    ...userProperties.map(({ name, value }) => `${name} = ${value}`),
  ].filter((text) => text !== false);
}

/**
 * Reads server-sent events until the stream fails. EventSource would hide why a request was refused.
 * @param {Response} response
 * @param {(type: string, data: any) => void} onEvent
 */
async function readEvents(response, onEvent) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader?.read(); part && !part.done; part = await reader?.read()) {
    const events = (rest + part.value).split("\n\n");
    rest = events.pop() ?? "";
    for (const event of events) {
      const [, type, data] = /^event: (\w+)\ndata: (.*)$/s.exec(event) ?? [];
      if (type) onEvent(type, JSON.parse(data));
    }
  }
  throw new Error("The node closed the subscription.");
}
