//! The oracle allows a loss that the guarantees name only together with its cause.

use bytes::Bytes;
use rand::SeedableRng;

use super::*;
use crate::mqtt::Origin;
use crate::mqtt::QoS::{AtLeastOnce, AtMostOnce};
use crate::sim::clients::workload;
use crate::sim::plan::{Feature, MIB};

const NODE: usize = 1;
const OTHER_NODE: usize = 2;

fn oracle() -> Oracle {
    let features = [
        Feature::Devices,
        Feature::CleanSubscribers,
        Feature::Firmware,
    ];
    let plan = Plan::fixed(&features, &[], 0);
    let profiles = workload::profiles(&plan, 3, &mut SeedableRng::seed_from_u64(1));
    Oracle::new(Trace::new(false), Rc::new(plan), profiles, 3)
}

fn client(oracle: &Oracle, id: &str) -> usize {
    oracle.profiles.iter().position(|it| it.id == id).unwrap()
}

/// Messages on `v/` and `f/` are retained.
fn publish(oracle: &mut Oracle, topic: &str, qos: QoS, now_ms: u64) -> usize {
    let message = oracle.message_created(Published {
        publisher: client(oracle, "racer-1"),
        session: 0,
        topic: topic.to_owned(),
        qos,
        expiry_s: None,
        retain: topic.starts_with(['v', 'f']),
        is_deletion: false,
        padding_bytes: 0,
        birth_of: None,
        sends: 0,
        first_sent_ms: 0,
        acked_ms: None,
    });
    oracle.message_sent(message, now_ms);
    if qos != AtMostOnce {
        oracle.acknowledged(message, ReasonCode::Success, now_ms + 10);
    }
    message
}

fn delete(oracle: &mut Oracle, topic: &str, qos: QoS, now_ms: u64) {
    let message = publish(oracle, topic, qos, now_ms);
    oracle.messages[message].is_deletion = true;
}

fn deliver(oracle: &mut Oracle, client: usize, message: usize, now_ms: u64) {
    let published = &oracle.messages[message];
    let publish = Publish {
        dup: false,
        qos: published.qos,
        retain: false,
        topic: published.topic.as_str().into(),
        packet_id: None,
        properties: Default::default(),
        payload: payload::encode(message, 0),
    };
    oracle.delivered(client, NODE, &publish, 1, now_ms);
}

/// Whether the oracle passes. Otherwise its failure must contain `expected`.
fn passes(oracle: Oracle, expected: &str) -> bool {
    let failure = oracle.failure.as_ref();
    assert!(
        failure.is_none_or(|it| it.contains(expected)),
        "{failure:?}"
    );
    failure.is_none()
}

/// `subscriber` misses a message from 1,000 ms. At 2,000 ms, `NODE` is done with the report of `loss`.
fn may_miss(subscriber: &str, loss: (usize, &str), cause: impl Fn(&mut Oracle)) -> bool {
    let mut oracle = oracle();
    oracle.subscribed(client(&oracle, subscriber), 0);
    publish(&mut oracle, "t/0", AtLeastOnce, 1_000);
    publish(&mut oracle, "x/0", AtLeastOnce, 1_000);
    cause(&mut oracle);
    oracle.lost_at_node(NODE, Loss::Undelivered(loss.0, loss.1.to_owned()), 2_000);
    oracle.at_rest(&[], 3_000);
    passes(oracle, "never delivered")
}

#[test]
fn a_clean_session_misses_a_message_without_a_report_only_if_that_could_not_be_stored() {
    let own = (0, "clean-0");
    // The node that counts a report as not stored, and when; the spare disk space; the node that is
    // isolated, and until when.
    for (counted, spare_bytes, stale, expected) in [
        (Some((NODE, 2_000)), Some(0), None, true),
        (Some((NODE, 2_000)), Some(MIB), None, true),
        (Some((NODE, 2_000)), None, Some((NODE, 1_900)), true),
        (Some((NODE, 2_000)), None, None, false),
        (Some((NODE, 2_000)), Some(300 * MIB), None, false),
        (Some((NODE, 2_000)), None, Some((OTHER_NODE, 1_900)), false),
        (Some((NODE, 2_000)), None, Some((NODE, 900)), false),
        (Some((NODE, 1_200)), Some(0), None, false),
        (Some((NODE, 900)), None, Some((NODE, 1_900)), false),
        (Some((OTHER_NODE, 2_000)), Some(0), None, false),
        (None, Some(0), Some((NODE, 1_900)), false),
    ] {
        let cause = |oracle: &mut Oracle| {
            if let Some(bytes) = spare_bytes {
                oracle.space_taken(bytes, 1_500);
            }
            if let Some((node, at_ms)) = stale {
                oracle.node_is_stale(node, at_ms);
            }
            if let Some((node, at_ms)) = counted {
                oracle.report_not_stored(node, at_ms);
            }
        };
        let case = format!("{counted:?} {spare_bytes:?} {stale:?}");
        assert_eq!(may_miss("clean-0", own, cause), expected, "{case}");
        assert!(!may_miss("clean-0", (1, "clean-0"), cause), "{case}");
        assert!(!may_miss("clean-0", (0, "clean-1"), cause), "{case}");
        assert!(!may_miss("all-1", (0, "all-1"), cause), "{case}");
    }
}

