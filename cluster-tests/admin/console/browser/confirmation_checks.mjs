// Confirms dialogs while devices and a second operator change things, and reads lists and exports to their ends.
// The second MQTT_URL has KubeMQ's topic grammar. The script serves the node's webhook on WEBHOOK_PORT.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { json } from "node:stream/consumers";

import { ask, brokers, button, confirm, exported, inspect, logIn, main, open, origin, page, region, run, sees } from "./page.mjs";

const mqtt = createRequire(import.meta.url)("mqtt");
const { OPERATOR_TOKEN, WEBHOOK_PORT } = process.env;
/** More than one page of a list. */
const DEVICES = 101;
/** Longer than a list gives a payload. */
const LARGE = Buffer.alloc(1_050_000, Buffer.from([0xff, 0]));
const dialog = page.getByRole("dialog");
const toast = page.locator("#toast");
const go = (address) => page.goto(`${origin}/console/#/${address}`);
const numbers = (count) => Array.from({ length: count }, (_, number) => number);

/** A request of the second operator. */
async function other(method, path, body) {
  const headers = { Authorization: `Bearer ${OPERATOR_TOKEN}`, "Content-Type": "application/json" };
  const response = await fetch(`${origin}/api/v1/${path}`, { method, headers, body: JSON.stringify(body) });
  return response.status === 204 ? null : response.json();
}

async function until(holds) {
  while (!(await holds())) await page.waitForTimeout(50);
}

let password;
const connect = (clientId, options = {}, broker = brokers[0]) => mqtt.connectAsync(broker, { protocolVersion: 5, clientId, username: "fleet", password, reconnectPeriod: 0, keepalive: 0, ...options });

/** Opens a dialog, lets something happen once it shows `text`, and confirms it. */
async function confirmAfter(name, text, meanwhile, within = main) {
  await button(name, within).click();
  await sees(text, dialog);
  await meanwhile();
  await button(name, dialog).click();
}

async function hasLargePayload(within) {
  assert.ok((await exported(within)).at(-1).endsWith(`,"${LARGE.toString("hex")}","hex"`), "the exported payload is whole");
}

async function purge(publisher) {
  const worker = await connect("worker", { properties: { receiveMaximum: 1 } });
  const received = [];
  const acknowledgements = [];
  worker.handleMessage = ({ payload }, acknowledge) => (received.push(String(payload)), acknowledgements.push(acknowledge));
  await worker.subscribeAsync("$share/slow/ok/jobs", { qos: 1 });
  await Promise.all(numbers(30).map(() => publisher.publishAsync("ok/jobs", "bad", { qos: 1 })));
  await go(`shared?id=${encodeURIComponent("$share/slow/ok/jobs")}`);
  await confirmAfter("Purge", "This deletes 30 messages", async () => {
    await publisher.publishAsync("ok/jobs", "later", { qos: 1 });
    await inspect("dialog-purge");
  });
  await sees("Removed 29 messages. The other 1 had been sent", toast);
  acknowledgements[0]();
  await until(() => received.length > 1);
  assert.deepEqual(received, ["bad", "later"]);
  await worker.endAsync(true);
}

async function disconnect() {
  await connect("twice", { properties: { sessionExpiryInterval: 3600 } });
  await go("client?id=twice");
  await confirmAfter("Disconnect", "The connection is closed", () => other("DELETE", "mqtt/clients/twice/connection"));
  await sees("twice was offline already.", toast);
}

async function exportAndDeleteSession(publisher) {
  const camera = await connect("camera", { clean: false, properties: { sessionExpiryInterval: 3600 } });
  await camera.subscribeAsync("ok/images", { qos: 1 });
  await camera.endAsync();
  await publisher.publishAsync("ok/images", LARGE, { qos: 1 });
  await go("client?id=camera");
  await hasLargePayload(region("Queue"));
  await confirmAfter("Delete session", "1 queued message", () => publisher.publishAsync("ok/images", "later", { qos: 1 }));
  await sees("Deleted the session of camera. It held 2 messages.", toast);
}

async function abandonedSessionsAndFindings() {
  const leave = async (id) => {
    const device = await connect(id, { clean: false, properties: { sessionExpiryInterval: 3600 } });
    await assert.rejects(device.subscribeAsync("forbidden"));
    await device.endAsync();
  };
  const areOffline = (count) => until(async () => (await other("GET", "mqtt/abandoned-sessions?offlineSeconds=0")).total === count);
  await Promise.all(numbers(DEVICES).map((number) => leave(`dev-${number}`)));
  await areOffline(DEVICES);
  for (const address of ["findings?kind=denied-subscribe", "abandoned?days=0"]) {
    await go(address);
    await main.getByRole("link", { name: "Next page" }).click();
    await main.getByRole("link", { name: "First page" }).waitFor();
    assert.equal(await main.locator("tbody tr").count(), 1, address);
    assert.equal((await exported(main)).length, 1 + DEVICES, address);
    await inspect(`last-page-of-${address.split("?")[0]}`);
  }
  await confirmAfter("Delete all", `Delete ${DEVICES} sessions`, async () => {
    await leave("dev-late");
    await areOffline(DEVICES + 1);
  });
  await sees(`Deleted ${DEVICES} sessions`, toast);
  await page.getByRole("searchbox").fill("DEV-late ");
  await page.keyboard.press("Enter");
  await sees("dev-late", region("Clients"));
}

