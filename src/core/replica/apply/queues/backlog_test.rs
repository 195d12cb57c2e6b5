//! What a shared backlog costs, its repair and its formats.

use std::sync::Arc;

use bytestring::ByteString;

use crate::mqtt::{Message, QoS, SubscriptionIds};
use crate::replica::ExpiryBatch;
use crate::replica::backup::{
    BacklogEntry, Counts, CursorItem, Cut, DeliveryOptions, EntryItem, Exporter, Held, Item,
    Replay, Restore, Shared, Step,
};
use crate::replica::broadcast::split;
use crate::replica::command::{Command, ConnectCommand, QueueStep, Target};
use crate::replica::event::Event;
use crate::replica::large_payload;
use crate::replica::message::with_payload;
use crate::replica::queues::{QueueEntry, STEP_ENTRIES};
use crate::replica::records::{QueueOwner, decode, encode};
use crate::replica::repair::Source;
use crate::replica::state::State;
use crate::replica::testing::{
    Bench, Disk, connect, disconnect, expiring, group, message, on, outbox_of, subscription,
    to_session,
};
use crate::signal::removal::RemovalReason;

/// A shard with unlimited queues.
pub(super) fn start(disk: Option<&Disk>) -> Bench {
    let mut bench = Bench::new();
    if let Some(disk) = disk {
        bench.state = disk.load(10_000);
    }
    bench.run(Command::Configure {
        version: 12,
        grace_s: 0,
    });
    bench.run(Command::SetUnlimited(true));
    bench
}

/// Runs the leader's steps of deletion, and returns their number.
pub(super) fn trim(bench: &mut Bench) -> usize {
    let mut steps = 0;
    while bench.state.has_removals() {
        let commands = bench.state.removal_commands();
        bench.apply_from(1, 1, commands);
        steps += 1;
    }
    steps
}

/// Reads a queue in pages, as the REST API does.
pub(super) fn peek(state: &State, client: &str) -> Vec<QueueEntry> {
    let mut entries: Vec<QueueEntry> = Vec::new();
    loop {
        let read = state.peek_session(client, entries.last().map_or(0, |it| it.seq), 20);
        match read.found.first().map(|first| first.entry.is_some()) {
            None => return entries,
            Some(true) => entries.extend(read.found.into_iter().map_while(|it| it.entry)),
            Some(false) => {
                let fetched = read.fetch.unwrap().run().unwrap();
                assert_eq!(fetched[0].seq, read.found[0].seq);
                entries.extend(fetched);
            }
        }
    }
}

pub(super) fn export(state: &State, disk: &Disk) -> Vec<Item> {
    // No event is in transit.
    let cut = Cut::of(&[&State::new(state.shard)]).unwrap();
    let (mut exporter, mut items) = (Exporter::new(&cut), Vec::new());
    for (key, value) in disk.records() {
        exporter.record(&key, &value, &mut items).unwrap();
    }
    exporter.finish(&mut items);
    let mut counts = Counts::default();
    items.iter().for_each(|item| counts.count(item));
    let messages = state
        .stored_sessions()
        .map(|it| it.queue.tally().messages());
    assert_eq!(counts.queued_messages, messages.sum::<usize>() as u64);
    let decoded = items
        .iter()
        .map(|item| Item::decode(&item.encode()).unwrap());
    decoded.collect()
}

