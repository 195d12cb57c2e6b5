// Publishes a burst with the default settings of MQTT.js: node burst.js PORT LEVEL QOS COUNT
'use strict';

const mqtt = require('mqtt');

async function main() {
  const [port, protocolVersion, qos, count] = process.argv.slice(2).map(Number);
  const client = await mqtt.connectAsync(`mqtt://127.0.0.1:${port}`, { protocolVersion });
  await Promise.all(Array.from({ length: count }, (_, number) => client.publishAsync('burst', String(number), { qos })));
  await client.endAsync();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
