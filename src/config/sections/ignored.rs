//! HiveMQ's elements for features that this broker does not have.

use super::NO_EFFECT;
use super::listeners::WITH_TLS;
use crate::Level;
use crate::schema::{Rule, Section, path};

pub(super) fn section() -> Section {
    let rules = [
        Rule::group("anonymous-usage-statistics", "HiveMQ's usage statistics.").notice(
            Level::Info,
            "has no effect: this broker sends no statistics",
        ),
        Rule::flag("anonymous-usage-statistics/enabled", true, ""),
        Rule::group(
            "client-event-history",
            "HiveMQ's client history. Use `$client-events` or `event.log` instead.",
        )
        .notice(
            Level::Info,
            "has no effect: there is no client event history",
        ),
        Rule::flag("client-event-history/enabled", false, ""),
        Rule::number("client-event-history/lifetime", 1..=864_000, "")
            .default(604_800)
            .unit("s"),
        Rule::any("data-hub", "HiveMQ's Data Hub.")
            .notice(Level::Info, "has no effect: there is no Data Hub"),
        Rule::any("internal", "HiveMQ's internal options.").notice(
            Level::Info,
            "has no effect: these options are specific to HiveMQ",
        ),
    ];
    Section::new(
        "",
        "Ignored elements",
        "These are accepted so that HiveMQ files load unchanged.",
    )
    .rules(rules.map(Rule::hivemq))
    .rules(unsupported().map(Rule::hivemq))
    .rules(node_stores().map(Rule::hivemq))
    .examples(EXAMPLE, MISTAKES)
}

fn unsupported() -> impl Iterator<Item = Rule> {
    let warned = |(path, description): (&str, &str)| {
        Rule::any(path, description).notice(Level::Warning, NO_EFFECT)
    };
    let of_tls = [
        (
            "listeners/*/tls/native-ssl",
            "HiveMQ's choice of TLS library.",
        ),
        (
            "listeners/*/tls/concurrent-handshake-limit",
            "Use `connect-overload-protection` instead.",
        ),
        ("listeners/*/tls/ocsp-stapling", "OCSP stapling."),
        (
            "listeners/*/tls/session-timeout",
            "The lifetime of a TLS session.",
        ),
    ];
    let of_control_center = [
        (
            "control-center/default-user-enabled",
            "HiveMQ's default user.",
        ),
        (
            "control-center/default-login-mechanism-enabled",
            "HiveMQ's own login.",
        ),
        (
            "control-center/max-session-idle-time",
            "The lifetime of an idle login.",
        ),
        ("control-center/jwt-signing", "The key for HiveMQ's logins."),
    ];
    let others = [
        ("cluster/log-based", "HiveMQ's log-based clustering."),
        (
            "mqtt-addons/client-lifecycle-topic/reserved-groups",
            "The topics for all clients.",
        ),
        (
            "mqtt-addons/client-lifecycle-topic/groups",
            "Topics for groups of clients.",
        ),
        ("control-plane", "HiveMQ's control plane."),
        ("data-intelligence", "HiveMQ's Data Intelligence."),
    ];
    let of_tls = of_tls.map(|element| warned(element).unless("false").each(WITH_TLS));
    let of_control_center =
        of_control_center.map(|element| warned(element).when("control-center/enabled"));
    of_tls
        .into_iter()
        .chain(of_control_center)
        .chain(others.map(warned))
}

/// HiveMQ has separate stores for the two ends of a connection between nodes.
fn node_stores() -> impl Iterator<Item = Rule> {
    const KEYS: &str = "a node has one key store; use <keystore>";
    const TRUST: &str = "a node has one trust store; use <truststore>";
    let flags = [
        "cluster/transport/tcp/tls/enabled",
        "cluster/transport/udp/tls/enabled",
    ];
    flags.into_iter().flat_map(|flag| {
        [
            ("server-keystore", KEYS),
            ("client-authentication-keystore", KEYS),
            ("server-certificate-truststore", TRUST),
            ("client-certificate-truststore", TRUST),
        ]
        .map(|(name, advice)| {
            Rule::any(&path::join(path::parent(flag), name), "Not supported.")
                .notice(Level::Error, advice)
                .when(flag)
        })
    })
}

const EXAMPLE: &str =
    "<anonymous-usage-statistics><enabled>false</enabled></anonymous-usage-statistics>";

const MISTAKES: &[&str] = &[];
