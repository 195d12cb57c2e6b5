//! Tests of messages to the client.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use super::refused::KeptMemory;
use crate::interface::activity::RefusedDelivery;
use crate::interface::effect::{AckOutcome, Effect};
use crate::limits::settings::SessionSettings;
use crate::mount::MountPoint;
use crate::mqtt::packet::{Publish, PublishAck, PublishProperties};
use crate::mqtt::{Delivery, GroupId, Message, Packet, ReasonCode, Source, codec};
use crate::signal::refused_delivery::DeliveryRefusal;
use crate::test_kit::*;

fn share(seq: u64) -> Source {
    Source::Share {
        group: GroupId {
            share: "g".into(),
            filter: "t".into(),
        },
        seq,
    }
}

fn queue(seq: u64) -> Source {
    Source::Queue { seq }
}

/// The effects of a delivery that is taken.
fn sent(rig: &mut Rig, delivery: Delivery) -> Vec<Effect> {
    let (taken, effects) = rig.deliver(delivery);
    assert!(taken);
    effects
}

/// The packet identifier a delivery is sent with.
fn sent_id(rig: &mut Rig, delivery: Delivery) -> u16 {
    match &sent(rig, delivery)[..] {
        [Effect::Send(Packet::Publish(p))] => p.packet_id.unwrap().get(),
        other => panic!("{other:?}"),
    }
}

fn acked(source: Source, outcome: AckOutcome) -> Effect {
    Effect::Acknowledge { source, outcome }
}

fn completed(source: Source) -> Effect {
    acked(source, AckOutcome::Completed(ReasonCode::Success))
}

#[test]
fn qos_0_is_sent_and_only_queues_are_notified() {
    for version in VERSIONS {
        let mut rig = Rig::of(version);
        assert_eq!(
            briefs(&sent(&mut rig, delivery(Q0, Source::Local))),
            ["PUBLISH t q0"]
        );
        for source in [share(3), queue(3)] {
            let effects = sent(&mut rig, delivery(Q0, source.clone()));
            assert_eq!(briefs(&effects[..1]), ["PUBLISH t q0"]);
            assert_eq!(effects[1..], [acked(source, AckOutcome::Sent)]);
        }
        assert_eq!(rig.machine.send_quota(), 50);
    }
}

#[test]
fn a_delivery_carries_the_message_to_mqtt_5_and_less_to_mqtt_3() {
    let message = Message {
        payload_format_indicator: Some(true),
        content_type: Some("text".into()),
        response_topic: Some("answer".into()),
        correlation_data: Some(Bytes::from_static(b"c")),
        user_properties: vec![("k".into(), "v".into())],
        message_expiry_interval: Some(10),
        ..message("t", Q2)
    };
    let delivery = Delivery {
        message: Arc::new(message),
        retain: true,
        dup: true,
        subscription_ids: SmallVec::from([4, 9]),
        ..delivery(Q1, queue(5))
    };
    for version in VERSIONS {
        let mut rig = Rig::of(version);
        rig.advance(3_999);
        let properties = PublishProperties {
            payload_format_indicator: Some(true),
            message_expiry_interval: Some(7),
            topic_alias: None,
            response_topic: Some("answer".into()),
            correlation_data: Some(Bytes::from_static(b"c")),
            user_properties: vec![("k".into(), "v".into())],
            subscription_identifiers: SmallVec::from([4, 9]),
            content_type: Some("text".into()),
        };
        let want = Publish {
            dup: true,
            retain: true,
            properties: if version.is_v5() {
                properties
            } else {
                PublishProperties::default()
            },
            ..publish("t", Q1, 5)
        };
        assert_eq!(
            sent(&mut rig, delivery.clone()),
            [Effect::Send(Packet::Publish(Box::new(want)))]
        );
    }
}

#[test]
fn dup_is_never_set_on_qos_0() {
    let effects = sent(
        &mut Rig::of(V5),
        Delivery {
            dup: true,
            ..delivery(Q0, Source::Local)
        },
    );
    assert_eq!(briefs(&effects), ["PUBLISH t q0"]);
}

