// An OpenID Connect provider: oidc-provider, with a login page that has a link for each user.

import { generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { createRequire } from "node:module";

import { setup } from "./setup.mjs";

const { default: Provider } = await import(createRequire(import.meta.url).resolve("oidc-provider"));

export const MARKUP = "<img src=x>";
export const CALLBACK = new URL("../api/v1/auth/oidc/callback", setup.consoleUrl).href;
/** @type {Record<string, string[]>} */
const GROUPS = { olga: ["staff", "mqtt-admins"], vera: ["mqtt-readers"], nora: ["staff"] };

/** @param {object} value */
export const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");

export class TestProvider {
  /** @type {Record<string, (context: any) => unknown>} Changes the response for a path. */
  faults = {};
  /** @type {Record<string, number>} */
  requests = {};

  /** @param {string[]} [otherRedirects] */
  constructor(otherRedirects = []) {
    this.redirects = [CALLBACK, ...otherRedirects];
    const pem = setup.certificate && readFileSync(setup.certificate);
    this.server = pem ? https.createServer({ key: pem, cert: pem }) : http.createServer();
    this.server.on("request", (request, response) => this.handle(request, response));
    this.rotateKey();
  }

  async start() {
    const { hostname, port } = new URL(setup.issuer);
    await once(this.server.listen(Number(port), hostname), "listening");
  }

  stop() {
    this.server.close();
    this.server.closeAllConnections();
  }

  /** Replaces the signing key, and withdraws the old one. */
  rotateKey(kid = randomUUID()) {
    this.key = { ...generateKeyPairSync("rsa", { modulusLength: 2048 }), kid };
    const provider = new Provider(setup.issuer, this.#configuration());
    provider.use(async (context, next) => {
      this.requests[context.path] = (this.requests[context.path] ?? 0) + 1;
      await (context.path.startsWith("/interaction/") ? logIn(provider, context) : next());
      context.set("Cache-Control", "max-age=0");
      this.faults[context.path]?.(context);
    });
    this.handle = provider.callback();
  }

  /**
   * Signs an operator's token, with changes that the provider would not make.
   * @param {object} [changes]
   * @param {string} [kid]
   */
  token(changes = {}, kid = this.key.kid) {
    const claims = { iss: setup.issuer, aud: "troupemq", exp: Date.now() / 1000 + 600, ...claimsOf("id-olga"), ...changes };
    const text = `${encode({ alg: "RS256", kid })}.${encode(claims)}`;
    return `${text}.${sign("sha256", Buffer.from(text), this.key.privateKey).toString("base64url")}`;
  }

  #configuration() {
    return {
      clients: [
        { client_id: "troupemq", client_secret: setup.clientSecret, redirect_uris: this.redirects },
        { client_id: "script", client_secret: "secret", grant_types: ["client_credentials"], response_types: [] },
      ],
      jwks: { keys: [{ ...this.key.privateKey.export({ format: "jwk" }), kid: this.key.kid }] },
      cookies: { keys: ["a key for tests"] },
      claims: { profile: ["preferred_username", "groups"], email: ["email", "email_verified"] },
      conformIdTokenClaims: false,
      pkce: { required: () => true },
      ttl: { AccessToken: 600, ClientCredentials: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
      findAccount: (_, accountId) => ({ accountId, claims: () => claimsOf(accountId) }),
      extraTokenClaims: () => ({ groups: "mqtt-readers" }),
      // The built-in pages load fonts from the internet.
      renderError: (context, error) => (context.body = error),
      features: {
        devInteractions: { enabled: false },
        clientCredentials: { enabled: true },
        resourceIndicators: { getResourceServerInfo: () => ({ scope: "", audience: "troupemq", accessTokenFormat: "jwt" }) },
      },
    };
  }
}

/** @param {string} sub */
function claimsOf(sub) {
  const name = sub.replace("id-", "");
  return { sub, preferred_username: name, email: `${name}@example.com`, email_verified: true, groups: GROUPS[name] };
}

/**
 * @param {any} provider
 * @param {any} context
 */
async function logIn(provider, context) {
  const { user } = context.query;
  if (!user) {
    context.body = [...Object.keys(GROUPS), "cancel"].map((name) => `<p><a href="?user=${name}">${name}</a>`).join("");
    return;
  }
  const grant = new provider.Grant({ accountId: `id-${user}`, clientId: "troupemq" });
  grant.addOIDCScope("openid profile email");
  const accepted = { login: { accountId: grant.accountId }, consent: { grantId: await grant.save() } };
  const result = user === "cancel" ? { error: "access_denied", error_description: MARKUP } : accepted;
  context.redirect(await provider.interactionResult(context.req, context.res, result));
}
