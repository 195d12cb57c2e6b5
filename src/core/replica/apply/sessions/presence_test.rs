//! Versions of presence, and what readers get at any pace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use proptest::prelude::*;

use crate::replica::command::{Command, ConnectCommand, TakeOver};
use crate::replica::event::Position;
use crate::replica::outbox::OutboxEvent;
use crate::replica::presence_read::{Presence, PresenceCursor, Start, Status, TooFarBehind};
use crate::replica::records::RecordKey;
use crate::replica::since;
use crate::replica::state::State;
use crate::replica::testing::{Bench, Disk, LEADER, connect, disconnect, on};
use crate::signal::{Initiator, Lifecycle};

const PLENTY: usize = 64 << 20;

fn watched(ended_bytes_max: usize) -> Bench {
    let mut bench = Bench::new();
    bench.state.allow_inline_sessions();
    bench.state.keep_presence(Some(ended_bytes_max));
    bench.pass(1);
    bench
}

fn clean(client: &str, connection: u64) -> Command {
    let command = ConnectCommand {
        clean_start: true,
        session_expiry_interval_s: 0,
        ..connect(client, on(1, 1, connection))
    };
    Command::Connect(Arc::new(ConnectCommand {
        lifecycle: false,
        ..command
    }))
}

fn connect_many(bench: &mut Bench, clients: u64) {
    bench.apply_from(
        LEADER,
        1,
        (0..clients)
            .map(|number| clean(&format!("c{number}"), number))
            .collect(),
    );
}

fn page(bench: &Bench, cursor: &mut PresenceCursor, max: usize) -> (Vec<Presence>, bool) {
    let mut states = Vec::new();
    let has_more = bench
        .state
        .read_presence(cursor, (&mut states, max), bench.now_ms)
        .unwrap();
    assert!(states.len() <= max);
    (states, has_more)
}

fn read_all(bench: &Bench, cursor: &mut PresenceCursor) -> Vec<Presence> {
    let mut all = Vec::new();
    loop {
        let (states, has_more) = page(bench, cursor, 100);
        all.extend(states);
        if !has_more {
            assert!(cursor.is_complete());
            return all;
        }
    }
}

fn statuses(states: &[Presence]) -> Vec<Status> {
    states.iter().map(|presence| presence.status).collect()
}

fn of_events(state: &State, field: impl Fn(&Lifecycle) -> u64) -> Vec<u64> {
    let events = state.outbox_after(Position::default(), usize::MAX);
    events
        .iter()
        .filter_map(|(_, event)| {
            if let OutboxEvent::Lifecycle(it) = &**event {
                Some(field(it))
            } else {
                None
            }
        })
        .collect()
}

fn event_versions(state: &State) -> Vec<u64> {
    of_events(state, |event| event.version)
}

fn configure(bench: &mut Bench, version: u16) {
    let grace_s = 0;
    bench.run(Command::Configure { version, grace_s });
}

fn timed(now_ms: u64) -> Bench {
    let mut bench = watched(PLENTY);
    configure(&mut bench, since::TIMED_VERSIONS);
    bench.now_ms = now_ms;
    bench
}

#[test]
fn versions_rise_through_an_upgrade_and_in_a_later_cluster_and_are_exact_in_javascript() {
    const YEAR_2200_MS: u64 = 7_258_118_400_000;
    let mut old = watched(PLENTY);
    old.now_ms = YEAR_2200_MS;
    configure(&mut old, since::TIMED_VERSIONS - 1);
    old.connect(connect("a", on(1, 1, 1)));
    old.connect(connect("a", on(1, 1, 2)));
    assert_eq!(event_versions(&old.state), [3_001, 4_001, 4_002]);
    assert_eq!(of_events(&old.state, |it| it.at_ms), [YEAR_2200_MS; 3]);
    configure(&mut old, since::TIMED_VERSIONS);
    old.run(disconnect("a", on(1, 1, 2), false));

    let mut new = timed(YEAR_2200_MS + 1);
    new.connect(connect("a", on(1, 1, 1)));
    let versions = [event_versions(&old.state), event_versions(&new.state)].concat();
    assert!(versions.is_sorted_by(|a, b| a < b), "{versions:?}");
    assert_eq!(versions.len(), 5);
    assert!(versions[4] < 1 << f64::MANTISSA_DIGITS);
}

