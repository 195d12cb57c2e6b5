//! Tests of durable consumers.

use std::sync::Arc;

use crate::mqtt::Message;
use crate::replica::command::Command;
use crate::replica::consumer::{self};
use crate::replica::event::{Event, Outcome};
use crate::replica::outbox::OutboxEvent;
use crate::replica::queues::QueueStep;
use crate::replica::sessions::{ConsumerAction, ConsumerCommand, Declaration};
use crate::replica::testing::{Bench, expiring, message, outbox_of};
use crate::replica::{StoredLimits, testing};
use crate::signal::{DropReason, Receiver};

const ID: &str = "\0consumer/sink";

fn declaration(filters: &[&str]) -> Declaration {
    let filters = filters.iter().map(|filter| (*filter).into()).collect();
    Declaration {
        filters,
        no_local: false,
        messages_max: 3,
        bytes_max: 10_000,
        discard_oldest: false,
    }
}

fn act(bench: &mut Bench, action: ConsumerAction) -> Outcome {
    bench
        .run(Command::Consumer(Box::new(ConsumerCommand {
            name: "sink".into(),
            action,
            drop_detail: None,
        })))
        .0
}

/// A bench with the consumer `sink`, and its epoch.
fn declared(declaration: Declaration) -> (Bench, u64) {
    let mut bench = Bench::new();
    act(&mut bench, ConsumerAction::Declare(declaration));
    let epoch = bench.state.consumer("sink").unwrap().epoch;
    (bench, epoch)
}

#[test]
fn a_new_declaration_replaces_filters_and_limits_and_keeps_the_messages() {
    let (mut bench, epoch) = declared(declaration(&["a", "b/#"]));
    bench.enqueue(ID, &message("a"));
    bench.now_ms += 5;
    let changed = Declaration {
        messages_max: 9,
        no_local: true,
        ..declaration(&["b/#", "c"])
    };
    act(&mut bench, ConsumerAction::Declare(changed.clone()));
    for state in [&bench.state, &bench.reloaded()] {
        let found = state.consumer("sink").unwrap();
        assert_eq!(
            (found.epoch, &found.declaration, found.messages),
            (epoch, &changed, 1)
        );
        assert_eq!(state.subscription_count(), 2);
    }
}

#[test]
fn a_consumer_has_its_own_byte_limit_and_its_losses_name_it() {
    let (mut bench, _) = declared(declaration(&["#"]));
    bench.run(Command::SetLimits(StoredLimits {
        queue_bytes_max: 1_000,
        reject: false,
    }));
    let large = Arc::new(Message {
        payload: vec![0; 4_000].into(),
        ..Message::clone(&message("t"))
    });
    let events: Vec<Event> = (0..3).flat_map(|_| bench.enqueue(ID, &large)).collect();
    assert_eq!(bench.queued_seqs(ID), [1, 2]);
    let is_reported = |event: &Event| {
        matches!(event, Event::Outbox { event, .. }
            if matches!(&**event, OutboxEvent::Dropped(dropped) if dropped.receiver == Receiver::Consumer("sink".into())))
    };
    assert_eq!(events.iter().filter(|event| is_reported(event)).count(), 1);
}

#[test]
fn a_drop_detail_is_reported_with_the_dropped_message() {
    let (mut bench, epoch) = declared(declaration(&["#"]));
    for topic in ["1", "2", "3"] {
        bench.enqueue(ID, &message(topic));
    }
    let steps = vec![
        (1, QueueStep::Completed),
        (2, QueueStep::Dropped(DropReason::InternalError)),
    ];
    let detailed = ConsumerCommand {
        name: "sink".into(),
        action: ConsumerAction::Acknowledge { epoch, steps },
        drop_detail: Some("HTTP 422".into()),
    };

    let (outcome, events) = bench.run(Command::Consumer(Box::new(detailed)));
    assert_eq!((outcome, bench.queued_seqs(ID)), (Outcome::Done, vec![3]));
    let reports = events.iter().filter_map(|event| {
        let Event::Outbox { event, .. } = event else {
            return None;
        };
        let OutboxEvent::Dropped(dropped) = &**event else {
            return None;
        };
        Some((
            dropped.receiver.clone(),
            dropped.message.user_properties.clone(),
        ))
    });
    let expected = (
        Receiver::Consumer("sink".into()),
        vec![("troupemq-drop-detail".into(), "HTTP 422".into())],
    );
    assert_eq!(reports.collect::<Vec<_>>(), [expected]);
}

#[test]
fn reserved_messages_are_neither_discarded_nor_expired() {
    let (mut bench, epoch) = declared(Declaration {
        discard_oldest: true,
        ..declaration(&["#"])
    });
    for topic in ["1", "2", "3"] {
        bench.enqueue(ID, &expiring(topic, Some(1), bench.now_ms));
    }
    act(&mut bench, ConsumerAction::Reserve { epoch, through: 1 });
    bench.state = bench.reloaded();
    assert_eq!(outbox_of(&bench.enqueue(ID, &message("4"))), ["drop 2"]);
    assert_eq!(outbox_of(&bench.pass(2_000)), ["expire 3"]);
    act(&mut bench, ConsumerAction::Reserve { epoch, through: 0 });
    assert_eq!(outbox_of(&bench.pass(1)), ["expire 1"]);
}

