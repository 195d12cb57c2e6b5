use std::collections::BTreeMap;

use bytestring::ByteString;
use proptest::prelude::*;

use super::*;
use crate::mqtt::packet::{RetainHandling, SubscriptionOptions};
use crate::mqtt::{ProtocolVersion, QoS, UserProperties, topic_name};

const EVENTS: Grammar = Grammar {
    default_pattern: DefaultPattern::Events,
    requires_v5: false,
};
const STORE: Grammar = Grammar {
    default_pattern: DefaultPattern::Store,
    ..EVENTS
};
const NONE: Grammar = Grammar {
    default_pattern: DefaultPattern::None,
    ..EVENTS
};

fn outcome(result: Result<Destination, GrammarRefusal>) -> String {
    match result {
        Ok(Destination::Channel(pattern, topic)) => {
            format!("{} {}", pattern.prefix(), channel::of(&topic))
        }
        Ok(Destination::Reply) => "reply".to_owned(),
        Err(refusal) => format!("{:#04x}", refusal.publish_code().byte()),
    }
}

fn publish(grammar: Grammar, topic: &str, response_topic: Option<&str>) -> String {
    let message = Publication {
        topic: &topic.into(),
        response_topic,
        user_properties: &Vec::new(),
    };
    outcome(grammar.publish(message, "me", ProtocolVersion::V5))
}

fn subscribe(
    grammar: Grammar,
    filter: &str,
    qos: u8,
    protocol: ProtocolVersion,
) -> Result<Subscribed, GrammarRefusal> {
    let qos = QoS::from_bits(qos).unwrap();
    let options = SubscriptionOptions {
        qos,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::Send,
    };
    grammar.subscribe(&filter.into(), (options, None), "me", protocol)
}

fn accepted(filter: &str) -> Subscribed {
    subscribe(EVENTS, filter, 1, ProtocolVersion::V5).unwrap()
}

#[test]
fn topics_map_to_a_pattern_and_a_channel() {
    let long = format!("events/{}", "x".repeat(channel::BYTES_MAX + 1));
    for (grammar, topic, expected) in [
        (
            EVENTS,
            "events/site1/factory/temp",
            "events site1.factory.temp",
        ),
        (EVENTS, "store/orders/europe", "store orders.europe"),
        (EVENTS, "queues/jobs/email", "queues jobs.email"),
        (EVENTS, "events/a.b/c", "events a.b.c"),
        (EVENTS, "events/a/b/c", "events a.b.c"),
        (EVENTS, "site1/temp", "events site1.temp"),
        (EVENTS, "eventsx/a", "events eventsx.a"),
        (EVENTS, "Events/a", "events Events.a"),
        (STORE, "site1/temp", "store site1.temp"),
        (NONE, "site1/temp", "0x90"),
        (NONE, "events/a", "events a"),
        (EVENTS, "$reply/me/in", "reply"),
        (EVENTS, "$reply/other/in", "0x87"),
        (EVENTS, "$reply/me", "0x90"),
        (EVENTS, "$SYS/x", "0x87"),
        (EVENTS, "$share/g/queues/x", "0x87"),
        (EVENTS, "$kubemq/will/queues/x", "0x87"),
        (EVENTS, &long, "0x90"),
    ] {
        assert_eq!(publish(grammar, topic, None), expected, "{topic}");
    }
    for topic in [
        "/events/foo",
        "events//foo",
        "events/foo/",
        "events/",
        "events",
        "a b",
        "a/*",
        "a>",
        "a.",
        ".a",
        "a..b",
    ] {
        assert_eq!(publish(EVENTS, topic, None), "0x90", "{topic}");
    }
}

#[test]
fn a_request_needs_a_response_topic_in_the_clients_own_namespace() {
    for response_topic in [
        None,
        Some("$reply/other/in"),
        Some("events/x"),
        Some("$reply/me"),
        Some("$reply/mex/in"),
    ] {
        assert_eq!(
            publish(EVENTS, "commands/x", response_topic),
            "0x83",
            "{response_topic:?}"
        );
    }
    assert_eq!(
        publish(EVENTS, "commands/x", Some("$reply/me/in")),
        "commands x"
    );
    assert_eq!(
        publish(EVENTS, "queries/svc/status", Some("$reply/me/a/b")),
        "queries svc.status"
    );
}