async function retained(publisher) {
  const payloads = { binary: LARGE, long: "x".repeat(3000), lines: "a\n=b", cold: "-5.5", ...numbers(50).map(String) };
  await Promise.all(Object.entries(payloads).map(([name, payload]) => publisher.publishAsync(`ok/plant/${name}`, payload, { qos: 1, retain: true })));
  await page.getByRole("searchbox").fill("ok");
  await page.keyboard.press("Enter");
  await region("Retained messages").getByRole("link", { name: "All matches" }).click();
  await sees("50 shown");
  const lines = await exported(main);
  const ending = (name) => lines.find((line) => line.startsWith(`"ok/plant/${name}"`)).split('Z",')[1];
  assert.ok(ending("binary") === `"${LARGE.toString("hex")}","hex"`, "the binary payload is whole");
  assert.deepEqual(["long", "lines", "cold"].map(ending), [`"${payloads.long}","text"`, '"610a3d62","hex"', '-5.5,"text"']);
  await confirmAfter("Delete all", "This deletes 54 retained messages", () => publisher.publishAsync("ok/later", "x", { qos: 1, retain: true }));
  await sees("Deleted 54 retained messages.", toast);

  await open("Publish and subscribe");
  await sees("Not subscribed.");
  await page.getByLabel("Topic filter").fill(" ok/later ");
  await button("Subscribe").click();
  await button("Unsubscribe").waitFor();
  await publisher.publishAsync("ok/later", "y", { qos: 1, retain: true, properties: { userProperties: { unit: "bar" } } });
  await region("Messages").getByRole("row", { name: /Yes.*unit = bar/ }).waitFor();
  await page.getByLabel("Topic", { exact: true }).fill("ok/later");
  await page.getByLabel("Retain").check();
  await button("Publish").click();
  await button("Publish and delete", dialog).click();
  await sees("and deleted its retained message", toast);
  await inspect("stream-properties");
}

async function conflicts() {
  const refusedAs = async (text) => {
    await sees(text, dialog);
    await button("Cancel", dialog).click();
  };
  await other("PUT", "access/roles/spare", { permissions: [{ topic: "a" }, { topic: "b" }] });
  await other("PUT", "access/users/car", { generatePassword: true, roles: ["spare"] });
  await open("Roles");
  const role = main.getByRole("row", { name: "spare" });
  await confirmAfter("Change", "Add a permission", () => other("PUT", "access/roles/spare", { permissions: [] }), role);
  await inspect("dialog-conflict");
  await refusedAs("The role 'spare' has changed");
  assert.deepEqual((await other("GET", "access/roles/spare")).permissions, []);
  await confirmAfter("Delete", "It is a role of 1 user.", () => {}, role);
  await sees("Deleted spare.", toast);

  await open("Users");
  const user = main.getByRole("row", { name: "car" });
  await sees("spare (deleted)", user);
  await confirmAfter("Disable", "its logins are refused", () => other("PUT", "access/users/car", { roles: [] }), user);
  await refusedAs("The user 'car' has changed");
  const deleteAndType = () => Promise.all([other("DELETE", "access/users/car"), dialog.getByLabel("New password").fill("long secret")]);
  await confirmAfter("Change", "Attributes", deleteAndType, user);
  await refusedAs("The user 'car' no longer exists");

  await button("Add user").click();
  await dialog.getByLabel("User name").fill(" hall/7 ");
  await dialog.getByLabel("Generate").check();
  await button("Add user", dialog).click();
  await sees("Added hall/7. Warning: a permission with", toast);
  assert.deepEqual((await other("GET", "access/users")).items.map(({ name }) => name), ["fleet", "hall/7"]);
}

async function bans() {
  const review = async (target, text) => {
    await dialog.getByLabel("Client id, address or network").fill(target);
    await button("Continue", dialog).click();
    await sees(text, dialog);
  };
  await other("POST", "mqtt/bans", { clientId: "thief", reason: "stolen" });
  await other("POST", "mqtt/bans", { clientId: "padded " });
  await connect("car-5");
  await open("Bans");
  await main.getByRole("row", { name: /^padded.* Client id/ }).locator(".space").waitFor({ state: "attached" });
  await button("Ban").click();
  await review("127.0.0.1", /bans the address 127.0.0.1, and closes 2 connections/);
  await review("thief", /banned already without an end \(ci: stolen\).*ends in 1 h/);
  await inspect("dialog-ban");
  await review("car-5 ", "bans the client id car-5, and closes 1 connection.");
  await button("Ban", dialog).click();
  await sees("Banned the client id car-5 and closed 1 connection.", toast);
  await assert.rejects(connect("car-5"), { code: 0x8a });
  await inspect("kinds-of-bans");
}