#[test]
fn a_connection_that_ends_another_begins_a_millisecond_later() {
    for clean_start in [false, true] {
        for take_over in [TakeOver::Any, TakeOver::Lost(on(1, 1, 1))] {
            let mut bench = timed(2_000_000);
            bench.connect(connect("a", on(1, 1, 1)));
            bench.now_ms += 50;
            bench.connect(ConnectCommand {
                clean_start,
                take_over,
                ..connect("a", on(2, 1, 1))
            });
            assert_eq!(
                of_events(&bench.state, |it| it.at_ms),
                [2_000_000, 2_000_050, 2_000_051]
            );
            assert_eq!(bench.state.presence_of("a").unwrap().since_ms, 2_000_051);
        }
    }
}

#[test]
fn the_record_of_a_session_that_ended_ahead_of_the_time_lasts_until_that_time_has_passed() {
    let mut bench = timed(2_000_000);
    bench.run(clean("a", 1));
    bench.run(disconnect("a", on(1, 1, 1), false));
    let key = RecordKey::EndedAhead("a".into()).encode();
    let value = |bench: &Bench| Some(bench.state.records().find(|it| it.0 == key)?.1);
    assert_eq!(key, b"\x2ea");
    bench.pass(1);
    assert_eq!(value(&bench).unwrap(), b"\x01\xfc\x81\x84\x1e\0");
    bench.pass(1);
    assert_eq!(value(&bench), None);
}

proptest! {
    #[test]
    fn each_event_of_a_client_is_later_than_its_last_also_after_a_restart(
        steps in prop::collection::vec((0..3_u64, any::<[bool; 4]>()), 1..40),
    ) {
        let mut bench = timed(2_000_000);
        let disk = Disk::default();
        let mut number = 0;
        for (pause_ms, [connects, clean_start, is_persistent, restarts]) in steps {
            bench.now_ms += pause_ms;
            if connects {
                number += 1;
                bench.connect(ConnectCommand {
                    clean_start,
                    session_expiry_interval_s: u32::from(is_persistent),
                    ..connect("a", on(1, 1, number))
                });
            } else {
                bench.run(disconnect("a", on(1, 1, number), false));
            }
            disk.write(&mut bench.state);
            if restarts {
                bench.state = disk.load_whole();
            }
        }
        for values in [of_events(&bench.state, |it| it.at_ms), event_versions(&bench.state)] {
            prop_assert!(values.is_sorted_by(|a, b| a < b), "{values:?}");
        }
    }
}

#[test]
fn a_reader_that_keeps_up_gets_each_change_with_the_version_of_its_event() {
    for client in [None, Some(ByteString::from("a"))] {
        let mut bench = watched(PLENTY);
        let mut cursor = PresenceCursor::new(client, Start::Snapshot);
        assert_eq!(read_all(&bench, &mut cursor), []);
        bench.connect(connect("a", on(1, 1, 1)));
        bench.connect(connect("a", on(1, 1, 2)));
        bench.run(disconnect("a", on(1, 1, 2), false));
        let states = read_all(&bench, &mut cursor);
        assert_eq!(
            statuses(&states),
            [
                Status::Connected,
                Status::Offline,
                Status::Connected,
                Status::Offline
            ]
        );
        assert_eq!(
            states
                .iter()
                .map(|presence| presence.version)
                .collect::<Vec<_>>(),
            [2_001, 3_001, 3_002, 4_001]
        );
        assert_eq!(event_versions(&bench.state), [2_001, 3_001, 3_002, 4_001]);
        assert_eq!(
            states[1].ending,
            Some((Initiator::SessionTakenOver, Some(142)))
        );
        bench.pass(100_000);
        assert_eq!(
            read_all(&bench, &mut cursor),
            [Presence {
                status: Status::Ended,
                version: 5_001,
                ..states[3].clone()
            }]
        );
    }
}

#[test]
fn a_reader_that_is_behind_gets_only_the_newest_state() {
    for client in [None, Some(ByteString::from("a"))] {
        let mut bench = watched(PLENTY);
        let mut cursor = PresenceCursor::new(client, Start::Changes);
        read_all(&bench, &mut cursor);
        (1..50).for_each(|connection| _ = bench.run(clean("a", connection)));
        bench.now_ms += 2_001;
        assert_eq!(
            read_all(&bench, &mut cursor),
            [bench.state.presence_of("a").unwrap()]
        );
    }
}

