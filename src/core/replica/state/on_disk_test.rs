use std::sync::Arc;

use super::State;
use crate::mqtt::{Message, QoS, SubscriptionIds};
use crate::replica::command::{Assignment, Command, ConnectCommand, Target};
use crate::replica::event::Event;
use crate::replica::ids::ShardId;
use crate::replica::queues::{QueueRead, QueueStep, READ_ENTRIES_MAX};
use crate::replica::testing::{
    Bench, Disk, connect, disconnect, expiring, group, message, on, outbox_of, subscription,
    to_session,
};
use crate::signal::DropReason;

const BUDGET_BYTES: usize = 1 << 20;

/// A disk-backed bench with the connected session `c`, whose queue limit is `limit`.
fn bench(resident_bytes_max: usize, limit: u32, discard_oldest: bool) -> (Bench, Disk) {
    let disk = Disk::default();
    let mut bench = Bench::new();
    bench.state = State::with_disk(ShardId(0), Arc::new(disk.clone()), resident_bytes_max);
    bench.connect(ConnectCommand {
        queue_limit: limit,
        discard_oldest,
        lifecycle: false,
        ..connect("c", on(1, 1, 1))
    });
    let subscriptions = vec![subscription("#", QoS::ExactlyOnce)];
    bench.run(Command::Subscribe {
        client: "c".into(),
        connection: on(1, 1, 1),
        subscriptions,
    });
    (bench, disk)
}

fn offline(bench: &mut Bench) {
    bench.run(disconnect("c", on(1, 1, 1), false));
}

fn enqueue(bench: &mut Bench, topics: impl IntoIterator<Item = usize>) -> Vec<Event> {
    topics
        .into_iter()
        .flat_map(|number| bench.enqueue("c", &message(&format!("t{number}"))))
        .collect()
}

/// Which entries are in memory.
fn in_memory(queue_read: &QueueRead) -> Vec<u64> {
    queue_read
        .found
        .iter()
        .filter(|found| found.entry.is_some())
        .map(|found| found.seq)
        .collect()
}

fn topics(entries: Vec<crate::replica::session::QueueEntry>) -> Vec<String> {
    entries
        .into_iter()
        .filter_map(|entry| entry.message)
        .map(|message| message.topic.to_string())
        .collect()
}

#[test]
fn a_message_leaves_memory_only_once_its_record_is_written() {
    let (mut bench, disk) = bench(BUDGET_BYTES, 100, false);
    offline(&mut bench);
    enqueue(&mut bench, 0..3);
    assert_eq!(in_memory(&bench.state.read_queue("c", 0, 10)), [1, 2, 3]);
    bench.state.take_changes();
    assert_eq!(
        in_memory(&bench.state.read_queue("c", 0, 10)),
        [1, 2, 3],
        "they are on their way to the disk"
    );
    bench.state.written();
    let queue_read = bench.state.read_queue("c", 0, 10);
    assert_eq!(
        (
            in_memory(&queue_read),
            queue_read.found.len(),
            bench.state.resident_bytes()
        ),
        (vec![], 3, 0)
    );
    assert_eq!(disk.reads(), (0, 0));
}

#[test]
fn the_head_of_a_connected_sessions_queue_stays_in_memory_within_the_budget() {
    let (mut bench, disk) = bench(BUDGET_BYTES, 1000, false);
    enqueue(&mut bench, 100..300);
    disk.write(&mut bench.state);
    let first = crate::replica::queues::RESIDENT_FIRST;
    assert_eq!(
        in_memory(&bench.state.read_queue("c", 0, 1000)),
        (1..=first as u64).collect::<Vec<_>>()
    );
    assert_eq!(
        bench.state.resident_bytes(),
        message("t100").size_bytes() * first
    );
    offline(&mut bench);
    disk.write(&mut bench.state);
    assert_eq!(
        (
            in_memory(&bench.state.read_queue("c", 0, 1000)),
            bench.state.resident_bytes()
        ),
        (vec![], 0)
    );

    let size = message("t0").size_bytes();
    let (mut bench, disk) = self::bench(size * 2, 1000, false);
    enqueue(&mut bench, 0..5);
    disk.write(&mut bench.state);
    assert_eq!(in_memory(&bench.state.read_queue("c", 0, 1000)).len(), 2);
    // Delivered messages free their share of the budget.
    bench.acknowledge(
        "c",
        on(1, 1, 1),
        in_memory(&bench.state.read_queue("c", 0, 1000))[0],
        QueueStep::Completed,
    );
    assert_eq!(bench.state.resident_bytes(), size);
}