/// A session connects to `NODE` at 3,000 ms, and gets a value from 1,000 ms that is not retained.
fn may_keep_deleted_value(is_resumed: bool, cause: impl Fn(&mut Oracle)) -> bool {
    let mut oracle = oracle();
    delete(&mut oracle, "v/0", AtMostOnce, 500);
    let value = publish(&mut oracle, "v/0", AtLeastOnce, 1_000);
    cause(&mut oracle);
    let client = client(&oracle, "values");
    oracle.connected((client, NODE), None, is_resumed, false, 3_000);
    oracle.state_loaded(NODE, 3_500);
    deliver(&mut oracle, client, value, 4_000);
    oracle.retained_at_rest(&[]);
    passes(oracle, "is left with")
}

#[test]
fn a_resumed_session_keeps_a_deleted_value_only_if_its_node_skipped_a_qos_0_deletion() {
    // The deletions at 2,000 ms; the node that has loaded a state, and when.
    for (topic, levels, loaded, expected) in [
        ("v/0", &[AtMostOnce][..], (NODE, 2_500), true),
        ("v/0", &[AtMostOnce], (NODE, 1_500), false),
        ("v/0", &[AtMostOnce], (OTHER_NODE, 2_500), false),
        ("v/0", &[AtLeastOnce], (NODE, 2_500), false),
        ("v/0", &[AtMostOnce, AtLeastOnce], (NODE, 2_500), false),
        ("v/1", &[AtMostOnce], (NODE, 2_500), false),
    ] {
        let cause = |oracle: &mut Oracle| {
            for qos in levels {
                delete(oracle, topic, *qos, 2_000);
            }
            oracle.state_loaded(loaded.0, loaded.1);
        };
        let case = format!("{topic} {levels:?} {loaded:?}");
        assert_eq!(may_keep_deleted_value(true, cause), expected, "{case}");
        assert!(!may_keep_deleted_value(false, cause), "{case}");
    }
}

#[test]
fn a_value_differs_from_the_retained_one_only_if_it_had_qos_0_and_no_room() {
    // The last value is m1. The spare disk space, and since when; the message that is reported.
    for (qos, space, reported, expected) in [
        (AtMostOnce, Some((0, 1_500)), Some(1), true),
        (AtMostOnce, Some((MIB, 1_500)), Some(1), true),
        (AtMostOnce, Some((300 * MIB, 1_500)), Some(1), false),
        (AtMostOnce, Some((0, 2_500)), Some(1), false),
        (AtMostOnce, None, Some(1), false),
        (AtMostOnce, Some((0, 1_500)), Some(0), false),
        (AtMostOnce, Some((0, 1_500)), None, false),
        (AtLeastOnce, Some((0, 1_500)), Some(1), false),
    ] {
        let mut oracle = oracle();
        publish(&mut oracle, "v/0", AtMostOnce, 1_000);
        let last = publish(&mut oracle, "v/0", qos, 2_000);
        let stored = publish(&mut oracle, "v/0", AtMostOnce, 2_001);
        if let Some((spare_bytes, since_ms)) = space {
            oracle.space_taken(spare_bytes, since_ms);
        }
        if let Some(message) = reported {
            oracle.lost_at_node(NODE, Loss::Unretained(format!("m{message}")), 2_005);
        }
        let client = client(&oracle, "values");
        deliver(&mut oracle, client, last, 2_010);
        oracle.retained_at_rest(&[retained("v/0", payload::encode(stored, 0))]);
        let has_passed = passes(oracle, "is left with");
        assert_eq!(has_passed, expected, "{qos:?} {space:?} {reported:?}");
    }
}

#[test]
fn a_value_without_room_leaves_no_older_one_retained() {
    for keeps_older in [false, true] {
        let mut oracle = oracle();
        let older = publish(&mut oracle, "v/0", AtMostOnce, 1_000);
        let last = publish(&mut oracle, "v/0", AtMostOnce, 2_000);
        oracle.space_taken(0, 1_500);
        oracle.lost_at_node(NODE, Loss::Unretained(format!("m{last}")), 2_005);
        let client = client(&oracle, "values");
        deliver(&mut oracle, client, last, 2_010);
        let stored = keeps_older.then(|| retained("v/0", payload::encode(older, 0)));
        oracle.retained_at_rest(stored.as_slice());
        assert_eq!(passes(oracle, "is left with"), !keeps_older);
    }
}

#[test]
fn a_session_that_leaves_after_its_suback_must_still_get_the_retained_message() {
    for (received, expected) in [(None, false), (Some(0), false), (Some(1), true)] {
        let mut oracle = oracle();
        publish(&mut oracle, "f/0", AtLeastOnce, 500);
        publish(&mut oracle, "f/0", AtLeastOnce, 1_000);
        let client = client(&oracle, "fetcher");
        oracle.subscribing(client, NODE, 2_000);
        oracle.subscribed(client, 2_010);
        oracle.ended(client, None, Ending::Disconnect, 2_020);
        if let Some(message) = received {
            deliver(&mut oracle, client, message, 3_000);
        }
        oracle.at_rest(&[], 4_000);
        assert_eq!(passes(oracle, "never got"), expected, "{received:?}");
    }
}

fn retained(topic: &str, payload: Bytes) -> Arc<Message> {
    Arc::new(Message {
        topic: topic.into(),
        payload,
        qos: AtMostOnce,
        retain: true,
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: Default::default(),
        message_expiry_interval: None,
        received_at_ms: 0,
        origin: Origin::Broker,
    })
}
