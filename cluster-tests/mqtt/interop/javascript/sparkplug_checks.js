// node sparkplug_checks.js MQTT MQTT MQTT
//
// Runs two edge nodes with sparkplug-client on the first of three nodes. The test kills that node when it gets a message on `kill`.
'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { setTimeout: sleep } = require('node:timers/promises');
const { isDeepStrictEqual } = require('node:util');
const mqtt = require('mqtt');
const sparkplug = require('sparkplug-client');
const codec = require('sparkplug-payload').get('spBv1.0');

const brokers = process.argv.slice(2);
const CERTIFICATES = '$sparkplug/certificates/spBv1.0/plant/';
const WITHIN_MS = 30000;

function payload(name, type, value) {
  return { timestamp: Date.now(), metrics: [{ name, type, value }] };
}

// An edge node with one device. Its births are numbered in the metric `births`.
async function edgeNode(name, mqttOptions) {
  const login = { serverUrl: `mqtt://${brokers[0]}`, clientId: name, username: name, password: '', keepalive: 60 };
  const edge = sparkplug.newClient({ ...login, groupId: 'plant', edgeNode: name, mqttOptions });
  let births = 0;
  const publishBirths = () => {
    births += 1;
    edge.publishNodeBirth(payload('births', 'Int32', births));
    edge.publishDeviceBirth('press', payload('births', 'Int32', births));
    edge.publishNodeData(payload('births', 'Int32', births));
  };
  edge.on('birth', publishBirths).on('ncmd', publishBirths);
  await once(edge, 'birth');
  // This SUBACK follows the one for the commands.
  await new Promise((resolve) => edge.subscribeTopic('spBv1.0/STATE/host', { qos: 1 }, resolve));
}

// The retained certificates that a new subscriber gets, as [births, seq] by topic.
async function certificates(node, count) {
  const host = await mqtt.connectAsync(`mqtt://${brokers[node]}`, { reconnectPeriod: 0 });
  const found = {};
  const complete = new Promise((resolve) => host.on('message', (topic, bytes, { retain }) => {
    const { metrics, seq } = codec.decodePayload(bytes);
    if (retain) found[topic.replace(CERTIFICATES, '')] = [metrics.find(({ name }) => name === 'births').value, Number(seq)];
    if (Object.keys(found).length >= count) resolve();
  }));
  await host.subscribeAsync('$sparkplug/certificates/#', { qos: 1 });
  await Promise.race([complete, sleep(1000)]);
  await host.endAsync();
  return found;
}

// Nothing acknowledges a birth, so its certificate may still be on its way.
async function hasCertificates(node, births) {
  const of = ([name, number]) => [[`NBIRTH/${name}`, [number, 0]], [`DBIRTH/${name}/press`, [number, 1]]];
  const [expected, deadline] = [Object.entries(births).flatMap(of), Date.now() + WITHIN_MS];
  let found;
  do found = await certificates(node, expected.length);
  while (!isDeepStrictEqual(found, Object.fromEntries(expected)) && Date.now() < deadline);
  assert.deepEqual(found, Object.fromEntries(expected));
}

async function main() {
  const servers = brokers.map((address) => ({ host: address.split(':')[0], port: Number(address.split(':')[1]) }));
  await Promise.all([edgeNode('moves', { servers, reconnectPeriod: 50 }), edgeNode('lost', { reconnectPeriod: 0 })]);
  await hasCertificates(1, { moves: 1, lost: 1 });
  console.log('ok late subscriber');

  const host = await mqtt.connectAsync(`mqtt://${brokers[2]}`);
  const rebirth = codec.encodePayload(payload('Node Control/Rebirth', 'Boolean', true));
  await host.publishAsync('spBv1.0/plant/NCMD/moves', Buffer.from(rebirth));
  for (const node of [1, 2]) await hasCertificates(node, { moves: 2, lost: 1 });
  console.log('ok rebirth');

  await host.subscribeAsync('spBv1.0/plant/NDEATH/lost');
  const death = once(host, 'message');
  await host.publishAsync('kill', '');
  assert.equal(codec.decodePayload((await death)[1]).metrics[0].name, 'bdSeq');
  for (const node of [1, 2]) await hasCertificates(node, { moves: 3, lost: 1 });
  console.log('ok failover');
}

main().then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
