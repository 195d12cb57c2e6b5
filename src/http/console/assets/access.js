// What the pages of users, roles and certificates and the page of a client share.

import * as api from "./api.js";
import { h } from "./dom.js";
import * as format from "./format.js";
import { card, code, dim, empty } from "./widgets.js";

/** @import { Permission } from "./model.js" */

/**
 * One page of a list below `access/`. Resolves with `null` if built-in users are off.
 * @param {string} path
 * @param {api.Query} query
 */
export function loadAccess(path, query) {
  return api
    .page(`access/${path}`, query)
    .catch((error) => (error.status === 409 ? null : Promise.reject(error)));
}

export function accessIsOff() {
  return card(
    "Built-in users are off",
    empty(
      "Add ",
      h("code", {}, "<built-in/>"),
      " to ",
      h("code", {}, "<security><authentication>"),
      " in config.xml, and restart the nodes. If you have no such file, ",
      h("code", {}, "troupemq init"),
      " writes one. With the container image's file, start the nodes without ",
      h("code", {}, "HIVEMQ_ALLOW_ALL_CLIENTS"),
      ".",
    ),
  );
}

/** @param {Permission} permission */
export function activityOf({ activity }) {
  return activity === "ALL" ? "Publish and subscribe" : format.words(activity);
}

/** @param {Permission} permission */
export function conditionsOf({ qos, retain, sharedSubscription, sharedGroup }) {
  const levels = qos.split("_").map((word) => ["ZERO", "ONE", "TWO"].indexOf(word));
  const words = [retain, sharedSubscription]
    .filter((word) => word !== "ALL")
    .map((word) => format.words(word).toLowerCase());
  return [
    qos !== "ALL" && `QoS ${levels.join(" or ")}`,
    ...words,
    sharedGroup !== "#" && `share name ${format.visible(sharedGroup)}`,
  ]
    .filter(Boolean)
    .join(", ");
}

/** @param {Permission} permission */
export function permissionLine(permission) {
  return h(
    "div",
    {},
    code(permission.topic),
    dim(" ", [activityOf(permission), conditionsOf(permission)].filter(Boolean).join(", ")),
  );
}
