//! Names what clients see differently although an option is carried over, or because of a default.

use std::path::Path;

use super::limits::{IN_FLIGHT_DEFAULT, RECEIVE_MAXIMUM};
use super::output::Output;
use super::plugins::KINDS;
use super::proxy;
use super::source::{Line, Source};
use crate::config::{Diagnostic, Level, text};

/// The values of an option that have a difference.
#[derive(Clone, Copy)]
enum When {
    /// No line sets the option.
    Absent,
    Set,
    /// The value is in this inclusive range. `false` is 0, and `true` is 1.
    Between(i64, i64),
    /// The value is this word.
    Is(&'static str),
    /// The value names an ACL file in which a pattern starts with `%c` or `%u`.
    PatternStartsWithName,
}

use When::{Absent, Between, Is, PatternStartsWithName, Set};

const POSITIVE: When = Between(1, i64::MAX);
const ZERO: When = Between(0, 0);
const REFUSED_WILL: &str =
    "an MQTT 3 client whose will is not allowed gets return code 5 before the connection closes";
const REFUSED_CONNECTION: &str = "a client above the limit gets a CONNACK with Quota exceeded (0x97), or return code 5, before the connection closes";
const STORED_STATE: &str =
    "the sessions and retained messages that Mosquitto has stored are not imported";

const OF_OPTIONS: &[(&str, &[When], &str)] = &[
    (
        "acl_file",
        &[Set],
        "a shared subscription is refused unless one rule allows its whole filter and no deny rule covers it; \
         Mosquitto grants it and delivers the allowed topics",
    ),
    (
        "acl_file",
        &[Set],
        "a shared subscription's message goes to a member that may read it; Mosquitto discards it if the next member may not",
    ),
    (
        "acl_file",
        &[Set],
        "a message that is refused on delivery counts as dropped",
    ),
    (
        "acl_file",
        &[PatternStartsWithName],
        "a pattern that starts with %c or %u does not apply to a name with a leading $",
    ),
    (
        "acl_file",
        &[Set],
        "the publisher of a retained message is not checked again on delivery, unlike with check_retain_source",
    ),
    (
        "allow_duplicate_messages",
        &[Absent],
        "overlapping subscriptions get a message once, with their highest QoS, unless their Subscription Identifiers differ; \
         Mosquitto sends MQTT 5 clients a copy for each, and MQTT 3 clients the QoS of the first match",
    ),
    (
        "allow_zero_length_clientid",
        &[ZERO],
        "an MQTT 5 client without an ID is refused with Client Identifier not valid (0x85) instead of Unspecified error (0x80)",
    ),
    (
        "auto_id_prefix",
        &[Absent],
        "assigned client IDs start with tmq_ instead of auto-",
    ),
    (
        "certfile",
        &[Set],
        "clients need TLS 1.3, or TLS 1.2 with ECDHE and AES-GCM or ChaCha20-Poly1305, \
         and max_fragment_length is not negotiated; for older and small devices, see docs/tls.md",
    ),
    (
        "enable_proxy_protocol",
        &[Set],
        "a connection without a PROXY header is served too; to take a header only from your proxy, \
         add it to the listener's <trusted-proxies> (docs/load-balancers.md)",
    ),
    ("global_max_connections", &[POSITIVE], REFUSED_CONNECTION),
    ("max_connections", &[POSITIVE], REFUSED_CONNECTION),
    (
        "max_inflight_bytes",
        &[Absent],
        "unacknowledged messages also have limits in bytes; see docs/limits.md",
    ),
    (
        "max_inflight_messages",
        &[Absent],
        "a subscriber that announces no Receive Maximum gets up to 50 unacknowledged messages instead of 20",
    ),
    (
        "max_inflight_messages",
        &[POSITIVE],
        "the limit also applies to MQTT 5 subscribers that announce a larger Receive Maximum",
    ),
    (
        "max_inflight_messages",
        &[Absent, Between(1, RECEIVE_MAXIMUM - 1)],
        "CONNACK announces a Receive Maximum of 1,024, and a publisher that exceeds it is disconnected",
    ),
    (
        "max_inflight_messages",
        &[ZERO, Between(IN_FLIGHT_DEFAULT + 1, i64::MAX)],
        "the window is added to the queue limit, so an offline session keeps that many more messages",
    ),
    (
        "max_inflight_messages",
        &[ZERO, Between(32_768, i64::MAX)],
        "a window has at most 32,767 messages",
    ),
    (
        "max_keepalive",
        &[POSITIVE],
        "an MQTT 3 client with a larger Keep Alive or with 0 is refused, as in Mosquitto 2.0.12 and later",
    ),
    (
        "max_packet_size",
        &[POSITIVE],
        "the limit includes the length field, so the largest packet is 1 to 4 bytes smaller",
    ),
    ("max_qos", &[Between(0, 1)], REFUSED_WILL),
    ("maximum_qos", &[Between(0, 1)], REFUSED_WILL),
    (
        "max_queued_bytes",
        &[Absent],
        "queues also have limits in bytes; see <resources>",
    ),
    (
        "max_queued_messages",
        &[Absent, POSITIVE],
        "unacknowledged messages count towards the limit, so a connected subscriber's queue can be full earlier",
    ),
    (
        "max_queued_messages",
        &[Absent, POSITIVE],
        "a persistent session's queue can exceed the limit for a grace period of 300 s; \
         to prevent that, set <grace-period> to 0",
    ),
    (
        "memory_limit",
        &[Absent],
        "a node refuses or drops messages at its limits for memory and disk; see docs/limits.md",
    ),
    (
        "password_file",
        &[Set],
        "a user cannot take the session of another user, unless <session-ownership> is turned off",
    ),
    (
        "password_file",
        &[Set],
        "a reload disconnects a client whose hash changed, also if its password is the same; Mosquitto keeps it connected",
    ),
    ("persistence", &[POSITIVE], STORED_STATE),
    (
        "persistent_client_expiration",
        &[Set],
        "an MQTT 5 client that asks for a longer session gets this limit in CONNACK",
    ),
    (
        "protocol",
        &[Is("websockets")],
        "if clients need no password, web pages of other sites are refused; add them to the listener's <allowed-origins>",
    ),
    (
        "protocol",
        &[Is("websockets")],
        "a packet above 64 KiB is sent as several WebSocket messages",
    ),
    (
        "require_certificate",
        &[POSITIVE],
        "a client certificate with an RSA key below 2,048 bits or a SHA-1 signature is refused",
    ),
    (
        "require_certificate",
        &[POSITIVE],
        "a revocation list in cafile is used, also without crlfile",
    ),
    ("retain_available", &[ZERO], REFUSED_WILL),
    ("retained_persistence", &[POSITIVE], STORED_STATE),
    (
        "sys_interval",
        &[Absent, POSITIVE],
        "$SYS topics have QoS 0, and some are not published; see docs/sys-topics.md",
    ),
];

/// Differences that no option of Mosquitto changes.
const OF_ALL: &[&str] = &[
    "a client that publishes to a topic with a leading $ is disconnected, unless a bridge names it",
    "an offline member of a shared subscription gets no share of its messages",
    "a shared subscription keeps queueing for the grace period after its last member has disconnected",
    "a connection's will is also published when a new connection resumes its session",
    "a client whose will has a topic with a leading $ is refused, except for a bridge's state",
    "the Keep Alive timeout is exactly 1.5 times the interval, which can be a few seconds earlier",
    "an MQTT 5 client gets DISCONNECT with a reason code at shutdown, and when a reload ends its connection",
    "a protocol error can get another response; see the reason codes in docs/troubleshooting.md",
];

/// Options for which Mosquitto opens port 1883 on all interfaces, if they precede the first
/// `listener` line.
const OPEN_DEFAULT_LISTENER: &[&str] = &[
    "cafile",
    "capath",
    "certfile",
    "ciphers",
    "ciphers_tls1.3",
    "keyfile",
    "max_connections",
    "max_qos",
    "maximum_qos",
    "password_file",
    "protocol",
    "socket_domain",
];

/// Must run before the converters take the lines.
pub(super) fn report(file: &Path, source: &Source, output: &mut Output) {
    let of_file =
        |message: &str| Diagnostic::new(Level::Info, file.display().to_string(), 0, message);
    let listeners = source.listeners.iter().map(|block| &block.options);
    let scopes: Vec<_> = [&source.global, &source.default_listener]
        .into_iter()
        .chain(listeners)
        .collect();
    for (option, cases, text) in OF_OPTIONS {
        // Where a proxy verifies the certificates, `proxy` reports these two options.
        let concerns_proxy = matches!(*option, "enable_proxy_protocol" | "require_certificate");
        let mut lines: Vec<&Line> = scopes
            .iter()
            .filter(|scope| !(concerns_proxy && proxy::verifies_certificates(scope)))
            .filter_map(|scope| scope.0.iter().rfind(|line| sets(line, option)))
            .collect();
        // Each listener that uses a plugin has a copy of its line.
        lines.dedup_by_key(|line| line.diagnostic(Level::Info, text).to_string());
        if lines.is_empty() && cases.iter().any(|case| matches!(case, Absent)) {
            output.report(of_file(&format!("{option} (default): {text}")));
        }
        for line in lines
            .into_iter()
            .filter(|line| cases.iter().any(|case| case.includes(line)))
        {
            output.note(line, text);
        }
    }
    for text in OF_ALL {
        output.report(of_file(&format!("unlike in Mosquitto, {text}")));
    }
    report_default_listener(&source.default_listener.0, output);
}

/// Whether the line sets the option, or the file of the plugin that replaces the option.
fn sets(line: &Line, option: &str) -> bool {
    line.name == option
        || (KINDS.contains(&option) && line.name.strip_prefix("plugin_opt_") == Some(option))
}

fn report_default_listener(lines: &[Line], output: &mut Output) {
    if lines
        .iter()
        .any(|line| matches!(line.name.as_str(), "port" | "bind_address"))
    {
        return;
    }
    let has_default_value = |line: &Line| {
        let value = line.value.split_whitespace().next().unwrap_or_default();
        matches!(
            (line.name.as_str(), value),
            ("max_connections", "-1") | ("max_qos" | "maximum_qos", "2") | ("protocol", "mqtt")
        )
    };
    if let Some(line) = lines.iter().find(|line| {
        OPEN_DEFAULT_LISTENER.contains(&line.name.as_str()) && !has_default_value(line)
    }) {
        let message = "Mosquitto opens port 1883 on all interfaces for this line, and the node does not; \
                       to open it, put `listener 1883` above the line";
        output.report(line.diagnostic(Level::Warning, message));
    }
}

impl When {
    fn includes(self, line: &Line) -> bool {
        let word = line.value.split_whitespace().next().unwrap_or_default();
        let value = match word {
            "false" => Some(0),
            "true" => Some(1),
            _ => word.parse::<i64>().ok(),
        };
        match self {
            Self::Absent => false,
            Self::Set => true,
            Self::Between(min, max) => value.is_some_and(|value| (min..=max).contains(&value)),
            Self::Is(expected) => word == expected,
            Self::PatternStartsWithName => has_pattern_that_starts_with_name(line),
        }
    }
}

fn has_pattern_that_starts_with_name(line: &Line) -> bool {
    // A file that cannot be read is reported where the line is carried over.
    let quiet = &mut Output::default();
    let Some(path) = line.path(quiet) else {
        return false;
    };
    let content = quiet.read(line, &path).unwrap_or_default();
    text::decode_lossy(&content).lines().any(|rule| {
        let mut words = rule.split_whitespace();
        words.next() == Some("pattern")
            && words.any(|word| word.starts_with("%c") || word.starts_with("%u"))
    })
}