#[test]
fn only_an_unused_consumer_is_removed_and_its_acknowledgements_do_not_reach_its_successor() {
    let mut bench = Bench::new();
    let disk = testing::Disk::default();
    act(&mut bench, ConsumerAction::Declare(declaration(&["#"])));
    let epoch = bench.state.consumer("sink").unwrap().epoch;
    let acknowledge = ConsumerAction::Acknowledge {
        epoch,
        steps: vec![(1, QueueStep::Completed)],
    };
    bench.enqueue(ID, &message("t"));
    for step in [
        ConsumerAction::Declare(declaration(&[])),
        acknowledge.clone(),
    ] {
        act(&mut bench, ConsumerAction::RemoveIfUnused);
        disk.write(&mut bench.state);
        assert!(disk.load_whole().consumer("sink").is_some());
        assert_eq!(act(&mut bench, step), Outcome::Done);
    }
    act(&mut bench, ConsumerAction::RemoveIfUnused);
    disk.write(&mut bench.state);
    assert_eq!(disk.records().len(), 1, "only the shard's head is left");

    bench.now_ms += 1;
    act(&mut bench, ConsumerAction::Declare(declaration(&["#"])));
    bench.enqueue(ID, &message("t"));
    assert_eq!(act(&mut bench, acknowledge), Outcome::Stale);
    assert_eq!(bench.queued_seqs(&consumer::client_id("sink")), [1]);
}

fn save(revision: u64, text: &str) -> Command {
    let text = text.into();
    consumer::Checkpoint { revision, text }.into_command("sink")
}

#[test]
fn a_checkpoint_is_replaced_only_by_its_next_revision() {
    let mut bench = Bench::new();
    for (revision, value, outcome) in [
        (0, "none", Outcome::Stale),
        (1, "first", Outcome::Done),
        (1, "concurrent", Outcome::Stale),
        (3, "gap", Outcome::Stale),
        (2, "second", Outcome::Done),
    ] {
        assert_eq!(bench.run(save(revision, value)).0, outcome, "{value}");
    }
    for state in [&bench.state, &bench.reloaded()] {
        assert_eq!(
            state.checkpoint("sink"),
            consumer::Checkpoint {
                revision: 2,
                text: "second".into()
            }
        );
        assert_eq!(state.consumer_names().count(), 0);
    }
}

#[test]
fn checkpoints_keep_their_encoding() {
    assert_eq!(
        crate::replica::records::encode(&save(1, "ab"))[2..],
        *b"\x10\0checkpoint/sink\x00\x01\x02ab\x00\x00\x01\x00"
    );
    let mut bench = Bench::new();
    bench.run(save(1, "ab"));
    assert!(
        bench
            .state
            .records()
            .any(|(key, value)| key == b"\x19sink" && value == b"\x01\x01\x02ab")
    );
}

fn keep_expired(bench: &mut Bench, keep: bool) {
    let command = bench.state.keep_expired_command("sink", keep).unwrap();
    assert_eq!(bench.run(command).0, Outcome::Done);
    assert_eq!(bench.state.keep_expired_command("sink", keep), None);
}

#[test]
fn a_consumer_can_keep_expired_messages_and_still_discards_its_oldest() {
    let (mut bench, epoch) = declared(Declaration {
        discard_oldest: true,
        ..declaration(&["#"])
    });
    assert_eq!(bench.state.keep_expired_command("sink", false), None);
    bench.enqueue(ID, &expiring("1", Some(1), bench.now_ms));
    keep_expired(&mut bench, true);
    bench.enqueue(ID, &expiring("2", Some(0), bench.now_ms));
    act(&mut bench, ConsumerAction::Reserve { epoch, through: 0 });
    assert_eq!(outbox_of(&bench.pass(2_000)), [""; 0]);
    bench.state = bench.reloaded();
    bench.enqueue(ID, &expiring("3", Some(0), bench.now_ms));
    assert_eq!(outbox_of(&bench.pass(2_000)), [""; 0]);
    assert_eq!(bench.queued_seqs(ID), [1, 2, 3]);
    assert_eq!(outbox_of(&bench.enqueue(ID, &message("4"))), ["drop 1"]);
    keep_expired(&mut bench, false);
    bench.pass(1);
    assert_eq!(bench.queued_seqs(ID), [4]);
}

#[test]
fn keeping_expired_messages_can_be_set_before_the_declaration() {
    let mut bench = Bench::new();
    keep_expired(&mut bench, true);
    act(&mut bench, ConsumerAction::Declare(declaration(&["#"])));
    bench.enqueue(ID, &expiring("t", Some(0), bench.now_ms));
    bench.pass(1);
    assert_eq!(bench.queued_seqs(ID), [1]);
}
