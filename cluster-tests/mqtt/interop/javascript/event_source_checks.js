// node event_source_checks.js CHROMIUM TOKEN MQTT SSE EXAMPLE_MQTT EXAMPLE_SSE
//
// Reads streams with a browser's EventSource, from a page of another origin. The first broker wants the token, and the
// second runs config/examples/sse.
'use strict';

const assert = require('node:assert/strict');
const fs = require('node:fs');
const http = require('node:http');
const path = require('node:path');
const mqtt = require('mqtt');
const { chromium } = require('playwright-core');

const [executablePath, token, mqttAddress, sseAddress, exampleMqtt, exampleSse] = process.argv.slice(2);
const EXAMPLE = fs.readFileSync(path.join(__dirname, '../../../../config/examples/sse/index.html'), 'utf8');

// Opens a stream in the page, which collects its events. Resolves to whether the stream opened.
function open(page, query, withCredentials) {
  return page.evaluate(
    ([url, withCredentials]) => new Promise((resolve) => {
      globalThis.source?.close();
      globalThis.events = [];
      globalThis.source = new globalThis.EventSource(url, { withCredentials });
      for (const type of ['mqtt-message', 'message', 'forged']) {
        globalThis.source.addEventListener(type, (event) => globalThis.events.push([type, event.data, event.lastEventId]));
      }
      globalThis.source.onopen = () => resolve(true);
      globalThis.source.onerror = () => resolve(false);
    }),
    [`http://${sseAddress}/mqtt-sse?${query}`, withCredentials],
  );
}

async function events(page, count) {
  await page.waitForFunction((count) => globalThis.events.length >= count, count);
  return page.evaluate(() => globalThis.events);
}

async function check(page, origin) {
  const client = await mqtt.connectAsync(`mqtt://${mqttAddress}`, { username: 'ann', password: token });
  await page.goto(origin);
  assert.equal(await open(page, '', false), false);
  assert.equal(await open(page, `topic=other&access_token=${token}`, false), false);
  console.log('ok refusals');

  assert.equal(await open(page, `access_token=${token}`, false), true);
  const payloads = ['21.5', '', ' leading space', 'a\n\nevent:forged\nid:x\ndata:b\n', ':comment', 'grüße 🚀', 'a\r\nb\rc', 'last'];
  for (const payload of payloads) await client.publishAsync('sensors/t', payload, { qos: 1, retain: payload === 'last' });
  const found = await events(page, payloads.length);
  assert.deepEqual(found.map(([type, data]) => [type, data]), payloads.map((text) => ['mqtt-message', text.replace(/\r\n?/g, '\n')]));
  found.forEach(([, , id], number) => assert.match(id, new RegExp(`^sensors/t-\\d{13}-${number}$`)));
  console.log('ok payloads');

  await page.context().addCookies([{ name: 'troupemq_auth', value: token, url: origin, httpOnly: true }]);
  assert.equal(await open(page, '', true), true);
  assert.equal((await events(page, 1))[0][1], 'last');
  console.log('ok cookie');

  const sensor = await mqtt.connectAsync(`mqtt://${exampleMqtt}`);
  await sensor.publishAsync('sensors/kitchen', '21', { qos: 1 });
  await page.goto(`${origin}/example`);
  await page.getByText('sensors/kitchen: 21 (last known)').waitFor();
  await sensor.publishAsync('sensors/kitchen', '<b>22</b>', { qos: 1 });
  await page.getByText('sensors/kitchen: <b>22</b>', { exact: true }).waitFor();
  console.log('ok example');
}

async function main() {
  const server = http.createServer((request, response) => {
    response.setHeader('content-type', 'text/html; charset=utf-8');
    response.end(request.url === '/example' ? EXAMPLE.replace('127.0.0.1:8090', exampleSse) : '<!doctype html><title>SSE</title>');
  });
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  const browser = await chromium.launch({
    executablePath,
    headless: true,
    args: ['--no-sandbox', '--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking',
      '--disable-component-update', '--disable-sync'],
  });
  try {
    await check(await browser.newPage(), `http://127.0.0.1:${server.address().port}`);
  } finally {
    await browser.close();
    server.close();
  }
}

main().then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
