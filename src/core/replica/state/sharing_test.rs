//! Tests of the payload store: sharing, reference counts and the bounds on reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;

use crate::mqtt::{Message, QoS, SubscriptionIds};
use crate::replica::apply::REPORTED_BYTES_MAX;
use crate::replica::command::{
    Assignment, Command, ConnectCommand, PartCommand, TakeCommand, Target,
};
use crate::replica::event::Event;
use crate::replica::large_payload::{Cut, cut, with_payload};
use crate::replica::outbox::message_of_event;
use crate::replica::payloads::{APART_BYTES_MIN, PART_BYTES, SMALL_BYTES_MAX};
use crate::replica::queues::QueueStep;
use crate::replica::records::{Position, QueueOwner};
use crate::replica::testing::{
    Bench, Disk, LEADER, connect, disconnect, expiring, group, on, outbox_of, subscription,
    to_session,
};
use crate::replica::{CONTENT_OMITTED, ExpiryBatch, ShardId, State, StoredLimits};
use crate::signal::DropReason;

const NO_LIMITS: StoredLimits = StoredLimits {
    queue_bytes_max: u64::MAX,
    reject: false,
};
const ALL: Position = Position {
    index: u64::MAX,
    ordinal: 0,
};

fn name(number: usize) -> String {
    format!("c{number}")
}

/// A message that expires after 10 s, whose payload is derived from its topic.
fn sized(bench: &Bench, topic: &str, bytes: usize) -> Arc<Message> {
    let payload = topic.repeat(bytes / topic.len() + 1).into_bytes();
    Arc::new(Message {
        payload: Bytes::from(payload).slice(..bytes),
        ..Message::clone(&expiring(topic, Some(10), bench.now_ms))
    })
}

fn offline(bench: &mut Bench, number: usize, queue_limit: u32) {
    let connecting = connect(&name(number), on(1, 1, 1));
    bench.connect(ConnectCommand {
        queue_limit,
        discard_oldest: true,
        lifecycle: false,
        ..connecting
    });
    bench.run(disconnect(&name(number), on(1, 1, 1), false));
}

/// A disk-backed bench with offline sessions that discard their oldest messages.
fn bench(sessions: usize, queue_limit: u32) -> (Bench, Disk) {
    let mut bench = Bench::new();
    let disk = Disk::default();
    bench.state = disk.load(0);
    (0..sessions).for_each(|number| offline(&mut bench, number, queue_limit));
    disk.write(&mut bench.state);
    (bench, disk)
}

fn to_all(message: &Arc<Message>, sessions: usize) -> Command {
    Command::Enqueue {
        message: message.clone(),
        targets: (0..sessions)
            .map(|number| to_session(&name(number)))
            .collect::<Vec<_>>()
            .into(),
    }
}

fn as_retained(number: usize) -> Target {
    let client = name(number).into();
    let subscription_ids = SubscriptionIds::new();
    Target::Session {
        client,
        qos: QoS::AtLeastOnce,
        retain: true,
        subscription_ids,
        retained_origin: true,
        routing_ns: None,
    }
}

/// The commands as they are submitted.
fn submitted(command: Command) -> Vec<Command> {
    let (command, body) = match cut(command) {
        Cut::Small(command) => return vec![command],
        Cut::Large { command, body } => (command, body),
    };
    let part = |(at, bytes): (usize, &[u8])| {
        let bytes_total = body.len() as u64;
        let offset = (at * PART_BYTES) as u64;
        Command::Part(PartCommand {
            bytes_total,
            offset,
            bytes: Bytes::copy_from_slice(bytes),
        })
    };
    body.chunks(PART_BYTES)
        .enumerate()
        .map(part)
        .chain([command])
        .collect()
}

fn disk_bytes(disk: &Disk) -> usize {
    disk.records()
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum()
}

fn fetched(state: &State, number: usize) -> Arc<Message> {
    state
        .read_queue(&name(number), 0, 1)
        .fetch
        .unwrap()
        .run()
        .unwrap()
        .remove(0)
        .message
        .unwrap()
}

fn reported(events: &[Event]) -> Vec<Arc<Message>> {
    let message = |event: &Event| {
        if let Event::Outbox { event, .. } = event {
            message_of_event(event).cloned()
        } else {
            None
        }
    };
    events.iter().filter_map(message).collect()
}

