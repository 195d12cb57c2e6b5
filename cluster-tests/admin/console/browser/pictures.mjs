// Takes the manual's pictures of the console from three nodes and a demo fleet.
//
// Usage: node pictures.mjs PROGRAM FOLDER
// TROUPEMQ_CONSOLE_ASSETS names a folder to serve the console's files from.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import path from "node:path";
import readline from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { openPage } from "./chromium.mjs";
import { startFleet } from "./fleet.mjs";

/** @typedef {Record<"mqtt" | "api" | "cluster", number>} Ports */

const [program, folder] = process.argv.slice(2);
if (!folder) throw new Error("usage: node pictures.mjs PROGRAM FOLDER");

/** @returns {Promise<Ports[]>} */
async function freePorts() {
  const servers = Array.from({ length: 9 }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return [0, 3, 6].map((first) => ({ mqtt: ports[first], api: ports[first + 1], cluster: ports[first + 2] }));
}

/**
 * Resolves when the node is ready.
 * @param {Ports} own
 * @param {number} index
 * @param {Ports[]} all
 */
async function startNode(own, index, all) {
  const name = `node${index + 1}`;
  const local = "<bind-address>127.0.0.1</bind-address>";
  const file = path.join(home, `${name}.xml`);
  await writeFile(file, `<hivemq>
    <listeners><tcp-listener><port>${own.mqtt}</port>${local}</tcp-listener></listeners>
    <rest-api><enabled>true</enabled><listeners><http><port>${own.api}</port>${local}</http></listeners></rest-api>
    <cluster>
      <enabled>true</enabled><node-name>${name}</node-name><secret>only-for-the-demo-fleet</secret>
      <transport><tcp>${local}<bind-port>${own.cluster}</bind-port></tcp></transport>
      <discovery><static>${all.map(({ cluster }) => `<node><host>127.0.0.1</host><port>${cluster}</port></node>`).join("")}</static></discovery>
    </cluster>
  </hivemq>`);
  const child = spawn(program, ["start", "--config", file, "--data", path.join(home, name), "--log", "error"], { stdio: ["ignore", "pipe", "inherit"] });
  nodes[index] = { child, exited: once(child, "exit") };
  for await (const line of readline.createInterface({ input: child.stdout })) if (line.startsWith("Try:")) return;
  throw new Error(`${name} did not start`);
}

/**
 * @param {string} name
 * @param {string} address
 * @param {string} expected The picture is taken when the page has this text.
 * @param {number} height
 */
async function picture(name, address, expected, height) {
  await page.setViewportSize({ width: 1280, height });
  await page.goto(`http://127.0.0.1:${ports[0].api}/console/#/${address}`);
  await page.getByRole("main").getByText(expected).first().waitFor();
  // The pictures outlast a release, so they leave out its number.
  await page.locator("#side footer > span").evaluate((version) => version.remove());
  await page.screenshot({ path: path.join(folder, `${name}.png`) });
  await page.goto("about:blank");
}

const { browser, page } = await openPage({ width: 1280, height: 800 });
const ports = await freePorts();
const home = await mkdtemp(path.join(tmpdir(), "troupemq-pictures-"));
/** @type {{child: import("node:child_process").ChildProcess, exited: Promise<unknown>}[]} */
const nodes = [];
try {
  await Promise.all(ports.map(startNode));
  const fleet = await startFleet(ports.map(({ mqtt }) => mqtt));
  // The overview shows one minute, with the failure in its last third.
  await Promise.all([sleep(42_000), picture("console-busiest", "busiest", "historian", 640)]);
  nodes[2].child.kill("SIGKILL");
  await sleep(18_000);
  await picture("console", "overview?seconds=60", "node3 lost", 800);
  await startNode(ports[2], 2, ports);
  await fleet.makeTrouble();
  await picture("console-findings", "findings", "Keep Alive timeout", 700);
  await picture("console-failover", "failovers", "Back in service", 700);
} catch (error) {
  console.error(error);
  process.exitCode = 1;
} finally {
  nodes.forEach(({ child }) => child.kill("SIGKILL"));
  await Promise.allSettled([browser.close(), ...nodes.map(({ exited }) => exited)]);
  await rm(home, { recursive: true });
  process.exit();
}