#[test]
fn more_changes_than_the_log_holds_are_each_read_once() {
    let mut bench = watched(PLENTY);
    let mut cursor = PresenceCursor::new(None, Start::Snapshot);
    read_all(&bench, &mut cursor);
    connect_many(&mut bench, 30_000);
    assert!(bench.state.presence.changes_after(1_000).is_none());
    assert_eq!(
        statuses(&read_all(&bench, &mut cursor)),
        [Status::Connected; 30_000]
    );
    bench.run(Command::NodeDown {
        node: 1,
        incarnation: 1,
    });
    bench.run(clean("c0", 0));
    bench.connect(connect("c0", on(2, 1, 1)));
    let states = read_all(&bench, &mut cursor);
    assert_eq!(
        (
            states.len(),
            states
                .iter()
                .filter(|presence| presence.status == Status::Ended)
                .count()
        ),
        (30_000, 29_999)
    );
    assert_eq!(
        bench.state.presence_of("c0").unwrap().version,
        62_001,
        "an entry with many changes takes later versions"
    );
}

#[test]
fn a_reader_learns_that_ended_sessions_were_forgotten() {
    let mut bench = watched(1_000);
    connect_many(&mut bench, 30_000);
    let mut all = PresenceCursor::new(None, Start::Snapshot);
    let mut one = PresenceCursor::new(Some("c1".into()), Start::Snapshot);
    let (_, known) = (read_all(&bench, &mut all), read_all(&bench, &mut one));
    bench.run(Command::NodeDown {
        node: 1,
        incarnation: 1,
    });
    assert_eq!(
        bench
            .state
            .read_presence(&mut all, (&mut Vec::new(), 10), bench.now_ms),
        Err(TooFarBehind)
    );
    let ended = read_all(&bench, &mut one);
    assert!(
        statuses(&ended) == [Status::Ended] && ended[0].version > known[0].version,
        "{ended:?}"
    );
    assert_eq!(
        read_all(&bench, &mut PresenceCursor::new(None, Start::Resume)).len(),
        5
    );
}

#[test]
fn replicas_that_remember_different_ends_give_a_resumed_reader_of_one_client_the_same_version() {
    let versions = [1_000, PLENTY].map(|ended_bytes_max| {
        let mut bench = watched(ended_bytes_max);
        connect_many(&mut bench, 100);
        bench.run(Command::NodeDown {
            node: 1,
            incarnation: 1,
        });
        let states = read_all(
            &bench,
            &mut PresenceCursor::new(Some("c1".into()), Start::Resume),
        );
        assert_eq!(statuses(&states), [Status::Ended]);
        states[0].version
    });
    assert_eq!(versions[0], versions[1]);
}

#[test]
fn versions_and_ended_sessions_survive_a_restart() {
    let mut bench = watched(PLENTY);
    let disk = Disk::default();
    connect_many(&mut bench, 3_000);
    bench.connect(connect("kept", on(1, 1, 0)));
    bench.run(Command::NodeDown {
        node: 1,
        incarnation: 1,
    });
    let resumed = |bench: &Bench| read_all(bench, &mut PresenceCursor::new(None, Start::Resume));
    let before = resumed(&bench);
    let events = event_versions(&bench.state);
    let digest = bench.state.digest();
    disk.write(&mut bench.state);
    bench.state = disk.load(0);
    assert_eq!(
        (
            before.len(),
            resumed(&bench),
            event_versions(&bench.state),
            bench.state.digest()
        ),
        (3_001, before, events, digest)
    );
    bench.connect(connect("kept", on(2, 1, 0)));
    assert_eq!(bench.state.presence_of("kept").unwrap().version, 8_003);
    disk.write(&mut bench.state);
    assert!(
        disk.records().len() < 10,
        "without a reader, the ended sessions are deleted"
    );
}

#[test]
fn a_scan_misses_no_session_when_the_state_is_replaced() {
    let mut bench = watched(PLENTY);
    let disk = Disk::default();
    let mut cursor = PresenceCursor::new(None, Start::Snapshot);
    // A load adds the sessions in the order of their records, which is not this one.
    connect_many(&mut bench, 300);
    let (mut states, _) = page(&bench, &mut cursor, 100);
    disk.write(&mut bench.state);
    bench.state = disk.load(0);
    states.extend(read_all(&bench, &mut cursor));
    assert_eq!(
        states
            .into_iter()
            .map(|presence| presence.client)
            .collect::<BTreeSet<_>>()
            .len(),
        300
    );
}

