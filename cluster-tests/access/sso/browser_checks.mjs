// Logs in with Chromium. `console-url` names the second of three nodes, and oauth2-proxy is in front of the third.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";

import { openPage } from "../../admin/console/browser/chromium.mjs";
import { MARKUP, TestProvider } from "./provider.mjs";
import { read, run, setup, until } from "./setup.mjs";

const [first, , third] = setup.nodes;
const proxy = `http://127.0.0.1:${setup.proxyPort}`;
const provider = new TestProvider([`${proxy}/oauth2/callback`]);
await provider.start();
const { page } = await openPage({ width: 1280, height: 800 });
page.on("pageerror", assert.ifError);

const sees = (/** @type {string} */ text) => page.getByText(text).first().waitFor();
const follow = (/** @type {string} */ name) => page.getByRole("link", { name, exact: true }).click();

/** @param {string} url */
async function openWithoutCookies(url) {
  await page.goto("about:blank");
  await page.context().clearCookies();
  await page.goto(url);
}

/**
 * @param {string} url
 * @param {string} user
 */
async function logIn(url, user) {
  await openWithoutCookies(url);
  await follow("Log in with single sign-on");
  await follow(user);
}

async function aLoginBeginsOnOneNodeAndHoldsOnAll() {
  const begun = page.waitForRequest(/auth\/oidc\/login/);
  await logIn(`${first}/console/#/audit?logins=true`, "olga");
  assert.equal(new URL((await begun).url()).origin, first);
  await sees("olga (operator) on node2");
  assert.equal(page.url(), `${setup.consoleUrl}#/audit?logins=true`);
  await sees("olga logged in with single sign-on");
  const cookies = await page.context().cookies(first);
  assert.deepEqual(cookies.map(({ name }) => name), ["troupemq_login"]);
  const isValidOn = async (/** @type {string} */ node) => (await fetch(`${node}/api/v1/auth/session`, { headers: { cookie: `troupemq_login=${cookies[0].value}` } })).ok;
  await until("the login on the third node", () => isValidOn(third));
  await page.getByRole("button", { name: "Log out" }).click();
  await sees("Log in with single sign-on");
  await until("the logout on the third node", async () => !(await isValidOn(third)));
}

async function aLoginBeginsUnderAnotherHostName() {
  await logIn(`${first.replace("127.0.0.1", "localhost")}/console/#/bans`, "vera");
  await sees("vera (viewer) on node2");
  assert.equal(page.url(), `${setup.consoleUrl}#/bans`);
}

async function aRefusalIsShownAsText() {
  await logIn(setup.consoleUrl, "cancel");
  await sees(`access_denied (${MARKUP})`);
  await follow("Back to the console");
  await follow("Log in with single sign-on");
  await follow("nora");
  await sees("'nora' has no role");
}

async function behindTheProxyThereIsNoLoginForm() {
  const options = {
    provider: "oidc",
    "oidc-issuer-url": setup.issuer,
    "client-id": "troupemq",
    "client-secret": setup.clientSecret,
    "code-challenge-method": "S256",
    "redirect-url": `${proxy}/oauth2/callback`,
    "http-address": proxy,
    upstream: third,
    "email-domain": "*",
    "pass-authorization-header": true,
    "skip-provider-button": true,
    "cookie-secret": "0123456789abcdef0123456789abcdef",
    "cookie-secure": false,
  };
  const flags = Object.entries(options).map(([name, value]) => `--${name}=${value}`);
  const running = spawn(setup.proxyProgram, flags, { env: {}, stdio: ["ignore", "ignore", "inherit"] });
  process.on("exit", () => running.kill());
  await until("oauth2-proxy", () => fetch(`${proxy}/ping`).catch(() => null));
  await openWithoutCookies(`${proxy}/console/`);
  await follow("olga");
  await sees("olga (operator) on node3");
  const publish = { method: "POST", headers: { "Content-Type": "application/json" }, body: '{"topic":"a","payload":"b"}' };
  await page.evaluate(async (request) => (await fetch("../api/v1/mqtt/publish", request)).text(), publish);
  const { user, sub, node, status } = (await read("management/audit-log")).items.find(({ path }) => path.endsWith("/publish"));
  assert.deepEqual([user, sub, node, status], ["olga", "id-olga", "node3", 200]);
}

async function aPasswordWorksWhileTheProviderIsDown() {
  provider.stop();
  await openWithoutCookies(`${first}/console/`);
  await page.getByLabel("User name").fill("ann");
  await page.getByLabel("Password").fill("anns-password");
  await page.keyboard.press("Enter");
  await sees("ann (operator) on node1");
}

await run(
  aLoginBeginsOnOneNodeAndHoldsOnAll,
  aLoginBeginsUnderAnotherHostName,
  aRefusalIsShownAsText,
  behindTheProxyThereIsNoLoginForm,
  aPasswordWorksWhileTheProviderIsDown,
);