#[test]
fn the_identifier_of_a_queue_entry_is_a_function_of_its_position() {
    let table = [
        (1, 1),
        (2, 2),
        (32_767, 32_767),
        (32_768, 1),
        (65_534, 32_767),
        (65_535, 1),
        (u64::MAX, 1 + (u64::MAX - 1) % 32_767),
    ];
    for (seq, want) in table {
        assert_eq!(want, 1 + (seq - 1) % 32_767, "{seq}");
        assert_eq!(
            u64::from(sent_id(&mut Rig::of(V5), delivery(Q1, queue(seq)))),
            want,
            "{seq}"
        );
    }
}

#[test]
fn identifiers_of_other_sources_wrap_in_the_upper_half() {
    let mut rig = Rig::of(V5);
    // One stays in flight over the whole round.
    assert_eq!(sent_id(&mut rig, delivery(Q1, Source::Local)), 32_768);
    for want in (32_769..=65_535).chain(32_769..=32_800) {
        let source = if want % 2 == 0 {
            Source::Local
        } else {
            share(u64::from(want))
        };
        assert_eq!(sent_id(&mut rig, delivery(Q1, source)), want);
        assert_eq!(rig.packet(puback(want)).len(), 1);
    }
    // An entry of the queue between them moves nothing.
    assert_eq!(sent_id(&mut rig, delivery(Q1, queue(7))), 7);
    assert_eq!(sent_id(&mut rig, delivery(Q1, Source::Local)), 32_801);
}

#[test]
fn a_qos_2_entry_waits_while_an_earlier_entry_has_or_would_get_its_identifier() {
    let mut rig = Rig::of(V5);
    assert_eq!(sent_id(&mut rig, delivery(Q1, queue(1))), 1);
    assert_eq!(sent_id(&mut rig, delivery(Q1, queue(32_768))), 65_535);
    for (packet_id, seq) in [(1, 1), (65_535, 32_768)] {
        assert_eq!(rig.deliver(delivery(Q2, queue(65_535))), (false, vec![]));
        assert_eq!(rig.packet(puback(packet_id)), [completed(queue(seq))]);
    }
    assert_eq!(sent_id(&mut rig, delivery(Q2, queue(65_535))), 1);
}

#[test]
fn a_qos_1_entry_takes_a_free_substitute_for_an_identifier_in_use() {
    let mut rig = Rig::of(V5);
    for (seq, want) in [(2, 2), (32_769, 65_534), (65_536, 65_535), (98_303, 32_768)] {
        assert_eq!(sent_id(&mut rig, delivery(Q1, queue(seq))), want);
    }
    assert_eq!(sent_id(&mut rig, delivery(Q1, Source::Local)), 32_769);
    assert_eq!(rig.machine.send_quota(), 45);
}

#[test]
fn nothing_above_the_quota_is_sent() {
    let mut wanted = connect(V5);
    wanted.properties.receive_maximum = Some(2);
    let mut rig = Rig::connected(settings(), wanted);
    for seq in [1, 2] {
        sent(&mut rig, delivery(Q1, queue(seq)));
    }
    assert_eq!(rig.machine.send_quota(), 0);
    assert_eq!(rig.deliver(delivery(Q1, queue(3))), (false, vec![]));
    assert_eq!(rig.deliver(delivery(Q2, Source::Local)), (false, vec![]));
    assert_eq!(
        briefs(&sent(&mut rig, delivery(Q0, Source::Local))),
        ["PUBLISH t q0"],
        "QoS 0 has no quota"
    );
    rig.packet(puback(1));
    assert_eq!(rig.machine.send_quota(), 1);
    sent(&mut rig, delivery(Q1, queue(3)));
}

#[test]
fn puback_completes_qos_1_with_its_code() {
    for code in [
        ReasonCode::Success,
        ReasonCode::NoMatchingSubscribers,
        ReasonCode::ImplementationSpecificError,
    ] {
        for source in [Source::Local, queue(1), share(1)] {
            let mut rig = Rig::of(V5);
            let packet_id = id(sent_id(&mut rig, delivery(Q1, source.clone())));
            let effects = rig.packet(Packet::Puback(PublishAck::new(packet_id, code)));
            assert_eq!(effects, [acked(source, AckOutcome::Completed(code))]);
            assert_eq!(rig.machine.send_quota(), 50);
        }
    }
}

