//! Tests of a connection that asks an authorization service, and of `on-denied-publish`.

use std::assert_matches;
use std::sync::Arc;

use crate::auth::Principal;
use crate::authorization::ServiceAnswer::{Allow, Deny, Ignore, Unavailable};
use crate::authorization::{Decision, Question, ServiceAnswer};
use crate::config::rbac::{Role, claim};
use crate::mqtt::packet::{Connect, Publish};
use crate::mqtt::{Packet, ProtocolVersion, PublishRefusal, ReasonCode, Source};
use crate::test_kit::*;
use crate::{Registered, Ticket};

const TTL_MS: u64 = 60_000;

fn asking() -> Principal {
    Principal::anonymous().asking_service(TTL_MS)
}

fn client(version: ProtocolVersion) -> Rig {
    Rig::with_principal(connect(version), asking())
}

fn reply(rig: &mut Rig, ticket: Ticket, answer: ServiceAnswer) -> Vec<String> {
    briefs(&rig.run(|machine, now, out| machine.handle_answer(ticket, answer, now, out)))
}

/// Answers the only new question, which must be about `topic`.
#[track_caller]
fn answer(rig: &mut Rig, topic: &str, answer: ServiceAnswer) -> Vec<String> {
    let (ticket, question) = rig.questions.pop_front().expect("a question");
    assert_eq!((&*question.topic, rig.questions.pop_front()), (topic, None));
    reply(rig, ticket, answer)
}

/// Publishes at QoS 0, and returns whether the service had to allow it.
fn asks(rig: &mut Rig, topic: &str) -> bool {
    let waits = rig.publish(publish(topic, Q0, 0)).is_empty();
    assert!(!waits || answer(rig, topic, Allow).len() == 1);
    waits
}

#[test]
fn waiting_messages_keep_their_order_with_and_without_the_cache() {
    for (ttl_ms, expected) in [(TTL_MS, 2), (0, 200)] {
        let mut rig =
            Rig::with_principal(connect(V5), Principal::anonymous().asking_service(ttl_ms));
        for n in 0..200 {
            assert!(
                rig.machine.wants_input()
                    && rig
                        .publish(publish(&format!("t{}", n % 2), Q0, 0))
                        .is_empty()
            );
        }
        let mut routed = Vec::new();
        let mut requests = 0;
        while let Some((ticket, _)) = rig.questions.pop_front() {
            routed.extend(reply(&mut rig, ticket, Allow));
            requests += 1;
        }
        assert_eq!(
            routed,
            (0..200)
                .map(|n| format!("publish t{} as {}", n % 2, n + 1))
                .collect::<Vec<_>>()
        );
        assert_eq!((requests, rig.machine.backlog_bytes()), (expected, 0));
    }
}

#[test]
fn an_answer_holds_for_one_action_qos_and_retain_flag() {
    let mut rig = client(V5);
    assert!(asks(&mut rig, "t") && !asks(&mut rig, "t"));
    rig.publish(publish("t", Q1, 1));
    assert_eq!(answer(&mut rig, "t", Allow), ["publish t as 3"]);
    rig.publish(Publish {
        retain: true,
        ..publish("t", Q0, 0)
    });
    assert_eq!(answer(&mut rig, "t", Allow), ["publish t as 4"]);
    rig.subscribe(&[("t", Q0)]);
    assert_eq!(answer(&mut rig, "t", Deny), ["SUBACK 1 87"]);
    assert_eq!(
        briefs(&rig.subscribe(&[("$share/g/t", Q0)])),
        ["SUBACK 1 87"],
        "denials are cached too"
    );
}

#[test]
fn the_cache_keeps_the_32_most_recently_used_answers_within_its_bytes() {
    let mut rig = client(V5);
    assert!((0..32).all(|n| asks(&mut rig, &n.to_string())));
    assert_eq!(
        ["0", "new", "0", "2", "1"].map(|topic| asks(&mut rig, topic)),
        [false, true, false, false, true]
    );
    assert!((0..8).all(|n| asks(&mut rig, &n.to_string().repeat(60_000))));
    assert!((120_000..140_000).contains(&rig.machine.cached_answer_bytes()));
}

#[test]
fn a_used_answer_is_renewed_and_a_failed_renewal_does_not_extend_it() {
    let mut rig = client(V5);
    assert!(asks(&mut rig, "t"));
    for renewal in [Allow, Allow, Unavailable] {
        rig.advance(TTL_MS - 1);
        assert!(!asks(&mut rig, "t") && !asks(&mut rig, "t"));
        assert!(answer(&mut rig, "t", renewal).is_empty());
    }
    rig.advance(1);
    assert!(asks(&mut rig, "t"));
}