/// Restores the sessions and their unexpired messages into an empty shard.
pub(super) fn restore(items: &[Item], now_ms: u64) -> Bench {
    let shared: Vec<&Shared> = (items.iter())
        .filter_map(|item| {
            if let Item::Shared(it) = item {
                Some(it)
            } else {
                None
            }
        })
        .collect();
    let read = |number: u64| match shared[number as usize] {
        Shared::Entry(entry) => Ok(BacklogEntry::clone(entry)),
        Shared::Payload(_) | Shared::Message(_) => Err(number),
    };
    let complete = |held: &Held| match held.shared {
        Some(number) => shared[number as usize].complete(&held.message),
        None => Arc::clone(&held.message),
    };
    let step = |item: EntryItem| Step::Entry {
        client: item.owner.key(),
        was_sent: item.was_sent,
        entry: QueueEntry {
            seq: item.seq,
            qos: item.qos,
            retain: item.retain,
            retained_origin: item.retained_origin,
            subscription_ids: item.subscription_ids,
            routing_ns: None,
            message: item.message.as_ref().map(complete),
        },
    };
    let (mut steps, mut replay) = (Vec::new(), Replay::default());
    for item in items.iter().cloned() {
        if let Item::Session(session) = item {
            steps.push(Step::Session {
                facts: session.facts,
                session_expiry_interval_s: u32::MAX,
                expires_in_ms: None,
            });
        } else if let Item::Entry(entry) = item {
            steps.push(step(entry));
        } else if let Item::Linked {
            client,
            seq,
            was_sent,
            number,
            options,
        } = item
        {
            let entry = read(number).unwrap().for_session(client, options);
            steps.push(step(EntryItem {
                seq,
                was_sent,
                ..entry
            }));
        } else if let Item::Cursors {
            client, cursors, ..
        } = item
        {
            cursors
                .into_iter()
                .for_each(|it| replay.add(client.clone(), it));
        }
    }
    while let Some(next) = replay.next(read).unwrap() {
        let (client, options) = next.receivers[0].clone();
        steps.push(match next.filter {
            None => step(next.entry.for_session(client, options)),
            Some(filter) => Step::Broadcast {
                message: complete(&next.entry.message),
                filter,
                receivers: next.receivers,
            },
        });
    }
    let mut bench = start(None);
    bench.now_ms = now_ms;
    let command = Command::Restore(Box::new(Restore {
        queue_limit: 10,
        discard_oldest: false,
        steps,
    }));
    bench.run(decode(b"", &encode(&command)).unwrap());
    bench
}

fn client(number: usize) -> String {
    format!("d{number}")
}

fn return_of(bench: &mut Bench, number: usize, window: usize) {
    let command = ConnectCommand {
        session_expiry_interval_s: u32::MAX,
        lifecycle: false,
        ..connect(&client(number), on(1, 1, 1))
    };
    bench.run(Command::connect_within(command, window));
}

/// Offline sessions that subscribe to `t`.
fn fleet(disk: &Disk, count: usize) -> Bench {
    let mut bench = start(Some(disk));
    for number in 0..count {
        return_of(&mut bench, number, 50);
        bench.run(Command::Subscribe {
            client: client(number).into(),
            connection: on(1, 1, 1),
            subscriptions: vec![subscription("t", QoS::AtLeastOnce)],
        });
        bench.run(disconnect(&client(number), on(1, 1, 1), false));
    }
    disk.write(&mut bench.state);
    bench
}

/// The commands of a broadcast to the first `count` sessions.
fn parts(message: Arc<Message>, count: usize) -> Vec<Command> {
    let targets = Vec::from_iter((0..count).map(|it| to_session(&client(it)))).into();
    let whole = |part| match part {
        large_payload::Cut::Small(command) | large_payload::Cut::Large { command, .. } => command,
    };
    split(Command::Enqueue { message, targets }, 12).map_or_else(
        |command| vec![command],
        |it| it.into_iter().map(whole).collect(),
    )
}

fn broadcast(bench: &mut Bench, message: Arc<Message>, count: usize) {
    bench.apply_from(1, 1, parts(message, count));
}

fn remove(bench: &mut Bench, number: usize) {
    bench.run(Command::RemoveSession {
        client: client(number).into(),
        reason_code: 0,
        will: false,
    });
}

/// The memory after a start, the bytes of the records, and those of a backup.
fn sizes(disk: &Disk) -> [i64; 3] {
    let mut state = None;
    let memory = allocation_counter::measure(|| state = Some(disk.load(0)));
    let records = disk.records().into_iter();
    let items = export(&state.unwrap(), disk).into_iter();
    [
        memory.bytes_current + 8 * memory.count_current,
        records
            .map(|(key, value)| (key.len() + value.len()) as i64)
            .sum(),
        items.map(|item| item.encode().len() as i64 + 5).sum(),
    ]
}

