//! The records of a session in the separate and the inline format, and changes between them.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;

use crate::mqtt::{QoS, SubscriptionFilter};
use crate::replica::backup::{Cut, Exporter, Restore, Step};
use crate::replica::command::{Command, ConnectCommand, SubscriptionRecord, WillRecord};
use crate::replica::message::with_payload;
use crate::replica::queues::{QueueEntry, QueueStep};
use crate::replica::records::{RecordKey, encode};
use crate::replica::sessions::{ConsumerAction, ConsumerCommand, Declaration, client_id};
use crate::replica::testing::{
    Bench, Disk, connect, disconnect, facts, filter, message, on, subscription, to_session, will,
};
use crate::replica::{ConnectionRef, ShardId, State};
use crate::signal::Initiator;

const SESSION: u8 = 0x10;
const HEAD: u8 = 0x11;
const SUBSCRIPTION: u8 = 0x12;
const ENTRY: u8 = 0x14;
const WINDOW: u8 = 0x16;
const CONNECTION: ConnectionRef = ConnectionRef {
    node: 1,
    incarnation: 1,
    connection: 1,
};

fn is_of_session(key: &[u8]) -> bool {
    (SESSION..=WINDOW).contains(&key[0])
}

/// Client `c` is connected with a window of 3. Nothing is written yet.
fn connected(is_inline: bool) -> Bench {
    let mut bench = Bench::new();
    if is_inline {
        bench.state.allow_inline_sessions();
    }
    bench.run(Command::connect_within(connect("c", CONNECTION), 3));
    bench
}

fn subscribe(bench: &mut Bench, filters: &[&str]) {
    let subscriptions = filters
        .iter()
        .map(|text| subscription(text, QoS::AtLeastOnce))
        .collect();
    bench.run(Command::Subscribe {
        client: "c".into(),
        connection: CONNECTION,
        subscriptions,
    });
}

