// The clients and messages of a small factory, so that every page of the console has something to show.

import { createRequire } from "node:module";

// Unlike import, require honours NODE_PATH.
const mqtt = createRequire(import.meta.url)("mqtt");

/** Runs if it is ever taken for markup. */
export const MARKUP = '<img src=x onerror="window.injected=1">';
/** A spreadsheet would run it, also one that splits cells at semicolons. */
export const FORMULA = '=1+1;@SUM(1)"';
export const MACHINES = 24;
const KINDS = ["press", "oven", "robot", "pump"];

/** Connects the clients. Each machine starts on one of `urls`, and moves to another if its node fails. */
export async function startPlant(urls) {
  const clients = [];
  const servers = urls.map((url) => ({ host: new URL(url).hostname, port: Number(new URL(url).port) }));
  async function connect(clientId, node, options = {}) {
    const persistent = { clean: false, properties: { sessionExpiryInterval: 3600 } };
    const settings = { protocolVersion: 5, clientId, username: "plant", reconnectPeriod: 0, ...persistent, ...options };
    const client = await mqtt.connectAsync(urls[node], settings);
    client.on("error", () => {});
    clients.push(client);
    return client;
  }

  const machines = await Promise.all(
    Array.from({ length: MACHINES }, async (_, number) => {
      const id = `${KINDS[number % 4]}-${String(number + 1).padStart(2, "0")}`;
      const topic = `plant/hall-${(number % 2) + 1}/${id}`;
      // Half of the sessions end with their connection.
      const session = number % 2 === 0 ? {} : { clean: true, properties: {} };
      const will = { topic: `${topic}/online`, payload: "false", qos: 1, retain: true };
      const client = await connect(id, number % 3, { will, ...session });
      Object.assign(client.options, { reconnectPeriod: 200 + 25 * number, reconnectOnConnackError: true, servers: [servers[number % 2]] });
      await client.subscribeAsync([`${topic}/command`, "plant/broadcast/#"], { qos: 1 });
      await client.publishAsync(`${topic}/config`, JSON.stringify({ firmware: "4.2.1", intervalMs: 500 }), { qos: 1, retain: true });
      return { client, topic };
    }),
  );
  for (const node of [0, 1]) {
    await (await connect(`historian-${node + 1}`, node)).subscribeAsync("$share/historians/plant/+/+/telemetry", { qos: 1 });
  }
  await (await connect("forklift-7", 1)).subscribeAsync(["fleet/forklift-7/orders", "fleet/broadcast/#"], { qos: 1 });

  // Two sessions that stay offline: one queue overflows, and the other one's message expires.
  for (const [id, filter] of [["tablet-warehouse", "orders/#"], ["pager-night-shift", "alarms/#"]]) {
    const client = await connect(id, 0);
    await client.subscribeAsync(filter, { qos: 1 });
    await client.endAsync();
  }
  const erp = await connect("erp-gateway", 0);
  const order = (number) => erp.publishAsync(`orders/${4100 + number}`, JSON.stringify({ part: "A-113", count: number + 1 }), { qos: 1 });
  await Promise.all(Array.from({ length: 50 }, (_, number) => order(number)));
  for (let number = 50; number < 57; number++) await order(number);
  await erp.publishAsync("alarms/oven-02/overheat", "412 °C", { qos: 1, properties: { messageExpiryInterval: 1 } });
  await erp.publishAsync("plnat/broadcast/shift", "night", { qos: 1 });
  await erp.publishAsync("firmware/press/signature", Buffer.from([0xff, 0xfe, 0x01, 0x9c]), { qos: 1, retain: true });

  const hostile = await connect(MARKUP, 0, { username: MARKUP });
  await hostile.subscribeAsync([`$share/${MARKUP}/quiet`, MARKUP], { qos: 1 });
  await hostile.publishAsync(`vendor/${MARKUP}`, MARKUP, { qos: 1, retain: true, properties: { userProperties: { [MARKUP]: MARKUP } } });

  await (await connect(FORMULA, 0, { username: " -2" })).subscribeAsync("+/formula", { qos: 1 });
  await erp.publishAsync("notice", "\u202eabc\u009b\nline", { qos: 1, retain: true });

  let turn = 0;
  const timer = setInterval(() => {
    const { client, topic } = machines[turn++ % MACHINES];
    if (client.connected) client.publish(`${topic}/telemetry`, JSON.stringify({ celsius: 60 + (turn % 17) / 2 }), { qos: 0 });
  }, 25);
  return {
    connect,
    stop() {
      clearInterval(timer);
      clients.forEach((client) => client.end(true));
    },
  };
}
