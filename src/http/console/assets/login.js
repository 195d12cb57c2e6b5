// The login page: single sign-on, a password, or the link with a node's token.

import * as api from "./api.js";
import { h } from "./dom.js";
import { field, form } from "./widgets.js";

/** @import { Session } from "./model.js" */

/** With this query, the console begins single sign-on without a click. */
const BEGIN = "?login=sso";
/** The link of `troupemq console` has the node's token after this. A browser sends no fragment to a server. */
const TOKEN = "#token=";

/**
 * @param {(session: Session) => Promise<void>} enter Called after a login with a password.
 * @param {string} [why]
 */
export async function loginPage(enter, why) {
  /** @type {{consoleUrl: string, hasUsers: boolean} | null} */
  let sso = null;
  try {
    sso = await api.get("auth/oidc");
  } catch (error) {
    if (error instanceof api.ApiError && error.title === "Token required") return tokenPage(why);
  }
  const hint = why ?? (sso ? null : "Use an account from rest-api/auth/users in config.xml.");
  return form(
    { class: "card login stack" },
    async (body) => enter((await api.send("POST", "auth/login", { body })).session),
    h("h1", {}, "Log in"),
    hint && h("p", { class: "dim" }, hint),
    // The content security policy lets no form navigate, so this is a link.
    sso &&
      h(
        "a",
        { class: "button primary", href: singleSignOnUrl(new URL(sso.consoleUrl)) },
        "Log in with single sign-on",
      ),
    (!sso || sso.hasUsers) && [
      field("User name", "username", { required: true, autocomplete: "username" }),
      field("Password", "password", {
        required: true,
        type: "password",
        autocomplete: "current-password",
      }),
      h("button", sso ? {} : { class: "primary" }, "Log in"),
    ],
  );
}

/** @param {string} [why] */
function tokenPage(why) {
  return h(
    "div",
    { class: "card login stack" },
    h("h1", {}, "Log in"),
    why && h("p", { class: "dim" }, why),
    h("p", {}, "Run this on the node's machine, as its user, and open the link that it prints:"),
    h("code", {}, "troupemq console"),
  );
}

export function hasTokenInAddress() {
  return location.hash.startsWith(TOKEN);
}

/**
 * Removes the token from the page's address, and exchanges it for a login.
 * @returns {Promise<Session>}
 */
export async function logInWithToken() {
  const body = { username: "(node token)", password: location.hash.slice(TOKEN.length) };
  history.replaceState(null, "", location.pathname);
  return (await api.send("POST", "auth/login", { body })).session;
}

/** Begins single sign-on if the page's address asks for it, and returns whether it does. */
export function beginRequestedLogin() {
  if (location.search !== BEGIN) return false;
  location.replace(beginUrl());
  return true;
}

/**
 * A login must begin under the host name at which it ends, because a cookie holds the attempt.
 * @param {URL} consoleUrl
 */
function singleSignOnUrl(consoleUrl) {
  const sharesCookies =
    consoleUrl.hostname === location.hostname && consoleUrl.protocol === location.protocol;
  return sharesCookies ? beginUrl() : `${consoleUrl}${BEGIN}${location.hash}`;
}

function beginUrl() {
  return api.url("auth/oidc/login", { return: `/console/${location.hash}` }).href;
}
