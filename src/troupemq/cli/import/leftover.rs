//! Reports the lines that no converter has carried over.

use std::collections::{BTreeMap, BTreeSet};

use super::output::Output;
use super::source::{Line, Source};

const PLUGIN: &str = "plugins cannot run here; move their rules to password and ACL files, JWT or HTTP authentication";
const DYNAMIC_SECURITY: &str = "the Dynamic Security plugin cannot run here; import its users as built-in users, as from-mosquitto.md shows";
const NO_TLS: &str = "it has no effect without certfile and keyfile, so the listener would serve plain text; add them, or remove the line";
const NO_BRIDGE_TLS: &str = "it has no effect without bridge_cafile, so the bridge would connect in plain text; add that, or remove the line";

/// Options that restrict access. Without them, the broker would be more open than Mosquitto.
const PROTECTIONS: &[(&[&str], &str)] = &[
    (
        &[
            "plugin",
            "auth_plugin",
            "global_plugin",
            "plugin_load",
            "plugin_use",
        ],
        PLUGIN,
    ),
    (
        &["mount_point"],
        "it belongs to no listener; move it below a `listener` line",
    ),
    (
        &["bind_interface"],
        "write the interface's address into <bind-address>",
    ),
    (
        &["use_username_as_clientid"],
        "it belongs to no listener; move it below a `listener` line",
    ),
    (
        &["use_subject_as_username"],
        "use use_identity_as_username, which takes the common name",
    ),
    (
        &["use_identity_as_username"],
        "it has no effect without require_certificate and either certfile or `enable_proxy_protocol 2`; add them, or remove the line",
    ),
    (&["require_certificate", "crlfile"], NO_TLS),
    (&["bridge_certfile", "bridge_keyfile"], NO_BRIDGE_TLS),
    (&["bridge_require_ocsp"], "OCSP stapling is not checked"),
    (
        &["websockets_origin"],
        "the Origin header is not checked; check it in a proxy",
    ),
    (
        &["proxy_protocol_v2_require_tls"],
        "let the proxy accept only TLS",
    ),
    (
        &[
            "password_file",
            "acl_file",
            "plugin_opt_password_file",
            "plugin_opt_acl_file",
        ],
        "with per_listener_settings it belongs to no listener; move it below a `listener` line",
    ),
];

/// Options that no client can observe. Each row gets one note, however many lines it matches.
const OF_THE_PROCESS: &[(&[&str], &str)] = &[
    (&["pid_file", "user"], "leave this to the service manager"),
    (
        &["log_*", "connection_messages", "websockets_log_level"],
        "the log goes to standard error (see --log), and connections to event.log",
    ),
    (
        &["persistence_*", "autosave_*"],
        "the node writes each change to its own data folder; choose that with --data",
    ),
];

/// Options and values that ask for what the broker does anyway.
const ALREADY_SO: &[(&str, &str)] = &[
    ("check_retain_source", "false"),
    ("queue_qos0_messages", "false"),
    ("set_tcp_nodelay", "true"),
    ("start_type", "automatic"),
    ("upgrade_outgoing_qos", "false"),
];

/// The reason for other options, by name or, with a trailing `*`, by prefix.
const REASONS: &[(&[&str], &str)] = &[
    (
        &[
            "plugin_opt_*",
            "auth_opt_*",
            "auth_plugin_deny_special_chars",
        ],
        "plugins cannot run here",
    ),
    (
        &["psk_file", "bridge_identity"],
        "TLS with pre-shared keys is not supported",
    ),
    (
        &["cafile", "capath", "ciphers*", "tls_version"],
        "without certfile and keyfile the listener serves plain text, as in Mosquitto",
    ),
    (
        &["dhparamfile"],
        "not needed, because the key exchange uses elliptic curves",
    ),
    (
        &["max_queued_bytes", "max_inflight_bytes", "memory_limit"],
        "set the limits in bytes in <resources>",
    ),
    (
        &["queue_qos0_messages"],
        "QoS 0 messages are not queued for offline clients",
    ),
    (
        &["upgrade_outgoing_qos"],
        "a message is never delivered above its own QoS",
    ),
    (
        &["allow_duplicate_messages"],
        "overlapping subscriptions get a message once, with their highest QoS, unless their Subscription Identifiers differ",
    ),
    (&["auto_id_prefix"], "assigned client IDs start with tmq_"),
    (
        &["check_retain_source"],
        "the publisher of a retained message is not checked again on delivery",
    ),
    (&["set_tcp_nodelay"], "TCP_NODELAY is always on"),
    (&["http_dir"], "WebSocket listeners serve no files"),
    (
        &["include_dir"],
        "Mosquitto ignores it in an included file too",
    ),
    (
        &["start_type", "idle_timeout", "threshold"],
        "the bridge is always connected",
    ),
    (
        &["restart_timeout"],
        "the bridge reconnects with its own back-off",
    ),
    (&["round_robin"], "the bridge tries its addresses in order"),
    (
        &["local_*"],
        "the local end of a bridge is part of the broker and does not log in",
    ),
];

pub(super) fn report(source: Source, output: &mut Output) {
    let blocks = source
        .listeners
        .into_iter()
        .chain(source.bridges)
        .map(|block| block.options);
    let mut notes: BTreeMap<&str, Vec<Line>> = BTreeMap::new();
    for line in [source.global, source.default_listener]
        .into_iter()
        .chain(blocks)
        .flat_map(|options| options.0)
    {
        let value = line.value.split_whitespace().next().unwrap_or_default();
        if ALREADY_SO.contains(&(line.name.as_str(), value)) {
            continue;
        }
        if let Some(reason) = find(OF_THE_PROCESS, &line) {
            notes.entry(reason).or_default().push(line);
            continue;
        }
        let off = matches!(value, "false" | "0");
        match find(PROTECTIONS, &line) {
            Some(_) if off => {}
            Some(PLUGIN) if line.value.contains("dynamic_security") => {
                output.block(&line, DYNAMIC_SECURITY)
            }
            Some(reason) => output.block(&line, reason),
            None => output.skip(
                &line,
                find(REASONS, &line)
                    .unwrap_or("there is no equivalent, or the option is misspelled"),
            ),
        }
    }
    for (reason, lines) in notes {
        note_once(&lines, reason, output);
    }
}

/// Reports the first line, and names the options of the others.
fn note_once(lines: &[Line], reason: &str, output: &mut Output) {
    let Some(first) = lines.first() else { return };
    let mut others: BTreeSet<String> = lines.iter().map(Line::shown_name).collect();
    others.remove(&first.shown_name());
    let mut message = format!("not carried over: {reason}");
    if !others.is_empty() {
        message += &format!("; the same goes for {}", Vec::from_iter(others).join(", "));
    }
    output.note(first, &message);
}

fn find(table: &[(&[&str], &'static str)], line: &Line) -> Option<&'static str> {
    let matches = |name: &&str| {
        name.strip_suffix('*')
            .map_or(line.name == *name, |prefix| line.name.starts_with(prefix))
    };
    table
        .iter()
        .find(|(names, _)| names.iter().any(matches))
        .map(|(_, reason)| *reason)
}