#[test]
fn a_thousand_broadcasts_to_five_thousand_sessions_take_less_than_five_mib() {
    const SESSIONS: usize = 5_000;
    const MEASURED: i64 = 20;
    let disk = Disk::default();
    let mut bench = fleet(&disk, SESSIONS);
    let parts = parts(with_payload(&message("t"), vec![0; 64].into()), SESSIONS);
    let (before, counted_before) = (sizes(&disk), bench.state.footprint().total());
    bench.apply_from(1, 1, parts.clone());
    disk.write(&mut bench.state);
    let first = sizes(&disk);
    let counted = (bench.state.footprint().total() - counted_before) as f64;
    let ratio = counted / (first[0] - before[0]) as f64;
    assert!((0.9..1.5).contains(&ratio), "{ratio}");
    for _ in 0..MEASURED {
        // A write can come between any two parts.
        for part in &parts {
            assert_eq!(bench.run(part.clone()).1, []);
            assert!(
                bench.state.unwritten().records <= 4,
                "no session is written"
            );
            disk.write(&mut bench.state);
        }
    }
    assert_eq!(bench.state.backlog_counts(), (8, 8 * 21));
    assert_eq!(bench.state.queued_count(), SESSIONS * 21);
    let last = sizes(&disk);
    for kind in 0..3 {
        let all = first[kind] - before[kind] + (last[kind] - first[kind]) * 999 / MEASURED;
        assert!(all < 3 << 20, "{kind}: {all}");
    }
    let restored = restore(&export(&bench.state, &disk), bench.now_ms).state;
    assert_eq!(restored.backlog_counts(), (8, 8 * 21));

    disk.reads();
    return_of(&mut bench, 7, 5);
    assert_eq!(disk.reads(), (0, 0), "a connect reads no message");
    assert_eq!(bench.state.read_queue("d7", 0, 99).found.len(), 10);
    assert_eq!(peek(&bench.state, "d7").len(), 21);
}

#[test]
fn a_message_of_a_shared_subscription_follows_the_unread_entries() {
    let disk = Disk::default();
    let mut bench = fleet(&disk, 8);
    (0..5).for_each(|_| broadcast(&mut bench, message("t"), 8));
    return_of(&mut bench, 0, 1);
    assert_eq!(bench.state.unread_before("d0", u64::MAX), 3);
    let mut member = subscription("job", QoS::ExactlyOnce);
    member.filter.share = Some("g".into());
    bench.run(Command::Subscribe {
        client: "d0".into(),
        connection: on(1, 1, 1),
        subscriptions: vec![member],
    });
    let target = Target::Member {
        client: "d0".into(),
        group: group("g", "job"),
        retain: false,
        subscription_ids: SubscriptionIds::new(),
    };
    bench.run(Command::Enqueue {
        message: message("job"),
        targets: vec![target].into(),
    });
    disk.write(&mut bench.state);
    let client = ByteString::from("d0");
    for state in [&bench.state, &disk.load(0)] {
        let entries = peek(state, &client);
        let topics = entries
            .iter()
            .map(|it| &*it.message.as_ref().unwrap().topic);
        assert_eq!(Vec::from_iter(topics), ["t", "t", "t", "t", "t", "job"]);
        let assigned = state.unsent_assigned(&client, 0).map(|(seq, _)| seq);
        assert_eq!(Vec::from_iter(assigned), [entries[5].seq]);
    }
}

#[test]
fn a_fleet_that_outgrows_one_command_moves_its_cursors_once() {
    let disk = Disk::default();
    let mut bench = fleet(&disk, 1_100);
    for count in [1_000, 1_100] {
        broadcast(&mut bench, message("t"), count);
    }
    disk.write(&mut bench.state);
    for count in [1_100, 1_100] {
        broadcast(&mut bench, message("t"), count);
    }
    assert!(bench.state.unwritten().records <= 8);
    assert_eq!(bench.state.queued_count(), 1_000 + 3 * 1_100);
}

#[test]
fn the_sessions_of_a_backlog_hide_no_smaller_queue_among_the_largest() {
    let disk = Disk::default();
    let mut bench = fleet(&disk, 9);
    let large = |topic| with_payload(&message(topic), vec![0; 10_000].into());
    (0..10).for_each(|_| broadcast(&mut bench, large("t"), 9));
    bench.connect(connect("backend", on(1, 1, 1_000)));
    for _ in 0..7 {
        bench.enqueue("backend", &large("other"));
    }
    let largest = bench.state.largest_queues(2);
    assert_eq!(largest.len(), 3);
    assert_eq!(largest[2].0, QueueOwner::Session("backend".into()));
}

