//! Nodes of different releases compare the output of `must_agree`, so it must never change.
//!
//! The expected values are those of commit 5cd2421. Add lines for new elements, but edit none.
//! A setting whose default changes gets a new name, which older nodes ignore.

use troupemq_config::{from_bytes, must_agree};

fn pairs(extra: &str) -> Vec<String> {
    let listener =
        "<tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener>";
    let file = format!("<hivemq><listeners>{listener}</listeners>{extra}</hivemq>");
    let settings = from_bytes(file.as_bytes(), "c.xml", &|_| None).map(|loaded| loaded.settings);
    assert!(settings.is_ok(), "{settings:?}");
    settings
        .iter()
        .flat_map(must_agree)
        .map(|(name, value)| format!("{name} = {value}"))
        .collect()
}

#[test]
fn the_defaults_are_reported_as_released() {
    let expected = "\
mqtt/session-expiry/max-interval = 4294967295 s
mqtt/message-expiry/max-interval = unlimited
mqtt/packets/max-packet-size = 268435460 bytes
mqtt/receive-maximum = 1024
mqtt/keep-alive/policy = hivemq
mqtt/keep-alive/max-keep-alive = 65535 s
mqtt/keep-alive/allow-unlimited = true
mqtt/keep-alive/multiplier = 1.5
mqtt/topic-alias/enabled = true
mqtt/topic-alias/max-per-client = 5
mqtt/topic-alias/to-clients/enabled = true
mqtt/topic-alias/to-clients/max-per-client = 16
mqtt/response-information/template = none
mqtt/subscription-identifier/enabled = true
mqtt/wildcard-subscriptions/enabled = true
mqtt/shared-subscriptions/enabled = true
mqtt/quality-of-service/max-qos = 2
mqtt/retained-messages/enabled = true
mqtt/retained-messages/max-messages = 1000000
mqtt/retained-messages/max-bytes = 1073741824
mqtt/queued-messages/max-queue-size = 1000
mqtt/queued-messages/strategy = discard
security/allow-anonymous/enabled = false (accepted on loopback only)
security/unstable-clients = 15 connects or 5 takeovers in 60 s
security/unstable-clients/ban/enabled = false
security/allow-empty-client-id/enabled = true
security/payload-format-validation/enabled = false
security/utf8-validation/enabled = true
security/allow-request-problem-information/enabled = true
security/on-denied-publish = disconnect
restrictions/max-client-id-length = 65535
restrictions/max-topic-length = 65535
restrictions/no-connect-idle-timeout = 10000 ms
persistence/mode = file
mqtt-addons/expired-messages-topic/enabled = false
mqtt-addons/dropped-messages-topic/enabled = false
mqtt-addons/dead-messages-topic/enabled = false
mqtt-addons/client-lifecycle-topic/enabled = false
mqtt-addons/client-lifecycle-topic/identifier = client-id
mqtt-addons/client-lifecycle-topic/triggers = client-connected, client-disconnected/client, client-disconnected/server, \
client-disconnected/session-taken-over, client-disconnected/unspecified
listeners/mount-point = none
listeners/tcp-listener-1883/mount-point = none
security/users-without-prefix = absent
security/authentication/http/authorize = absent
mqtt/shared-subscriptions/strategy = round_robin
mqtt/shared-subscriptions/group = none
mqtt/shared-subscriptions/queue-prefix = false
mqtt/queued-messages/has-limit = false";
    assert_eq!(pairs("").join("\n"), expected);
}

#[test]
fn other_values_are_reported_as_released_and_per_node_settings_are_not() {
    let defaults = pairs("");
    let mut found = pairs(
        "<mqtt><keep-alive><policy>emqx</policy></keep-alive><server-reference><reference>b</reference></server-reference></mqtt>\
         <security><allow-anonymous><enabled>true</enabled></allow-anonymous>\
         <authentication><client-certificate><without-permissions>ALL</without-permissions></client-certificate>\
         <jwt><secret>0123456789abcdef0123456789abcdef</secret><audience>a</audience></jwt></authentication>\
         <unstable-clients><ban><enabled>true</enabled></ban></unstable-clients></security>\
         <restrictions><max-connections>5</max-connections>\
         <prevented-messages><inbound><topic-filter>a</topic-filter></inbound></prevented-messages></restrictions>",
    );
    found.retain(|pair| !defaults.contains(pair));
    let expected = [
        "mqtt/keep-alive/policy = emqx",
        "mqtt/keep-alive/server-keep-alive = none",
        "security/allow-anonymous/enabled = true (accepted where no authenticator decides)",
        "security/unstable-clients/ban/duration = 300 s",
        "security/unstable-clients/ban/addresses = false",
        "restrictions/prevented-messages/inbound = a of any client",
    ];
    assert_eq!(found, expected);
}

#[test]
fn values_that_0_6_0_did_not_report_make_no_difference() {
    let found = pairs(
        "<mqtt><queued-messages><strategy>reject</strategy><backpressure>off</backpressure>\
         <grace-period>5</grace-period><max-in-flight>5</max-in-flight></queued-messages>\
         <shared-subscriptions><member-wait>7</member-wait></shared-subscriptions></mqtt>\
         <mosquitto-access><policy><allow-anonymous>true</allow-anonymous></policy></mosquitto-access>\
         <resources><threads>1</threads></resources>",
    );
    let limit =
        "<mqtt><queued-messages><max-queue-size>1000</max-queue-size></queued-messages></mqtt>";
    assert_eq!(found, pairs(limit));
    assert_ne!(found, pairs(""));
}

#[test]
fn the_receive_maximum_is_not_reported_under_the_name_whose_default_was_10() {
    let found = pairs(
        "<mqtt><receive-maximum><server-receive-maximum>50</server-receive-maximum></receive-maximum></mqtt>",
    );
    assert!(
        found.contains(&"mqtt/receive-maximum = 50".to_owned()),
        "{found:?}"
    );
    assert!(
        !found
            .iter()
            .chain(&pairs(""))
            .any(|pair| pair.contains("server-receive-maximum"))
    );
}
