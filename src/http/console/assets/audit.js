// Turns the requests of the audit log into sentences.

/** @import { AuditEntry } from "./model.js" */

/**
 * `{0}` is the first `*` of the path. `{name}` is a field of the entry's detail or a query parameter, and `{a|b}` the first
 * of the two that is there.
 * @type {[request: string, verb: string, past: string, object?: string][]}
 */
const ACTIONS = [
  ["POST auth/login", "log in", "logged in"],
  ["POST auth/logout", "log out", "logged out"],
  ["GET management/audit-log", "read", "read", "the audit log"],
  ["POST mqtt/bans", "ban", "banned", "{clientId|address}"],
  ["DELETE mqtt/bans", "remove", "removed", "the ban of {clientId|address}"],
  ["DELETE mqtt/clients/*", "delete", "deleted", "the session of {0}"],
  ["DELETE mqtt/clients/*/connection", "disconnect", "disconnected", "{0}"],
  ["DELETE mqtt/clients/*/queue", "purge", "purged", "the queue of {0}"],
  ["POST mqtt/clients/*/subscriptions", "add", "added", "a subscription to {0}"],
  ["DELETE mqtt/clients/*/subscriptions", "unsubscribe", "unsubscribed", "{0} from {topicFilter}"],
  ["DELETE mqtt/abandoned-sessions", "request", "requested", "a clean-up of abandoned sessions"],
  ["DELETE mqtt/shared-subscriptions/*/queue", "purge", "purged", "the queue of {0}"],
  ["POST mqtt/publish", "publish", "published", "a message"],
  ["DELETE mqtt/retained", "delete", "deleted", "the retained messages of {filter}"],
  ["DELETE mqtt/retained/**", "delete", "deleted", "the retained message of {0}"],
  ["PUT access/users/*", "save", "saved", "the user {0}"],
  ["DELETE access/users/*", "delete", "deleted", "the user {0}"],
  ["PUT access/roles/*", "save", "saved", "the role {0}"],
  ["DELETE access/roles/*", "delete", "deleted", "the role {0}"],
  ["PUT access/revoked-certificates/*", "revoke", "revoked", "the certificate {0}"],
  ["DELETE access/revoked-certificates/*", "remove", "removed", "the revocation of the certificate {0}"],
  ["POST access/import", "submit", "submitted", "a file of users"],
  ["DELETE connectors/*/queue", "purge", "purged", "the queue of the connector {0}"],
  ["POST connectors/*/dead-letters/replay", "replay", "replayed", "the dead letters of the connector {0}"],
  ["POST kubemq/channels", "create", "created", "the channel {name}"],
  ["DELETE kubemq/channels/*/*", "delete", "deleted", "the channel {1}"],
  ["DELETE kubemq/channels/*/*/messages", "purge", "purged", "the channel {1}"],
  ["POST kubemq/channels/*/*/return", "return", "returned", "the messages of the channel {1}"],
  ["POST cluster/drain", "drain", "drained", "{node}"],
  ["POST cluster/undrain", "end", "ended", "the drain of {node}"],
  ["POST cluster/rebalance", "rebalance", "rebalanced", "the clients"],
  ["POST cluster/leave", "make", "made", "{node} leave the cluster"],
  ["POST cluster/forget", "remove", "removed", "{member} from the cluster"],
  ["POST cluster/transfer-leadership", "transfer", "transferred", "leadership"],
  ["POST cluster/accept-loss", "accept", "accepted", "a loss of data"],
  ["PUT management/log-level", "set", "set", "the log level to {level}"],
  ["POST management/diagnostic-archives", "create", "created", "a diagnostic archive"],
  ["GET management/files/diagnostic-archives/*", "download", "downloaded", "the diagnostic archive {0}"],
  ["POST management/trace-recordings", "create", "created", "the trace {name}"],
  ["PATCH management/trace-recordings/*", "stop", "stopped", "the trace {0}"],
  ["DELETE management/trace-recordings/*", "delete", "deleted", "the trace {0}"],
  ["GET management/trace-recordings/*/lines", "read", "read", "the trace {0}"],
  ["GET management/files/trace-recordings/*", "download", "downloaded", "the trace {0}"],
  ["POST management/backups", "start", "started", "a backup"],
  ["POST management/backups/*", "start", "started", "a restore of the backup {0}"],
  ["DELETE management/backups/*", "delete", "deleted", "the backup {0}"],
  ["GET management/files/backups/*", "download", "downloaded", "the backup {0}"],
  ["POST management/files/backups", "upload", "uploaded", "a backup"],
];
const PATTERNS = ACTIONS.map(([request]) => new RegExp(`^${request.replace(" ", " /api/v1/").replace("**", "(.+)").replaceAll("*", "([^/]+)")}$`));

/**
 * What the user did, in parts. Those at odd positions are names that the user chose.
 * @param {AuditEntry} entry
 * @returns {string[]}
 */
export function describe({ method, path, status, detail, node }) {
  if (status === 401) return ["failed to log in"];
  const [resource] = path.split("?");
  const request = `${method} ${resource}`;
  const isDone = status !== null && status < 400;
  const index = PATTERNS.findIndex((pattern) => pattern.test(request));
  if (index < 0) return ["sent ", request];
  const [, verb, past, object = ""] = ACTIONS[index];
  const fields = fieldsOf(detail);
  // A request with a body ignores its query, which therefore must not name the object.
  const query = detail ? {} : Object.fromEntries(new URLSearchParams(path.slice(resource.length)));
  /** @type {Record<string, unknown>} */
  const values = { node, ...query, ...fields, ...PATTERNS[index].exec(request)?.slice(1).map(decoded) };
  const value = (/** @type {string} */ names) => String(names.split("|").map((name) => values[name]).find((found) => found != null) ?? "…");
  const parts = `${isDone ? past : `tried to ${verb}`} ${object}`.trim().split(/[{}]/).map((part, n) => (n % 2 === 1 ? value(part) : part));
  const note = fields ? [fields.setsPassword && "new password", fields.enabled === false && "disabled", fields.reason].filter(Boolean).join(", ") : !detail?.startsWith('{"') && detail;
  if (note) parts[parts.length - 1] += ` (${note})`;
  return parts;
}

/**
 * Whether an entry is a successful login or logout, or a read of the audit log.
 * @param {AuditEntry} entry
 */
export function isRoutine({ path, status }) {
  return status !== null && status < 400 && /^\/api\/v1\/(auth\/log(in|out)|management\/audit-log)(\?|$)/.test(path);
}

/**
 * @param {string | undefined} detail
 * @returns {Record<string, unknown> | null}
 */
function fieldsOf(detail) {
  try {
    return detail?.startsWith('{"') ? JSON.parse(detail) : null;
  } catch {
    return null; // The log cuts long details.
  }
}

/** @param {string} segment */
function decoded(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}
