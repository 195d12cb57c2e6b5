use std::sync::Arc;

use super::*;
use crate::mqtt::packet::PacketId;
use crate::mqtt::{Message, QoS};
use crate::replica::command::{Command, TakeCommand, Target};
use crate::replica::ids::ShardId;
use crate::replica::message::with_payload;
use crate::replica::queues::{QueueEntry, QueueStep};
use crate::replica::records::Position;
use crate::replica::state::State;
use crate::replica::testing::{
    Bench, Disk, connect, disconnect, facts, message, on, outbox_of, subscription, to_session, will,
};

fn export(bench: &mut Bench, arriving: &[(Arc<Message>, Target)]) -> Vec<Item> {
    let disk = Disk::default();
    disk.write(&mut bench.state);
    let cut = Cut::of(&[&bench.state]).unwrap();
    let mut exporter = Exporter::new(&cut);
    let mut items = Vec::new();
    arriving
        .iter()
        .for_each(|(message, target)| exporter.add_arriving(message, target.clone()));
    exporter.begin_shard(bench.state.shard(), &mut items);
    disk.records()
        .iter()
        .for_each(|(key, value)| exporter.record(key, value, &mut items).unwrap());
    exporter.finish(&mut items);
    items
        .iter()
        .map(|item| Item::decode(&item.encode()).unwrap())
        .collect()
}

fn entries(items: &[Item]) -> Vec<&EntryItem> {
    items
        .iter()
        .filter_map(|item| {
            if let Item::Entry(entry) = item {
                Some(entry)
            } else {
                None
            }
        })
        .collect()
}

fn restore(bench: &mut Bench, steps: Vec<Step>) -> Vec<String> {
    let (_, events) = bench.run(Command::Restore(Box::new(Restore {
        queue_limit: 2,
        discard_oldest: true,
        steps,
    })));
    assert_eq!(bench.reloaded().digest(), bench.state.digest());
    outbox_of(&events)
}

fn session(client: &str) -> Step {
    Step::Session {
        facts: facts(client),
        session_expiry_interval_s: 60,
        expires_in_ms: Some(60_000),
    }
}

fn entry(client: &str, seq: u64, topic: Option<&str>, was_sent: bool) -> Step {
    let entry = QueueEntry {
        seq,
        qos: QoS::ExactlyOnce,
        message: topic.map(message),
        ..QueueEntry::for_group(&message("t"))
    };
    Step::Entry {
        client: client.into(),
        entry,
        was_sent,
    }
}

#[test]
fn a_shared_payload_is_exported_once_and_arriving_messages_end_their_queue() {
    let mut bench = Bench::new();
    for (client, number) in [("a", 1), ("b", 2)] {
        bench.connect(connect(client, on(1, 1, number)));
    }
    let large = with_payload(&message("large"), vec![7; 600 * 1024].into());
    bench.run(Command::Enqueue {
        message: large.clone(),
        targets: vec![to_session("a"), to_session("b")].into(),
    });
    let items = export(&mut bench, &[(message("late"), to_session("a"))]);

    let [Item::Shared(shared), ..] = &items[..] else {
        panic!("the payload comes first")
    };
    let shown = |entry: &&EntryItem| {
        let held = entry.message.as_ref().unwrap();
        assert!(
            held.shared.is_none()
                || (held.message.payload.is_empty() && shared.complete(&held.message) == large)
        );
        format!(
            "{} {} {:?}",
            entry.owner.key(),
            held.message.topic,
            held.shared
        )
    };
    assert_eq!(
        entries(&items).iter().map(shown).collect::<Vec<_>>(),
        ["a large Some(0)", "a late None", "b large Some(0)"]
    );
}

#[test]
fn only_an_offline_client_keeps_its_packet_identifiers() {
    let mut bench = Bench::new();
    for (client, number) in [("online", 1), ("offline", 2)] {
        let connection = on(1, 1, number);
        bench.connect(connect(client, connection));
        let packet_id = PacketId::new(7).unwrap();
        bench.run(Command::Receive {
            client: client.into(),
            connection,
            packet_id,
            message: message("t"),
            dead: false,
        });
    }
    bench.run(disconnect("offline", on(1, 1, 2), false));
    let received: Vec<_> = export(&mut bench, &[])
        .into_iter()
        .filter(|item| matches!(item, Item::Received { .. }))
        .collect();
    assert_eq!(
        received,
        [Item::Received {
            client: "offline".into(),
            packet_id: 7
        }]
    );
}

