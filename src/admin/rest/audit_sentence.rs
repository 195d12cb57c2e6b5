//! Turns the requests of the audit log into sentences, for the console and the command line.

use serde_json::{Map, Value};
use url::form_urlencoded;

use super::model::AuditEntry;

/// The request, its verb in the present and the past, and its object. `{0}` is the first `*` of the
/// path, and `**` is the rest of it. `{name}` is a field of the entry's detail or a query
/// parameter, and `{a|b}` the first of the two that is there.
const ACTIONS: &[[&str; 4]] = &[
    ["POST auth/login", "log in", "logged in", ""],
    [
        "GET auth/oidc/callback",
        "log in",
        "logged in",
        "with single sign-on",
    ],
    ["POST auth/logout", "log out", "logged out", ""],
    ["GET management/audit-log", "read", "read", "the audit log"],
    ["POST mqtt/bans", "ban", "banned", "{clientId|address}"],
    [
        "DELETE mqtt/bans",
        "remove",
        "removed",
        "the ban of {clientId|address}",
    ],
    [
        "DELETE mqtt/clients/*",
        "delete",
        "deleted",
        "the session of {0}",
    ],
    [
        "DELETE mqtt/clients/*/connection",
        "disconnect",
        "disconnected",
        "{0}",
    ],
    [
        "DELETE mqtt/clients/*/queue",
        "purge",
        "purged",
        "the queue of {0}",
    ],
    [
        "POST mqtt/clients/*/subscriptions",
        "add",
        "added",
        "a subscription to {0}",
    ],
    [
        "DELETE mqtt/clients/*/subscriptions",
        "unsubscribe",
        "unsubscribed",
        "{0} from {topicFilter}",
    ],
    [
        "DELETE mqtt/abandoned-sessions",
        "request",
        "requested",
        "a clean-up of abandoned sessions",
    ],
    [
        "DELETE mqtt/shared-subscriptions/*/queue",
        "purge",
        "purged",
        "the queue of {0}",
    ],
    ["POST mqtt/publish", "publish", "published", "a message"],
    [
        "DELETE mqtt/retained",
        "delete",
        "deleted",
        "the retained messages of {filter}",
    ],
    [
        "DELETE mqtt/retained/**",
        "delete",
        "deleted",
        "the retained message of {0}",
    ],
    ["PUT access/users/*", "save", "saved", "the user {0}"],
    ["DELETE access/users/*", "delete", "deleted", "the user {0}"],
    ["PUT access/roles/*", "save", "saved", "the role {0}"],
    ["DELETE access/roles/*", "delete", "deleted", "the role {0}"],
    [
        "PUT access/revoked-certificates/*",
        "revoke",
        "revoked",
        "the certificate {0}",
    ],
    [
        "DELETE access/revoked-certificates/*",
        "remove",
        "removed",
        "the revocation of the certificate {0}",
    ],
    [
        "POST access/import",
        "submit",
        "submitted",
        "a file of users",
    ],
    [
        "DELETE access/cache",
        "clear",
        "cleared",
        "the authorization cache",
    ],
    [
        "DELETE connectors/*/queue",
        "purge",
        "purged",
        "the queue of the connector {0}",
    ],
    [
        "DELETE connectors/*/dead-letters",
        "purge",
        "purged",
        "the dead letters of the connector {0}",
    ],
    [
        "POST connectors/*/dead-letters/replay",
        "replay",
        "replayed",
        "the dead letters of the connector {0}",
    ],
    [
        "POST kubemq/channels",
        "create",
        "created",
        "the channel {name}",
    ],
    [
        "DELETE kubemq/channels/*/*",
        "delete",
        "deleted",
        "the channel {1}",
    ],
    [
        "DELETE kubemq/channels/*/*/messages",
        "purge",
        "purged",
        "the channel {1}",
    ],
    [
        "POST kubemq/channels/*/*/return",
        "return",
        "returned",
        "the messages of the channel {1}",
    ],
    ["POST cluster/drain", "drain", "drained", "{node}"],
    [
        "POST cluster/undrain",
        "end",
        "ended",
        "the drain of {node}",
    ],
    [
        "POST cluster/rebalance",
        "rebalance",
        "rebalanced",
        "the clients",
    ],
    [
        "POST cluster/leave",
        "make",
        "made",
        "{node} leave the cluster",
    ],
    [
        "POST cluster/forget",
        "remove",
        "removed",
        "{member} from the cluster",
    ],
    [
        "POST cluster/transfer-leadership",
        "transfer",
        "transferred",
        "leadership",
    ],
    [
        "POST cluster/accept-loss",
        "accept",
        "accepted",
        "a loss of data",
    ],
    [
        "PUT management/log-level",
        "set",
        "set",
        "the log level to {level}",
    ],
    [
        "POST management/diagnostic-archives",
        "create",
        "created",
        "a diagnostic archive",
    ],
    [
        "GET management/files/diagnostic-archives/*",
        "download",
        "downloaded",
        "the diagnostic archive {0}",
    ],
    [
        "POST management/trace-recordings",
        "create",
        "created",
        "the trace {name}",
    ],
    [
        "PATCH management/trace-recordings/*",
        "stop",
        "stopped",
        "the trace {0}",
    ],
    [
        "DELETE management/trace-recordings/*",
        "delete",
        "deleted",
        "the trace {0}",
    ],
    [
        "GET management/trace-recordings/*/lines",
        "read",
        "read",
        "the trace {0}",
    ],
    [
        "GET management/files/trace-recordings/*",
        "download",
        "downloaded",
        "the trace {0}",
    ],
    ["POST management/backups", "start", "started", "a backup"],
    [
        "POST management/backups/*",
        "start",
        "started",
        "a restore of the backup {0}",
    ],
    [
        "DELETE management/backups/*",
        "delete",
        "deleted",
        "the backup {0}",
    ],
    [
        "GET management/files/backups/*",
        "download",
        "downloaded",
        "the backup {0}",
    ],
    [
        "POST management/files/backups",
        "upload",
        "uploaded",
        "a backup",
    ],
];

