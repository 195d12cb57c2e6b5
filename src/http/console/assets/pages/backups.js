// Creates, uploads, downloads and restores backups.

import * as api from "../api.js";
import { action } from "../confirm.js";
import { h } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";
import {
  badge,
  card,
  code,
  dim,
  download,
  field,
  heading,
  href,
  live,
  missing,
  notice,
  size,
  time,
} from "../widgets.js";

/** @import { Backup, Contents, LeftOut, List, Schedule } from "../model.js" */

/** @param {import("../widgets.js").Context} context */
export default function backups(context) {
  /** @returns {unknown} */
  const then = () => region.refresh();
  const create = action(context, {
    label: "Create backup",
    title: "Create a backup",
    harmless: true,
    body: () =>
      h(
        "p",
        {},
        "The cluster keeps running. The file stays on one node, so download it to keep it safe.",
      ),
    run: async () => `Started backup ${(await api.send("POST", "management/backups")).backup.id}.`,
    then,
  });
  const upload = action(context, {
    label: "Upload",
    title: "Upload a backup",
    harmless: true,
    body: () => [
      h("p", {}, "The file is checked and listed. Nothing is restored yet."),
      field("Backup file", "file", { type: "file", required: true }),
    ],
    run: async (_, { data }) =>
      `Uploaded as ${(await api.send("POST", "management/files/backups", { body: /** @type {File} */ (data.get("file")) })).backup.id}.`,
    then,
  });
  const actions = (/** @type {Backup} */ { id, state }) => {
    if (state.endsWith("IN_PROGRESS")) return null;
    const path = api.path`management/backups/${id}`;
    const restore = action(context, {
      label: "Restore",
      title: `Restore ${id}?`,
      body: () => [
        h(
          "p",
          {},
          "Its contents are merged into the running cluster. Nothing is removed. The Wills of clients that were connected are published. Clients may get messages again that they received after the backup.",
        ),
        h(
          "p",
          {},
          "Users, roles, revoked certificates and bans are restored only from the backup of another cluster, or of a release before 0.7.0.",
        ),
        field("Restore them in any case, so that deleted users can log in again", "withAccess", {
          type: "checkbox",
        }),
        field("Leave them out in any case", "withoutAccess", { type: "checkbox" }),
      ],
      run: (_, { data }) => {
        const asked = data.has("withAccess") ? "true" : null;
        const access = data.has("withoutAccess") ? "false" : asked;
        return api.send("POST", path, { query: { access } }).then(() => `Restoring ${id}.`);
      },
      then,
    });
    const remove = action(context, {
      label: "Delete",
      title: `Delete ${id}?`,
      body: () => h("p", {}, "The backup file is deleted. This cannot be undone."),
      run: () => api.send("DELETE", path).then(() => `Deleted ${id}.`),
      then,
    });
    return [
      state !== "FAILED" && [download(context, api.path`management/files/backups/${id}`), restore],
      remove,
    ];
  };
  const region = live(
    context,
    () => api.get("management/backups"),
    (/** @type {List<Backup> & {schedule?: Schedule}} */ { items, missingNodes, schedule }) => [
      missing(missingNodes),
      scheduleNotice(schedule),
      card(
        "Files",
        table(
          items,
          (backup) => backup.id,
          [
            ["Id", (backup) => code(backup.id)],
            ["State", state],
            ["Created", (backup) => time(backup.createdAt)],
            ["Node", (backup) => backup.node],
            ["Size", (backup) => (backup.bytes == null ? dim("–") : size(backup.bytes)), "number"],
            ["Contents", describe, "wide"],
            context.operator && ["Actions", actions, "actions"],
          ],
          missingNodes?.length
            ? "The nodes that answered have no backups."
            : "There are no backups. An operator can create one here, or with troupemq backup create.",
        ),
      ),
    ],
  );
  return [
    heading(
      "Backups",
      "Sessions, subscriptions, queues, retained messages, wills, channels, users and bans.",
      upload,
      create,
    ),
    region.element,
  ];
}

/** @param {Schedule | undefined} schedule */
function scheduleNotice(schedule) {
  if (!schedule)
    return notice(
      "plain",
      h(
        "span",
        {},
        "No backups are scheduled. To schedule them, add ",
        code("<scheduled-backups/>"),
        " to config.xml.",
      ),
    );
  const { intervalSeconds, keep, nextAt, overdue, lastGoodAt, failReason } = schedule;
  return notice(
    overdue ? "bad" : failReason ? "warn" : "good",
    h(
      "span",
      {},
      overdue && h("b", {}, "Overdue. "),
      failReason && `The last attempt failed: ${format.visible(failReason)}. `,
      `The schedule makes a backup every ${intervalSeconds === 86_400 ? "day" : format.duration(intervalSeconds * 1000)} and keeps ${keep}. `,
      lastGoodAt && ["The last good one is from ", time(lastGoodAt), ". "],
      Date.parse(nextAt) > api.now()
        ? ["The next is at ", time(nextAt), "."]
        : "The next is due now.",
    ),
  );
}

/** @param {Backup} backup */
function state({ state, progress, leftOut }) {
  if (progress)
    return [
      h("progress", { value: progress.percent, max: 100, "aria-label": "Progress" }),
      `${format.words(progress.phase)}, ${progress.percent} %`,
    ];
  if (state === "RESTORE_COMPLETED" && leftOut?.length) return badge("warn", "Restored in part");
  return badge(state.endsWith("FAILED") ? "bad" : "good", format.words(state));
}

/** @param {Backup} backup */
function describe(backup) {
  const { failReason, contents, restored, restoredUsers, skipped, leftOut = [] } = backup;
  const list = (
    /** @type {Contents} */ {
      sessions,
      queuedMessages,
      retainedMessages,
      channels,
      channelMessages,
      accessItems,
    },
  ) =>
    `${format.count(sessions, "session")}, ${format.number(queuedMessages)} queued, ${format.number(retainedMessages)} retained` +
    (channels + channelMessages > 0
      ? `, ${format.count(channels, "channel")}, ${format.count(channelMessages, "channel message")}`
      : "") +
    (accessItems ? `; users, roles, revocations and bans: ${format.number(accessItems)}` : "");
  return [
    contents ? list(contents) : !failReason && dim("–"),
    restored && h("div", {}, dim(`Restored: ${list(restored)}`)),
    skipped && h("div", {}, dim(`Already present or expired: ${list(skipped)}`)),
    restoredUsers && describeUsers(restoredUsers),
    backup.builtInUsersOff &&
      h("div", {}, "They cannot log in, because built-in users are off in config.xml."),
    backup.accessWithheld &&
      h("div", {}, "Users, roles and bans stay as they are, because this cluster made the backup."),
    failReason && h("div", {}, failReason),
    leftOut.map(describeLeftOut),
  ];
}

/** @param {{count: number, names: string[]}} users */
function describeUsers({ count, names }) {
  const links = names.map((name, index) => [
    index > 0 && ", ",
    h("a", { href: href("users", { search: name }) }, code(name)),
  ]);
  return h(
    "div",
    {},
    `Added ${format.count(count, "user")} that the cluster did not have, or had deleted: `,
    links,
    count > names.length && ` and ${format.number(count - names.length)} more`,
  );
}

/** @param {LeftOut} group */
function describeLeftOut({ kind, detail, count, names }) {
  return h(
    "div",
    {},
    `Left out: ${format.words(kind).toLowerCase()} (${format.number(count)}): ${detail}. `,
    names.map((name) => [code(name), " "]),
  );
}
