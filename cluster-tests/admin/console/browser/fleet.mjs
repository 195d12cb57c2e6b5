// The demo fleet of the manual's pictures: healthy machines, and on request a few devices with common faults.

import { once } from "node:events";
import { createRequire } from "node:module";

const mqtt = createRequire(import.meta.url)("mqtt");

const KINDS = ["press", "oven", "robot", "pump"];
const MACHINES = 60;

/** @param {number[]} ports Those of three nodes. A machine moves to one of the first two if its node fails. */
export async function startFleet(ports) {
  /** @type {(clientId: string, node: number, options?: object) => Promise<import("mqtt").MqttClient>} */
  const connect = async (clientId, node, options = {}) => {
    const settings = { protocolVersion: 5, clientId, reconnectPeriod: 0, ...options };
    return (await mqtt.connectAsync(`mqtt://127.0.0.1:${ports[node]}`, settings)).on("error", () => {});
  };
  /** @type {(clientId: string, filter: string, qos: 0 | 1) => Promise<void>} */
  const subscribeAndLeave = async (clientId, filter, qos) => {
    const client = await connect(clientId, 0, { clean: false, properties: { sessionExpiryInterval: 3600 } });
    await client.subscribeAsync(filter, { qos });
    await client.endAsync();
  };

  await (await connect("historian", 0)).subscribeAsync("plant/+/+/telemetry");
  await (await connect("dashboard-hall-1", 1)).subscribeAsync("plant/hall-1/#");
  await (await connect("asset-registry", 1)).subscribeAsync("plant/+/+/config");
  await subscribeAndLeave("tablet-warehouse", "orders/#", 1);
  const machines = await Promise.all(Array.from({ length: MACHINES }, async (_, number) => {
    const id = `${KINDS[number % 4]}-${String(number + 1).padStart(2, "0")}`;
    const topic = `plant/hall-${(number % 2) + 1}/${id}`;
    const client = await connect(id, [0, 1, 2, 0, 1, 2, 0][number % 7]);
    Object.assign(client.options, { reconnectPeriod: 200 + 25 * number, reconnectOnConnackError: true, servers: [{ host: "127.0.0.1", port: ports[number % 2] }] });
    await client.subscribeAsync(`${topic}/command`, { qos: 1 });
    await client.publishAsync(`${topic}/config`, '{"firmware":"4.2.1"}', { qos: 1, retain: true });
    return { client, topic };
  }));
  const erp = await connect("erp-gateway", 0);
  let order = 4100;
  setInterval(() => erp.publish(`orders/${order++}`, '{"part":"A-113"}', { qos: 1 }), 900);
  setInterval(() => {
    const activity = 0.8 + 0.2 * Math.sin(Date.now() / 5000);
    for (const [number, { client, topic }] of machines.entries()) {
      if (client.connected && Math.random() < activity / (1 + number / 2)) client.publish(`${topic}/telemetry`, '{"celsius":61.5}');
    }
  }, 60);

  return {
    async makeTrouble() {
      await subscribeAndLeave("pager-night-shift", "alarms/#", 0);
      await connect("tablet-warehouse", 1);
      for (let turn = 0; turn < 5; turn++) await connect("forklift-7", turn % 2);
      (await connect("scanner-12", 0)).publish("scans/#", "4006381333931");
      const silent = await connect("door-sensor-3", 1, { keepalive: 1 });
      silent.keepaliveManager.destroy();
      await once(silent, "close");
    },
  };
}