#[test]
fn a_payload_of_any_size_is_stored_once_and_goes_with_its_last_queue() {
    const SESSIONS: usize = 200;
    for bytes in [
        SMALL_BYTES_MAX,
        SMALL_BYTES_MAX + 1,
        1000,
        APART_BYTES_MIN,
        1_000_000,
    ] {
        let (mut bench, disk) = bench(SESSIONS, 10);
        let idle = disk_bytes(&disk);
        let message = sized(&bench, "firmware/all", bytes);
        bench.run(to_all(&message, SESSIONS));
        let bound = bytes + 200 * SESSIONS;
        assert!(
            bench.state.stored_bytes() as usize <= bound + 100 * SESSIONS,
            "{bytes}"
        );
        disk.write(&mut bench.state);
        assert!(disk_bytes(&disk) - idle <= bound, "{bytes}");
        assert_eq!(
            bench.state.stored_payload_count(),
            usize::from(bytes > SMALL_BYTES_MAX)
        );
        assert!(
            message.payload.is_unique(),
            "the state holds no payload in memory"
        );
        assert!(
            disk.records().values().all(|value| value[0] <= 2),
            "older releases read these formats"
        );

        bench.state = disk.load(0);
        let first = fetched(&bench.state, 0);
        let last = fetched(&bench.state, SESSIONS - 1);
        assert_eq!((&first, &last), (&message, &message));
        assert_eq!(
            first.payload.as_ptr() == last.payload.as_ptr(),
            bytes > SMALL_BYTES_MAX
        );
        for number in 0..SESSIONS {
            assert_eq!(
                bench.state.stored_payload_count(),
                usize::from(bytes > SMALL_BYTES_MAX)
            );
            bench.run(Command::RemoveSession {
                client: name(number).into(),
                reason_code: 0x98,
                will: false,
            });
            disk.write(&mut bench.state);
        }
        assert_eq!(
            (
                bench.state.stored_payload_count(),
                bench.state.stored_bytes(),
                disk.records().len()
            ),
            (0, 0, 1)
        );
    }
}

#[test]
fn large_properties_are_stored_once_at_cluster_version_5() {
    let (mut bench, disk) = bench(50, 10);
    bench.run(Command::SetLimits(NO_LIMITS));
    let user_properties = vec![("key".into(), "v".repeat(60_000).into()); 4];
    let message = Arc::new(Message {
        user_properties,
        ..Message::clone(&sized(&bench, "t", 10))
    });
    bench.run(to_all(&message, 50));
    disk.write(&mut bench.state);
    assert!(disk_bytes(&disk) < 2 * message.size_bytes());
    let restarted = disk.load(0);
    assert_eq!(
        restarted.stored_session("c7").unwrap().queue.bytes(),
        message.size_bytes() as u64
    );
    let one = fetched(&restarted, 0);
    let other = fetched(&restarted, 1);
    assert!(one == message && Arc::ptr_eq(&one, &other));
    assert_eq!(reported(&bench.pass(10_000)), vec![message.clone(); 50]);
    disk.write(&mut bench.state);
    assert!(disk_bytes(&disk) < 2 * message.size_bytes());
}

#[test]
fn retained_deliveries_and_reports_share_a_payload_across_commands() {
    for bytes in [1000, 2_000_000] {
        let (mut bench, disk) = bench(4, 10);
        for number in 0..4 {
            // An uploaded message goes only to sessions that still subscribe to it.
            let client = name(number).into();
            let connection = on(1, 1, 2);
            bench.connect(ConnectCommand {
                lifecycle: false,
                ..connect(&name(number), connection)
            });
            bench.run(Command::Subscribe {
                client,
                connection,
                subscriptions: vec![subscription("t", QoS::AtLeastOnce)],
            });
            let message = sized(&bench, "t", bytes);
            let command = if number < 2 {
                Command::Enqueue {
                    message,
                    targets: vec![as_retained(number)].into(),
                }
            } else {
                let report = Arc::new(Message {
                    topic: "$expired/t".into(),
                    ..Message::clone(&message)
                });
                let source = ShardId(1);
                let enqueue = vec![(report, vec![to_session(&name(number))].into())];
                let from = bench.state.taken(source);
                let to = Position {
                    index: number as u64,
                    ordinal: 1,
                };
                Command::Take(Box::new(TakeCommand {
                    source,
                    from,
                    to,
                    enqueue,
                    retain: Vec::new(),
                    republish: Vec::new(),
                }))
            };
            submitted(command)
                .into_iter()
                .for_each(|command| drop(bench.run(command)));
            disk.write(&mut bench.state);
            bench.state = disk.load(0);
        }
        assert_eq!(
            (
                bench.state.queued_count(),
                bench.state.stored_payload_count()
            ),
            (4, 1)
        );
        assert!(disk_bytes(&disk) < bytes + 2000);
    }
}