async function replay(publisher) {
  let accepts = false;
  let accepted = 0;
  const { promise: stopped, resolve: onStop } = Promise.withResolvers();
  createServer(async (request, response) => {
    const { data } = await json(request);
    if (accepts) {
      accepted += data.length;
      await Promise.all([stopped, page.waitForTimeout(300)]);
    }
    response.writeHead(accepts ? 200 : 422).end();
  }).listen(Number(WEBHOOK_PORT), "127.0.0.1");
  await Promise.all(numbers(24).map((number) => publisher.publishAsync("ok/orders", number < 23 ? "x" : LARGE, { qos: 1 })));
  await until(async () => (await other("GET", "connectors")).items.some(({ deadLetters, backlog }) => deadLetters === 24 && backlog === 0));
  await open("Connectors");
  await sees("Dead letters are not retried until you replay them.");
  assert.doesNotMatch(await main.innerText(), /keeps (re)?trying/);
  await main.getByRole("link", { name: "Dead letters" }).click();
  await sees("20 of 24");
  await hasLargePayload(main);
  accepts = true;
  await confirmAfter("Replay dead letters", "Replay the 24 dead letters", () => {});
  await until(() => accepted > 0);
  await button("Stop", dialog).click();
  await dialog.waitFor({ state: "detached" });
  onStop();
  await sees("Stopped. Replayed 1 dead letter, with 23 left.", toast);
  assert.equal(accepted, 1);
  await inspect("dead-letters");
}

async function sendBack() {
  const sender = await connect("sender", {}, brokers[1]);
  await sender.publishAsync("queues/dead", LARGE, { qos: 1 });
  await go("channels?type=queues&name=dead");
  await hasLargePayload(region("Messages"));
  await confirmAfter("Send back", "Of the 1 waiting message", () => dialog.getByLabel("Or move all").fill("jobs/retry"));
  await sees("Sent 1 message to jobs.retry.", toast);
  await until(async () => (await other("GET", "kubemq/channels/queues/jobs.retry")).channel?.messages === 1);
  await open("Channels");
  const sendAnother = () => sender.publishAsync("queues/jobs/retry", "later", { qos: 1 });
  await confirmAfter("Delete", "It holds 1 message now.", sendAnother, main.getByRole("row", { name: "jobs.retry" }));
  await sees("Deleted jobs.retry. It held 2 messages.", toast);
}

async function trace(publisher) {
  await open("Traces");
  await button("Trace").click();
  await dialog.getByLabel("Client id pattern").fill("pub*");
  await dialog.getByLabel("Topic filter").fill("ok/+/raw/#");
  await button("Trace", dialog).click();
  await sees("In progress");
  await publisher.publishAsync("ok/7/raw", Buffer.from([0xff, 0x41]), { qos: 1 });
  await confirm("Stop");
  await main.getByRole("link", { name: "trace-" }).click();
  await sees(String.raw`payload="\xffA"`, region("Packets"));
}

async function auditLog() {
  await other("PUT", "access/users/hall%2F7", { roles: [] });
  for (let i = 0; i < DEVICES; i++) await other("GET", "management/audit-log?limit=1");
  await open("Audit log");
  await sees("(withdrew the role device)");
  await main.getByRole("link", { name: "Show logins" }).click();
  await main.getByRole("link", { name: "Next page" }).click();
  await sees("(withdrew the role device)");
}

async function crash() {
  await ask("kill node1");
  await ask("start node1");
  await open("Failover timeline");
  await sees("the start is an estimate");
  await sees(/^up to /, main.locator(".tiles"));
  await inspect("estimated-outage");
  await go("client?id=dev-late");
  await sees("Counts are complete only since", region("Findings"));
}

await run(async () => {
  await other("PUT", "access/roles/device", { permissions: [{ topic: "ok/#" }, { topic: "queues/#" }] });
  password = (await other("PUT", "access/users/fleet", { generatePassword: true, roles: ["device"] })).generatedPassword;
  const publisher = await connect("publisher");
  await go("overview");
  await logIn("ann", "ann's password");
  await sees("Clients can connect.");
  await purge(publisher);
  await exportAndDeleteSession(publisher);
  await abandonedSessionsAndFindings();
  await disconnect();
  await retained(publisher);
  await conflicts();
  await bans();
  await replay(publisher);
  await sendBack();
  await trace(publisher);
  await auditLog();
  await crash();
});