#[test]
fn pubrel_of_a_queue_entry_waits_until_pubrec_is_stored() {
    for version in VERSIONS {
        let mut rig = Rig::of(version);
        sent(&mut rig, delivery(Q2, queue(4)));
        assert_eq!(
            rig.packet(pubrec(4)),
            [acked(queue(4), AckOutcome::Received)]
        );
        assert!(rig.packet(pubrec(4)).is_empty(), "being stored");
        let stored =
            |rig: &mut Rig, source| rig.run(|m, now, out| m.handle_acknowledged(&source, now, out));
        assert!(
            stored(&mut rig, queue(32_771)).is_empty(),
            "another entry with that identifier"
        );
        assert!(stored(&mut rig, share(4)).is_empty());
        assert_eq!(briefs(&stored(&mut rig, queue(4))), ["PUBREL 4 00"]);
        assert!(stored(&mut rig, queue(4)).is_empty(), "once");
        assert_eq!(rig.machine.send_quota(), 49, "PUBREC gives no quota back");
        assert_eq!(
            briefs(&rig.packet(pubrec(4))),
            ["PUBREL 4 00"],
            "a repeated PUBREC is answered again"
        );
        assert_eq!(rig.packet(pubcomp(4)), [completed(queue(4))]);
        assert_eq!(rig.machine.send_quota(), 50);
    }
}

#[test]
fn pubrel_of_other_sources_goes_at_once() {
    for source in [Source::Local, share(4)] {
        let mut rig = Rig::of(V5);
        let packet_id = sent_id(&mut rig, delivery(Q2, source.clone()));
        let effects = rig.packet(pubrec(packet_id));
        assert_eq!(effects[..1], [acked(source.clone(), AckOutcome::Received)]);
        assert_eq!(briefs(&effects[1..]), [format!("PUBREL {packet_id} 00")]);
        assert_eq!(rig.packet(pubcomp(packet_id)), [completed(source)]);
    }
}

#[test]
fn a_failing_pubrec_completes_the_delivery() {
    let mut rig = Rig::of(V5);
    sent(&mut rig, delivery(Q2, queue(4)));
    let refused = || Packet::Pubrec(PublishAck::new(id(4), ReasonCode::QuotaExceeded));
    assert_eq!(
        rig.packet(refused()),
        [acked(
            queue(4),
            AckOutcome::Completed(ReasonCode::QuotaExceeded)
        )]
    );
    assert_eq!(rig.machine.send_quota(), 50);
    assert!(
        rig.packet(refused()).is_empty(),
        "a failure needs no PUBREL"
    );
    assert_eq!(briefs(&rig.packet(pubrec(4))), ["PUBREL 4 92"]);
}

#[test]
fn acknowledgements_of_unknown_packet_ids_are_tolerated() {
    for version in VERSIONS {
        let mut rig = Rig::of(version);
        assert!(rig.packet(puback(5)).is_empty());
        assert!(rig.packet(pubcomp(5)).is_empty());
        assert_eq!(briefs(&rig.packet(pubrec(5))), ["PUBREL 5 92"]);
        assert_eq!(briefs(&rig.packet(Packet::Pingreq)), ["PINGRESP"]);
    }
}

#[test]
fn an_acknowledgement_of_the_wrong_kind_is_a_protocol_error() {
    for version in VERSIONS {
        for packet in [
            pubrec(1),
            pubcomp(1),
            puback(2),
            pubcomp(2),
            puback(3),
            pubcomp(3),
        ] {
            let mut rig = Rig::of(version);
            sent(&mut rig, delivery(Q1, queue(1)));
            sent(&mut rig, delivery(Q2, queue(2)));
            // Its PUBREC is being stored, so PUBREL is not sent yet.
            sent(&mut rig, delivery(Q2, queue(3)));
            rig.packet(pubrec(3));
            assert_eq!(
                briefs(&rig.packet(packet)),
                ended_by_server(version, ReasonCode::ProtocolError)
            );
        }
    }
}

