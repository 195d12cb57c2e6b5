// Runs one job at a time, and refuses the bad ones. Usage: node worker.js HOST:PORT...

const { setTimeout: sleep } = require('node:timers/promises');
const mqtt = require('mqtt');

const GROUP = '$share/resize/jobs/#';
const DELIVERIES_MAX = 3;
const [SUCCESS, UNSPECIFIED_ERROR, IMPLEMENTATION_SPECIFIC_ERROR] = [0, 128, 131];

/** Stands for the real work. @param {string} job */
async function resize(job) {
  if (job === 'huge') process.exit(1);
  if (!job.startsWith('photo-')) throw new Error('not a photo');
  await sleep(100);
}

/** Returns the reason code for PUBACK. @param {string} job @param {mqtt.IPublishPacket} packet */
async function handle(job, packet) {
  // The broker's property comes after any that the publisher gave the same name.
  const deliveries = Number([packet.properties?.userProperties?.['troupemq-delivery-count'] ?? 1].flat().at(-1));
  if (deliveries > DELIVERIES_MAX) {
    console.log(`refused ${job}: delivery ${deliveries}`);
    return IMPLEMENTATION_SPECIFIC_ERROR;
  }
  try {
    await resize(job);
    console.log(`done ${job}`);
    return SUCCESS;
  } catch (error) {
    console.log(`refused ${job}: ${error.message}`);
    return UNSPECIFIED_ERROR;
  }
}

/** Works until the connection ends. Each connection has its own client, so that a late PUBACK cannot
 * acknowledge another job. @param {string} node @param {AbortSignal} stopping */
async function work(node, stopping) {
  const client = mqtt.connect(`mqtt://${node}`, {
    protocolVersion: 5,
    reconnectPeriod: 0,
    properties: { receiveMaximum: 1 },
    customHandleAcks: (topic, payload, packet, acknowledge) => handle(payload.toString(), packet).then(acknowledge),
  });
  // MQTT.js handles packets in order, so it sees UNSUBACK after it has acknowledged the running job.
  const stop = () => (client.connected ? client.unsubscribe(GROUP, () => client.end()) : client.end(true));
  stopping.addEventListener('abort', stop);
  client.on('connect', () => client.subscribe(GROUP, { qos: 1 }));
  client.on('error', (error) => console.error(`${node}: ${error.message}`));
  await new Promise((resolve) => client.once('close', resolve));
  stopping.removeEventListener('abort', stop);
}

async function main() {
  const nodes = process.argv.slice(2);
  const controller = new AbortController();
  for (const signal of ['SIGTERM', 'SIGINT']) process.once(signal, () => controller.abort());
  for (let attempt = 0; !controller.signal.aborted; attempt++) {
    await work(nodes[attempt % nodes.length], controller.signal);
    if (!controller.signal.aborted) await sleep(1000 * Math.random());
  }
}

main();