#[test]
fn a_takeover_keeps_resident_messages_in_memory() {
    let (mut bench, disk) = bench(BUDGET_BYTES, 100, false);
    enqueue(&mut bench, 0..3);
    disk.write(&mut bench.state);
    bench.connect(ConnectCommand {
        queue_limit: 100,
        ..connect("c", on(1, 1, 2))
    });
    disk.write(&mut bench.state);
    assert_eq!(in_memory(&bench.state.read_queue("c", 0, 10)), [1, 2, 3]);
}

#[test]
fn a_fetch_reads_a_run_at_once_and_skips_removed_entries() {
    let (mut bench, disk) = bench(BUDGET_BYTES, 1000, false);
    offline(&mut bench);
    enqueue(&mut bench, 0..200);
    disk.write(&mut bench.state);
    let queue_read = bench.state.read_queue("c", 10, 50);
    let fetch = queue_read.fetch.unwrap();
    let read = fetch.run().unwrap();
    assert_eq!(disk.reads(), (0, 1));
    assert_eq!(
        read.iter().map(|entry| entry.seq).collect::<Vec<_>>(),
        (11..=60).collect::<Vec<_>>()
    );
    assert_eq!(read[0].subscription_ids, SubscriptionIds::from_iter([7]));
    assert_eq!(
        fetch.clone().of(100, 199).run().unwrap().len(),
        READ_ENTRIES_MAX
    );
    bench.connect(connect("c", on(1, 1, 2)));
    bench.acknowledge("c", on(1, 1, 2), 12, QueueStep::Completed);
    disk.write(&mut bench.state);
    assert_eq!(
        fetch
            .run()
            .unwrap()
            .iter()
            .map(|entry| entry.seq)
            .take(2)
            .collect::<Vec<_>>(),
        [11, 13]
    );
}

/// Names are prefixes of each other's keys.
#[test]
fn a_fetch_reads_no_entries_of_others() {
    let (mut bench, disk) = bench(BUDGET_BYTES, 1000, false);
    offline(&mut bench);
    let others = ["c\0", "c\0\0\0\0\0\0\0\0", "c\0\0\0\0\0\0\0\u{1}", "d"];
    for other in others {
        bench.connect(connect(other, on(1, 1, 7)));
        bench.run(disconnect(other, on(1, 1, 7), false));
    }
    for number in 0..3 {
        enqueue(&mut bench, [number]);
        others
            .iter()
            .for_each(|other| drop(bench.enqueue(other, &message("of another"))));
    }
    disk.write(&mut bench.state);
    let read = bench
        .state
        .read_queue("c", 0, 10)
        .fetch
        .unwrap()
        .run()
        .unwrap();
    assert_eq!(topics(read), ["t0", "t1", "t2"]);
}

#[test]
fn an_entry_after_pubrec_is_stored_the_same_for_resident_and_on_disk_messages() {
    let stored = |resident: usize| {
        let (mut bench, disk) = bench(resident, 10, false);
        enqueue(&mut bench, 0..2);
        disk.write(&mut bench.state);
        assert_eq!(
            bench.state.read_queue("c", 0, 1).found[0].entry.is_some(),
            resident > 0
        );
        bench.acknowledge("c", on(1, 1, 1), 1, QueueStep::Received);
        disk.write(&mut bench.state);
        let first = bench
            .state
            .read_queue("c", 0, 1)
            .found
            .remove(0)
            .entry
            .unwrap();
        assert_eq!((first.seq, first.message), (1, None));
        assert_eq!(disk.reads(), (0, 0));
        (bench.state.digest(), disk.records())
    };
    assert_eq!(stored(0), stored(BUDGET_BYTES));
}