#[test]
fn a_resumed_release_sends_pubrel_and_awaits_pubcomp() {
    let mut rig = Rig::connected(settings(), persistent(V5));
    let effects = rig.run(|m, now, out| m.resume_release(32_770, now, out));
    assert_eq!(briefs(&effects), ["PUBREL 3 00"]);
    assert!(
        rig.run(|m, now, out| m.resume_release(32_770, now, out))
            .is_empty()
    );
    assert_eq!(rig.machine.send_quota(), 49);
    assert_eq!(
        rig.deliver(delivery(Q2, queue(3))),
        (false, vec![]),
        "the identifier is in use"
    );
    assert_eq!(sent_id(&mut rig, delivery(Q1, queue(3))), 65_533);
    assert_eq!(rig.packet(puback(65_533)), [completed(queue(3))]);
    assert_eq!(rig.packet(pubcomp(3)), [completed(queue(32_770))]);
    assert_eq!(rig.machine.send_quota(), 50);
}

#[test]
fn more_resumed_releases_than_the_window_only_hold_messages_back() {
    let mut rig = Rig::connected(
        SessionSettings {
            max_inflight: 2,
            ..settings()
        },
        persistent(V5),
    );
    for seq in 1..=4 {
        assert_eq!(
            rig.run(|m, now, out| m.resume_release(seq, now, out)).len(),
            1
        );
    }
    assert_eq!(rig.machine.send_quota(), 0);
    for seq in 1..=3 {
        rig.packet(pubcomp(seq));
    }
    assert_eq!(rig.machine.send_quota(), 1);
}

#[test]
fn an_expired_delivery_is_not_sent() {
    let table = [
        // QoS, dup, interval, waited ms, sent
        (Q0, false, 2, 1_999, true),
        (Q0, false, 2, 2_000, false),
        (Q1, false, 2, 2_000, false),
        (Q1, true, 2, 2_000, false),
        (Q2, false, 2, 2_000, false),
        (Q2, true, 2, 60_000, true),
        (Q1, false, 0, 0, false),
    ];
    for (qos, dup, interval, waited_ms, is_sent) in table {
        let mut rig = Rig::of(V5);
        rig.advance(waited_ms);
        let message = Arc::new(Message {
            message_expiry_interval: Some(interval),
            ..message("t", qos)
        });
        let delivery = Delivery {
            message,
            dup,
            ..delivery(qos, queue(1))
        };
        let effects = sent(&mut rig, delivery.clone());
        if is_sent {
            assert!(
                matches!(effects[0], Effect::Send(_)),
                "{qos:?} {dup} {waited_ms}"
            );
        } else {
            assert_eq!(
                effects,
                [Effect::Expired {
                    delivery: Box::new(delivery)
                }],
                "{qos:?} {dup} {waited_ms}"
            );
            assert_eq!(rig.machine.send_quota(), 50);
        }
    }
}

#[test]
fn nothing_is_delivered_unless_connected() {
    let mut rig = Rig::new(settings());
    assert_eq!(rig.deliver(delivery(Q0, Source::Local)), (false, vec![]));
    rig.connect(connect(V5));
    assert_eq!(rig.deliver(delivery(Q1, Source::Local)), (false, vec![]));
    let mut rig = Rig::of(V5);
    rig.run(crate::Machine::handle_closed);
    assert_eq!(rig.deliver(delivery(Q1, Source::Local)), (false, vec![]));
    assert_eq!(rig.machine.send_quota(), 0);
}

/// A client that takes this many aliases.
fn aliasing(max: u16) -> crate::mqtt::packet::Connect {
    let mut wanted = connect(V5);
    wanted.properties.topic_alias_maximum = Some(max);
    wanted
}

/// Topic and alias of what is sent for a QoS 0 message to that topic; `None` where nothing is.
fn sent_to(rig: &mut Rig, topic: &str, payload_len: usize) -> Option<(String, Option<u16>)> {
    let message = Arc::new(Message {
        payload: vec![0; payload_len].into(),
        ..message(topic, Q0)
    });
    let (_, effects) = rig.deliver(Delivery {
        message,
        ..delivery(Q0, Source::Local)
    });
    match &effects[..] {
        [Effect::Send(Packet::Publish(p))] => Some((p.topic.to_string(), p.properties.topic_alias)),
        [Effect::Dropped { .. }] => None,
        other => panic!("{other:?}"),
    }
}

