// The first generation of KubeMQ's JavaScript SDK, which uses the legacy queue stream. Senders and
// receivers use different nodes.
'use strict';

const assert = require('node:assert/strict');
const { setTimeout: sleep } = require('node:timers/promises');
const kubemq = require('kubemq-js');

const addresses = process.env.KUBEMQ_GRPC.split(',');
const connect = (Client, node) => new Client({ address: addresses[node], clientId: `js${node}` });
const text = (message) => Buffer.from(message.body).toString();
const bytes = kubemq.Utils.stringToBytes;

/** Resolves with the first value that the SDK passes to the callback. */
function first(start) {
  return new Promise((resolve, reject) => {
    start((error, value) => (error ? reject(error) : value && resolve(value))).catch(reject);
  });
}

async function events() {
  const [sender, receiver] = [0, 1].map((node) => connect(kubemq.EventsClient, node));
  assert.equal((await sender.ping()).version, '2.6.0');
  const received = first((callback) => receiver.subscribe({ channel: 'js.events.*' }, callback));
  let event;
  while (!event) {
    await sender.send({ channel: 'js.events.a', body: bytes('event') });
    event = await Promise.race([received, sleep(20)]);
  }
  assert.deepEqual([event.channel, text(event)], ['js.events.a', 'event']);
}

async function store() {
  const [sender, receiver] = [0, 1].map((node) => connect(kubemq.EventsStoreClient, node));
  assert.ok((await sender.send({ channel: 'js.store', body: bytes('stored') })).sent);
  const request = { channel: 'js.store', requestType: kubemq.EventStoreType.StartFromFirst };
  const event = await first((callback) => receiver.subscribe(request, callback));
  assert.deepEqual([event.sequence, text(event)], [1, 'stored']);
}

async function queues() {
  const [sender, receiver] = [0, 1].map((node) => connect(kubemq.QueuesClient, node));
  const channel = 'js.queue';
  await sender.batch(['a', 'b', 'c'].map((body) => ({ channel, body: bytes(body) })));
  const hold = () => first((callback) => receiver.transaction({ channel, visibilitySeconds: 60, waitTimeoutSeconds: 10 }, callback));
  const pull = (name) => receiver.pull({ channel: name, maxNumberOfMessages: 10, waitTimeoutSeconds: 10 });
  const a = await hold();
  assert.equal(text(a.message), 'a');
  await a.extendVisibility(90);
  await a.ack();
  await (await hold()).resendToChannel('js.moved');
  assert.deepEqual((await pull('js.moved')).messages.map(text), ['b']);
  await (await hold()).reject();
  assert.deepEqual((await pull(channel)).messages.map(text), ['c']);
}

async function queries() {
  const [requester, responder] = [0, 2].map((node) => connect(kubemq.QueriesClient, node));
  await responder.subscribe({ channel: 'js.query' }, (error, query) => {
    assert.ifError(error);
    const { id, replyChannel } = query;
    responder.response({ id, replyChannel, clientId: 'js2', timestamp: Date.now(), executed: true, error: '', body: bytes('42') });
  });
  let response;
  while (!response) {
    response = await requester.send({ channel: 'js.query', body: bytes('?'), timeout: 300 }).catch((error) => {
      assert.match(error.message, /Error 301/);
    });
  }
  assert.deepEqual([response.executed, text(response)], [true, '42']);
}

async function multicast() {
  const [sender, receiver] = [0, 1].map((node) => connect(kubemq.QueuesClient, node));
  const sent = await sender.send({ channel: 'js.copy1;js.copy2;events_store:js.copy3', body: bytes('copy') });
  assert.equal(sent.error, '');
  const request = { channel: 'js.copy3', requestType: kubemq.EventStoreType.StartFromFirst };
  const copies = [await first((callback) => connect(kubemq.EventsStoreClient, 2).subscribe(request, callback))];
  for (const channel of ['js.copy1', 'js.copy2']) {
    copies.push(...(await receiver.pull({ channel, maxNumberOfMessages: 10, waitTimeoutSeconds: 10 })).messages);
  }
  assert.deepEqual(
    copies.map((copy) => [copy.channel, text(copy), copy.tags.get('X-KUBEMQ-ROUTED')]),
    [3, 1, 2].map((number) => [`js.copy${number}`, 'copy', 'true']),
  );
}

/** The SDK's `subscribe` resolves before the server has answered. */
async function sendsStraightAfterSubscribing() {
  const bodies = ['0', '1', '2', '3', '4', '5'];
  for (let round = 0; round < 40; round++) {
    const channel = `js.at-once.${round}`;
    for (const Client of [kubemq.EventsClient, kubemq.EventsStoreClient]) {
      const [client, received] = [connect(Client, round % 3), []];
      const request = { channel, requestType: kubemq.EventStoreType.StartNewOnly };
      await client.subscribe(request, (error, event) => received.push(error ? error.message : text(event)));
      await Promise.all(bodies.map((body) => client.send({ channel, body: bytes(body) })));
      const deadline = Date.now() + 20_000;
      while (received.length < bodies.length && Date.now() < deadline) await sleep(2);
      assert.deepEqual(received.sort(), bodies, `${Client.name} in round ${round}`);
    }
    for (const Client of [kubemq.CommandsClient, kubemq.QueriesClient]) {
      const client = connect(Client, round % 3);
      await client.subscribe({ channel }, (error, request) => {
        assert.ifError(error);
        const { id, replyChannel } = request;
        client.response({ id, replyChannel, timestamp: Date.now(), executed: true, error: '', body: bytes('42') });
      });
      assert.ok((await client.send({ channel, body: bytes('?'), timeout: 20_000 })).executed);
    }
  }
}

async function main() {
  for (const check of [events, store, queues, queries, multicast, sendsStraightAfterSubscribing]) {
    await check();
    console.log(`ok ${check.name}`);
  }
}

main().then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
