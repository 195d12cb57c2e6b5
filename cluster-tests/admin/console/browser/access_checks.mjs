// Adds the first device to a node with built-in users, and finds out why it gets no messages. Then changes and restores a user.

import assert from "node:assert/strict";
import { createRequire } from "node:module";

import { ask, brokers, button, confirm, inspect, logIn, main, open, origin, page, region, run, sees } from "./page.mjs";
import { MARKUP } from "./plant.mjs";

const mqtt = createRequire(import.meta.url)("mqtt");
const dialog = page.getByRole("dialog");
const connect = (password) => mqtt.connectAsync(brokers[0], { protocolVersion: 5, clientId: "car-7", username: "car-7", password, reconnectPeriod: 0 });

/** Opens a dialog, fills its fields by their labels, and confirms it. */
async function submit(name, values, within = main) {
  await button(name, within).click();
  await button(name, dialog).waitFor();
  for (const [label, value] of Object.entries(values)) await dialog.getByLabel(label).last().fill(value);
  await inspect(`dialog-${name.toLowerCase().replace(" ", "-")}`);
  await button(name, dialog).click();
  await dialog.waitFor({ state: "detached" });
}

async function importFile(text) {
  await dialog.getByLabel("File").setInputFiles({ name: "devices.csv", mimeType: "text/csv", buffer: Buffer.from(text) });
  await button("Continue", dialog).click();
}

async function firstDevice() {
  await page.goto(`${origin}/console/#/users`);
  await logIn("ann", "ann's password");
  await main.getByRole("link", { name: "Add a role" }).click();
  await submit("Add role", { Id: "device", "Topic filter": "devices/${{username}}/#" });
  await sees("devices/${{username}}/#", region("Roles"));
  await inspect("roles");
  await open("Users");
  await submit("Add user", { "User name": "car-7", Password: "long secret" });
  await sees("-u car-7 -P PASSWORD -i car-7 -t devices/car-7/test");
  await button("Import").click();
  await importFile("username;password;roles\nbus-1;pw;driver\n");
  await sees("On line 2: a role does not exist", dialog);
  await importFile(`username;password;roles\nbus-1;pw;device\nbus-2;pw;device\n${MARKUP};pw;\n`);
  await button("Import", dialog).click();
  await sees("Imported 3 users.", page.locator("#toast"));
  await sees(MARKUP, region("Users"));
  await inspect("users");
}

async function diagnose() {
  await assert.rejects(connect("typo"), { code: 0x87 });
  await open("Overview");
  await main.getByRole("link", { name: "Refused clients" }).click();
  await region("Clients with findings").getByRole("link", { name: "car-7" }).click();
  await sees("wrong password for user car-7", region("Findings"));
  await inspect("refused-client");
  const car = await connect("long secret");
  await assert.rejects(car.subscribeAsync(MARKUP));
  await sees(MARKUP, region("Findings"));
  await sees("devices/${{username}}/#", region("Permissions"));
  await submit("Subscribe", { "Topic filter": "devices/car-7/command" });
  await main.getByLabel("Topic", { exact: true }).fill("devices/car-7/command");
  await button("Check").click();
  await sees("Would receive it.", region("Check a topic"));
  await inspect("diagnosis");
  await confirm("Unsubscribe");
  await sees("The client has no subscriptions.");

  const closed = new Promise((resolve) => car.once("disconnect", (packet) => resolve(packet.reasonCode)));
  await open("Users");
  await confirm("Disable", main.getByRole("row", { name: "car-7" }));
  assert.equal(await closed, 0x87);
  await open("Revoked certificates");
  await submit("Revoke certificate", { "SHA-256 fingerprint": Array(32).fill("AB").join(":"), Note: "stolen" });
  await sees("ab".repeat(32), region("Certificates"));
  await inspect("certificates");
}

async function bindClientIds() {
  const row = main.getByRole("row", { name: "bus-1" });
  const connectAs = async (clientId) => (await mqtt.connectAsync(brokers[0], { protocolVersion: 5, clientId, username: "bus-1", password, reconnectPeriod: 0 })).endAsync();
  await open("Users");
  await submit("Change", { "Client ids": "gateway\n\n${{username}}-*\n" }, row);
  await sees("${{username}}-*", row);
  await inspect("client-ids");
  await button("Change", row).click();
  await dialog.getByLabel("Generate").check();
  await button("Change", dialog).click();
  const password = await region("Connect the device").getByText(/^[A-Za-z0-9]{24}$/).innerText();
  await sees(`-u bus-1 -P ${password} -i `, region("Connect the device"));
  await inspect("generated-password");
  await connectAs("bus-1-door");
  await assert.rejects(connectAs("other"), /Connection refused/);
  await submit("Change", { "Client ids": "" }, row);
  await connectAs("other");
}

async function restoreDeletedUser() {
  await open("Backups");
  await confirm("Create backup");
  await button("Restore").waitFor();
  await open("Users");
  await confirm("Delete", main.getByRole("row", { name: "bus-1" }));
  await open("Backups");
  await button("Restore").click();
  await inspect("dialog-restore");
  await button("Restore", dialog).click();
  await sees("Restore completed");
  await sees("because this cluster made the backup");
  assert.doesNotMatch(await main.innerText(), /bus-1/);
  await button("Restore").click();
  await dialog.getByLabel("Restore them in any case").check();
  await button("Restore", dialog).click();
  await sees("Added 1 user that the cluster did not have, or had deleted: bus-1");
  await inspect("restored-users");
}

async function deleteAbandonedSession() {
  const sensor = { clientId: "sensor-1", username: "bus-2", password: "pw", clean: false, reconnectPeriod: 0 };
  await (await mqtt.connectAsync(brokers[0], sensor)).endAsync();
  const path = `${origin}/api/v1/mqtt/abandoned-sessions?offlineSeconds=0`;
  while ((await (await page.request.get(path)).json()).total === 0) await page.waitForTimeout(50);
  await page.goto(`${origin}/console/#/abandoned?days=0&clientId=sensor-*`);
  await confirm("Delete all");
  await sees("Deleted 1 session", page.locator("#toast"));
}

async function importNames() {
  await open("Users");
  await button("Import").click();
  await dialog.getByLabel("Generate").check();
  const [download] = await Promise.all([page.waitForEvent("download"), importFile("username\ntram-1\n")]);
  const [, password] = Buffer.concat(await (await download.createReadStream()).toArray()).toString().match(/"tram-1","(\w+)"/);
  assert.equal((await page.request.get(`${origin}/api/v1/access/users/tram-1`)).status(), 404, "a user exists before its password is saved");
  await inspect("dialog-import");
  await button("Import", dialog).click();
  await sees("Imported 1 user.", page.locator("#toast"));
  await (await mqtt.connectAsync(brokers[0], { username: "tram-1", password, reconnectPeriod: 0 })).endAsync();
}

async function frozenNode() {
  await open("Overview");
  await sees("The node is up");
  await ask("pause node1");
  await sees("The node has not answered yet");
  await sees("No answer", page.getByRole("banner"));
  assert.equal(await main.getByText("The node is up").isVisible(), false, "stale data shows as healthy");
  await inspect("stale");
  await ask("resume node1");
  await sees("The node is up");
}

await run(async () => {
  await firstDevice();
  await diagnose();
  await bindClientIds();
  await restoreDeletedUser();
  await deleteAbandonedSession();
  await importNames();
  await frozenNode();
});