fn plain(topic: &str) -> Option<(String, Option<u16>)> {
    Some((topic.to_owned(), None))
}

#[test]
fn a_topic_sent_again_and_again_is_replaced_by_an_alias() {
    let mut rig = Rig::connected(settings(), aliasing(1));
    assert_eq!(sent_to(&mut rig, "long/topic", 0), plain("long/topic"));
    assert_eq!(
        sent_to(&mut rig, "long/topic", 0),
        Some(("long/topic".to_owned(), Some(1)))
    );
    assert_eq!(
        sent_to(&mut rig, "long/topic", 0),
        Some((String::new(), Some(1)))
    );
    assert_eq!(sent_to(&mut rig, "other/topic", 0), plain("other/topic"));
    assert_eq!(
        sent_to(&mut rig, "other/topic", 0),
        plain("other/topic"),
        "one alias was announced"
    );
}

/// [MQTT-3.1.2-27], and the setting.
#[test]
fn no_alias_is_sent_where_the_client_announced_none_or_they_are_switched_off() {
    let off = SessionSettings {
        sent_topic_alias_max: 0,
        ..settings()
    };
    for (settings, wanted) in [
        (settings(), connect(V5)),
        (settings(), aliasing(0)),
        (off, aliasing(5)),
        (settings(), connect(V3)),
    ] {
        let mut rig = Rig::connected(settings, wanted);
        for _ in 0..4 {
            assert_eq!(sent_to(&mut rig, "long/topic", 0), plain("long/topic"));
        }
    }
}

#[test]
fn a_message_that_was_too_large_sets_no_alias() {
    let mut wanted = aliasing(5);
    wanted.properties.maximum_packet_size = Some(60);
    let mut rig = Rig::connected(settings(), wanted);
    assert_eq!(sent_to(&mut rig, "long/topic", 0), plain("long/topic"));
    assert_eq!(sent_to(&mut rig, "long/topic", 100), None);
    // 45 + 10 + 2 + 1 + 2: fits as it is, and not with the property.
    assert_eq!(sent_to(&mut rig, "long/topic", 45), plain("long/topic"));
    assert_eq!(
        sent_to(&mut rig, "long/topic", 0),
        Some(("long/topic".to_owned(), Some(1)))
    );
    // Without its topic, more fits.
    assert_eq!(
        sent_to(&mut rig, "long/topic", 50),
        Some((String::new(), Some(1)))
    );
    assert_eq!(sent_to(&mut rig, "long/topic", 60), None);
}

/// MQTT 5 section 3.3.2.3.4: aliases end with their connection; a resend names its topic.
#[test]
fn a_resend_on_a_new_connection_carries_its_topic() {
    let mut wanted = persistent(V5);
    wanted.properties.topic_alias_maximum = Some(5);
    for dup in [false, true] {
        let mut rig = Rig::connected(settings(), wanted.clone());
        let topics: Vec<_> = (1..=3)
            .map(|seq| {
                let message = Arc::new(message("long/topic", Q1));
                let (_, effects) = rig.deliver(Delivery {
                    message,
                    dup,
                    ..delivery(Q1, Source::Queue { seq })
                });
                match &effects[..] {
                    [Effect::Send(Packet::Publish(p))] => {
                        (p.dup, p.topic.to_string(), p.properties.topic_alias)
                    }
                    other => panic!("{other:?}"),
                }
            })
            .collect();
        let topic = || "long/topic".to_owned();
        assert_eq!(
            topics,
            [
                (dup, topic(), None),
                (dup, topic(), Some(1)),
                (dup, String::new(), Some(1))
            ]
        );
    }
}