/// What the user did, in parts. Those at odd positions are names that the user chose.
pub(crate) fn of(entry: &AuditEntry) -> Vec<String> {
    if entry.status == Some(401) {
        return vec!["failed to log in".to_owned()];
    }
    let (path, query) = entry.path.split_once('?').unwrap_or((&entry.path, ""));
    let found = ACTIONS
        .iter()
        .find_map(|action| Some((action, wildcards(action[0], &entry.method, path)?)));
    let Some(([_, verb, past, object], segments)) = found else {
        return vec!["sent ".to_owned(), format!("{} {path}", entry.method)];
    };
    let detail = entry.detail.as_deref().unwrap_or_default();
    // The log cuts long details, which then have no fields.
    let fields: Map<String, Value> = serde_json::from_str(detail).unwrap_or_default();
    // A request with a body ignores its query, which therefore must not name the object.
    let query = if detail.is_empty() { query } else { "" };
    let value = |name: &str| {
        if let Ok(index) = name.parse::<usize>() {
            return segments.get(index).map(|segment| decoded(segment));
        }
        let in_query = || {
            form_urlencoded::parse(query.as_bytes())
                .find(|(key, _)| key == name)
                .map(|(_, it)| it.into_owned())
        };
        let in_detail = fields.get(name).and_then(Value::as_str).map(str::to_owned);
        in_detail
            .or_else(in_query)
            .or_else(|| (name == "node").then(|| entry.node.clone()))
    };
    let is_done = entry.status.is_some_and(|status| status < 400);
    let template = if is_done {
        format!("{past} {object}")
    } else {
        format!("tried to {verb} {object}")
    };
    let fill = |(index, part): (usize, &str)| match index % 2 {
        0 => part.to_owned(),
        _ => part
            .split('|')
            .find_map(value)
            .unwrap_or_else(|| "…".to_owned()),
    };
    let mut parts: Vec<String> = template
        .trim_end()
        .split(['{', '}'])
        .enumerate()
        .map(fill)
        .collect();
    let note = if detail.starts_with("{\"") {
        note(&fields)
    } else {
        detail.to_owned()
    };
    if let Some(last) = parts.last_mut().filter(|_| !note.is_empty()) {
        *last = format!("{last} ({note})");
    }
    parts
}

