// Starts the console: login, navigation, the theme and the cluster's state in the header.

import * as api from "./api.js";
import { byId, h, patch } from "./dom.js";
import * as format from "./format.js";
import { healthTone } from "./health.js";
import { beginRequestedLogin, hasTokenInAddress, logInWithToken, loginPage } from "./login.js";
import { menu } from "./menu.js";
import { LATE_MS, badge, heading, href, messageOf, notice } from "./widgets.js";

/** @import { Child } from "./dom.js" */
/** @import { Overview, Session } from "./model.js" */
/** @import { Context } from "./widgets.js" */

/** @type {Record<string, {load: () => Promise<{default: (context: Context) => Child}>, under?: string}>} */
const PAGES = {
  overview: { load: () => import("./pages/overview.js") },
  nodes: { load: () => import("./pages/nodes.js") },
  node: { load: () => import("./pages/node.js"), under: "nodes" },
  search: { load: () => import("./pages/search.js") },
  findings: { load: () => import("./pages/findings.js") },
  abandoned: { load: () => import("./pages/abandoned.js") },
  busiest: { load: () => import("./pages/busiest.js") },
  failovers: { load: () => import("./pages/failovers.js") },
  diagnostics: { load: () => import("./pages/diagnostics.js") },
  audit: { load: () => import("./pages/audit.js") },
  clients: { load: () => import("./pages/clients.js") },
  client: { load: () => import("./pages/client.js"), under: "clients" },
  subscriptions: { load: () => import("./pages/subscriptions.js") },
  bans: { load: () => import("./pages/bans.js") },
  traces: { load: () => import("./pages/traces.js") },
  users: { load: () => import("./pages/users.js") },
  roles: { load: () => import("./pages/roles.js") },
  certificates: { load: () => import("./pages/certificates.js") },
  undelivered: { load: () => import("./pages/undelivered.js") },
  retained: { load: () => import("./pages/retained.js") },
  shared: { load: () => import("./pages/shared.js") },
  publish: { load: () => import("./pages/publish.js") },
  connectors: { load: () => import("./pages/connectors.js") },
  channels: { load: () => import("./pages/channels.js") },
  backups: { load: () => import("./pages/backups.js") },
};
const THEMES = ["auto", "light", "dark"];
const HEALTH_EVERY_MS = 2000;

const main = byId("main");
/** @type {Session | null} */
let session = null;
let visit = new AbortController();

/** Ends the current page's timers, streams and dialogs. */
function leave() {
  visit.abort();
  visit = new AbortController();
  return visit.signal;
}

/** @param {Child} content */
function show(content) {
  main.replaceChildren(h("div", { class: "stack" }, content));
  document.title = `${main.querySelector("h1")?.textContent ?? "Console"} – TroupeMQ`;
}

async function navigate() {
  if (!session) return;
  const signal = leave();
  const [, name = "", search = ""] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  const id = name || "overview";
  const page = Object.hasOwn(PAGES, id) ? PAGES[id] : undefined;
  patch(byId("navigation"), menu(page?.under ?? id));
  byId("menu").ariaExpanded = "false";
  if (!page) return show(heading("No such page", "Choose a page from the menu."));
  try {
    const { default: render } = await page.load();
    if (!signal.aborted)
      show(
        render({
          query: new URLSearchParams(search),
          signal,
          operator: session?.role === "operator",
        }),
      );
  } catch (error) {
    if (!signal.aborted) showProblem(error);
  }
}

/** @param {unknown} error */
function showProblem(error) {
  const reload = h("button", { onclick: () => location.reload() }, "Reload");
  show([
    heading("The page cannot be shown", null),
    notice("bad", h("span", {}, messageOf(error)), reload),
  ]);
}