proptest::proptest! {
    /// The client resolves every sent packet to the right topic, even if oversized packets were
    /// dropped in between.
    #[test]
    fn a_client_that_resolves_aliases_finds_the_topics_that_were_meant(
        max in 0_u16..4,
        deliveries in proptest::collection::vec((0_usize..7, 0_usize..60), 1..200),
    ) {
        let topics = [
            "short",
            "topic/1",
            "topic/2",
            "a/longer/topic/3",
            "a/longer/topic/4",
            "ünïcode/5",
            "topic/6",
        ];
        let mut wanted = aliasing(max);
        wanted.properties.maximum_packet_size = Some(60);
        let mut rig = Rig::connected(settings(), wanted);
        let mut client =
            crate::connection::topic_alias::TopicAliases::new(max, &crate::AliasMemory::default());
        for (number, payload_len) in deliveries {
            let topic = topics[number];
            if let Some((sent, alias)) = sent_to(&mut rig, topic, payload_len) {
                let resolved = client.resolve(sent.into(), alias);
                proptest::prop_assert_eq!(resolved.as_deref(), Ok(topic));
            }
        }
    }
}

/// The bytes of a delivery that the machine encodes itself.
fn directly_encoded(rig: &mut Rig, delivery: &Delivery, max_bytes: usize) -> Option<BytesMut> {
    let mut out = BytesMut::new();
    let is_encoded = rig
        .machine
        .encode_delivery(delivery, rig.now, max_bytes, &mut out);
    assert_eq!(is_encoded, !out.is_empty());
    is_encoded.then_some(out)
}

#[test]
fn direct_encoding_gives_the_same_bytes_and_state_as_the_effect() {
    let with_properties = Arc::new(Message {
        payload: vec![7; 300].into(),
        payload_format_indicator: Some(false),
        content_type: Some("text/plain".into()),
        response_topic: Some("response".into()),
        correlation_data: Some(Bytes::from_static(b"request")),
        user_properties: vec![
            ("b".into(), "v".repeat(200).into()),
            ("a".into(), "".into()),
        ],
        message_expiry_interval: Some(60),
        ..message("t", Q2)
    });
    let cases = [
        (Q0, Source::Local),
        (Q1, Source::Local),
        (Q2, Source::Local),
        (Q1, queue(1)),
        (Q2, queue(2)),
        (Q1, share(1)),
    ];
    for version in VERSIONS {
        for (qos, source) in cases.clone() {
            let plain = delivery(qos, source);
            let message = Arc::clone(&with_properties);
            let subscription_ids = SmallVec::from([1, 200, 70_000]);
            let full = Delivery {
                message,
                subscription_ids,
                retain: true,
                dup: true,
                ..plain.clone()
            };
            for given in [plain, full] {
                let [mut direct, mut general] = [Rig::of(version), Rig::of(version)];
                direct.advance(5_000);
                general.advance(5_000);
                let effects = sent(&mut general, given.clone());
                let [Effect::Send(packet @ Packet::Publish(publish))] = &effects[..] else {
                    panic!("{effects:?}")
                };
                let mut expected = BytesMut::new();
                codec::encode(packet, version, &mut expected);
                assert_eq!(
                    directly_encoded(&mut direct, &given, expected.len() - 1),
                    None
                );
                assert_eq!(
                    directly_encoded(&mut direct, &given, expected.len()),
                    Some(expected)
                );
                assert_eq!(direct.machine.send_quota(), general.machine.send_quota());
                if let Some(packet_id) = publish.packet_id {
                    let ack = if qos == Q1 {
                        puback(packet_id.get())
                    } else {
                        pubrec(packet_id.get())
                    };
                    assert_eq!(direct.packet(ack.clone()), general.packet(ack));
                }
                assert_eq!(
                    sent_id(&mut direct, delivery(Q1, Source::Local)),
                    sent_id(&mut general, delivery(Q1, Source::Local))
                );
            }
        }
    }
}

#[test]
fn direct_encoding_declines_a_delivery_that_needs_more_than_a_publish() {
    let mut limited = connect(V5);
    limited.properties.receive_maximum = Some(1);
    limited.properties.maximum_packet_size = Some(200);
    limited.properties.topic_alias_maximum = Some(1);
    let mut rig = Rig::connected(settings(), limited);
    let of = |message: Message| Delivery {
        message: Arc::new(message),
        ..delivery(Q1, Source::Local)
    };
    let expired = of(Message {
        message_expiry_interval: Some(0),
        ..message("t", Q1)
    });
    let too_large = of(Message {
        payload: vec![0; 200].into(),
        ..message("t", Q1)
    });
    for declined in [
        expired,
        too_large,
        of(message("topic/with/alias", Q1)),
        delivery(Q0, share(1)),
    ] {
        assert_eq!(
            directly_encoded(&mut rig, &declined, usize::MAX),
            None,
            "{declined:?}"
        );
    }
    let plain = delivery(Q1, Source::Local);
    assert!(directly_encoded(&mut rig, &plain, usize::MAX).is_some());
    assert_eq!(
        directly_encoded(&mut rig, &plain, usize::MAX),
        None,
        "the send quota is used up"
    );
    assert_eq!(
        directly_encoded(&mut Rig::new(settings()), &plain, usize::MAX),
        None,
        "not connected"
    );
}

