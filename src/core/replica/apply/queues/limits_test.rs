//! Tests of the byte limit of a queue and of the strategy `reject`.

use std::sync::Arc;

use crate::mqtt::{Message, QoS, ReasonCode, SubscriptionIds};
use crate::replica::command::{Command, ConnectCommand, TakeCommand, Target};
use crate::replica::event::Outcome;
use crate::replica::queues::QueueStep;
use crate::replica::records::Position;
use crate::replica::testing::{
    Bench, connect, disconnect, group, message, on, outbox_of, to_session,
};
use crate::replica::{ShardId, StoredLimits};

const REFUSED: Outcome = Outcome::Refused(ReasonCode::QuotaExceeded);

/// A message of exactly this `size_bytes`.
fn sized(topic: &str, bytes: usize) -> Arc<Message> {
    let small = message(topic);
    let payload = vec![0; bytes + small.payload.len() - small.size_bytes()].into();
    Arc::new(Message {
        payload,
        ..Message::clone(&small)
    })
}

/// The offline session `c`, whose queue takes 3 messages and 1,000 bytes.
fn bench(discard_oldest: bool, reject: bool) -> Bench {
    let mut bench = Bench::new();
    bench.run(Command::SetLimits(StoredLimits {
        queue_bytes_max: 1000,
        reject,
    }));
    bench.connect(ConnectCommand {
        queue_limit: 3,
        discard_oldest,
        lifecycle: false,
        ..connect("c", on(1, 1, 1))
    });
    bench.run(disconnect("c", on(1, 1, 1), false));
    bench
}

fn send(bench: &mut Bench, topic: &str, bytes: usize, targets: Vec<Target>) -> (Outcome, String) {
    let (outcome, events) = bench.run(Command::Enqueue {
        message: sized(topic, bytes),
        targets: targets.into(),
    });
    (outcome, outbox_of(&events).join(", "))
}

fn dropped(bench: &mut Bench, topic: &str, bytes: usize) -> String {
    let (outcome, dropped) = send(bench, topic, bytes, vec![to_session("c")]);
    assert_eq!(outcome, Outcome::Done);
    dropped
}

#[test]
fn a_queue_drops_messages_over_its_byte_limit_unless_it_is_empty() {
    let mut bench = bench(false, false);
    assert_eq!(
        [("a", 600), ("b", 401), ("c", 400)]
            .map(|(topic, bytes)| dropped(&mut bench, topic, bytes)),
        ["", "drop b", ""]
    );
    bench.state = bench.reloaded();
    assert_eq!(dropped(&mut bench, "d", 200), "drop d");
    bench.connect(connect("c", on(1, 1, 2)));
    bench.acknowledge("c", on(1, 1, 2), 1, QueueStep::Completed);
    bench.acknowledge("c", on(1, 1, 2), 2, QueueStep::Received);
    assert_eq!(
        [("e", 5000), ("f", 200)].map(|(topic, bytes)| dropped(&mut bench, topic, bytes)),
        ["", "drop f"]
    );
}

#[test]
fn discard_oldest_frees_bytes_but_spares_messages_in_flight() {
    let mut bench = bench(true, false);
    let sizes = [
        ("a", 300),
        ("b", 300),
        ("c", 300),
        ("d", 700),
        ("e", 5000),
        ("f", 500),
    ];
    let expected = ["", "", "", "drop a, drop b", "drop c, drop d", "drop e"];
    assert_eq!(
        sizes.map(|(topic, bytes)| dropped(&mut bench, topic, bytes)),
        expected
    );
    bench.run(Command::connect_within(
        ConnectCommand {
            discard_oldest: true,
            ..connect("c", on(1, 1, 2))
        },
        1,
    ));
    assert_eq!(
        [("g", 300), ("h", 600)].map(|(topic, bytes)| dropped(&mut bench, topic, bytes)),
        ["", "drop h"]
    );
    assert_eq!(
        (bench.queued_seqs("c"), bench.state.queued_count()),
        (vec![6, 7], 2)
    );
}

#[test]
fn retained_deliveries_do_not_count_and_are_never_rejected() {
    let mut bench = bench(false, true);
    let subscription_ids = SubscriptionIds::new();
    let retained = Target::Session {
        client: "c".into(),
        qos: QoS::AtLeastOnce,
        retain: true,
        subscription_ids,
        retained_origin: true,
        routing_ns: None,
    };
    assert_eq!(
        send(&mut bench, "r", 5000, vec![retained; 2]),
        (Outcome::Done, String::new())
    );
    assert_eq!(dropped(&mut bench, "a", 1000), "");
}

#[test]
fn reject_refuses_at_either_limit_and_the_other_queues_get_the_message() {
    for (bytes, fitting) in [(200, 3), (500, 2)] {
        // The session connected while the strategy was `discard-oldest`.
        let mut bench = bench(true, true);
        let id = group("g", "t");
        let shared = Target::Group {
            group: id.clone(),
            queue_limit: 3,
            discard_oldest: false,
        };
        for _ in 0..fitting {
            assert!(!bench.state.would_reject("c", &sized("t", bytes)));
            dropped(&mut bench, "t", bytes);
        }
        assert!(bench.state.would_reject("c", &sized("t", bytes)));
        for _ in 0..fitting {
            assert_eq!(
                send(
                    &mut bench,
                    "t",
                    bytes,
                    vec![to_session("c"), shared.clone()]
                ),
                (REFUSED, "drop t".to_owned())
            );
        }
        assert!(bench.state.group_would_reject(&id, &sized("t", bytes)));
        assert_eq!(send(&mut bench, "t", bytes, vec![shared]).0, REFUSED);
        assert_eq!(
            (bench.queued_seqs("c")[0], bench.state.queued_count()),
            (1, 2 * fitting)
        );
    }
}

#[test]
fn reject_keeps_an_acknowledged_qos_2_message_and_drops_others_from_an_outbox() {
    for (reject, expected) in [
        (true, vec!["drop will"]),
        (false, vec!["drop acknowledged", "drop will"]),
    ] {
        let mut bench = bench(false, reject);
        dropped(&mut bench, "a", 1000);
        let acknowledged = Arc::new(Message {
            qos: QoS::ExactlyOnce,
            ..Message::clone(&message("acknowledged"))
        });
        let enqueue = vec![
            (acknowledged, vec![to_session("c")].into()),
            (message("will"), vec![to_session("c")].into()),
        ];
        let from = Position::default();
        let to = Position {
            index: 1,
            ordinal: 1,
        };
        let take = TakeCommand {
            source: ShardId(1),
            from,
            to,
            enqueue,
            retain: Vec::new(),
            republish: Vec::new(),
        };
        let (outcome, events) = bench.run(Command::Take(Box::new(take)));
        assert_eq!(outcome, Outcome::Done);
        assert_eq!(outbox_of(&events), expected);
    }
}