#[test]
fn reports_carry_the_whole_message_of_entries_that_are_on_disk() {
    let whole = |events: &[Event]| {
        let messages = events.iter().filter_map(|event| {
            let Event::Outbox { event, .. } = event else {
                return None;
            };
            crate::replica::outbox::message_of_event(event)
        });
        assert!(
            messages
                .into_iter()
                .all(|message| &message.payload[..] == b"payload")
        );
        outbox_of(events)
    };
    let (mut bench, disk) = bench(0, 2, true);
    offline(&mut bench);
    enqueue(&mut bench, 0..2);
    disk.write(&mut bench.state);
    assert_eq!(whole(&enqueue(&mut bench, [2])), ["drop t0"]);
    disk.write(&mut bench.state);

    bench.connect(ConnectCommand {
        queue_limit: 10,
        ..connect("c", on(1, 1, 3))
    });
    let dropped = QueueStep::Dropped(DropReason::MaximumPacketSizeExceeded);
    assert_eq!(
        whole(&bench.acknowledge("c", on(1, 1, 3), 2, dropped)),
        ["drop t1"]
    );
    assert_eq!(
        whole(&bench.acknowledge("c", on(1, 1, 3), 3, QueueStep::Expired)),
        ["expire t2"]
    );
    bench.run(disconnect("c", on(1, 1, 3), false));
    bench.enqueue("c", &expiring("late", Some(1), bench.now_ms));
    disk.write(&mut bench.state);
    assert!(bench.state.read_queue("c", 0, 1).found[0].entry.is_none());
    assert_eq!(whole(&bench.pass(1000)), ["expire late"]);

    let id = group("g", "#");
    let target = Target::Group {
        group: id.clone(),
        queue_limit: 10,
        discard_oldest: false,
    };
    bench.run(Command::Enqueue {
        message: message("shared"),
        targets: vec![target].into(),
    });
    disk.write(&mut bench.state);
    assert!(
        bench.state.read_group_queue(&id, 0, 1).found[0]
            .entry
            .is_none()
    );
    let assignments = vec![Assignment {
        seq: 1,
        client: "m".into(),
        retain: false,
        subscription_ids: SubscriptionIds::new(),
    }];
    assert_eq!(
        whole(
            &bench
                .run(Command::AssignShared {
                    group: id,
                    assignments
                })
                .1
        ),
        ["assign shared to m"]
    );
    assert_eq!(bench.state.failure(), None);
}

#[test]
fn many_of_a_queue_in_one_entry_of_the_log_are_read_in_ranges() {
    let (mut bench, disk) = bench(0, 500, true);
    offline(&mut bench);
    enqueue(&mut bench, 0..500);
    disk.write(&mut bench.state);
    disk.reads();
    let commands = (0..500)
        .map(|_| Command::Enqueue {
            message: message("new"),
            targets: vec![to_session("c")].into(),
        })
        .collect();
    let dropped = outbox_of(&bench.apply_from(5, 1, commands).events);
    assert_eq!(
        dropped,
        (0..500)
            .map(|number| format!("drop t{number}"))
            .collect::<Vec<_>>()
    );
    assert_eq!(disk.reads(), (1, 8));

    for topic in 0..300 {
        bench.enqueue("c", &expiring(&format!("e{topic}"), Some(1), bench.now_ms));
    }
    disk.write(&mut bench.state);
    disk.reads();
    let expired = outbox_of(&bench.pass(1000));
    assert_eq!(
        expired,
        (0..300)
            .map(|number| format!("expire e{number}"))
            .collect::<Vec<_>>()
    );
    assert_eq!(disk.reads(), (1, 5));
}

/// A new queue restarts its numbering, while entries of the old one may still be on disk.
#[test]
fn entries_read_ahead_are_not_used_for_a_later_queue() {
    let (mut bench, disk) = bench(0, 2, true);
    offline(&mut bench);
    enqueue(&mut bench, 0..2);
    disk.write(&mut bench.state);
    let clean = ConnectCommand {
        clean_start: true,
        queue_limit: 1,
        discard_oldest: true,
        lifecycle: false,
        ..connect("c", on(1, 1, 5))
    };
    let enqueue = |topic: &str| Command::Enqueue {
        message: message(topic),
        targets: vec![to_session("c")].into(),
    };
    let commands = vec![
        enqueue("x"),
        enqueue("y"),
        Command::Connect(Arc::new(clean)),
        disconnect("c", on(1, 1, 5), false),
        enqueue("new1"),
        enqueue("new2"),
    ];
    assert_eq!(
        outbox_of(&bench.apply_from(5, 1, commands).events),
        ["drop t0", "drop t1", "drop new1"]
    );
    disk.write(&mut bench.state);
    assert_eq!(topics(bench.state.queue_after("c", 0, 10)), ["new2"]);
    assert_eq!(disk.records(), bench.state.records().collect());
}

#[test]
fn a_recreated_queue_has_a_new_identity() {
    let (mut bench, disk) = bench(0, 2, true);
    enqueue(&mut bench, 0..2);
    disk.write(&mut bench.state);
    let before = bench.state.read_queue("c", 0, 1).queue;
    bench.connect(ConnectCommand {
        clean_start: true,
        ..connect("c", on(1, 1, 5))
    });
    assert_ne!(bench.state.read_queue("c", 0, 1).queue, before);
}