#[test]
fn a_cut_has_each_outbox_event_in_exactly_one_place() {
    let mut source = Bench::new();
    let mut target = Bench::new();
    target.state = State::new(ShardId(1));
    let take = |bench: &mut Bench, to| {
        let from = bench.state.taken(ShardId(0));
        let source = ShardId(0);
        bench.run(Command::Take(Box::new(TakeCommand {
            source,
            from,
            to,
            enqueue: vec![],
            retain: vec![],
            republish: vec![],
        })));
    };
    let due = |source: &Bench, target: &Bench| {
        let cut = Cut::of(&[&source.state, &target.state])?;
        Some([0, 1].map(|shard| {
            cut.in_transit()
                .filter(|event| event.is_due_in(ShardId(shard)))
                .count()
        }))
    };
    restore(
        &mut source,
        vec![Step::Will {
            client: "c".into(),
            will: will("w", 0),
            due_in_ms: 0,
        }],
    );
    let (last, _) = source.state.outbox_bounds();
    assert_eq!(due(&source, &target), Some([1, 1]));
    take(&mut source, last);
    assert_eq!(due(&source, &target), Some([0, 1]));
    source.run(Command::TrimOutbox { through: last });
    assert_eq!(
        due(&source, &target),
        None,
        "the target lags, and the event is gone"
    );
    take(&mut target, last);
    assert_eq!(due(&source, &target), Some([0, 0]));
    take(
        &mut target,
        Position {
            index: last.index + 9,
            ordinal: 1,
        },
    );
    assert_eq!(
        due(&source, &target),
        None,
        "the source lags, and may still have the message in a queue"
    );
}

#[test]
fn a_restored_queue_keeps_its_positions_and_ignores_the_limit() {
    let mut bench = Bench::new();
    let queue = [
        entry("c", 5, None, true),
        entry("c", 6, Some("a"), true),
        entry("c", 9, Some("b"), false),
        entry("c", 0, Some("c"), false),
    ];
    let subscribe = Step::Subscription {
        client: "c".into(),
        subscription: subscription("t", QoS::AtLeastOnce),
    };
    assert_eq!(
        restore(
            &mut bench,
            [&[session("c"), subscribe][..], &queue].concat()
        ),
        [""; 0]
    );
    assert_eq!(bench.queued_seqs("c"), [5, 6, 9, 10]);
    for state in [&bench.state, &bench.reloaded()] {
        assert_eq!(
            [0, 5, 6].map(|seq| state.awaits_pubcomp("c", seq)),
            [false, true, false]
        );
    }
    assert_eq!(
        (
            bench.state.stored_session("c").unwrap().queue_head.sent_seq,
            bench.state.subscription_count()
        ),
        (6, 1)
    );

    bench.connect(connect("c", on(1, 1, 1)));
    bench.acknowledge("c", on(1, 1, 1), 5, QueueStep::Completed);
    restore(
        &mut bench,
        vec![
            session("c"),
            entry("c", 50, None, true),
            entry("c", 51, Some("d"), true),
        ],
    );
    assert_eq!(
        bench.queued_seqs("c"),
        [6, 9, 10, 11],
        "a connected client's positions go on"
    );
    bench.state.check_payloads().unwrap();
}

#[test]
fn a_restored_session_expires_and_its_will_falls_due() {
    let mut bench = Bench::new();
    let will_of = |client: &str| Step::Will {
        client: client.into(),
        will: will(client, 5),
        due_in_ms: 5_000,
    };
    assert_eq!(
        restore(
            &mut bench,
            vec![session("kept"), will_of("kept"), will_of("gone")]
        ),
        ["publish gone"]
    );
    assert_eq!(outbox_of(&bench.pass(4_999)), [""; 0]);
    assert_eq!(outbox_of(&bench.pass(1)), ["publish kept"]);
    bench.pass(55_000);
    assert_eq!(bench.state.session_count(), 0);
}

#[test]
fn a_connector_gets_a_queue_and_no_session_or_subscription_is_exported_for_it() {
    let mut bench = Bench::new();
    restore(
        &mut bench,
        vec![entry(
            &crate::replica::sessions::client_id("sink"),
            40,
            Some("t"),
            true,
        )],
    );
    let queue = bench.state.consumer("sink").unwrap();
    assert_eq!(
        (
            queue.messages,
            queue.reserved_through,
            queue.declaration.filters.len()
        ),
        (1, 0, 0)
    );
    let items = export(&mut bench, &[]);
    assert_eq!((items.len(), entries(&items).len()), (1, 1));
}

#[test]
fn a_restored_shared_queue_waits_until_it_gets_a_new_message() {
    let mut bench = Bench::new();
    let group = crate::mqtt::GroupId {
        share: "g".into(),
        filter: "t".into(),
    };
    let steps = vec![Step::GroupEntry {
        group: group.clone(),
        message: message("t"),
    }];
    bench.run(Command::Restore(Box::new(Restore {
        queue_limit: 0xFFFF_FFFE,
        discard_oldest: false,
        steps,
    })));
    assert!(bench.reloaded().waits_for_member(&group));
    let targets = vec![Target::Group {
        group: group.clone(),
        queue_limit: 10,
        discard_oldest: false,
    }];
    bench.run(Command::Enqueue {
        message: message("t"),
        targets: targets.into(),
    });
    assert!(!bench.state.waits_for_member(&group));
}

#[test]
fn restored_copies_of_a_large_payload_are_stored_once() {
    let mut bench = Bench::new();
    for client in ["a", "b", "c"] {
        let message = with_payload(&message("t"), vec![7; 64 * 1024].into());
        let queued = Step::Entry {
            client: client.into(),
            entry: QueueEntry::for_group(&message),
            was_sent: false,
        };
        restore(&mut bench, vec![session(client), queued]);
        Disk::default().write(&mut bench.state);
    }
    assert_eq!(bench.state.stored_payload_count(), 1);
}