#[test]
fn nothing_new_is_stored_before_the_cluster_version_allows_it() {
    let mut bench = Bench::new();
    let disk = Disk::default();
    bench.state.keep_presence(Some(PLENTY));
    connect_many(&mut bench, 2);
    bench.connect(connect("kept", on(1, 1, 9)));
    bench.run(Command::NodeDown {
        node: 1,
        incarnation: 1,
    });
    disk.write(&mut bench.state);
    assert_eq!(disk.records(), bench.state.records().collect());
    assert_eq!(
        disk.load(0)
            .presence_of("kept")
            .map(|presence| presence.version),
        Some(0)
    );
    bench.state.allow_inline_sessions();
    disk.write(&mut bench.state);
    assert_eq!(
        disk.load(0).presence_of("c1"),
        Some(bench.state.presence_of("c1").unwrap())
    );
}

#[derive(Debug, Clone)]
enum Step {
    Connect(u8, bool),
    Disconnect(u8),
    Pass(u64),
    Restart,
    Read(usize),
    Subscribe,
    Resume,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..6_u8, any::<bool>()).prop_map(|(client, is_clean)| Step::Connect(client, is_clean)),
        4 => (0..6_u8).prop_map(Step::Disconnect),
        1 => prop_oneof![Just(3_000), Just(100_000)].prop_map(Step::Pass),
        2 => Just(Step::Restart),
        6 => (1..3_usize).prop_map(Step::Read),
        1 => Just(Step::Subscribe),
        1 => Just(Step::Resume),
    ]
}

proptest! {
    #[test]
    fn a_table_ends_equal_to_the_sessions(steps in prop::collection::vec(step(), 0..80), is_one in any::<bool>()) {
        let mut bench = watched(PLENTY);
        let disk = Disk::default();
        let client = is_one.then(|| ByteString::from("0"));
        let mut cursor = PresenceCursor::new(client.clone(), Start::Snapshot);
        let mut table = BTreeMap::<ByteString, Presence>::new();
        // Only a repeated snapshot, or a state that is replaced during a scan, repeats a version.
        let mut seen = BTreeSet::new();
        let mut has_more = false;
        for (number, step) in (1..).zip(steps.into_iter().map(Some).chain([None])) {
            let mut states = Vec::new();
            match step {
                Some(Step::Connect(client, true)) => {
                    _ = bench.run(clean(&client.to_string(), number))
                }
                Some(Step::Connect(client, false)) => {
                    _ = bench.connect(connect(&client.to_string(), on(1, 1, number)))
                }
                Some(Step::Disconnect(client)) => {
                    if let Some(connection) = bench
                        .state
                        .stored_session(&client.to_string())
                        .and_then(|session| session.connection)
                    {
                        bench.run(disconnect(&client.to_string(), connection, false));
                    }
                }
                Some(Step::Pass(ms)) => _ = bench.pass(ms),
                Some(Step::Restart) => {
                    disk.write(&mut bench.state);
                    bench.state = disk.load(0);
                    bench.state.keep_presence(Some(PLENTY));
                    if has_more {
                        seen.clear();
                    }
                }
                Some(Step::Read(max)) => (states, has_more) = page(&bench, &mut cursor, max),
                Some(Step::Subscribe) => {
                    cursor.restart();
                    seen.clear();
                }
                Some(Step::Resume) => {
                    cursor = PresenceCursor::new(client.clone(), Start::Resume);
                    seen = BTreeSet::new();
                }
                None => states = read_all(&bench, &mut cursor),
            }
            for presence in states {
                prop_assert!(seen.insert(presence.version), "{presence:?} came twice");
                let before = table.insert(presence.client.clone(), presence.clone());
                prop_assert!(
                    before
                        .as_ref()
                        .is_none_or(|before| before.version <= presence.version),
                    "{presence:?} after {before:?}"
                );
            }
        }
        table.retain(|_, presence| presence.status != Status::Ended);
        let sessions = bench.state.stored_sessions().filter(|session| {
            client
                .as_ref()
                .is_none_or(|client| *client == session.client)
        });
        let expected = sessions.map(|session| {
            (
                session.client.clone(),
                bench.state.presence_of(&session.client).unwrap(),
            )
        });
        prop_assert_eq!(table, expected.collect::<BTreeMap<_, _>>());
    }
}
