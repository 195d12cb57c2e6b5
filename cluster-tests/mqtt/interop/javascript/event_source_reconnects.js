// node event_source_reconnects.js CHROMIUM SSE...
//
// Opens one EventSource for each address, from a page of another origin. Prints the first message of each, or CLOSED if
// the browser stops reconnecting.
'use strict';

const http = require('node:http');
const { chromium } = require('playwright-core');

const [executablePath, ...addresses] = process.argv.slice(2);

// Runs in the page.
function firstMessage(address) {
  return new Promise((resolve) => {
    const source = new globalThis.EventSource(`http://${address}/mqtt-sse`);
    source.addEventListener('mqtt-message', (event) => resolve(event.data));
    source.onerror = () => {
      if (source.readyState === source.CLOSED) resolve('CLOSED');
    };
  });
}

async function main() {
  const server = http.createServer((_, response) => response.end('<!doctype html><title>SSE</title>'));
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  const browser = await chromium.launch({ executablePath, args: ['--no-sandbox', '--disable-gpu', '--disable-background-networking'] });
  try {
    const page = await browser.newPage();
    await page.goto(`http://127.0.0.1:${server.address().port}`);
    console.log(...await Promise.all(addresses.map((address) => page.evaluate(firstMessage, address))));
  } finally {
    await browser.close();
    server.close();
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