#[test]
fn a_read_that_fails_is_noted_and_a_missing_record_too() {
    let (mut bench, disk) = bench(0, 2, true);
    offline(&mut bench);
    enqueue(&mut bench, 0..2);
    disk.write(&mut bench.state);
    let queue_read = bench.state.read_queue("c", 0, 10);
    disk.set_broken(true);
    assert!(queue_read.fetch.unwrap().run().is_err());
    assert_eq!(bench.state.failure(), None, "others may try again");
    assert_eq!(
        outbox_of(&enqueue(&mut bench, [2])),
        [""; 0],
        "there is nothing to report"
    );
    assert_eq!(bench.state.failure().unwrap().to_string(), "broken");
    // The first error is kept after the disk recovers.
    disk.set_broken(false);
    enqueue(&mut bench, [3]);
    assert_eq!(bench.state.failure().unwrap().to_string(), "broken");

    let (mut bench, _) = self::bench(0, 1, true);
    offline(&mut bench);
    enqueue(&mut bench, [0]);
    bench.state.take_changes();
    bench.state.written();
    enqueue(&mut bench, [1]);
    assert!(
        bench
            .state
            .failure()
            .unwrap()
            .to_string()
            .contains("is missing")
    );
}

#[test]
fn a_state_is_loaded_without_its_messages() {
    let (mut bench, disk) = bench(BUDGET_BYTES, 10, false);
    enqueue(&mut bench, 0..3);
    bench.enqueue("c", &expiring("late", Some(100), bench.now_ms));
    disk.write(&mut bench.state);
    let loaded = disk.load(BUDGET_BYTES);
    assert_eq!(disk.reads(), (0, 0));
    assert_eq!(
        (
            in_memory(&loaded.read_queue("c", 0, 10)),
            loaded.queued_count(),
            loaded.resident_bytes()
        ),
        (vec![], 4, 0)
    );
    assert_eq!(loaded.digest(), bench.state.digest());
    let after: Vec<_> = loaded
        .queue_after("c", 0, 10)
        .into_iter()
        .filter_map(|entry| entry.message)
        .collect();
    assert_eq!(
        (after.len(), after[3].topic.to_string()),
        (4, "late".to_owned())
    );
}

/// A 3 MiB message, in parts, for `c` and a shared subscription.
#[test]
fn a_large_payload_is_shared_while_in_use_and_leaves_memory_with_its_last_message() {
    use crate::replica::command::PartCommand;
    use crate::replica::large_payload::{Cut, PART_BYTES, cut};
    use bytes::Bytes;
    let (mut bench, disk) = bench(0, 10, false);
    offline(&mut bench);
    let payload = Bytes::from((0..3 << 20).map(|at| (at % 251) as u8).collect::<Vec<u8>>());
    let large = Arc::new(Message {
        payload: payload.clone(),
        ..Message::clone(&message("large"))
    });
    let id = group("g", "#");
    let target = Target::Group {
        group: id.clone(),
        queue_limit: 10,
        discard_oldest: false,
    };
    let command = Command::Enqueue {
        message: large,
        targets: vec![to_session("c"), target].into(),
    };
    let Cut::Large { command, body } = cut(command) else {
        panic!("it is large")
    };
    for (at, bytes) in body.chunks(PART_BYTES).enumerate() {
        let part = PartCommand {
            bytes_total: body.len() as u64,
            offset: (at * PART_BYTES) as u64,
            bytes: Bytes::copy_from_slice(bytes),
        };
        bench.run(Command::Part(part));
        disk.write(&mut bench.state);
    }
    bench.run(command);
    let waiting = bench
        .state
        .read_queue("c", 0, 1)
        .found
        .remove(0)
        .entry
        .unwrap()
        .message
        .unwrap();
    disk.write(&mut bench.state);
    disk.reads();

    let read = |queue_read: QueueRead| {
        queue_read
            .fetch
            .unwrap()
            .run()
            .unwrap()
            .remove(0)
            .message
            .unwrap()
    };
    let held = read(bench.state.read_queue("c", 0, 1));
    assert_eq!(
        (held.payload.as_ptr(), disk.reads()),
        (waiting.payload.as_ptr(), (1, 0)),
        "somebody has it"
    );
    drop((held, waiting));
    let one = read(bench.state.read_queue("c", 0, 1));
    assert_eq!(
        (&one.payload, disk.reads()),
        (&payload, (1, 1)),
        "it is read again"
    );
    let other = read(bench.state.read_group_queue(&id, 0, 1));
    assert_eq!(
        (one.payload.as_ptr(), disk.reads()),
        (other.payload.as_ptr(), (1, 0))
    );

    // The report takes over the entry's payload, which is stored once and deleted with the report.
    bench.connect(connect("c", on(1, 1, 9)));
    drop((one, other));
    bench.acknowledge(
        "c",
        on(1, 1, 9),
        1,
        QueueStep::Dropped(DropReason::MaximumPacketSizeExceeded),
    );
    bench.run(Command::AcknowledgeShared {
        group: id,
        steps: vec![(1, QueueStep::Completed)],
    });
    disk.write(&mut bench.state);
    assert_eq!(disk.records(), bench.state.records().collect());
    let bytes = || disk.records().values().map(Vec::len).sum::<usize>();
    assert!((payload.len()..payload.len() + 10_000).contains(&bytes()));
    let restarted = disk.load(0);
    assert_eq!(restarted.digest(), bench.state.digest());
    let through = bench.state.outbox_bounds().0;
    bench.run(Command::TrimOutbox { through });
    disk.write(&mut bench.state);
    assert!(bytes() < 10_000);
    assert_eq!(bench.state.failure(), None);
}

