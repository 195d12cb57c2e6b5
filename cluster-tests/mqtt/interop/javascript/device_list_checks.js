// node device_list_checks.js CHROMIUM MQTT MQTT MQTT SSE SSE SSE
//
// Opens config/examples/presence on three nodes. The client `killer` kills the first node when it gets a message on `kill`.
'use strict';

const assert = require('node:assert/strict');
const fs = require('node:fs');
const http = require('node:http');
const path = require('node:path');
const { isDeepStrictEqual } = require('node:util');
const mqtt = require('mqtt');
const { chromium } = require('playwright-core');

const [executablePath, ...addresses] = process.argv.slice(2);
const [brokers, streams] = [addresses.slice(0, 3), addresses.slice(3)];
const EXAMPLE = path.join(__dirname, '../../../../config/examples/presence');
const FILES = { '/': ['index.html', 'text/html'], '/devices.js': ['devices.js', 'text/javascript'] };
const MARKUP = '<img src=x onerror="document.title=1">/+#%';
const WITHIN_MS = 30000;

async function device(node, clientId, options) {
  const client = await mqtt.connectAsync(`mqtt://${brokers[node]}`, { clientId, reconnectPeriod: 0, ...options });
  // The kill may reset the connection.
  return client.on('error', () => {});
}

async function lists(page, clients) {
  const [expected, deadline] = [[...clients, 'killer'].sort(), Date.now() + WITHIN_MS];
  const listed = () => page.locator('#devices td:first-child').allTextContents();
  while (!isDeepStrictEqual(await listed(), expected) && Date.now() < deadline) await page.waitForTimeout(50);
  assert.deepEqual(await listed(), expected);
  assert.equal(await page.locator('#count').textContent(), String(expected.length));
}

function shows(page, status) {
  return page.getByRole('status').getByText(status).waitFor({ timeout: WITHIN_MS });
}

async function check(page, origin) {
  const errors = [];
  page.on('pageerror', (error) => errors.push(error));
  await Promise.all([device(0, 'lost'), device(0, 'lost-persistent', { clean: false }), device(0, 'moves')]);
  const [leaves, stays] = await Promise.all([device(1, 'leaves'), device(2, '__proto__')]);
  await page.goto(`${origin}/?nodes=${streams[0]},http://${streams[1]},${streams[2]}`);
  await shows(page, `Connected to ${streams[0]}`);
  const first = ['lost', 'lost-persistent', 'moves', 'leaves', '__proto__'];
  await lists(page, first);
  console.log('ok first part');

  const [brief] = await Promise.all([device(2, 'brief'), device(1, MARKUP, { username: '<b>ann</b>' })]);
  await lists(page, [...first, 'brief', MARKUP]);
  await brief.endAsync();
  await lists(page, [...first, MARKUP]);
  console.log('ok changes');

  // The next stream starts only after `leaves` has ended, so that nothing but `presence-sync` can remove it.
  let release;
  const released = new Promise((resolve) => (release = resolve));
  await page.route(/mqtt-sse/, (route) => released.then(() => route.continue()));
  await stays.publishAsync('kill', '');
  await shows(page, 'Not connected');
  await Promise.all([leaves.endAsync(), device(2, 'moves'), device(1, 'new')]);
  for (const stream of streams.slice(1)) {
    const deadline = Date.now() + WITHIN_MS;
    while ((await fetch(`http://${stream}/mqtt?topic=%24presence%2Fleaves`)).status !== 404) {
      assert.ok(Date.now() < deadline, `${stream} still has the session`);
      await page.waitForTimeout(50);
    }
  }
  release();
  await shows(page, /^Connected to /);
  await lists(page, ['moves', 'new', '__proto__', MARKUP]);
  console.log('ok failover');

  assert.equal(await page.getByRole('cell', { name: '<b>ann</b>', exact: true }).count(), 1);
  assert.equal(await page.locator('#devices td *').count(), 0);
  assert.deepEqual([await page.title(), errors], ['Devices online', []]);
  console.log('ok names are text');
}

async function main() {
  const server = http.createServer((request, response) => {
    const [name, type] = FILES[request.url.split('?')[0]] ?? [];
    if (name) response.setHeader('content-type', type).end(fs.readFileSync(path.join(EXAMPLE, name)));
    else response.writeHead(404).end();
  });
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  const browser = await chromium.launch({ executablePath, args: ['--no-sandbox', '--disable-gpu', '--disable-background-networking'] });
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