#[test]
fn an_unavailable_service_is_neither_a_denial_nor_cached() {
    let mut rig = client(V5);
    for (qos, expected) in [
        (Q1, &["PUBACK 1 80"][..]),
        (Q1, &["PUBACK 1 80"]),
        (Q2, &["PUBREC 1 80"]),
        (Q0, &[]),
    ] {
        rig.publish(publish("t", qos, u16::from(qos != Q0)));
        assert_eq!(answer(&mut rig, "t", Unavailable), expected);
        assert_eq!(
            rig.machine.take_refusal(),
            Some(PublishRefusal::AuthorizationUnavailable)
        );
        let reports = rig.machine.take_reports().unwrap();
        assert_eq!((reports.denials.len(), reports.unanswered.len()), (0, 1));
    }
    let mut rig = client(V3);
    rig.publish(publish("t", Q1, 1));
    assert_eq!(
        answer(&mut rig, "t", Unavailable),
        ended_by_server(V3, ReasonCode::UnspecifiedError)
    );
}

#[test]
fn only_equal_messages_that_already_wait_share_a_failure() {
    let mut rig = client(V5);
    for (id, topic) in (1..).zip(["a", "a", "b", "a"]) {
        rig.publish(publish(topic, Q1, id));
    }
    assert_eq!(
        answer(&mut rig, "a", Unavailable),
        ["PUBACK 1 80", "PUBACK 2 80"]
    );
    assert_eq!(
        rig.machine.take_reports().unwrap().refusals,
        [PublishRefusal::AuthorizationUnavailable]
    );
    rig.publish(publish("a", Q1, 5));
    assert_eq!(
        answer(&mut rig, "b", Unavailable),
        ["PUBACK 3 80", "PUBACK 4 80"]
    );
    assert_eq!(answer(&mut rig, "a", Allow), ["publish a as 1"]);
}

#[test]
fn no_packet_waits_for_more_than_two_timeouts() {
    let mut rig = client(V5);
    assert!(asks(&mut rig, "cached"));
    for topic in ["a", "b", "c", "cached", "d"] {
        rig.publish(publish(topic, Q0, 0));
    }
    for (topic, expected) in [("a", &[][..]), ("b", &["publish cached as 2"])] {
        rig.advance(5000);
        assert_eq!(answer(&mut rig, topic, Unavailable), expected);
    }
    assert!(rig.machine.next_timeout().is_some() && asks(&mut rig, "d"));
}

#[test]
fn each_filter_gets_its_own_answer_until_a_request_times_out() {
    let mut rig = Rig::with_principal(connect(V5), tenant("x/").asking_service(0));
    rig.subscribe(&["$share/g/a", "$SYS/#", "b", "c", "d", "e", "f"].map(|filter| (filter, Q1)));
    for (filter, said) in [("a", Allow), ("b", Unavailable), ("c", Deny), ("d", Ignore)] {
        assert!(answer(&mut rig, filter, said).is_empty());
    }
    rig.advance(5000);
    assert_eq!(
        answer(&mut rig, "e", Unavailable),
        ["subscribe $share/g/x/a:1 as 1"]
    );
    assert_eq!(
        briefs(&rig.subscribed(1, &[ReasonCode::GrantedQoS1])),
        ["SUBACK 1 01 87 80 87 87 80 80"]
    );
}

#[test]
fn own_permissions_decide_only_if_the_service_ignores_the_question() {
    let permissions = claim::permissions(&serde_json::json!([{"topic": "own"}])).unwrap();
    let roles = [Arc::new(Role::new("r".into(), permissions))];
    let user = Principal::with_roles("u".into(), "c".into(), roles.into()).asking_service(0);
    let allows = |who: &Principal, topic: &str| {
        [Allow, Deny, Ignore, Unavailable]
            .map(|said| who.decide(&Question::publish(topic, Q0, false), said) == Decision::Allowed)
    };
    assert_eq!(allows(&user, "own"), [true, false, true, false]);
    assert_eq!(allows(&user, "other"), [true, false, false, false]);
    assert_eq!(allows(&asking(), "own"), [true, false, false, false]);
    assert!(!user.may_publish("own", Q0, false) && !asking().is_unrestricted());
    let superuser = Principal::unlimited("u".into())
        .with_superuser(true)
        .asking_service(0);
    assert!(!asks(&mut Rig::with_principal(connect(V5), superuser), "t"));
}

#[test]
fn an_alias_is_resolved_before_the_question() {
    let mut rig = Rig::with_principal(connect(V5), Principal::anonymous().asking_service(0));
    for topic in ["a", "b", ""] {
        let mut aliased = publish(topic, Q0, 0);
        aliased.properties.topic_alias = Some(1);
        rig.publish(aliased);
    }
    assert_eq!(
        ["a", "b", "b"]
            .map(|it| answer(&mut rig, it, Allow))
            .concat(),
        ["publish a as 1", "publish b as 2", "publish b as 3"]
    );
}