#[test]
fn requests_over_mqtt_3_are_dropped_with_a_success() {
    let message = Publication {
        topic: &"queries/x".into(),
        response_topic: None,
        user_properties: &Vec::new(),
    };
    assert_eq!(
        EVENTS.publish(message, "me", ProtocolVersion::V3_1_1),
        Err(GrammarRefusal::RpcNeedsV5)
    );
    assert_eq!(
        GrammarRefusal::RpcNeedsV5.publish_code(),
        ReasonCode::Success
    );
}

#[test]
fn user_properties_are_limited_in_number_and_size() {
    let with = |count: usize, value_bytes: usize| {
        let user_properties: UserProperties =
            vec![("k".into(), "v".repeat(value_bytes).into()); count];
        let message = Publication {
            topic: &"events/x".into(),
            response_topic: None,
            user_properties: &user_properties,
        };
        outcome(EVENTS.publish(message, "me", ProtocolVersion::V5))
    };
    assert_eq!(
        [with(32, 1), with(33, 1), with(1, 4095), with(1, 4096)],
        ["events x", "0x97", "events x", "0x97"]
    );
}

#[test]
fn filters_get_the_documented_codes() {
    for (grammar, filter, qos, code, channel) in [
        (EVENTS, "events/+/temp", 1, 0x01, "*.temp"),
        (EVENTS, "events/#", 2, 0x02, ">"),
        (EVENTS, "events/+/sensors/#", 1, 0x01, "*.sensors.>"),
        (EVENTS, "#", 1, 0x01, ">"),
        (STORE, "#", 1, 0xA2, ""),
        (NONE, "#", 1, 0x8F, ""),
        (EVENTS, "site1/temp", 0, 0x00, "site1.temp"),
        (EVENTS, "store/demo/s", 1, 0x01, "demo.s"),
        (EVENTS, "store/#", 1, 0xA2, ""),
        (EVENTS, "queues/+/foo", 1, 0xA2, ""),
        (EVENTS, "commands/+/svc", 1, 0xA2, ""),
        (EVENTS, "$share/g/queues/+", 1, 0xA2, ""),
        (EVENTS, "queues/jobs/email", 1, 0x83, ""),
        (EVENTS, "$share/g1/queues/jobs/email", 0, 0x83, ""),
        (EVENTS, "$share/g1/queues/jobs/email", 1, 0x01, "jobs.email"),
        (EVENTS, "$share/g1/queues/jobs/email", 2, 0x01, "jobs.email"),
        (EVENTS, "$share/g1/events/x", 1, 0x83, ""),
        (EVENTS, "$share/g1/store/#", 1, 0x83, ""),
        (EVENTS, "$share/g1/site1/temp", 1, 0x83, ""),
        (EVENTS, "$share//queues/x", 1, 0x8F, ""),
        (EVENTS, "commands/x", 1, 0x83, ""),
        (EVENTS, "queries/x", 1, 0x83, ""),
        (EVENTS, "$reply/me/inbox", 1, 0x01, ""),
        (EVENTS, "$reply/me/#", 1, 0x01, ""),
        (EVENTS, "$reply/other/inbox", 1, 0x83, ""),
        (EVENTS, "$reply/+/inbox", 1, 0x83, ""),
        (EVENTS, "$reply/me", 1, 0x8F, ""),
        (EVENTS, "$SYS/#", 1, 0x87, ""),
        (EVENTS, "events//x", 1, 0x8F, ""),
        (EVENTS, "events/", 1, 0x8F, ""),
        (EVENTS, "/events/x", 1, 0x8F, ""),
        (EVENTS, "events/#/x", 1, 0x8F, ""),
        (EVENTS, "events/*", 1, 0x8F, ""),
    ] {
        let found = match subscribe(grammar, filter, qos, ProtocolVersion::V5) {
            Ok(subscribed) => (subscribed.options.qos as u8, subscribed.channel()),
            Err(refusal) => (refusal.subscribe_code().byte(), String::new()),
        };
        assert_eq!(found, (code, channel.to_owned()), "{filter}");
    }
    assert_eq!(
        subscribe(EVENTS, "$share/g/queues/x", 1, ProtocolVersion::V3_1_1),
        Err(GrammarRefusal::SharedNeedsV5)
    );
}

