// Uses the console of a three-node cluster as an operator would.

import assert from "node:assert/strict";

import { ask, brokers, button, confirm, exported, inspect, logIn, main, open, origin, page, region, run, sees } from "./page.mjs";
import { FORMULA, MACHINES, MARKUP, startPlant } from "./plant.mjs";

const FIRST_LOAD_BYTES_MAX = 300_000;

async function firstLoad() {
  const sizes = [];
  // Bodies count uncompressed, so the limit also holds for a client without gzip.
  const measure = (response) => sizes.push(response.body().then((body) => body.length + JSON.stringify(response.headers()).length, () => 0));
  page.on("response", measure);
  await page.goto(origin);
  await logIn("ann", "wrong");
  await main.getByRole("alert").getByText(/password/i).waitFor();
  await logIn("ann", "ann's password");
  await sees("All 3 nodes are up");
  await sees(`mosquitto_pub -h 127.0.0.1 -p ${new URL(brokers[0]).port}`);
  page.off("response", measure);
  const bytes = (await Promise.all(sizes)).reduce((sum, size) => sum + size);
  assert.ok(bytes > 20_000 && bytes < FIRST_LOAD_BYTES_MAX, `${bytes} bytes`);
  console.log(`ok the first load has ${bytes} bytes`);
}

async function emptyPages() {
  for (const [name, advice] of [
    ["Failover timeline", "No node has left"],
    ["All clients", "Connect an MQTT client"],
    ["Subscriptions", "No client has a subscription"],
    ["Bans", "Nothing is banned"],
    ["Users", "<built-in/>"],
    ["Traces", "There are no recordings"],
    ["Undelivered", "No message was dropped"],
    ["Retained", "There are no retained messages"],
    ["Shared subscriptions", "There are no shared subscriptions"],
    ["Channels", /channel/],
    ["Backups", "There are no backups"],
  ]) {
    await open(name);
    await main.getByRole("heading", { level: 1, name: name.replace("All ", "") }).waitFor();
    await sees(advice, main.locator(".empty"));
    if (name === "Channels") await inspect("channels");
  }
}

async function attention() {
  await open("Overview");
  const list = main.getByRole("list", { name: "Needs attention" });
  await sees("The broker dropped 7 messages", list);
  await list.getByRole("link", { name: "tablet-warehouse" }).waitFor();
  await sees(/Connector webhook-erp is failing on node\d with 57 messages waiting/, list);
  await sees(/\d warnings/, page.getByRole("banner"));
  await sees(/^Accepted \d/, main.locator(".legend"));
  const memory = await region("Memory").getByText(/^Used on /).locator("..").innerText();
  assert.match(memory, /[MG]iB of/);
  await isStacked();
  await inspect("attention");
  await list.getByRole("link", { name: "Connectors" }).click();
  await sees("It keeps trying to send the 57 queued messages.");
  await sees("orders/#", region("webhook-erp"));
  await inspect("connectors");
  await main.getByRole("link", { name: "Messages" }).click();
  await sees("20 of 57");
  await inspect("backlog");
}

/** Nodes with equal numbers of clients must not hide each other. */
function isStacked() {
  return page.waitForFunction(() => new Set([...document.querySelectorAll(".stacked .line")].map((line) => line.getBBox().y)).size === 3);
}

async function sortAndExport() {
  await open("All clients");
  const sessions = region("Sessions");
  const first = sessions.locator("tbody tr:first-child");
  await button("Queued", sessions).click();
  await button("Queued", sessions).click();
  await sees("tablet-warehouse", first);
  await button("Queued", sessions).click();
  await sees(MARKUP, first);
  const lines = await exported(sessions);
  assert.equal(lines[0], '"Client id","State","Node","User","Address","Last connect","Subscriptions","Queued"');
  assert.match(lines[2], /^"'=1\+1;'@SUM\(1\)""","Connected","node1","' -2","127.0.0.1","20[^"]+Z",1,0$/);

  await open("Subscriptions");
  await sees(`50 of ${2 * MACHINES + 9}`);
  assert.equal((await exported(main)).length, 1 + 2 * MACHINES + 9, "the export has all pages");
  await inspect("subscriptions");
  await page.getByLabel("Topic or topic filter").fill("fleet/#");
  await page.keyboard.press("Enter");
  await main.getByRole("link", { name: "Clear" }).waitFor();
  await sees(FORMULA);
  assert.deepEqual(await main.locator("tbody td:first-child").allInnerTexts(), ["+/formula", "fleet/broadcast/#", "fleet/forklift-7/orders"]);
}