/// The kinds of the sessions' records that the next write stores, and of those that it deletes.
fn write(bench: &mut Bench) -> (Vec<u8>, Vec<u8>) {
    let changes = bench.state.take_changes();
    let kinds = |is_stored| {
        changes
            .iter()
            .filter(|(key, value)| is_of_session(key) && value.is_some() == is_stored)
            .map(|(key, _)| key[0])
            .collect()
    };
    (kinds(true), kinds(false))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn a_session_with_a_subscription_is_one_record_until_its_first_message() {
    let mut bench = connected(true);
    assert_eq!(write(&mut bench), (vec![SESSION], vec![]));
    subscribe(&mut bench, &["t"]);
    assert_eq!(write(&mut bench), (vec![SESSION], vec![]));
    bench.enqueue("c", &message("t"));
    assert_eq!(write(&mut bench), (vec![HEAD, ENTRY], vec![]));
    bench.run(disconnect("c", CONNECTION, false));
    bench.connect(connect("c", on(1, 1, 2)));
    assert_eq!(
        write(&mut bench),
        (vec![SESSION], vec![]),
        "the head has not changed"
    );
    bench.run(Command::RemoveSession {
        client: "c".into(),
        reason_code: 0,
        will: false,
    });
    assert_eq!(write(&mut bench), (vec![], vec![SESSION, HEAD, ENTRY]));
}

#[test]
fn a_clean_connection_is_one_record_or_none() {
    let mut bench = Bench::new();
    bench.state.allow_inline_sessions();
    let clean = || {
        Command::connect_within(
            ConnectCommand {
                session_expiry_interval_s: 0,
                ..connect("c", CONNECTION)
            },
            3,
        )
    };
    bench.run(clean());
    assert_eq!(write(&mut bench), (vec![SESSION], vec![]));
    bench.run(disconnect("c", CONNECTION, false));
    assert_eq!(write(&mut bench), (vec![], vec![SESSION]));
    bench.run(clean());
    bench.run(disconnect("c", CONNECTION, false));
    assert_eq!(write(&mut bench), (vec![], vec![]));
}

#[test]
fn subscriptions_above_the_limits_get_their_own_records() {
    let mut bench = connected(true);
    subscribe(&mut bench, &["1", "2", "3", "4"]);
    assert_eq!(write(&mut bench), (vec![SESSION], vec![]));
    subscribe(&mut bench, &["5"]);
    assert_eq!(
        write(&mut bench),
        ([&[SESSION][..], &[SUBSCRIPTION; 5]].concat(), vec![])
    );
    bench.run(Command::Unsubscribe {
        client: "c".into(),
        connection: CONNECTION,
        filters: vec![filter("5")],
    });
    assert_eq!(write(&mut bench), (vec![], vec![SUBSCRIPTION]));
    bench.run(disconnect("c", CONNECTION, false));
    assert_eq!(
        write(&mut bench),
        (vec![SESSION], vec![SUBSCRIPTION; 4]),
        "they return when the session is rewritten"
    );

    for (length, stored) in [(512, vec![SESSION]), (513, vec![SESSION, SUBSCRIPTION])] {
        let mut bench = connected(true);
        subscribe(&mut bench, &[&"t".repeat(length)]);
        assert_eq!(write(&mut bench), (stored, vec![]));
    }
}

#[test]
fn a_subscribe_does_not_rewrite_a_large_will() {
    let mut bench = connected(true);
    bench.connect(ConnectCommand {
        will: Some(large_will()),
        ..connect("c", CONNECTION)
    });
    write(&mut bench);
    subscribe(&mut bench, &["t"]);
    assert_eq!(write(&mut bench), (vec![SUBSCRIPTION], vec![]));
}

#[test]
fn separate_records_are_written_until_inline_ones_are_allowed_and_then_deleted() {
    let mut bench = connected(false);
    subscribe(&mut bench, &["t"]);
    assert_eq!(
        write(&mut bench),
        (vec![SESSION, HEAD, SUBSCRIPTION, WINDOW], vec![])
    );
    bench.state.allow_inline_sessions();
    assert_eq!(write(&mut bench), (vec![], vec![]));
    bench.run(disconnect("c", CONNECTION, false));
    assert_eq!(
        write(&mut bench),
        (vec![SESSION], vec![HEAD, SUBSCRIPTION, WINDOW])
    );
}

/// Never change these bytes: data directories contain them.
#[test]
fn the_encodings_of_a_session_are_stable() {
    const FIELDS: &str =
        "01630101010101630001093139322e302e322e310001fb5b070002000000fc40420f000164000000";
    // The window is 3, and the queue keeps its oldest 10 messages.
    const WINDOW_AND_LIMIT: &str = "030a00";
    let cases = [
        (false, &["t"][..], format!("01{FIELDS}")),
        (true, &[][..], format!("04{FIELDS}{WINDOW_AND_LIMIT}0100")),
        (
            true,
            &["t", "u/#"][..],
            format!("04{FIELDS}{WINDOW_AND_LIMIT}01020001740100000001070003752f23010000000107"),
        ),
        (
            true,
            &["1", "2", "3", "4", "5"][..],
            format!("04{FIELDS}{WINDOW_AND_LIMIT}00"),
        ),
    ];
    for (is_inline, filters, expected) in cases {
        let mut bench = connected(is_inline);
        let disk = Disk::default();
        subscribe(&mut bench, filters);
        disk.write(&mut bench.state);
        // Format 5 is format 4 after the version 1001, the time of the connect, and no ending.
        let versioned = expected
            .strip_prefix("04")
            .map(|inline| format!("05fbe903fc40420f0000{inline}"));
        assert_eq!(
            hex(&disk.records()[&b"\x10c"[..]]),
            versioned.unwrap_or_else(|| expected.clone())
        );
        let bytes: Vec<u8> = (0..expected.len() / 2)
            .map(|at| u8::from_str_radix(&expected[2 * at..][..2], 16).unwrap())
            .collect();
        let mut older = State::new(bench.state.shard());
        older.load(b"\x10c", &bytes).unwrap();
        assert_eq!(
            older.stored_session("c").unwrap().facts,
            bench.state.stored_session("c").unwrap().facts
        );
        assert_eq!(disk.load_whole().sessions, bench.state.sessions);
    }
}

#[test]
fn a_damaged_inline_record_and_separate_records_beside_it_are_refused() {
    let mut bench = connected(true);
    let disk = Disk::default();
    subscribe(&mut bench, &["t"]);
    disk.write(&mut bench.state);
    let key = RecordKey::Session("c".into()).encode();
    let value = &disk.records()[&key];
    let refusal =
        |key: &[u8], value: &[u8]| disk.load_whole().load(key, value).unwrap_err().to_string();
    (0..value.len())
        .for_each(|length| assert!(refusal(&key, &value[..length]).contains("damaged")));
    assert!(refusal(&key, &[value, &[0][..]].concat()).contains("left over"));
    assert!(
        refusal(&key, &[&[7][..], &value[1..]].concat())
            .contains("format version 7, this program reads up to 6")
    );

    let stale = subscription("old", QoS::AtLeastOnce);
    let subscription_key = RecordKey::Subscription("c".into(), stale.filter.clone());
    for (key, value) in [
        (subscription_key, encode(&stale)),
        (RecordKey::Window("c".into()), encode(&9_u16)),
    ] {
        assert!(refusal(&key.encode(), &value).contains("its session's record"));
    }
}

fn large_will() -> WillRecord {
    WillRecord {
        message: with_payload(&message("w"), vec![7; 2000].into()),
        delay_interval_s: 1,
    }
}

/// The last two are a shared subscription and a filter that is too long to be inline.
fn numbered(number: u8) -> SubscriptionFilter {
    match number {
        6 => SubscriptionFilter {
            share: Some("g".into()),
            filter: "0".into(),
        },
        7 => filter(&"t".repeat(600)),
        _ => filter(&number.to_string()),
    }
}

/// A command for one client, or for one consumer. `a` and `b` choose its details.
fn command(bench: &Bench, client: &str, (kind, a, b): (u8, u8, u8)) -> Command {
    let session = bench.state.stored_session(client);
    let connection = session
        .and_then(|session| session.connection)
        .unwrap_or(on(0, 0, 0));
    let filters = (0..8)
        .filter(|number| (a & b) >> number & 1 == 1)
        .map(numbered);
    let qos = if b & 1 == 0 {
        QoS::AtLeastOnce
    } else {
        QoS::ExactlyOnce
    };
    let restore = |step| {
        Command::Restore(Box::new(Restore {
            queue_limit: 7,
            discard_oldest: true,
            steps: vec![step],
        }))
    };
    let consumer = |action| {
        Command::Consumer(Box::new(ConsumerCommand {
            name: client.into(),
            action,
            drop_detail: None,
        }))
    };
    match kind {
        0..=2 => {
            let connect = ConnectCommand {
                clean_start: a & 7 == 0,
                session_expiry_interval_s: if a >> 3 & 7 == 0 { 0 } else { 20 },
                will: [None, None, Some(will("w", 1)), Some(large_will())][usize::from(a >> 6)]
                    .clone(),
                queue_limit: 2 + u32::from(b & 1),
                discard_oldest: b & 6 == 0,
                ..connect(client, on(1, 1, bench.index))
            };
            Command::connect_within(connect, [1, 50, 50, 900][usize::from(b >> 6)])
        }
        3 => Command::Disconnect {
            client: client.into(),
            connection,
            initiator: Initiator::Client,
            reason_code: None,
            will: a & 1 == 0,
            session_expiry_interval_s: None,
            sent_seq: u64::from(b & 3),
        },
        4..=7 => {
            let subscriptions = filters
                .map(|filter| SubscriptionRecord {
                    filter,
                    ..subscription("", qos)
                })
                .collect();
            Command::Subscribe {
                client: client.into(),
                connection,
                subscriptions,
            }
        }
        8..=9 => {
            let filters = (0..8)
                .filter(|number| a >> number & 1 == 1)
                .map(numbered)
                .collect();
            Command::Unsubscribe {
                client: client.into(),
                connection,
                filters,
            }
        }
        10 => {
            let receiver = if a & 1 == 0 {
                client.into()
            } else {
                client_id(client)
            };
            Command::Enqueue {
                message: message("t"),
                targets: vec![to_session(&receiver)].into(),
            }
        }
        11 => Command::Acknowledge {
            client: client.into(),
            connection,
            steps: vec![(u64::from(a & 3), QueueStep::Completed)],
        },
        12 if a & 1 == 0 => Command::RemoveSession {
            client: client.into(),
            reason_code: 0,
            will: true,
        },
        12 => Command::Expire { limit: 100 },
        13 => restore(match a % 3 {
            0 => Step::Session {
                facts: facts(client),
                session_expiry_interval_s: 60,
                expires_in_ms: Some(60_000),
            },
            1 => Step::Subscription {
                client: client.into(),
                subscription: SubscriptionRecord {
                    filter: numbered(b & 7),
                    ..subscription("", qos)
                },
            },
            _ => {
                let entry = QueueEntry {
                    seq: u64::from(b & 7),
                    ..QueueEntry::for_group(&message("t"))
                };
                Step::Entry {
                    client: client.into(),
                    entry,
                    was_sent: b & 8 == 0,
                }
            }
        }),
        14 => consumer(ConsumerAction::Declare(Declaration {
            filters: (0..a % 7)
                .map(|number| numbered(number % 6).filter)
                .collect(),
            no_local: b & 1 == 0,
            messages_max: 2 + u32::from(b >> 7),
            bytes_max: 1000,
            discard_oldest: false,
        })),
        _ => match bench.state.consumer(client).filter(|_| a & 1 == 0) {
            Some(state) => consumer(ConsumerAction::Reserve {
                epoch: state.epoch,
                through: u64::from(b & 3),
            }),
            None => consumer(ConsumerAction::RemoveIfUnused),
        },
    }
}

/// The encoded items of a backup of these records, sorted.
fn backup(state: &State, records: &BTreeMap<Vec<u8>, Vec<u8>>) -> Vec<Vec<u8>> {
    let cut = Cut::of(&[state]).unwrap();
    let mut exporter = Exporter::new(&cut);
    let mut items = Vec::new();
    exporter.begin_shard(state.shard(), &mut items);
    records
        .iter()
        .for_each(|(key, value)| exporter.record(key, value, &mut items).unwrap());
    exporter.finish(&mut items);
    let mut items: Vec<_> = items.iter().map(|item| item.encode()).collect();
    items.sort_unstable();
    items
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    /// One replica writes and restarts at random points, and changes to the inline format at
    /// another. A second replica never writes.
    #[test]
    fn the_written_records_give_the_live_state_in_any_layout(
        script in proptest::collection::vec((any::<bool>(), (0..16_u8, any::<u8>(), any::<u8>()), 0..8_u8), 1..150),
        inline_from in 0..60_usize,
    ) {
        let mut writer = Bench::new();
        let mut live = Bench::new();
        let disk = Disk::default();
        writer.state = State::with_disk(ShardId(0), Arc::new(disk.clone()), 0);
        for (step, (is_first, choice, then)) in script.into_iter().enumerate() {
            // A restarted replica may learn the cluster version late, and write the separate format
            // again.
            if step >= inline_from && step % 3 == 0 {
                writer.state.allow_inline_sessions();
            }
            let command = command(&live, if is_first { "a" } else { "b" }, choice);
            writer.now_ms = live.now_ms + 1000;
            live.now_ms += 1000;
            prop_assert_eq!(writer.run(command.clone()), live.run(command));
            if then > 2 {
                continue;
            }
            disk.write(&mut writer.state);
            let stored = disk.records();
            let separate = writer.state.records().collect::<BTreeMap<_, _>>();
            // No record is left over, and older releases can read all until the format changes.
            prop_assert!(stored.keys().all(|key| separate.contains_key(key)));
            prop_assert!(step >= inline_from || stored == separate);
            let loaded = disk.load_whole();
            prop_assert_eq!(&loaded.records().collect::<BTreeMap<_, _>>(), &separate);
            prop_assert_eq!(loaded.digest(), live.state.digest());
            prop_assert_eq!(&loaded.due, &live.state.due);
            prop_assert_eq!(loaded.subscription_count(), live.state.subscription_count());
            prop_assert_eq!(backup(&live.state, &stored), backup(&live.state, &separate));
            if then == 0 {
                let stored_bytes = writer.state.stored_bytes();
                writer.state = disk.load(0);
                prop_assert_eq!(writer.state.stored_bytes(), stored_bytes);
            }
        }
    }
}
