// The console in headless Chromium, for scripts whose arguments are API_URL and one MQTT_URL for each node.
//
// A script prints "kill NODE" or "start NODE" to have that done, and waits for a line on standard input.
// TROUPEMQ_SCREENSHOTS names a folder for pictures of every page in light, dark and at phone width.
// TROUPEMQ_CONSOLE_ASSETS names a folder to serve the console's files from, for changing them without a rebuild.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import path from "node:path";
import readline from "node:readline";

import { openPage } from "./chromium.mjs";

export const [origin, ...brokers] = process.argv.slice(2);
const { TROUPEMQ_SCREENSHOTS } = process.env;
const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 375, height: 740 };

const answers = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();
export const { browser, page } = await openPage(DESKTOP);
const problems = [];
page.on("pageerror", (error) => problems.push(error.stack));
page.on("console", (message) => message.type() === "error" && !message.text().startsWith("Failed to load") && problems.push(message.text()));
page.on("request", (request) => request.url().startsWith(`${origin}/`) || problems.push(`loaded ${request.url()}`));

export const main = page.getByRole("main");
export const sees = (text, within = main) => within.getByText(text).first().waitFor();
export const button = (name, within = main) => within.getByRole("button", { name, exact: true });
export const region = (name) => main.getByRole("region", { name, exact: true });
/** Follows a link of the menu, also if its section is closed. */
export const open = (name) => page.locator("#navigation").getByText(name, { exact: true }).dispatchEvent("click");

export async function ask(request) {
  console.log(request);
  await answers.next();
}

/** Presses a button, and confirms its dialog. */
export async function confirm(name, within = main) {
  await button(name, within).click();
  await button(name, page.getByRole("dialog")).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

/** The lines of a table's CSV export. */
export async function exported(within) {
  const [download] = await Promise.all([page.waitForEvent("download"), button("Export CSV", within).click()]);
  return (await readFile(await download.path(), "utf8")).trim().split("\r\n");
}

/** Checks that the current page fits a phone and ran no client's text, and takes its pictures. */
export async function inspect(name) {
  const picture = (variant) => TROUPEMQ_SCREENSHOTS && page.screenshot({ path: path.join(TROUPEMQ_SCREENSHOTS, `${name}-${variant}.png`), fullPage: true });
  for (const colorScheme of TROUPEMQ_SCREENSHOTS ? ["dark", "light"] : []) {
    await page.emulateMedia({ colorScheme });
    await picture(colorScheme);
  }
  const areInView = (buttons) => buttons.every((it) => it.getBoundingClientRect().right <= it.closest(".table").getBoundingClientRect().right + 1);
  assert.ok(await main.locator("td.actions button").evaluateAll(areInView), `${name} cuts off its buttons`);
  await page.setViewportSize(PHONE);
  const overflow = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
  await picture("phone");
  await page.setViewportSize(DESKTOP);
  assert.ok(overflow <= 0, `${name} is ${overflow} px too wide for a phone`);
  assert.equal(await main.locator("img").count(), 0, `${name} took text for markup`);
  assert.doesNotMatch(await main.innerText(), /\bundefined\b|\bNaN\b|(?<!":)\bnull\b|\[object /, name);
  assert.deepEqual(problems, [], name);
  console.log(`ok ${name}`);
}

/** Uses only the keyboard. */
export async function logIn(user, password) {
  await page.getByLabel("User name").fill("");
  await page.keyboard.type(user);
  await page.keyboard.press("Tab");
  await page.keyboard.type(password);
  await page.keyboard.press("Enter");
}

/** Runs the checks, and ends the process. */
export async function run(checks) {
  try {
    await checks();
    console.log("all checks passed");
  } catch (error) {
    console.error(error, problems, (await page.locator("body").innerText()).slice(0, 4000));
    process.exitCode = 1;
  } finally {
    await browser.close();
    process.exit();
  }
}