#[test]
fn a_repeated_qos2_message_and_an_invalid_topic_need_no_answer() {
    let mut rig = Rig::new(settings());
    rig.log_in(persistent(V5), asking());
    rig.register(Ok(Registered {
        session_present: true,
        received_packet_ids: vec![id(7)],
    }));
    assert_eq!(briefs(&rig.publish(publish("t", Q2, 7))), ["PUBREC 7 00"]);
    assert_eq!(
        briefs(&rig.publish(publish("t/#", Q0, 0))),
        ended_by_server(V5, ReasonCode::TopicNameInvalid)
    );
}

#[test]
fn a_waiting_client_keeps_receiving_and_is_read_up_to_a_limit() {
    let mut rig = client(V3);
    rig.publish(publish("t", Q1, 1));
    assert!(rig.deliver(delivery(Q1, Source::Local)).0);
    assert_eq!(
        briefs(&rig.packet(puback(32_768))),
        ["Local Completed(Success)"]
    );
    assert_eq!(briefs(&rig.packet(Packet::Pingreq)), ["PINGRESP"]);
    let read = (2..5000)
        .take_while(|id| rig.machine.wants_input() && rig.publish(publish("t", Q1, *id)).is_empty())
        .count();
    assert!((1000..2048).contains(&read), "{read}");
    assert_eq!(
        answer(&mut rig, "t", Allow).len(),
        256,
        "the limit of pending requests"
    );
    assert_eq!(
        briefs(&rig.published(1, ReasonCode::Success)),
        ["PUBACK 1 00", "publish t as 257"]
    );
    let batch = rig.run(|machine, now, out| assert!(machine.continue_besides(10_000, now, out)));
    assert_eq!(
        batch.len(),
        256,
        "messages that the caller holds do not count"
    );
}

#[test]
fn the_wait_does_not_count_against_keep_alive() {
    let mut rig = client(V5);
    rig.publish(publish("t", Q0, 0));
    assert_eq!(rig.machine.next_timeout(), None);
    rig.advance(200_000);
    answer(&mut rig, "t", Allow);
    assert!(rig.machine.next_timeout() > Some(rig.now.mono_ms + 60_000));
}

#[test]
fn clearing_the_cache_also_discards_the_answers_in_flight() {
    let mut rig = client(V5);
    assert!(asks(&mut rig, "cached"));
    rig.publish(publish("t", Q0, 0));
    let (outdated, _) = rig.questions.pop_front().unwrap();
    rig.run(|machine, now, out| machine.clear_answers(now, out));
    assert!(reply(&mut rig, outdated, Allow).is_empty());
    assert_eq!(answer(&mut rig, "t", Allow), ["publish t as 2"]);
    assert!(asks(&mut rig, "cached"));
}

#[test]
fn a_disconnect_passes_waiting_messages_only_after_stop_asking() {
    let goodbye = || Packet::Disconnect(Box::new(disconnect(ReasonCode::Success, None)));
    let mut rig = client(V3);
    rig.publish(publish("t", Q1, 1));
    assert!(
        rig.run(|machine, now, out| machine.stop_asking(now, out))
            .is_empty()
    );
    rig.machine.resume_asking();
    assert!(rig.packet(goodbye()).is_empty() && !rig.machine.wants_input());
    assert_eq!(
        rig.run(|machine, now, out| machine.stop_asking(now, out)),
        Rig::of(V3).packet(goodbye())
    );
}

#[test]
fn a_will_is_asked_about_before_the_registration() {
    let table = [
        (Allow, &["register client"][..]),
        (Deny, &["CONNACK 87", "close"]),
        (Unavailable, &["CONNACK 88", "close"]),
    ];
    for (said, expected) in table {
        let mut rig = Rig::new(settings());
        assert!(
            rig.log_in(
                Connect {
                    will: Some(will()),
                    ..connect(V5)
                },
                asking()
            )
            .is_empty()
        );
        assert_eq!(answer(&mut rig, "will", said), expected);
    }
}

#[test]
fn with_refuse_a_denied_message_or_will_leaves_the_connection_open() {
    for version in [V5, V3] {
        let mut rig = Rig::new(settings());
        rig.machine = rig.machine.refusing_denied_publishes(true);
        let nothing = Principal::with_roles("u".into(), "c".into(), Arc::default());
        let effects = rig.log_in(
            Connect {
                will: Some(will()),
                ..connect(version)
            },
            nothing,
        );
        assert_matches!(&effects[..], [crate::Effect::Register(registration)] if registration.will.is_none());
        rig.register(Ok(Registered::default()));
        assert!(rig.publish(publish("t", Q0, 0)).is_empty());
        assert_eq!(briefs(&rig.publish(publish("t", Q1, 1))), ["PUBACK 1 87"]);
        assert_eq!(briefs(&rig.publish(publish("t", Q2, 2))), ["PUBREC 2 87"]);
        assert!(rig.machine.wants_input());
        assert_eq!(rig.machine.take_reports().unwrap().denials.len(), 4);
    }
}
