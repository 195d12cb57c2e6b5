// Bearer tokens and the steps of a login, without a browser. The node has started before the provider.

import assert from "node:assert/strict";
import { createHmac } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";

import { CALLBACK, TestProvider, encode } from "./provider.mjs";
import { read, run, setup, until } from "./setup.mjs";

/** @typedef {Record<string, string>} Fields */
/** @typedef {{query: URLSearchParams, cookie: string, nonce: string}} Attempt */

const DISCOVERY = "/.well-known/openid-configuration";
const provider = new TestProvider();
let requests = 0;

/**
 * Each request has its own forwarded address, so that the throttle does not hide the reasons.
 * @param {string} path
 * @param {Fields} [headers]
 * @param {string} [method]
 */
function call(path, headers = {}, method = "GET") {
  const address = `192.0.2.${requests++ % 250}`;
  return fetch(`${setup.nodes[0]}/api/v1/${path}`, { method, headers: { "x-forwarded-for": address, ...headers }, redirect: "manual" });
}

const bearer = (/** @type {string} */ token) => ({ authorization: `Bearer ${token}` });
const session = (/** @type {Fields} */ headers) => call("auth/session", headers);
const cookiesOf = (/** @type {Response} */ response) => response.headers.getSetCookie().map((line) => line.split(";")[0]).join("; ");
const finish = (/** @type {Attempt} */ { query, cookie }, /** @type {Fields} */ more = {}) => call(`auth/oidc/callback?${query}`, { cookie, "sec-fetch-site": "cross-site", ...more });
const logIn = async (/** @type {string} */ user) => ({ cookie: cookiesOf(await finish(await begin(user))) });

/** @param {Fields} headers */
async function caller(headers) {
  const { name, role, errors } = await (await session(headers)).json();
  return errors ? errors[0].detail : `${name} ${role}`;
}

/**
 * @param {Promise<Response>} request
 * @param {number} status
 * @param {RegExp} reason
 */
async function refused(request, status, reason) {
  const response = await request;
  assert.match(await response.text(), reason);
  assert.equal(response.status, status, String(reason));
  assert.doesNotMatch(cookiesOf(response), /troupemq_login/);
}

/**
 * Logs in at the provider, and stops before the callback.
 * @param {string} user
 * @param {string} [page]
 * @returns {Promise<Attempt>}
 */
async function begin(user, page = "") {
  const begun = await call(`auth/oidc/login?return=${encodeURIComponent(page)}`, { "x-forwarded-host": "other.example" });
  assert.match(begun.headers.get("set-cookie"), /^__Host-.*; Max-Age=600; HttpOnly; SameSite=Lax; Secure$/);
  let url = new URL(begun.headers.get("location"));
  const nonce = url.searchParams.get("nonce");
  for (let cookie = ""; url.origin === setup.issuer; ) {
    url.searchParams.set("user", user);
    const response = await fetch(url, { headers: { cookie }, redirect: "manual" });
    assert.ok(response.headers.has("location"), await response.text());
    cookie = `${cookiesOf(response)}; ${cookie}`;
    url = new URL(response.headers.get("location"), url);
  }
  assert.equal(url.origin + url.pathname, CALLBACK);
  return { query: url.searchParams, cookie: cookiesOf(begun), nonce };
}

/**
 * @param {string | RegExp} before
 * @param {string} after
 */
function reload(before, after) {
  writeFileSync(setup.config, readFileSync(setup.config, "utf8").replace(before, after));
  console.log("reload node1");
}

async function theIssuerMustMatchExactly() {
  await refused(call("auth/oidc/login"), 503, /identity provider/);
  await until("readiness without the provider", async () => (await call("health/readiness")).ok);
  provider.faults[DISCOVERY] = (context) => (context.body.issuer += "/");
  await provider.start();
  await refused(session(bearer(provider.token())), 503, /identity provider/);
  assert.match(JSON.stringify(await read("connectors")), /must be exactly equal/);
  provider.faults = {};
  assert.equal(await caller(bearer(provider.token())), "olga operator");
  assert.match((await fetch(`${setup.issuer}/jwks`)).headers.get("content-type"), /^application\/jwk-set\+json/);
}

async function rolesMayComeFromUserInfo() {
  const withoutGroups = async () => {
    const attempt = await begin("olga");
    provider.faults["/token"] = (context) => (context.body.id_token = provider.token({ nonce: attempt.nonce, groups: undefined }));
    return finish(attempt);
  };
  assert.equal(await caller({ cookie: cookiesOf(await withoutGroups()) }), "olga operator");
  provider.faults["/me"] = (context) => (context.body.sub = "id-vera");
  await refused(withoutGroups(), 403, /no claim 'groups'/);
  provider.faults = {};
}

