use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use proptest::sample::select;

use crate::auth::Principal;
use crate::interface::effect::{Effect, Registered};

use crate::kubemq::Grammar;
use crate::mqtt::codec::{self, MAX_PACKET_SIZE};
use crate::mqtt::packet::Publish;
use crate::mqtt::{Packet, ProtocolVersion, ReasonCode, topic_filter};
use crate::test_kit::*;

fn sub(filter: &str) -> Packet {
    Packet::Subscribe(Box::new(subscribe(1, &[(filter, Q1)])))
}

fn unsub(filter: &str) -> Packet {
    Packet::Unsubscribe(Box::new(unsubscribe(1, &[filter])))
}

fn message_to(topic: &str) -> Packet {
    Packet::Publish(Box::new(publish(topic, Q0, 0)))
}

fn encoded(packets: &[Packet], version: ProtocolVersion) -> BytesMut {
    let mut bytes = BytesMut::new();
    for packet in packets {
        codec::encode(packet, version, &mut bytes);
    }
    bytes
}

#[derive(Debug, Default)]
struct Run {
    /// Each request, with the number of changes to the subscriptions that were answered before it.
    requests: Vec<(Effect, usize)>,
    /// How often the caller had to wait for answers.
    waits: usize,
}

/// Passes the packets in as a connection does. Each wait answers as many requests as the next of
/// `answers` says.
fn run(mut rig: Rig, packets: &[Packet], reorders: bool, answers: &[usize]) -> Run {
    let version = rig.machine.protocol().unwrap();
    let mut input = encoded(packets, version);
    let mut run = Run::default();
    let mut pending = VecDeque::new();
    let mut answered = 0;
    let mut answers_left = 0;
    while !rig.machine.is_closed() && (!input.is_empty() || !pending.is_empty()) {
        let effects = if answers_left > 0 {
            answers_left -= 1;
            answered += 1;
            match pending.pop_front().unwrap() {
                (ticket, true) => rig.subscribed(ticket, &[ReasonCode::GrantedQoS1]),
                (ticket, false) => rig.unsubscribed(ticket, &[true]),
            }
        } else if rig.machine.wants_input() && !input.is_empty() {
            if reorders && let Some(start) = rig.machine.subscriptions_first(&input, |_| false) {
                input[..start.len()].copy_from_slice(&start);
            }
            let frame = codec::frame(&input, MAX_PACKET_SIZE).unwrap().unwrap();
            let bytes = input.split_to(frame.total_len()).freeze();
            match codec::decode(frame, bytes, Some(version)) {
                Ok(packet) => rig.packet(packet),
                Err(error) => rig.run(|m, now, out| m.handle_decode_error(&error, None, now, out)),
            }
        } else {
            answers_left = answers[run.waits % answers.len()].min(pending.len());
            assert!(answers_left > 0, "the machine waits for nothing");
            run.waits += 1;
            continue;
        };
        for effect in effects {
            match &effect {
                Effect::Subscribe { ticket, .. } => pending.push_back((ticket.0, true)),
                Effect::Unsubscribe { ticket, .. } => pending.push_back((ticket.0, false)),
                Effect::Publish { .. } => {}
                _ => continue,
            }
            run.requests.push((effect, answered));
        }
    }
    run
}

fn kubemq_rig() -> Rig {
    let mut rig = Rig::new(settings());
    rig.machine = rig.machine.with_kubemq_grammar(Grammar::default());
    rig.log_in(connect(V5), Principal::anonymous());
    rig.connack(Ok(Registered::default()));
    rig
}

/// Whether the last of the packets passes the first, a message that waits.
fn passes_first(mut rig: Rig, packets: &[Packet]) -> bool {
    let input = encoded(packets, rig.machine.protocol().unwrap());
    let is_refused = |filter: &str| filter == "refused";
    assert_eq!(rig.machine.subscriptions_first(&input, is_refused), None);
    rig.packet(sub("first"));
    let incomplete = &input[..input.len() - 1];
    assert_eq!(
        rig.machine.subscriptions_first(incomplete, is_refused),
        None
    );
    rig.machine
        .subscriptions_first(&input, is_refused)
        .is_some()
}

#[test]
fn changes_and_messages_in_turn_wait_once_for_hundreds() {
    for change in [sub, unsub] {
        let pair = |n| {
            [
                change(&format!("switch/{n}/+/set")),
                message_to(&format!("switch/{n}")),
            ]
        };
        let packets: Vec<_> = (0..500).flat_map(pair).collect();
        for rig in [|| Rig::of(V3), || Rig::of(V5), kubemq_rig] {
            let waits = |reorders| {
                let run = run(rig(), &packets, reorders, &[usize::MAX]);
                assert_eq!(run.requests.len(), 1_000);
                run.waits
            };
            assert_eq!(waits(false), 500);
            assert!(waits(true) <= 4, "{}", waits(true));
        }
    }
}

#[test]
fn an_unsubscribe_passes_no_acknowledgement() {
    let passes = |between| passes_first(Rig::of(V5), &[message_to("a"), between, unsub("b")]);
    assert!(passes(Packet::Pingreq));
    assert!(!passes(puback(1)));
}