#[test]
fn a_payload_that_a_take_repeats_travels_once() {
    let (mut bench, _) = bench(1, 100);
    let message = sized(&bench, "t", 100_000);
    let enqueue = vec![(message.clone(), vec![to_session("c0")].into()); 50];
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
    let commands = submitted(Command::Take(Box::new(take)));
    assert!(
        bincode::serde::encode_to_vec(&commands, bincode::config::standard())
            .unwrap()
            .len()
            < 110_000
    );
    commands
        .into_iter()
        .for_each(|command| drop(bench.run(command)));
    let queued = bench.state.queue_after("c0", 0, 100);
    assert!(
        queued.len() == 50
            && queued
                .iter()
                .all(|entry| entry.message.as_ref() == Some(&message))
    );
}

#[test]
fn reports_of_one_message_hold_its_payload_once() {
    let (mut bench, disk) = bench(300, 10);
    let message = sized(&bench, "t", 1_000_000);
    bench.run(to_all(&message, 300));
    disk.write(&mut bench.state);
    let batch = ExpiryBatch {
        items_max: 1000,
        entries_max: 1000,
        bytes_max: 2_000_000,
        is_heard: true,
    };
    assert_eq!(bench.state.due_within(bench.now_ms + 10_000, batch), 300);
    let reports = reported(&bench.pass(10_000));
    assert!(
        reports.len() == 300
            && reports[0] == message
            && reports
                .iter()
                .all(|report| Arc::ptr_eq(report, &reports[0]))
    );
    disk.write(&mut bench.state);
    for state in [&bench.state, &disk.load(0)] {
        assert!((1_000_000..1_100_000).contains(&state.outbox_bytes()));
    }
    assert!(disk_bytes(&disk) < 1_100_000);
    bench.run(Command::TrimOutbox { through: ALL });
    disk.write(&mut bench.state);
    assert_eq!(
        (
            bench.state.outbox_bytes(),
            bench.state.stored_payload_count()
        ),
        (0, 0)
    );
}

#[test]
fn expiry_goes_in_batches_of_bytes_and_reads_no_payload_without_subscribers() {
    let (mut bench, disk) = bench(5, 10);
    for number in 0..20 {
        bench.enqueue(
            &name(number % 5),
            &sized(&bench, &format!("t{number}"), 100_000),
        );
    }
    disk.write(&mut bench.state);
    let heard = ExpiryBatch {
        items_max: 1000,
        entries_max: 1000,
        bytes_max: 250_000,
        is_heard: true,
    };
    assert_eq!(bench.state.due_within(bench.now_ms + 9_999, heard), 0);
    bench.now_ms += 10_000;
    let due = |batch| bench.state.due_within(bench.now_ms, batch);
    let batches = [
        heard,
        ExpiryBatch {
            is_heard: false,
            ..heard
        },
        ExpiryBatch {
            bytes_max: 0,
            ..heard
        },
    ];
    assert_eq!(batches.map(due), [3, 20, 0]);

    // A read of a payload would now fail.
    disk.retain(|key| key[0] != 0x02);
    let (_, events) = bench.run(Command::ExpireUnheard { limit: 20 });
    assert_eq!(
        outbox_of(&events)
            .iter()
            .filter(|shown| shown.starts_with("count t"))
            .count(),
        20
    );
    assert_eq!(
        (bench.state.failure(), bench.state.queued_count()),
        (None, 0)
    );
    assert!(bench.state.outbox_bytes() < 20 * 200);
}

