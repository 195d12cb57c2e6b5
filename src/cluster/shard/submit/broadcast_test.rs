//! Tests of broadcasts in the queue of pending commands.

use std::assert_matches;

use super::*;
use crate::mqtt::{Message, Origin, QoS};
use crate::replica::{Target, broadcast};
use crate::shard::submit::waiter::send_replies;
use troupemq_core::signal::Initiator;

type Waiting = oneshot::Receiver<Result<Completed, SubmitError>>;

fn publish(pending: &mut Pending, publisher: &str, targets: usize, bytes: usize) -> Waiting {
    let target = |number| Target::Session {
        client: format!("device-{number}").into(),
        qos: QoS::AtLeastOnce,
        retain: false,
        subscription_ids: Default::default(),
        retained_origin: false,
        routing_ns: None,
    };
    let command = Command::Enqueue {
        message: Arc::new(Message {
            topic: "t".into(),
            payload: vec![0; bytes].into(),
            qos: QoS::AtLeastOnce,
            retain: false,
            payload_format_indicator: None,
            content_type: None,
            response_topic: None,
            correlation_data: None,
            user_properties: Vec::new(),
            message_expiry_interval: None,
            received_at_ms: 0,
            origin: Origin::Client(publisher.into()),
        }),
        targets: Vec::from_iter((0..targets).map(target)).into(),
    };
    let parts = broadcast::split(command, 12);
    let (answer, waiting) = oneshot::channel();
    match parts {
        Ok(parts) => {
            let waiters = Waiter::of_parts(answer, parts.len(), None);
            let unsent = |(part, waiter)| Unsent::new(part, Some(waiter), 0);
            pending.push_parts(parts.into_iter().zip(waiters).map(unsent).collect())
        }
        Err(whole) => pending.push(Cut::Small(whole), Some(Waiter::new(answer, None)), 0),
    }
    .unwrap();
    waiting
}

/// Sends all that is due and applies it. Returns the publishers, in capitals for a broadcast.
fn round_trip(pending: &mut Pending, outcome: &Outcome) -> String {
    let (mut shown, mut answers) = (String::new(), Vec::new());
    while let Some(batch) = pending.next_batch() {
        pending.batch_sent(batch.first_seq);
        for (seq, command) in (batch.first_seq..).zip(batch.commands.iter()) {
            shown += &match (publisher(command), command) {
                (Some(name), _) if command.target_count() >= 128 => name.to_uppercase(),
                (Some(name), _) => name.to_string(),
                (None, Command::Part(part)) => format!("<{}>", part.bytes.len()),
                (None, _) => ".".to_owned(),
            };
            answers.push(Answer {
                node: 1,
                incarnation: 100,
                seq,
                index: seq,
                outcome: outcome.clone(),
            });
        }
    }
    send_replies(pending.complete(answers, 0, 0));
    shown
}

fn round_trips(pending: &mut Pending) -> Vec<String> {
    let next = || (!pending.is_empty()).then(|| round_trip(pending, &Outcome::Done));
    std::iter::from_fn(next).take(20).collect()
}

#[test]
fn one_part_is_in_flight_and_only_its_own_publisher_waits() {
    let mut pending = Pending::new(1, 100);
    let mut broadcast = publish(&mut pending, "a", 2_500, 1);
    let refused = Outcome::Refused(ReasonCode::QuotaExceeded);
    assert_eq!(round_trip(&mut pending, &refused), "A");
    assert!(broadcast.try_recv().is_err());
    publish(&mut pending, "a", 1, 1);
    publish(&mut pending, "b", 1, 1);
    let end = |will| Command::Disconnect {
        client: "a".into(),
        connection: ConnectionRef::OPERATOR,
        initiator: Initiator::Client,
        reason_code: None,
        will,
        session_expiry_interval_s: None,
        sent_seq: 0,
    };
    pending.push(Cut::Small(end(false)), None, 0).unwrap();
    pending.push(Cut::Small(end(true)), None, 0).unwrap();
    assert_eq!(round_trips(&mut pending), ["b.A", "A", "Aa."]);
    assert_eq!(broadcast.try_recv().unwrap().unwrap().outcome, refused);
}

#[test]
fn publishers_take_turns_and_small_broadcasts_share_a_round_trip() {
    let mut pending = Pending::new(1, 100);
    publish(&mut pending, "a", 2_500, 1);
    for _ in 0..5 {
        publish(&mut pending, "b", 1_000, 1);
    }
    // A turn ends with its batch, which has room for three of these.
    assert_eq!(round_trips(&mut pending), ["A", "BBB", "A", "BB", "A", "A"]);
    for _ in 0..5 {
        publish(&mut pending, "b", 1_000, 1);
    }
    assert_eq!(round_trips(&mut pending), ["BBBB", "B"]);
}

#[test]
fn the_parts_of_an_upload_stay_together_and_its_withdrawal_cancels_it() {
    let mut pending = Pending::new(1, 100);
    publish(&mut pending, "a", 1_500, 20_000);
    let mut second = publish(&mut pending, "b", 1_500, 30_000);
    for expected in ["<20000>A", "A<30000>", "B"] {
        assert_eq!(round_trip(&mut pending, &Outcome::Done), expected);
    }
    send_replies(pending.give_up(GIVE_UP_MS));
    assert_matches!(second.try_recv(), Ok(Err(SubmitError::Unavailable)));
    assert_eq!(round_trips(&mut pending), ["<0>"]);
}

#[test]
fn a_client_has_a_broadcast_until_its_last_part_is_sent() {
    let mut pending = Pending::new(1, 100);
    publish(&mut pending, "a", 1_500, 1);
    publish(&mut pending, "b", 1, 1);
    assert!(!pending.has_broadcast(&"b".into(), 0));
    for expected in ["bA", "A"] {
        assert!(pending.has_broadcast(&"a".into(), 0));
        assert_eq!(round_trip(&mut pending, &Outcome::Done), expected);
    }
    assert!(!pending.has_broadcast(&"a".into(), 0));
}