#[test]
fn with_kubemqs_grammar_a_filter_is_compared_with_the_channel() {
    for (topic, filter, is_unrelated) in [
        ("a/b", "events/a/c", true),
        ("a/b", "store/a/b", true),
        ("queries/a", "$reply/client/1", true),
        ("queues/a", "$share/g/queues/b", true),
        ("a/b", "events/a/b", false),
        ("events/a.b", "a/+", false),
        ("store/a/b", "store/a.b", false),
        ("queues/a.b", "$share/g/queues/a/b", false),
        ("a//b", "c", false),
    ] {
        for change in [sub, unsub] {
            let passes = passes_first(kubemq_rig(), &[message_to(topic), change(filter)]);
            assert_eq!(passes, is_unrelated, "{topic} and {filter}");
        }
    }
}

#[test]
fn a_change_passes_only_what_it_is_unrelated_to() {
    let passes = |version, between: Packet, change: Packet| {
        passes_first(Rig::of(version), &[message_to("a/b"), between, change])
    };
    for filter in ["c", "a/+/c", "$share/g/c"] {
        assert!(passes(V5, message_to("b"), sub(filter)), "{filter}");
        assert!(passes(V5, message_to("b"), unsub(filter)), "{filter}");
    }
    for filter in [
        "b",
        "a/+",
        "#",
        "$share/g/a/b",
        "$dead/a/b",
        "c/#/d",
        "refused",
    ] {
        assert!(!passes(V5, message_to("b"), sub(filter)), "{filter}");
        assert!(!passes(V5, message_to("b"), unsub(filter)), "{filter}");
    }
    for between in [puback(1), pubrel(1), Packet::Pingreq] {
        assert!(passes(V3, between, sub("c")));
    }
    let leave = Packet::Disconnect(Box::new(disconnect(ReasonCode::Success, None)));
    for between in [unsub("a/b"), leave, message_to(""), message_to("$d")] {
        assert!(!passes(V5, between, sub("c")));
    }
    assert!(!passes(ProtocolVersion::V3_1, message_to("b"), sub("c")));
}

#[test]
fn a_search_is_bounded_in_bytes() {
    let mut rig = Rig::of(V5);
    rig.packet(sub("first"));
    let large = Packet::Publish(Box::new(Publish {
        payload: Bytes::from(vec![0; 64 * 1024]),
        ..publish("a", Q0, 0)
    }));
    let input = encoded(&[large, sub("b")], V5);
    assert_eq!(rig.machine.subscriptions_first(&input, |_| false), None);
}

fn any_packet() -> impl Strategy<Value = Packet> {
    const FILTERS: &[&str] = &[
        "a",
        "b",
        "c",
        "d",
        "a/b",
        "a/+",
        "b/#",
        "+/c",
        "#",
        "$share/g/a",
        "$share/g/d",
    ];
    const TOPICS: &[&str] = &["a", "b", "a/b", "b/c", "e"];
    let aliased = |topic| {
        let mut publish = publish(topic, Q0, 0);
        publish.properties.topic_alias = Some(1);
        Packet::Publish(Box::new(publish))
    };
    prop_oneof![
        40 => select(FILTERS).prop_map(sub),
        40 => select(TOPICS).prop_map(message_to),
        20 => select(FILTERS).prop_map(unsub),
        8 => select(&["", "a", "d"][..]).prop_map(aliased),
        4 => Just(Packet::Pingreq),
        1 => Just(sub("a/#/b")),
    ]
}

/// The changes to the subscriptions, in order.
fn changes(run: &Run) -> Vec<String> {
    let changes = run.requests.iter().map(|(effect, _)| effect);
    let changes = changes.filter(|it| !matches!(it, Effect::Publish { .. }));
    let without_ticket = |text: String| text.split(" as ").next().unwrap().to_owned();
    changes.map(brief).map(without_ticket).collect()
}

/// Each message's topic, with the numbers of changes that were submitted and answered before it.
fn messages(run: &Run) -> Vec<(&str, usize, usize)> {
    let mut submitted = 0;
    let mut found = Vec::new();
    for (effect, answered) in &run.requests {
        match effect {
            Effect::Publish { message, .. } => found.push((&*message.topic, submitted, *answered)),
            _ => submitted += 1,
        }
    }
    found
}

proptest! {
    #[test]
    fn reordering_changes_no_result(
        packets in prop::collection::vec(any_packet(), 1..40),
        answers in prop::collection::vec(1..6_usize, 1..5),
        is_tenant: bool,
    ) {
        let rig = || {
            let principal = if is_tenant { tenant("t/") } else { Principal::anonymous() };
            let mut rig = Rig::with_principal(connect(V5), principal);
            let mut first = publish("e", Q0, 0);
            first.properties.topic_alias = Some(1);
            rig.publish(first);
            rig
        };
        let plain = run(rig(), &packets, false, &answers);
        let reordered = run(rig(), &packets, true, &answers);
        prop_assert_eq!(changes(&plain), changes(&reordered));
        prop_assert_eq!(messages(&plain).len(), messages(&reordered).len());
        let requests = reordered.requests.iter().map(|(effect, _)| effect);
        let requests: Vec<_> = requests.filter(|it| !matches!(it, Effect::Publish { .. })).collect();
        for (before, now) in messages(&plain).into_iter().zip(messages(&reordered)) {
            let (topic, sent_earlier, _) = before;
            let (routed, submitted, answered) = now;
            prop_assert_eq!(topic, routed);
            prop_assert!(answered >= sent_earlier, "a message overtook a subscription");
            for later in &requests[sent_earlier..submitted] {
                let changed = match later {
                    Effect::Subscribe { subscriptions, .. } => &subscriptions[0].filter,
                    Effect::Unsubscribe { filters, .. } => &filters[0],
                    other => panic!("{other:?}"),
                };
                prop_assert!(!topic_filter::matches(&changed.filter, topic));
            }
        }
    }
}
