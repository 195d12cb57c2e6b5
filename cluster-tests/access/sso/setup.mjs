// What the scripts get from the test, and how they report to it.

import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";

/**
 * @type {{issuer: string, consoleUrl: string, nodes: string[], clientSecret: string, apiToken: string, certificate?: string,
 *   config?: string, proxyProgram?: string, proxyPort?: number}}
 */
export const setup = JSON.parse(process.argv[2]);

/**
 * @param {string} what
 * @param {() => Promise<unknown>} holds
 */
export async function until(what, holds) {
  const deadline = Date.now() + 30_000;
  while (!(await holds())) {
    assert.ok(Date.now() < deadline, `not within 30 s: ${what}`);
    await setTimeout(50);
  }
}

/**
 * Reads from the first node with a token of the file.
 * @param {string} path
 */
export async function read(path) {
  return (await fetch(`${setup.nodes[0]}/api/v1/${path}`, { headers: { authorization: `Bearer ${setup.apiToken}` } })).json();
}

/**
 * Runs the checks in order, and ends the process.
 * @param {...() => Promise<void>} checks
 */
export async function run(...checks) {
  for (const check of checks) {
    await check();
    console.log(`ok ${check.name}`);
  }
  console.log("all checks passed");
  process.exit();
}