/** @param {Session | null} next */
function setSession(next) {
  session = next;
  document.body.classList.toggle("entered", next !== null);
  const logOut = () => api.send("POST", "auth/logout").then(() => showLogin(), showProblem);
  patch(
    byId("account"),
    next &&
      h("span", {}, next.anonymous ? "No login" : next.name, ` (${next.role}) on ${next.node}`),
    next && !next.anonymous && h("button", { onclick: logOut }, "Log out"),
  );
  patch(byId("health"));
  showHealth();
  return navigate();
}

/** @param {string} [why] */
async function showLogin(why) {
  const signal = leave();
  setSession(null);
  main.replaceChildren();
  const enter = async (/** @type {Session} */ next) => {
    await setSession(next);
    main.querySelector("h1")?.focus();
  };
  const page = await loginPage(enter, why);
  if (signal.aborted) return;
  show(page);
  /** @type {HTMLElement | null} */ (main.querySelector("a, input"))?.focus();
}

function openLink() {
  return logInWithToken().then(setSession, (error) =>
    showLogin(error.status === 401 ? "The link is not valid for this node." : messageOf(error)),
  );
}

let isAskingHealth = false;

async function showHealth() {
  if (!session || document.hidden || isAskingHealth) return;
  isAskingHealth = true;
  let state;
  let open = 0;
  const late = setTimeout(
    () => patch(byId("health"), session && badge("bad", "No answer")),
    LATE_MS,
  );
  try {
    /** @type {Overview} */
    const {
      health,
      nodes,
      groups,
      warnings,
      attention = [],
    } = await api.get("management/overview");
    open = warnings.length + attention.length;
    const up = nodes.filter((node) => node.state === "UP").length;
    const outage =
      nodes.length === 0
        ? "Starting"
        : groups.some((group) => group.margin < 0)
          ? "No majority"
          : groups.some((group) => !group.leader)
            ? "Electing a leader"
            : "No node accepts clients";
    state = badge(
      healthTone(health),
      health === "DOWN" ? outage : `${up} of ${format.count(nodes.length, "node")} up`,
    );
  } catch {
    state = badge("bad", "No answer");
  }
  clearTimeout(late);
  isAskingHealth = false;
  patch(
    byId("health"),
    session && [
      h("a", { href: href("nodes") }, state),
      open > 0 && h("a", { href: href("overview") }, badge("warn", format.count(open, "warning"))),
    ],
  );
}

/** @param {string} theme */
function setTheme(theme) {
  document.documentElement.dataset.theme = theme;
  byId("theme").textContent = `Theme: ${theme}`;
  byId("theme").onclick = () => {
    const next = THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length];
    setTheme(next);
    localStorage.setItem("theme", next);
  };
}

function storedTheme() {
  try {
    return THEMES.find((theme) => theme === localStorage.getItem("theme"));
  } catch {
    return undefined; // The browser blocks storage.
  }
}

setTheme(storedTheme() ?? "auto");
byId("menu").onclick = () =>
  (byId("menu").ariaExpanded = String(byId("menu").ariaExpanded !== "true"));
byId("search").onsubmit = (event) => {
  event.preventDefault();
  const search = /** @type {HTMLFormElement} */ (event.currentTarget);
  location.hash = href("search", { text: String(new FormData(search).get("text")).trim() });
  search.reset();
};
byId("skip").onclick = (event) => {
  event.preventDefault();
  main.focus();
};
addEventListener("hashchange", async () => {
  if (hasTokenInAddress()) return openLink();
  await navigate();
  /** @type {HTMLElement | null} */ (
    main.querySelector("[autofocus]") ?? main.querySelector("h1")
  )?.focus();
});
addEventListener(
  "loginrequired",
  () => session && showLogin("Your login has ended. Log in again to continue."),
);
setInterval(showHealth, HEALTH_EVERY_MS);
if (hasTokenInAddress()) openLink();
else if (!beginRequestedLogin())
  api
    .get("auth/session")
    .then(setSession, (error) => (error.status === 401 ? showLogin() : showProblem(error)));