fn batch(items_max: u32, entries_max: usize) -> crate::replica::ExpiryBatch {
    crate::replica::ExpiryBatch {
        items_max,
        entries_max,
        bytes_max: u64::MAX,
        is_heard: true,
    }
}

#[test]
fn sessions_that_end_are_taken_out_in_parts() {
    let (mut bench, _) = bench(BUDGET_BYTES, 100, false);
    for client in ["c", "d", "e"] {
        bench.connect(ConnectCommand {
            queue_limit: 100,
            lifecycle: false,
            ..connect(client, on(1, 1, 1))
        });
        (0..10).for_each(|_| drop(bench.enqueue(client, &message("t"))));
        bench.run(disconnect(client, on(1, 1, 1), false));
    }
    let due_ms = bench.now_ms + 100_000;
    let of = |limit, entries| bench.state.due_within(due_ms, batch(limit, entries));
    assert_eq!(
        [of(100, 1000), of(2, 1000), of(100, 15), of(100, 1)],
        [3, 2, 2, 1]
    );
}

/// A queue has one due time, however many of its messages have expired.
#[test]
fn all_messages_of_a_queue_expire_together() {
    let (mut bench, _) = bench(BUDGET_BYTES, 100, false);
    bench.connect(ConnectCommand {
        queue_limit: 100,
        lifecycle: false,
        ..connect("c", on(1, 1, 1))
    });
    let now_ms = bench.now_ms;
    (0..50).for_each(|_| drop(bench.enqueue("c", &expiring("t", Some(1), now_ms))));
    bench.run(disconnect("c", on(1, 1, 1), false));
    bench.now_ms += 2_000;
    let limit = bench.state.due_within(bench.now_ms, batch(1_000, 10_000));
    let (_, events) = bench.run(Command::Expire { limit });
    assert_eq!(outbox_of(&events), ["expire t"; 50]);
}

fn with_empty_properties(count: usize) -> Arc<Message> {
    Arc::new(Message {
        user_properties: vec![Default::default(); count],
        ..Message::clone(&message("t"))
    })
}

#[test]
fn user_properties_count_towards_the_budgets_for_resident_and_fetched_messages() {
    let message = with_empty_properties(100);
    let (mut bench, disk) = bench(2 * message.memory_bytes(), 100, false);
    for _ in 0..READ_ENTRIES_MAX {
        bench.enqueue("c", &Arc::new(message.detached()));
    }
    disk.write(&mut bench.state);
    assert_eq!(in_memory(&bench.state.read_queue("c", 0, 100)).len(), 2);

    offline(&mut bench);
    disk.write(&mut bench.state);
    bench.state = disk.load(BUDGET_BYTES);
    let fetch = bench.state.read_queue("c", 0, 100).fetch.unwrap();
    let fetched = fetch.run().unwrap();
    assert!((2..READ_ENTRIES_MAX / 2).contains(&fetched.len()));
    assert!(bench.state.fetched_bytes() >= fetched.len() * message.property_overhead_bytes());
    assert_eq!(fetched[0].message, Some(message));
    drop(fetched);
    assert_eq!(bench.state.fetched_bytes(), 0);
}

/// Nodes of all releases must agree on whether a queue has reached its limit in bytes.
#[test]
fn a_queue_counts_only_the_text_of_user_properties() {
    let (mut bench, _) = bench(BUDGET_BYTES, 100, false);
    bench.enqueue("c", &with_empty_properties(100));
    let queue = &bench.state.stored_session("c").unwrap().queue;
    assert_eq!(queue.bytes(), ("t".len() + "payload".len() + 160) as u64);
}