#[test]
fn a_repeat_has_the_number_of_its_deliveries_if_that_fits() {
    let plain = || Delivery {
        subscription_ids: SmallVec::from([4]),
        ..delivery(Q1, share(1))
    };
    let repeat = Delivery {
        earlier_deliveries: 2,
        ..plain()
    };
    let published = |version, maximum_packet_size, delivery: &Delivery| {
        let mut connect = connect(version);
        connect.properties.maximum_packet_size = maximum_packet_size;
        let mut rig = Rig::connected(settings(), connect);
        let [Effect::Send(Packet::Publish(publish))] = &sent(&mut rig, delivery.clone())[..] else {
            panic!("it is not sent")
        };
        publish.clone()
    };
    let mut marked = published(V5, None, &plain());
    let property = ("troupemq-delivery-count".into(), "3".into());
    marked.properties.user_properties.push(property);
    let bytes = codec::encoded_len(&Packet::Publish(marked.clone()), V5) as u32;
    assert_eq!(published(V5, Some(bytes), &repeat), marked);
    for (version, max_bytes) in [(V5, Some(bytes - 1)), (V3, None)] {
        assert_eq!(
            published(version, max_bytes, &repeat),
            published(version, max_bytes, &plain())
        );
    }
}

#[test]
fn a_failing_puback_or_pubrec_is_a_refusal_and_a_failing_pubcomp_is_none() {
    let failing = |packet_id, code| PublishAck {
        reason_string: Some("why".into()),
        ..PublishAck::new(id(packet_id), code)
    };
    let refused = |rig: &mut Rig| rig.machine.take_reports()?.refused_delivery;
    let memory = KeptMemory::default();
    let mut rig = Rig::of(V5);
    for (qos, packet) in [(Q1, Packet::Puback as fn(_) -> _), (Q2, Packet::Pubrec)] {
        let job = delivery(qos, Source::Local);
        let packet_id = sent_id(&mut rig, job.clone());
        rig.machine.keep_last_sent(memory.keep(job.message.clone()));
        assert_eq!(memory.used_bytes(), job.message.memory_bytes());
        rig.packet(packet(failing(packet_id, ReasonCode::QuotaExceeded)));
        let expected = RefusedDelivery {
            refusal: DeliveryRefusal::new(0x97, Some("why".into())),
            qos,
            message: Some(job.message),
        };
        assert_eq!(
            (refused(&mut rig), memory.used_bytes()),
            (Some(expected), 0)
        );
    }
    let packet_id = sent_id(&mut rig, delivery(Q2, Source::Local));
    rig.packet(pubrec(packet_id));
    let late = failing(packet_id, ReasonCode::UnspecifiedError);
    rig.packet(Packet::Pubrec(late));
    let unknown = failing(packet_id, ReasonCode::PacketIdentifierNotFound);
    rig.packet(Packet::Pubcomp(unknown));
    assert_eq!(refused(&mut rig), None);
}

#[test]
fn a_tenant_sees_the_reason_strings_of_its_own_clients_only() {
    let mount_point = MountPoint::new("a/").unwrap();
    for (client, properties) in [("mount:a/#c", 2), ("platform", 0)] {
        let report = Message {
            user_properties: vec![
                ("hmq-drop-client".into(), client.into()),
                ("troupemq-reason-string".into(), "why".into()),
            ],
            ..message("$dropped/a/t", Q1)
        };
        let seen = mount_point.strip_message(&report).unwrap();
        assert_eq!(seen.user_properties.len(), properties);
    }
}
