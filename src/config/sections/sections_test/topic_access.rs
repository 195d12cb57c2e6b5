//! Mount points, denied messages and the strategies of shared subscriptions.

use super::{error, file, listeners, nest};
use crate::settings::{OnDeniedPublish, SharedStrategy};
use crate::{Config, Schema};

const NOBODY: &str = "<security><users-without-prefix/></security>";

fn parse(xml: &str) -> Result<Config, String> {
    Schema::new()
        .parse(xml.as_bytes(), "c.xml", &|_| None)
        .map_err(|errors| errors.to_string())
}

fn listener(port: u16, inside: &str) -> String {
    format!(
        "<tcp-listener><port>{port}</port><bind-address>127.0.0.1</bind-address>{inside}</tcp-listener>"
    )
}

/// The settings that two nodes report as different.
fn differences(here: &str, there: &str) -> Vec<String> {
    let [mut here, there] =
        [here, there].map(|xml| crate::must_agree(&parse(xml).unwrap().loaded.settings));
    here.retain(|(name, value)| {
        there
            .iter()
            .any(|other| other.0 == *name && other.1 != *value)
    });
    here.into_iter().map(|(name, _)| name).collect()
}

#[test]
fn a_listener_has_a_mount_point_with_its_options() {
    let inside = "<mount-point>${{attr.team}}/${{username}}/</mount-point><share-client-ids>true</share-client-ids>\
                  <max-connections-per-mount-point>5</max-connections-per-mount-point>";
    let mounted = nest("listeners", &listener(1883, inside));
    let config = parse(&format!("<hivemq>{mounted}{NOBODY}</hivemq>")).unwrap();
    let listener = config.loaded.settings.listeners[0].clone();
    assert_eq!(
        (
            listener.shares_client_ids,
            listener.connections_per_mount_point_max
        ),
        (true, Some(5))
    );
    assert_eq!(
        listener.mount_point.unwrap().to_string(),
        "${{attr.team}}/${{username}}/"
    );
    assert_eq!(config.attribute_names(), ["team"]);
    assert!(
        config.loaded.warnings[0]
            .message
            .contains("no authenticator")
    );
}

#[test]
fn a_mount_point_that_would_not_separate_tenants_is_an_error() {
    let mount_point = "<mount-point>a/</mount-point>";
    for (inside, expected) in [
        (
            listener(1, "<mount-point>${{username}}</mount-point>"),
            "must end in /",
        ),
        (
            listener(1, "<mount-point>{{username}}/</mount-point>"),
            "begin a placeholder with ${{",
        ),
        (
            listener(1, "<mount-point>${client_attrs.team}/</mount-point>"),
            "write two braces",
        ),
        (
            listener(1, "<mountpoint>a/</mountpoint>"),
            " <mount-point> ",
        ),
        (
            listener(1, "<mount-point>${{attr.team}}/</mount-point>"),
            "add <users-without-prefix>",
        ),
        (
            listener(1, "<mount-point>${{username}}/</mount-point>"),
            "add <users-without-prefix>",
        ),
        (listener(1, "") + mount_point, "has no effect in this place"),
        (
            listener(
                1,
                "<max-connections-per-mount-point>1</max-connections-per-mount-point>",
            ),
            "add <mount-point>",
        ),
        (
            listener(1, mount_point) + &listener(2, "<topic-grammar>kubemq</topic-grammar>"),
            "would bypass it",
        ),
    ] {
        let found = error(&listeners(&inside));
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn a_policy_that_lets_clients_choose_their_tenant_gets_a_warning() {
    let mounted = nest(
        "listeners",
        &listener(1883, "<mount-point>${{username}}/</mount-point>"),
    );
    for (flag, expected) in [
        ("allow-anonymous", true),
        ("use-identity-as-username", false),
    ] {
        let policy = nest(
            "mosquitto-access/policy",
            &(nest(flag, "true") + &nest("without-permissions", "ALL")),
        );
        let xml = format!("<hivemq>{mounted}{NOBODY}{policy}</hivemq>");
        let config = Schema::new()
            .parse(xml.as_bytes(), "c.xml", &|_| None)
            .unwrap();
        assert_eq!(
            config
                .loaded
                .warnings
                .iter()
                .any(|warning| warning.message.contains("any user name")),
            expected,
            "{flag}"
        );
    }
}

#[test]
fn nodes_compare_mount_points_whatever_their_ports() {
    let mounted = |port| listener(port, "<mount-point>a/</mount-point>");
    assert_eq!(
        differences(&listeners(&mounted(1)), &listeners(&mounted(2))),
        [""; 0]
    );
    assert_eq!(
        differences(&listeners(&mounted(1)), &listeners(&listener(2, ""))),
        ["listeners/mount-point"]
    );
    let both = listeners(&(mounted(1) + &mounted(2)));
    let one = listeners(&(mounted(1) + &listener(2, "")));
    assert_eq!(
        differences(&both, &one),
        ["listeners/tcp-listener-2/mount-point"]
    );
}

#[test]
fn a_denied_message_disconnects_unless_the_file_says_refuse() {
    let default = file("");
    let refuse = file(&nest("security/on-denied-publish", "refuse"));
    assert_eq!(
        parse(&default)
            .unwrap()
            .loaded
            .settings
            .security
            .on_denied_publish,
        OnDeniedPublish::Disconnect
    );
    assert_eq!(
        parse(&refuse)
            .unwrap()
            .loaded
            .settings
            .security
            .on_denied_publish,
        OnDeniedPublish::Refuse
    );
    assert_eq!(
        differences(&default, &refuse),
        ["security/on-denied-publish"]
    );
}

#[test]
fn a_group_name_can_have_its_own_strategy() {
    let shared = |inside: &str| file(&nest("mqtt/shared-subscriptions", inside));
    let group = "<group><name>g</name><strategy>hash_topic</strategy></group>";
    let settings = parse(&shared(&format!(
        "<strategy>hash_clientid</strategy>{group}"
    )))
    .unwrap()
    .loaded
    .settings
    .shared_subscriptions;
    assert_eq!(
        ["g", "h"].map(|name| settings.strategy_of(name)),
        [SharedStrategy::HashTopic, SharedStrategy::HashClientId]
    );
    assert_eq!(
        differences(&shared(group), &file("")),
        ["mqtt/shared-subscriptions/group"]
    );
    for (inside, expected) in [
        (group.repeat(2), "another <group> has this name"),
        (group.replace(">g<", ">$share/g<"), "a group name without /"),
        (nest("group/name", "g"), "needs <name> and <strategy>"),
        (
            nest("enabled", "false") + &nest("queue-prefix", "true"),
            "needs shared subscriptions",
        ),
    ] {
        let found = parse(&shared(&inside)).unwrap_err();
        assert!(found.contains(expected), "{found}");
    }
}