#[test]
fn one_entry_loads_a_bounded_number_of_bytes_for_its_reports() {
    const BYTES: usize = 1 << 20;
    let whole = REPORTED_BYTES_MAX as usize / BYTES;
    let (mut bench, disk) = bench(whole + 3, 1);
    bench.run(Command::SetLimits(NO_LIMITS));
    for number in 0..whole + 3 {
        bench.enqueue(&name(number), &sized(&bench, &name(number), BYTES));
    }
    disk.write(&mut bench.state);
    let reports = reported(&bench.run(to_all(&sized(&bench, "small", 1), whole + 3)).1);
    assert!(
        reports.len() == whole + 3
            && reports[..whole]
                .iter()
                .all(|report| report.payload.len() == BYTES)
    );
    for (number, report) in reports.iter().enumerate().skip(whole) {
        assert_eq!(
            (
                &*report.topic,
                report.payload.len(),
                &*report.user_properties[0].0
            ),
            (&*name(number), 0, CONTENT_OMITTED)
        );
    }
}

#[test]
fn fetched_payloads_stay_within_their_budget_unless_forced() {
    let (mut bench, disk) = bench(8, 10);
    for number in 0..6 {
        bench.enqueue(&name(number), &sized(&bench, &name(number), 1 << 20));
    }
    bench.enqueue("c6", &sized(&bench, "small", 10));
    disk.write(&mut bench.state);
    let fetch = |number| bench.state.read_queue(&name(number), 0, 1).fetch.unwrap();
    let mut held: Vec<_> = (0..4)
        .map(|number| fetch(number).run_within_budget(false).unwrap().unwrap())
        .collect();
    assert_eq!(bench.state.fetched_bytes(), 4 << 20);
    let waits = [0, 4, 6].map(|number| fetch(number).run_within_budget(false).unwrap().is_none());
    assert_eq!(
        waits,
        [false, true, false],
        "only a payload that is not in memory has to wait"
    );
    assert_eq!(
        [1000, 1050, 1100].map(|now_ms| fetch(4).may_exceed_budget(now_ms, 100)),
        [true, false, true]
    );
    assert_eq!(fetch(4).run_within_budget(true).unwrap().unwrap().len(), 1);
    held.pop();
    assert!(fetch(5).run_within_budget(false).unwrap().is_some());
    drop(held);
    assert_eq!(bench.state.fetched_bytes(), 0);
}

#[test]
fn a_connection_reads_within_its_own_limit_and_outside_the_shared_budget() {
    let (mut bench, disk) = bench(1, 10);
    for bytes in [1000, 1000, 1000, 5 << 20, 1000] {
        bench.enqueue(&name(0), &sized(&bench, "t", bytes));
    }
    disk.write(&mut bench.state);
    let read = |after| {
        let owner = QueueOwner::Session(name(0).into());
        let fetch = bench.state.fetch_after(owner, (after, 64), 2500).unwrap();
        fetch.run_within_budget(false).unwrap().unwrap()
    };
    let held = [0, 2, 3, 4].map(read);
    assert_eq!(held.each_ref().map(Vec::len), [2, 1, 1, 1]);
    assert_eq!(bench.state.fetched_bytes(), 5 << 20);
    assert!(!bench.state.is_fetch_budget_short());
}

#[test]
fn a_written_payload_is_read_in_ranges_across_its_parts() {
    const PART: usize = PART_BYTES;
    let (mut bench, disk) = bench(1, 10);
    let payload: Bytes = (0..=250).cycle().take(2 * PART + 10).collect();
    let message = with_payload(&sized(&bench, "t", 1), payload.clone());
    bench.enqueue(&name(0), &message);
    let owner = QueueOwner::Session(name(0).into());
    assert!(bench.state.stored_payload(&owner, 1).is_none());
    disk.write(&mut bench.state);
    let stored = bench.state.stored_payload(&owner, 1).unwrap();
    for range in [
        0..1,
        5..PART,
        PART - 1..2 * PART + 1,
        2 * PART..payload.len(),
    ] {
        assert!(stored.read_unverified(range.clone()).unwrap() == payload[range]);
    }
    assert!(stored.read_unverified(2 * PART..payload.len() + 1).is_err());
}