async function aRefusedSecretIsSentAgainInTheBody() {
  const { handle } = provider;
  provider.handle = (request, response) =>
    request.url === "/token" && request.headers.authorization ? response.writeHead(400).end('{"error":"invalid_client"}') : handle(request, response);
  assert.equal(await caller(await logIn("olga")), "olga operator");
  provider.handle = handle;
}

async function scriptsAndProxiesSendTokens() {
  const body = new URLSearchParams({ grant_type: "client_credentials", resource: "urn:troupemq" });
  const issued = await fetch(`${setup.issuer}/token`, { method: "POST", body, headers: { authorization: `Basic ${btoa("script:secret")}` } });
  assert.equal(await caller(bearer((await issued.json()).access_token)), "script viewer");
  const token = provider.token({ aud: ["other", "troupemq"], padding: "x".repeat(11_000) });
  for (const headers of [{ "x-token": token, authorization: `Basic ${btoa("olga:")}` }, { "x-token": `Bearer ${token}` }]) {
    assert.equal(await caller(headers), "olga operator");
  }
  await refused(session({ "x-token": "olga" }), 401, /malformed/);
  await refused(session({ "x-forwarded-user": "olga", "x-forwarded-groups": "mqtt-admins" }), 401, /Log in/);
  await refused(session({ "x-token": token, "sec-fetch-site": "cross-site" }), 403, /other sites/);
}

async function invalidTokensAreRefused() {
  const [header, payload] = provider.token().split(".");
  const symmetric = `${encode({ alg: "HS256", kid: provider.key.kid })}.${payload}`;
  const publicKey = provider.key.publicKey.export({ type: "spki", format: "pem" });
  for (const [token, status, reason] of [
    [`${encode({ alg: "none" })}.${payload}.`, 401, /algorithm/],
    [`${symmetric}.${createHmac("sha256", publicKey).update(symmetric).digest("base64url")}`, 401, /algorithm/],
    [`${header}.${payload}.${provider.token({ groups: [] }).split(".")[2]}`, 401, /signature/],
    [provider.token({ aud: "devices" }), 401, /audience: found .*devices.*, expected .*troupemq/],
    [provider.token({ aud: undefined }), 401, /audience/],
    [provider.token({ iss: `${setup.issuer}/` }), 401, /issuer: found .*https.*, expected .*https/],
    [provider.token({ padding: "x".repeat(13_000) }), 401, /longer than 16 KiB/],
    [provider.token({ exp: Date.now() / 1000 - 60 }), 401, /has expired/],
    [provider.token({ exp: undefined }), 401, /no expiry/],
    [provider.token({ groups: ["staff"] }), 403, /'olga' has no role.*found .*staff.*, expected .*mqtt-admins.* or .*mqtt-readers/],
    [provider.token({ groups: undefined, _claim_names: { groups: "src1" } }), 403, /Entra ID.*application roles/],
  ]) {
    await refused(session(bearer(token)), status, reason);
  }
}

async function aCodeWorksOnceAndOnlyInItsBrowser() {
  const [own, other] = [await begin("olga", "/console/#/bans"), await begin("vera", "https://other.example/")];
  for (const cookie of ["", other.cookie]) await refused(finish({ ...own, cookie }), 401, /not started in this browser/);
  const finished = await finish({ ...own, cookie: `${other.cookie}; ${own.cookie}` });
  assert.equal(finished.headers.get("location"), `${setup.consoleUrl}#/bans`);
  assert.match(finished.headers.get("set-cookie"), /troupemq_login=[^,]*Max-Age=43200; HttpOnly; SameSite=Strict; Secure/);
  assert.equal(await caller({ cookie: cookiesOf(finished) }), "olga operator");
  await refused(finish(own), 401, /invalid_grant/);
  assert.equal((await finish(other)).headers.get("location"), setup.consoleUrl);
  other.query.set("code", (await begin("olga")).query.get("code"));
  await refused(finish(other), 401, /invalid_grant/);
  await refused(call("auth/oidc/login", { "sec-fetch-site": "cross-site" }), 403, /other sites/);
}

async function badAnswersOfTheProviderAreExplained() {
  await refused(finish(await begin("cancel")), 401, /access_denied/);
  await refused(finish(await begin("nora")), 403, /'nora' has no role/);
  for (const [changes, reason] of [[{ nonce: undefined }, /nonce/], [{ aud: "other" }, /audience/], [{ azp: "other" }, /another client: found .*other.*, expected .*troupemq/]]) {
    const attempt = await begin("olga");
    provider.faults["/token"] = (context) => (context.body.id_token = provider.token({ nonce: attempt.nonce, ...changes }));
    await refused(finish(attempt), 401, reason);
  }
  const attempt = await begin("olga");
  provider.faults["/token"] = (context) => Object.assign(context, { status: 500, body: "broken" });
  await refused(finish(attempt), 503, /HTTP status 500/);
  provider.faults = {};
  attempt.query.set("iss", "https://other.example");
  await refused(finish(attempt), 401, /another issuer/);
}

