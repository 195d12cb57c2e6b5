//! Which unknown and misplaced elements are errors.

use super::*;
use crate::diagnostic::Level;

/// Returns the level of the diagnostic about the element at `path`, or about one that contains it.
fn level(path: &str) -> Option<Level> {
    let outcome = check_text(&format!("<hivemq>{}</hivemq>", nest(path, "")));
    let is_unknown = |found: &&Diagnostic| {
        found.message.starts_with("unknown element") || found.message.contains("in this place")
    };
    let mut found = outcome.errors.iter().chain(&outcome.warnings);
    found.find(is_unknown).map(|found| found.level)
}

#[test]
fn an_unknown_element_is_an_error_only_in_a_section_that_controls_access() {
    for path in [
        "security/users-without-prefx",
        "security/authentication/jwt/verify-claims",
        "security/max-queue-size",
        "listeners/tcp-listener/bind-adress",
        "listeners/tls-tcp-listener/tls/client-auth-mode",
        "rest-api/auth/user",
        "cluster/transport/tcp/ssl",
    ] {
        assert_eq!(level(path), Some(Level::Error), "{path}");
    }
    for path in [
        "securty",
        "mqtt/header",
        "cluster/transprt",
        "cluster/raft/x",
        "health-api/x",
    ] {
        assert_eq!(level(path), Some(Level::Warning), "{path}");
    }
}

#[test]
fn a_misplaced_element_for_tls_logins_or_tenants_is_an_error_anywhere() {
    for path in [
        "tls-tcp-listener",
        "cluster/tls",
        "cluster/ssl/keystore",
        "authentication",
        "securty/authentication",
        "mqtt/jwt",
        "restrictions/security",
        "mqtt/mount-point",
        "users-without-prefix",
    ] {
        assert_eq!(level(path), Some(Level::Error), "{path}");
    }
}

#[test]
fn the_advice_on_a_misplaced_element_names_the_mqtt_listeners_first() {
    for (path, advice) in [
        ("tls", "write it as <listeners/tls-tcp-listener/tls>, or"),
        (
            "mqtt/mount-point",
            "write it as <listeners/tcp-listener/mount-point>, or",
        ),
        (
            "cluster/tls",
            "write it as <listeners/tls-tcp-listener/tls> for MQTT clients or as <cluster/transport/tcp/tls>, or",
        ),
    ] {
        let errors = check_text(&format!("<hivemq>{}</hivemq>", nest(path, ""))).errors;
        assert!(
            errors.iter().any(|error| error.message.contains(advice)),
            "{errors:?}"
        );
    }
}

#[test]
fn hivemqs_elements_without_a_counterpart_are_not_unknown() {
    let tls = [
        "native-ssl",
        "concurrent-handshake-limit",
        "ocsp-stapling/override-url",
        "session-timeout",
    ];
    let of_listeners = ["tcp", "websocket"]
        .into_iter()
        .flat_map(|kind| tls.map(|name| format!("listeners/tls-{kind}-listener/tls/{name}")));
    let others = [
        "cluster/transport/tcp/tls/server-keystore/path",
        "cluster/transport/tcp/tls/client-authentication-keystore/path",
        "cluster/transport/udp/tls/server-certificate-truststore/path",
        "cluster/transport/udp/tls/client-certificate-truststore/path",
        "cluster/log-based/enabled",
        "control-center/default-user-enabled",
        "control-center/default-login-mechanism-enabled",
        "control-center/max-session-idle-time",
        "control-center/jwt-signing/keystore/path",
        "control-plane/provisioning-key",
        "data-intelligence/server/connection-string",
        "mqtt-addons/client-lifecycle-topic/reserved-groups/all/enabled",
        "mqtt-addons/client-lifecycle-topic/groups/group/id-patterns/id-pattern",
    ];
    for path in of_listeners.chain(others.map(str::to_owned)) {
        assert_eq!(level(&path), None, "{path}");
    }
}

#[test]
fn hivemqs_stores_for_nodes_are_refused_only_if_tls_is_on() {
    let tls = |enabled: bool| {
        let inside = format!(
            "<enabled>{enabled}</enabled><server-keystore><path>a</path></server-keystore>"
        );
        check_text(&file(&nest("cluster/transport/tcp/tls", &inside))).errors
    };
    assert_eq!(tls(false), []);
    assert!(
        tls(true)
            .iter()
            .any(|error| error.message.ends_with("use <keystore>"))
    );
}