#[test]
fn the_check_finds_a_payload_that_is_missing_or_left_over() {
    let (mut bench, disk) = bench(2, 10);
    bench.run(to_all(&sized(&bench, "t", APART_BYTES_MIN), 2));
    disk.write(&mut bench.state);
    assert_eq!(bench.state.check_payloads(), Ok(()));
    let mut leaking = disk.load(0);
    leaking
        .sessions
        .remove(&"c0".into(), &mut leaking.due, &mut leaking.dirty);
    assert!(
        leaking
            .check_payloads()
            .unwrap_err()
            .contains("has 1 references, but a count of 2")
    );
    disk.retain(|key| key[0] != 0x02);
    assert!(
        bench
            .state
            .check_payloads()
            .unwrap_err()
            .contains("missing on disk")
    );
    assert_eq!(
        bench.state.read_queue("c0", 0, 1).fetch.unwrap().run(),
        Ok(Vec::new()),
        "no empty payload is delivered"
    );
}

const SESSIONS: usize = 4;

#[derive(Debug, Clone)]
enum Op {
    Publish {
        topic: u8,
        bytes: usize,
        properties: bool,
        receivers: u8,
    },
    DeliverRetained {
        topic: u8,
        bytes: usize,
        session: usize,
    },
    Retain {
        topic: u8,
        bytes: usize,
    },
    Acknowledge {
        session: usize,
        step: QueueStep,
    },
    Assign,
    Expire {
        passed_ms: u64,
        is_heard: bool,
    },
    Replace {
        session: usize,
    },
    RemoveGroup,
    Trim,
    Limit {
        queue_bytes_max: u64,
        reject: bool,
    },
}

fn op() -> impl Strategy<Value = Op> {
    let bytes = || proptest::sample::select(vec![0, 60, 200, 2000, APART_BYTES_MIN]);
    let steps = [
        QueueStep::Completed,
        QueueStep::Received,
        QueueStep::Expired,
        QueueStep::Dropped(DropReason::InternalError),
    ];
    prop_oneof![
        8 => (0..3u8, bytes(), proptest::bool::weighted(0.2), 1..32u8)
            .prop_map(|(topic, bytes, properties, receivers)| Op::Publish { topic, bytes, properties, receivers }),
        3 => (0..2u8, bytes(), 0..SESSIONS).prop_map(|(topic, bytes, session)| Op::DeliverRetained { topic, bytes, session }),
        1 => (0..2u8, bytes()).prop_map(|(topic, bytes)| Op::Retain { topic, bytes }),
        6 => (0..SESSIONS, proptest::sample::select(steps.to_vec())).prop_map(|(session, step)| Op::Acknowledge { session, step }),
        1 => Just(Op::Assign),
        2 => (0..6000u64, any::<bool>()).prop_map(|(passed_ms, is_heard)| Op::Expire { passed_ms, is_heard }),
        1 => (0..SESSIONS).prop_map(|session| Op::Replace { session }),
        1 => Just(Op::RemoveGroup),
        2 => Just(Op::Trim),
        1 => (1000..60_000u64, any::<bool>()).prop_map(|(queue_bytes_max, reject)| Op::Limit { queue_bytes_max, reject }),
    ]
}