#[test]
fn a_delivery_shows_the_exact_filter_or_the_concrete_topic() {
    for (filter, topic, shown) in [
        ("events/a.b", "events/a/b", "events/a.b"),
        ("site1/temp", "events/site1/temp", "site1/temp"),
        ("events/+/temp", "events/site1/temp", "events/site1/temp"),
        ("#", "events/site1/temp", "events/site1/temp"),
        ("site1/+", "events/site1/temp", "site1/temp"),
        ("$share/g/queues/a.b", "queues/a/b", "queues/a.b"),
        ("$reply/me/#", "$reply/me/in", "$reply/me/in"),
    ] {
        assert!(accepted(filter).matches(topic), "{filter}");
        assert_eq!(accepted(filter).shown_topic(&topic.into()), shown);
    }
}

#[test]
fn each_overlapping_filter_matches_and_a_multi_level_wildcard_needs_a_level() {
    let mut table = Subscriptions::default();
    for filter in [
        "#",
        "events/#",
        "events/leak/x",
        "events/leak/#",
        "events/leak/x",
        "store/leak/x",
    ] {
        table.insert(accepted(filter));
    }
    assert_eq!(
        ["events/leak/x", "events/leak", "events"].map(|topic| table.matching(topic).count()),
        [4, 2, 0]
    );
}

#[test]
fn a_canonical_events_filter_is_stored_as_itself() {
    let records = Subscriptions::default().insert(accepted("events/a/+"));
    assert_eq!(
        records
            .iter()
            .map(|record| record.filter.full())
            .collect::<Vec<_>>(),
        ["events/a/+"]
    );
}

const FILTERS: [&str; 9] = [
    "#",
    "events/#",
    "events/a/b",
    "events/a.b",
    "a/b",
    "store/a",
    "$share/g/queues/a",
    "$share/h/queues/a",
    "$reply/me/+",
];

proptest! {
    #[test]
    fn a_resumed_session_has_the_same_subscriptions(steps in prop::collection::vec((0..FILTERS.len(), 0..3_u8), 0..30)) {
        let mut table = Subscriptions::default();
        let mut session = BTreeMap::new();
        for (filter, qos) in steps {
            if qos == 0 {
                table
                    .remove(FILTERS[filter])
                    .into_iter()
                    .flatten()
                    .for_each(|filter| _ = session.remove(&filter));
            } else {
                let records = table
                    .insert(subscribe(EVENTS, FILTERS[filter], qos, ProtocolVersion::V5).unwrap());
                session.extend(
                    records
                        .into_iter()
                        .map(|record| (record.filter.clone(), record)),
                );
            }
            let restored =
                Subscriptions::restore(EVENTS, &Vec::from_iter(session.values().cloned()), "me");
            let list = |table: &Subscriptions| {
                table
                    .iter()
                    .map(|one| (one.written.clone(), one.options.qos))
                    .collect()
            };
            let before: BTreeMap<ByteString, QoS> = list(&table);
            let after: BTreeMap<ByteString, QoS> = list(&restored);
            prop_assert_eq!(before, after);
            prop_assert_eq!(table.is_empty(), session.is_empty());
        }
    }

    #[test]
    fn every_channel_has_a_valid_topic_of_its_own(name in "[a-z/+#$%]{1,4}(\\.[a-z/+#]{1,4}){0,3}") {
        let topic = channel::topic(Pattern::Events, &name);
        prop_assert!(topic_name::is_valid(&topic));
        prop_assert_eq!(channel::of(&topic), name);
    }
}