async function diagnostics() {
  await open("Diagnostics");
  await button("Change").click();
  await page.getByRole("dialog").getByLabel("Level", { exact: true }).fill("info,troupemq::sse=warn");
  await button("Change", page.getByRole("dialog")).click();
  await sees("Changed the log level of node1, node2, node3.", page.locator("#toast"));
  await sees("troupemq::sse=warn", region("Log level"));
  await confirm("Create archive");
  await region("Diagnostic archives").getByRole("link", { name: "Download" }).waitFor();
  await inspect("diagnostics");
  await open("Audit log");
  await sees("ann banned forklift-7");
  assert.doesNotMatch(await main.innerText(), /logged in|\/api\//);
  await inspect("audit");
}

async function findAndDisconnect(plant) {
  await open("All clients");
  await sees(MARKUP);
  await sees("tablet-warehouse", region("Fullest queues"));
  await inspect("clients");
  await page.getByRole("searchbox").fill("forklift");
  await page.keyboard.press("Enter");
  await region("Clients").getByRole("link", { name: "forklift-7" }).click();
  await sees("fleet/forklift-7/orders", region("Subscriptions"));

  const successor = await plant.connect("forklift-7", 2);
  const closed = new Promise((resolve) => successor.once("disconnect", (packet) => resolve(packet.reasonCode)));
  await sees("Another connection with the same client id took over.");
  await inspect("client");
  await button("Disconnect").focus();
  await page.keyboard.press("Enter");
  await button("Disconnect", page.getByRole("dialog")).waitFor();
  await inspect("dialog");
  for (const key of ["Tab", "Tab", "Enter"]) await page.keyboard.press(key);
  assert.equal(await closed, 0x98);
  await sees("Offline", region("Session"));
  await sees("An operator closed the connection");

  await confirm("Ban");
  await assert.rejects(plant.connect("forklift-7", 1), { code: 0x8a });
  await confirm("Trace");
  await sees("In progress");
  await inspect("traces");
  await open("Bans");
  await sees("forklift-7");
  await inspect("bans");
  await confirm("Remove");
  await sees("Nothing is banned");
  await plant.connect("forklift-7", 1);
  await open("Traces");
  await main.getByRole("link", { name: "trace-" }).click();
  await sees('received CONNECT clientId="forklift-7"', region("Packets"));
  await inspect("trace-lines");

  await page.goto(`${origin}/console/#/client?id=tablet-warehouse`);
  await sees("20 of 50");
  await inspect("queue");
  for (const part of ["orders/4125", "10 of 50"]) {
    await main.getByRole("link", { name: "Next page" }).click();
    await sees(part);
  }
  await sees("orders/4149", region("Queue"));
  await confirm("Purge");
  await sees("No messages are waiting");
  await page.goto(`${origin}/console/#/client?id=${encodeURIComponent(MARKUP)}`);
  await sees(`$share/${MARKUP}/quiet`);
  await inspect("hostile-client");
}

async function messages() {
  await open("Undelivered");
  await sees("7 dropped", region("Client Message Queue Full"));
  await sees("alarms/oven-02/overheat", region("Expired In Client Queue"));
  await sees("plnat/broadcast/shift", region("No Matching Subscription"));
  await inspect("undelivered");
  await confirm("Publish again", region("No Matching Subscription").getByRole("row", { name: "plnat/broadcast/shift" }));
  await sees("Published to plnat/broadcast/shift.", page.locator("#toast"));

  await open("Retained");
  await button("notice").click();
  assert.equal(await region("Message").locator("pre").innerText(), "\\u{202e}abc\\u{9b}\nline");
  for (const level of ["plant", "hall-1", "press-01", "vendor"]) await main.locator("summary", { hasText: level }).click();
  await button("config").click();
  await sees('"firmware":"4.2.1"', region("Message"));
  await inspect("retained");
  await button(MARKUP).click();
  await sees(`${MARKUP} = ${MARKUP}`, region("Message"));
  await confirm("Delete");
  await main.locator("summary", { hasText: "plant" }).waitFor();
  assert.equal(await main.locator("summary", { hasText: "vendor" }).count(), 0);

  await open("Shared subscriptions");
  await sees("2 of 2");
  await inspect("shared");
  await main.getByRole("link", { name: "historians" }).click();
  await sees("historian-2", region("Members"));
  await inspect("shared-members");

  await open("Publish and subscribe");
  await page.getByLabel("Topic filter").fill("plant/#/wrong");
  await button("Subscribe").click();
  await sees("is not a topic filter");
  await page.getByLabel("Topic filter").fill("plant/hall-1/press-01/#");
  await button("Subscribe").click();
  await sees("plant/hall-1/press-01/telemetry", region("Messages"));
  await page.getByLabel("Topic", { exact: true }).fill("plant/hall-1/press-01/command");
  await page.getByLabel("Payload").fill(MARKUP);
  await button("Publish").click();
  await sees(MARKUP, region("Messages"));
  await inspect("publish");

  await open("Backups");
  await confirm("Create backup");
  await sees("Completed");
  const [download] = await Promise.all([page.waitForEvent("download"), main.getByRole("link", { name: "Download" }).click()]);
  await button("Upload").click();
  await page.getByLabel("Backup file").setInputFiles(await download.path());
  await button("Upload", page.getByRole("dialog")).click();
  await sees("Uploaded as", page.locator("#toast"));
  await inspect("backups");
}

async function failover() {
  await open("Failover timeline");
  await sees("No node has left");
  await ask("kill node3");
  const entry = main.getByRole("article");
  await sees("node3 was lost", entry);
  await sees("Still down", entry);
  await sees("The cluster declared node3 dead.", entry);
  await sees(`${MACHINES / 3} clients of node3 disconnected.`, entry);
  await sees(`${MACHINES / 3} clients reconnected: ${MACHINES / 6} on node1, ${MACHINES / 6} on node2.`, entry);
  await sees("2 of 3 nodes up", page.getByRole("banner"));
  await open("Nodes and shards");
  await sees("node3 is down. No margin");
  await sees("0, down from 1", region("Shards"));
  await sees("unknown", region("Nodes").getByRole("row", { name: "node3 Down" }));
  await button("Forget").waitFor();
  await inspect("nodes");
  await open("Overview");
  await sees("node3 lost");
  await sees("Unknown for node3", main.locator(".tiles"));
  await sees("node3 unknown", main.locator(".legend"));
  await inspect("overview");
  await page.goto(`${origin}/console/#/client?id=robot-03`);
  await sees("Its node node3 was lost.");
  await open("Traces");
  await sees("No answer from node3. A download lacks the packets");

  await open("Failover timeline");
  await ask("start node3");
  await sees("node3 is back in service.", entry);
  await sees("No client is missing.", entry);
  await sees("3 of 3 nodes up", page.getByRole("banner"));
  assert.equal(await entry.count(), 1);
  await inspect("failovers");
}

/** Drains the other nodes before node3 dies, so that a majority remains and no client can connect. */
async function forget() {
  const drainOf = (node) => region("Nodes").getByRole("row", { name: node });
  await open("Nodes and shards");
  await sees("Clients can connect.");
  for (const node of ["node1", "node2"]) {
    await confirm("Drain", drainOf(node));
    await sees(`Drained ${node}.`, page.locator("#toast"));
  }
  await sees("no client can connect if node3 fails");
  await button("Drain", drainOf("node3")).click();
  await sees("No other node accepts clients", page.getByRole("dialog"));
  await page.keyboard.press("Escape");
  await ask("kill node3");
  await sees("Down. No client can connect.");
  await sees("No node accepts clients", page.getByRole("banner"));
  await inspect("no-service");
  for (const node of ["node1", "node2"]) {
    await confirm("Undrain", drainOf(node));
    await sees(`${node} accepts clients again.`, page.locator("#toast"));
  }
  await page.goto(`${origin}/console/#/overview?seconds=3600`);
  await sees("Means of 12 s", main.locator(".legend"));
  for (const label of ["node1 drained", "node2 drained", "node3 lost"]) await sees(label, main.locator(".plot"));
  await inspect("marks");
  await open("Nodes and shards");
  await confirm("Forget");
  await sees("2 of 2 nodes up", page.getByRole("banner"));
  await open("Failover timeline");
}

async function viewer() {
  await button("Log out", page).click();
  await sees("Log in");
  await inspect("login");
  await logIn("vic", "vic's password");
  await sees("node3 was lost");
  await page.goto(`${origin}/console/#/client?id=robot-03`);
  await sees("Connected", region("Session"));
  assert.equal(await main.locator("button:not(.sort, .export, .check-topic)").count(), 0, "a viewer is offered no changes");

  await ask("kill node1");
  await sees("open the console on another node");
  await sees("robot-03/command", region("Subscriptions"));
  await inspect("no-answer");
}

await run(async () => {
  await firstLoad();
  await emptyPages();
  const plant = await startPlant(brokers);
  await attention();
  await sortAndExport();
  await findAndDisconnect(plant);
  await messages();
  await diagnostics();
  await failover();
  await forget();
  await viewer();
  plant.stop();
});