#[test]
fn a_backlog_is_deleted_in_steps_after_its_last_session_except_what_a_closed_cursor_needs() {
    let disk = Disk::default();
    let mut bench = fleet(&disk, 9);
    broadcast(&mut bench, message("t"), 9);
    let commands = vec![parts(message("t"), 8).remove(0); STEP_ENTRIES + 1];
    bench.apply_from(1, 1, commands);
    disk.write(&mut bench.state);
    let bytes = (STEP_ENTRIES as u64 + 2) * message("t").size_bytes() as u64;
    assert_eq!(
        bench.state.shared_filter("d0"),
        Some((&"t".into(), 9, bytes))
    );
    assert_eq!(bench.state.largest_queues(1)[0].1, bytes);
    (0..7).for_each(|number| remove(&mut bench, number));
    assert!(!bench.state.has_removals());
    remove(&mut bench, 7);
    assert!(bench.state.unwritten().records < 100);
    disk.write(&mut bench.state);
    bench.state = disk.load(0);
    assert_eq!(trim(&mut bench), 2);
    assert_eq!(bench.state.backlog_counts(), (1, 1));
    assert_eq!(peek(&bench.state, "d8").len(), 1);
}

#[test]
fn a_purge_spares_what_arrived_after_its_count() {
    let mut bench = fleet(&Disk::default(), 8);
    (0..5).for_each(|_| broadcast(&mut bench, message("t"), 8));
    bench.enqueue("d0", &message("own"));
    let before = bench.state.next_backlog_position();
    broadcast(&mut bench, message("t"), 8);
    bench.enqueue("d0", &message("later"));
    return_of(&mut bench, 0, 1);
    assert_eq!(bench.state.unread_before("d0", before), 4);
    assert_eq!(bench.state.linked_end_seq("d0", before), 3);
    let client = "d0".into();
    bench.run(Command::PurgeUnread { client, before });
    let entries = peek(&bench.state, "d0").into_iter();
    let topics: Vec<_> = entries
        .map(|it| it.message.unwrap().topic.clone())
        .collect();
    assert_eq!(topics, ["t", "t", "t", "later"]);
    assert_eq!(bench.state.backlog_counts(), (2, 7));
    assert_eq!(bench.reloaded().sessions, bench.state.sessions);
}

#[test]
fn one_expiry_command_has_about_its_limit_of_reports() {
    let mut bench = fleet(&Disk::default(), 10);
    for _ in 0..5 {
        let message = expiring("t", Some(1), bench.now_ms);
        broadcast(&mut bench, message, 10);
    }
    bench.now_ms += 1_000;
    let batch = ExpiryBatch {
        items_max: 25,
        entries_max: 1,
        bytes_max: u64::MAX,
        is_heard: true,
    };
    let limit = bench.state.due_within(bench.now_ms, batch);
    assert_eq!(outbox_of(&bench.run(Command::Expire { limit }).1).len(), 30);
    assert_eq!(bench.state.backlog_counts(), (1, 2));
}

#[test]
fn a_damaged_entry_is_asked_of_a_peer_and_else_given_up_for_all_its_sessions() {
    let disk = Disk::default();
    let mut bench = fleet(&disk, 8);
    (0..3).for_each(|_| broadcast(&mut bench, message("t"), 8));
    return_of(&mut bench, 0, 1);
    return_of(&mut bench, 1, 1);
    bench.acknowledge("d1", on(1, 1, 1), 1, QueueStep::Completed);
    disk.write(&mut bench.state);
    let keys = [QueueOwner::Backlog(1).entry_key(2)];
    let Source::Peer(mut wanted) = bench.state.sources(&keys).remove(0) else {
        panic!("the message is on disk only")
    };
    let copy = disk.load(0).read_copy(wanted.remove(0), 0).run().unwrap();
    let value = bench.state.value_from_copy(&keys[0], &copy.unwrap());
    assert_eq!(value.as_ref(), disk.records().get(&keys[0]));

    let (command, _) = bench.state.discards_of_damaged(&keys).remove(0);
    let events = bench.run(command).1;
    let is_counted = |event: &&Event| {
        matches!(event, Event::Removed { removal, .. }
            if (removal.reason, removal.messages) == (RemovalReason::Damaged, 1))
    };
    assert_eq!(events.iter().filter(is_counted).count(), 7);
    disk.write(&mut bench.state);
    for state in [&bench.state, &disk.load(0)] {
        assert!((0..8).all(|number| peek(state, &client(number)).len() == 2));
        assert_eq!((state.queued_count(), state.backlog_counts()), (16, (1, 2)));
    }
}