async function aViewerChangesNothingAndIsAudited() {
  const viewer = await logIn("vera");
  const paths = Object.entries((await read("openapi.json")).paths).filter(([path]) => !/\/auth\/|access\/check/.test(path));
  for (const [path, item] of paths) {
    for (const method of Object.keys(item).filter((method) => method !== "get")) {
      await refused(call(path.replace("/api/v1/", ""), viewer, method.toUpperCase()), 403, /'vera' is a viewer/);
    }
  }
  const { items } = await read("management/audit-log?limit=500");
  const lines = items.map(({ user, sub, path, status }) => `${user} ${sub} ${path} ${status}`);
  for (const line of ["vera id-vera /api/v1/mqtt/publish 403", "vera id-vera /api/v1/auth/oidc/callback 302", "nora id-nora /api/v1/auth/oidc/callback 403"]) {
    assert.ok(lines.includes(line), `${line} is not in ${lines.join("\n")}`);
  }
  assert.doesNotMatch(JSON.stringify(items), /eyJ|code=/);
}

async function wrongCodesAreThrottled() {
  const [attempt, from] = [await begin("olga"), { "x-forwarded-for": "198.51.100.1" }];
  const before = provider.requests["/token"];
  attempt.query.set("code", "wrong");
  for (let count = 0; count < 20; count++) await refused(finish(attempt, from), 401, /invalid_grant/);
  await refused(finish(attempt, from), 429, /Too many/);
  assert.equal(provider.requests["/token"] - before, 20);
  assert.equal(await caller({ ...from, ...bearer(provider.token()) }), "olga operator");
}

async function aNewKeyWorksAtOnce() {
  const old = bearer(provider.token());
  provider.rotateKey();
  assert.equal(await caller(bearer(provider.token())), "olga operator");
  provider.rotateKey(provider.key.kid);
  assert.equal(await caller(await logIn("vera")), "vera viewer");
  const before = provider.requests["/jwks"];
  await Promise.all(Array.from({ length: 10 }, () => refused(session(old), 401, /key of the token is unknown/)));
  assert.ok(provider.requests["/jwks"] - before < 5, "the requests share their fetches");
}

async function aChangedSectionAndTheLifetimeEndLogins() {
  const login = await logIn("olga");
  reload("bobs-password", "changed");
  await until("the reload", async () => !(await session({ authorization: `Basic ${btoa("bob:bobs-password")}` })).ok);
  assert.equal(await caller(login), "olga operator");
  reload("</oidc>", "<login-lifetime>1</login-lifetime></oidc>");
  await until("the end of the login", async () => (await session(login)).status === 401);
  const brief = await finish(await begin("olga"));
  assert.match(brief.headers.get("set-cookie"), /troupemq_login=[^,]*Max-Age=1;/);
  await until("the end of the lifetime", async () => (await session({ cookie: cookiesOf(brief) })).status === 401);
}

async function knownKeysAndTheFileOutlastTheProvider() {
  const attempt = await begin("olga");
  provider.stop();
  await refused(finish(attempt), 503, /not available/);
  await refused(session(bearer(provider.token({}, "another key"))), 503, /identity provider/);
  assert.equal(await caller(bearer(provider.token())), "olga operator");
  assert.equal(await caller(bearer(setup.apiToken)), "ci operator");
  assert.equal((await call("health/readiness")).status, 200);
}

async function aReloadRemovesTheProvider() {
  reload(/<oidc>.*<\/oidc>/s, "");
  await until("the refusal of its tokens", async () => (await session(bearer(provider.token()))).status === 401);
  await until("the end of its connector", async () => !JSON.stringify(await read("connectors")).includes("oidc"));
}

await run(
  theIssuerMustMatchExactly,
  scriptsAndProxiesSendTokens,
  rolesMayComeFromUserInfo,
  aRefusedSecretIsSentAgainInTheBody,
  invalidTokensAreRefused,
  aCodeWorksOnceAndOnlyInItsBrowser,
  badAnswersOfTheProviderAreExplained,
  aViewerChangesNothingAndIsAudited,
  wrongCodesAreThrottled,
  aNewKeyWorksAtOnce,
  aChangedSectionAndTheLifetimeEndLogins,
  knownKeysAndTheFileOutlastTheProvider,
  aReloadRemovesTheProvider,
);