fn commands(bench: &Bench, op: &Op) -> Vec<Command> {
    let id = group("g", "t");
    let connection = on(1, 1, 1);
    let session = |number: usize, clean_start, between: Option<Command>| {
        let connecting = ConnectCommand {
            queue_limit: 3,
            discard_oldest: true,
            clean_start,
            ..connect(&name(number), connection)
        };
        [Command::Connect(Arc::new(connecting))]
            .into_iter()
            .chain(between)
            .chain([disconnect(&name(number), connection, false)])
            .collect()
    };
    match *op {
        Op::Publish {
            topic,
            bytes,
            properties,
            receivers,
        } => {
            let correlation_data = properties.then(|| Bytes::from(vec![topic; 20_000]));
            let message = Arc::new(Message {
                correlation_data,
                ..Message::clone(&sized(bench, &topic.to_string(), bytes))
            });
            let shared = Target::Group {
                group: id,
                queue_limit: 3,
                discard_oldest: true,
            };
            let all = (0..SESSIONS)
                .map(|number| to_session(&name(number)))
                .chain([shared])
                .enumerate();
            let targets: Vec<_> = all
                .filter(|(bit, _)| receivers >> bit & 1 == 1)
                .map(|(_, target)| target)
                .collect();
            vec![Command::Enqueue {
                message,
                targets: targets.into(),
            }]
        }
        Op::DeliverRetained {
            topic,
            bytes,
            session,
        } => {
            vec![Command::Enqueue {
                message: sized(bench, &topic.to_string(), bytes),
                targets: vec![as_retained(session)].into(),
            }]
        }
        Op::Retain { topic, bytes } => vec![Command::Retain {
            message: sized(bench, &topic.to_string(), bytes),
        }],
        Op::Acknowledge {
            session: number,
            step,
        } => {
            let first = bench
                .state
                .read_queue(&name(number), 0, 1)
                .found
                .first()
                .map_or(1, |found| found.seq);
            session(
                number,
                false,
                Some(Command::Acknowledge {
                    client: name(number).into(),
                    connection,
                    steps: vec![(first, step)],
                }),
            )
        }
        Op::Assign => {
            let seq = bench
                .state
                .read_group_queue(&id, 0, 1)
                .found
                .first()
                .map_or(1, |found| found.seq);
            let assignments = vec![Assignment {
                seq,
                client: "c0".into(),
                retain: false,
                subscription_ids: SubscriptionIds::new(),
            }];
            vec![Command::AssignSharedFrom {
                group: id,
                assignments,
            }]
        }
        Op::Expire { is_heard: true, .. } => vec![Command::Expire { limit: 5 }],
        Op::Expire {
            is_heard: false, ..
        } => vec![Command::ExpireUnheard { limit: 5 }],
        Op::Replace { session: number } => session(number, true, None),
        Op::RemoveGroup => {
            let next_seq = bench
                .state
                .group(&id)
                .map_or(1, |kept| kept.queue_head.next_seq);
            vec![Command::RemoveGroup {
                group: id,
                next_seq,
            }]
        }
        Op::Trim => vec![Command::TrimOutbox { through: ALL }],
        Op::Limit {
            queue_bytes_max,
            reject,
        } => vec![Command::SetLimits(StoredLimits {
            queue_bytes_max,
            reject,
        })],
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    /// Two replicas write and restart at different moments, so they share different payloads. Both
    /// must behave like a third that never writes, and end without any payload.
    #[test]
    fn payloads_are_freed_and_never_early(script in proptest::collection::vec((op(), [0..6u8, 0..6u8]), 1..60)) {
        let mut replicas = [bench(SESSIONS, 3), bench(SESSIONS, 3)];
        let (mut model, _) = bench(SESSIONS, 3);
        let ends = (0..SESSIONS).map(|session| Op::Replace { session });
        let ends = ends
            .chain([Op::RemoveGroup, Op::Trim])
            .map(|op| (op, [1, 1]));
        for (op, writes) in script.into_iter().chain(ends) {
            model.now_ms += if let Op::Expire { passed_ms, .. } = op {
                passed_ms
            } else {
                0
            };
            let commands = commands(&model, &op);
            let expected = model.apply_from(LEADER, 1, commands.clone());
            for ((bench, disk), write) in replicas.iter_mut().zip(writes) {
                bench.now_ms = model.now_ms;
                prop_assert_eq!(&bench.apply_from(LEADER, 1, commands.clone()), &expected);
                prop_assert_eq!(bench.state.check_payloads(), Ok(()));
                if write < 3 {
                    disk.write(&mut bench.state);
                    prop_assert_eq!(bench.state.check_payloads(), Ok(()));
                    prop_assert_eq!(
                        disk.records(),
                        bench.state.records().collect::<BTreeMap<_, _>>()
                    );
                }
                if write == 0 {
                    let stored_bytes = bench.state.stored_bytes();
                    bench.state = disk.load(20_000);
                    prop_assert_eq!(bench.state.stored_bytes(), stored_bytes);
                    prop_assert_eq!(bench.state.digest(), model.state.digest());
                    prop_assert_eq!(disk.load_whole().digest(), model.state.digest());
                    prop_assert_eq!(&bench.state.sessions, &model.state.sessions);
                }
            }
        }
        for (bench, disk) in &replicas {
            prop_assert_eq!(
                (
                    bench.state.failure(),
                    bench.state.stored_bytes(),
                    bench.state.outbox_bytes()
                ),
                (None, 0, 0)
            );
            prop_assert!(
                bench.state.payloads.is_empty() && disk.records().keys().all(|key| key[0] != 0x02)
            );
        }
    }
}