/// The segments of a path that stand for the wildcards of a pattern. `None` if the request does not
/// match.
fn wildcards<'a>(pattern: &str, method: &str, path: &'a str) -> Option<Vec<&'a str>> {
    let pattern = pattern.strip_prefix(method)?.strip_prefix(' ')?;
    let count = if pattern.ends_with("**") {
        pattern.split('/').count()
    } else {
        usize::MAX
    };
    let mut segments = path.strip_prefix("/api/v1/")?.splitn(count, '/');
    let mut found = Vec::new();
    for wanted in pattern.split('/') {
        let segment = segments.next().filter(|segment| !segment.is_empty())?;
        if wanted.starts_with('*') {
            found.push(segment);
        } else if wanted != segment {
            return None;
        }
    }
    segments.next().is_none().then_some(found)
}

/// Only `%` escapes apply to a path.
fn decoded(segment: &str) -> String {
    let escaped = segment
        .replace('+', "%2B")
        .replace('=', "%3D")
        .replace('&', "%26");
    form_urlencoded::parse(escaped.as_bytes())
        .map(|(text, _)| text)
        .collect()
}

fn note(fields: &Map<String, Value>) -> String {
    let flag = |name: &str| fields.get(name).and_then(Value::as_bool);
    let notes = [
        (flag("setsPassword") == Some(true)).then_some("new password"),
        fields
            .contains_key("attributes")
            .then_some("new attributes"),
        (flag("enabled") == Some(false)).then_some("disabled"),
        fields.get("changes").and_then(Value::as_str),
        fields.get("reason").and_then(Value::as_str),
    ];
    notes.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use utoipa::OpenApi;

    use super::*;
    use crate::rest::model::Timestamp;
    use crate::rest::routes;

    fn sentence(request: &str, status: u16, detail: Option<&str>) -> String {
        let (method, path) = request.split_once(' ').unwrap();
        let entry = AuditEntry {
            time: Timestamp(0),
            node: "n1".to_owned(),
            user: "ann".to_owned(),
            address: None,
            method: method.to_uppercase(),
            path: path.to_owned(),
            status: Some(status),
            detail: detail.map(str::to_owned),
            sub: None,
        };
        of(&entry).join("`")
    }

    #[test]
    fn a_sentence_names_the_object_and_the_outcome() {
        for (request, status, detail, expected) in [
            (
                "DELETE /api/v1/mqtt/clients/a%2F+%7B/connection",
                204,
                None,
                "disconnected `a/+{`",
            ),
            (
                "DELETE /api/v1/mqtt/retained/a/b",
                403,
                None,
                "tried to delete the retained message of `a/b`",
            ),
            (
                "DELETE /api/v1/mqtt/bans?address=192.0.2.7",
                204,
                None,
                "removed the ban of `192.0.2.7`",
            ),
            (
                "POST /api/v1/mqtt/bans?clientId=x",
                201,
                Some(r#"{"address":"::1","reason":"test"}"#),
                "banned `::1` (test)",
            ),
            (
                "POST /api/v1/mqtt/bans",
                201,
                Some(r#"{"clientId":"cu"#),
                "banned `…`",
            ),
            ("POST /api/v1/cluster/drain", 200, None, "drained `n1`"),
            ("POST /api/v1/mqtt/publish", 401, None, "failed to log in"),
            ("PUT /api/v1/other?a", 404, None, "sent `PUT /api/v1/other"),
        ] {
            assert_eq!(sentence(request, status, detail), expected);
        }
    }

    #[test]
    fn every_route_that_changes_something_has_a_sentence() {
        let mut document = crate::backup::routes::Document::openapi();
        for module in routes::modules()
            .into_iter()
            .chain([routes::channels::handlers()])
        {
            document.merge(module.openapi.as_ref().clone());
        }
        let document = serde_json::to_value(document).unwrap();
        let mut lacking = Vec::new();
        for (path, item) in document["paths"].as_object().unwrap() {
            let changes = item
                .as_object()
                .unwrap()
                .keys()
                .filter(|method| *method != "get");
            lacking.extend(
                changes
                    .map(|method| format!("{method} {path}"))
                    .filter(|it| sentence(it, 200, None).starts_with("sent ")),
            );
        }
        assert_eq!(lacking, ["post /api/v1/access/check"]);
    }
}