#[test]
fn nothing_is_shared_before_version_12_or_with_limits() {
    for version in [11, 12] {
        let mut bench = fleet(&Disk::default(), 8);
        bench.state.rules.version = version;
        bench.state.rules.unlimited = version == 11;
        broadcast(&mut bench, message("t"), 8);
        assert_eq!(
            (bench.state.queued_count(), bench.state.backlog_counts()),
            (8, (0, 0))
        );
    }
}

#[test]
fn the_records_keep_their_bytes() {
    let disk = Disk::default();
    let mut bench = fleet(&disk, 8);
    (0..3).for_each(|_| broadcast(&mut bench, message("t"), 8));
    return_of(&mut bench, 0, 1);
    disk.write(&mut bench.state);
    let number = |number: u64| number.to_be_bytes();
    let size = message("t").size_bytes() as u8;
    let entry = QueueEntry {
        seq: 2,
        ..QueueEntry::for_group(&message("t"))
    };
    let records = disk.records();
    for (key, value) in [
        (vec![0x0A], vec![1, 4]),
        (
            [&[0x0B][..], &number(1)].concat(),
            b"\x01\x01\x01t\0\0\0".to_vec(),
        ),
        (
            [&[0x0C][..], &number(1), &number(2)].concat(),
            encode(&entry),
        ),
        (b"\x0Dd0".to_vec(), vec![1, 1, 1, 4, 0, 0b111_0101]),
        (
            [&b"\x14d0"[..], &number(1)].concat(),
            vec![7, 0b1001, size, 0, 1, 2, 0b111_0101],
        ),
    ] {
        assert_eq!(records.get(&key), Some(&value), "{key:?}");
    }
}

#[test]
fn the_commands_and_the_backup_items_keep_their_bytes() {
    let client = || ByteString::from("c");
    let options = DeliveryOptions::new(QoS::ExactlyOnce, true, Some(1));
    let message_bytes = encode(&message("t")).split_off(1);
    let restore = Restore {
        steps: vec![Step::Broadcast {
            message: message("t"),
            filter: "#".into(),
            receivers: vec![(client(), options)],
        }],
        ..Restore::default()
    };
    for (command, bytes) in [
        (
            Command::PurgeUnread {
                client: client(),
                before: 7,
            },
            b"\x01\x22\x01c\x07".to_vec(),
        ),
        (
            Command::TrimBacklog { backlog: 7 },
            b"\x01\x23\x07".to_vec(),
        ),
        (
            Command::Restore(Box::new(restore)),
            [
                &b"\x01\x1f\0\0\x01\x08"[..],
                &message_bytes,
                b"\x01#\x01\x01c\x1b",
            ]
            .concat(),
        ),
    ] {
        assert_eq!((encode(&command), command.since()), (bytes, 12));
    }
    let owner = QueueOwner::Backlog(7);
    assert_eq!(encode(&owner), [1, 2, 7]);
    assert_eq!(encode(&crate::replica::Subject::from(owner)), [1, 4, 7]);
    let entry = BacklogEntry {
        position: 7,
        has_expired: true,
        qos: QoS::ExactlyOnce,
        retain: false,
        retained_origin: true,
        subscription_ids: [5].into(),
        message: Held::whole(message("t")),
    };
    let cursor = CursorItem {
        backlog: 3,
        filter: Some("#".into()),
        next: 4,
        end: 6,
        options,
    };
    for (item, bytes) in [
        (
            Item::Shared(Shared::Entry(Box::new(entry))),
            [
                &b"\x01\0\x02\x07\x01\x02\0\x01\x01\x05"[..],
                &message_bytes,
                b"\0",
            ]
            .concat(),
        ),
        (
            Item::Linked {
                client: client(),
                seq: 7,
                was_sent: true,
                number: 3,
                options,
            },
            b"\x01\x0a\x01c\x07\x01\x03\x1b".to_vec(),
        ),
        (
            Item::Cursors {
                client: client(),
                cursors: vec![cursor],
                messages: 2,
            },
            b"\x01\x0b\x01c\x01\x03\x01\x01#\x04\x06\x1b\x02".to_vec(),
        ),
    ] {
        assert_eq!(item.encode(), bytes);
        assert_eq!(Item::decode(&bytes), Ok(item));
    }
}
