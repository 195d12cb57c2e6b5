//! The end of a dead node's connections, cut-offs, and `Command::Announce`.

use std::assert_matches;

use crate::mqtt::{Message, ReasonCode};
use crate::replica::LostScan;
use crate::replica::command::{Command, ConnectCommand};
use crate::replica::event::{OutboxEvent, Outcome, Position};
use crate::replica::format::body_of;
use crate::replica::records::{CutOffRecord, RecordKey, encode};
use crate::replica::testing::{Bench, Disk, connect, disconnect, message, on, outbox_of, will};
use crate::signal::{EndedOn, Initiator, NodeFault};

const NODE_DOWN: Command = Command::NodeDown {
    node: 1,
    incarnation: 1,
};

fn with_clients(version: u16, clients: &[&str]) -> Bench {
    let mut bench = Bench::new();
    let grace_s = 300;
    bench.run(Command::Configure { version, grace_s });
    for client in clients {
        bench.connect(ConnectCommand {
            lifecycle: true,
            ..connect(client, on(1, 1, 1))
        });
    }
    bench
}

/// The clients, the reconnected ones and the missing ones of each cut-off.
fn counts(bench: &Bench) -> Vec<(u64, u64, usize)> {
    assert_eq!(
        bench.reloaded().sessions.cut_offs,
        bench.state.sessions.cut_offs
    );
    let all = bench.state.cut_offs();
    all.map(|(_, it, missing)| (it.clients, it.returns.values().sum(), missing))
        .collect()
}

#[test]
fn the_clients_of_a_lost_node_are_missing_until_they_return_or_a_day_has_passed() {
    let mut bench = with_clients(9, &["gone", "late", "left", "soon"]);
    bench.run(disconnect("left", on(1, 1, 1), false));
    bench.run(NODE_DOWN);
    let disk = Disk::default();
    disk.write(&mut bench.state);
    bench.state = disk.load_whole();
    assert_eq!(bench.state.missing_clients(0, "gone", 9), ["late", "soon"]);
    for (after_ms, client, expected) in [
        (5_000, "soon", vec![(3, 1, 2)]),
        (600_000, "late", vec![(3, 1, 1)]),
        (86_400_000, "other", vec![]),
    ] {
        bench.now_ms += after_ms;
        bench.connect(connect(client, on(2, 1, 1)));
        assert_eq!(counts(&bench), expected, "{client}");
        disk.write(&mut bench.state);
        assert_eq!(
            disk.load_whole().sessions.cut_offs,
            bench.state.sessions.cut_offs
        );
    }
}

#[test]
fn a_clean_session_with_an_assigned_id_is_not_awaited_from_cluster_version_12() {
    let all = ["assigned", "assigned-persistent", "own"];
    for (version, awaited) in [(11, &all[..]), (12, &all[1..])] {
        let mut bench = with_clients(version, &[]);
        for (number, client, is_assigned, expiry_s) in [
            (1, all[0], true, 0),
            (2, all[1], true, 60),
            (3, all[2], false, 0),
        ] {
            let mut command = connect(client, on(1, 1, number));
            command.session_expiry_interval_s = expiry_s;
            std::sync::Arc::make_mut(&mut command.facts).client_id_assigned = is_assigned;
            bench.connect(command);
        }
        bench.state = bench.reloaded();
        bench.run(NODE_DOWN);
        assert_eq!(bench.state.missing_clients(0, "", 9), awaited);
        assert_eq!(counts(&bench), [(awaited.len() as u64, 0, awaited.len())]);
        let (_, cut_off, _) = bench.state.cut_offs().next().unwrap();
        assert_eq!(cut_off.sessions_ended, 2);
    }
}

#[test]
fn a_single_shard_tracks_as_many_lost_clients_as_three_from_cluster_version_11() {
    // The ids take more than the limit of one shard in three.
    let clients: Vec<String> = (0..600).map(|number| format!("{number:60000}")).collect();
    let clients: Vec<&str> = clients.iter().map(String::as_str).collect();
    for (version, shards, tracks_all) in [(11, 1, true), (11, 3, false), (10, 1, false)] {
        let mut bench = with_clients(version, &clients);
        bench.state = bench.state.with_shards(shards);
        bench.run(NODE_DOWN);
        let missing: usize = bench.state.cut_offs().map(|(_, _, missing)| missing).sum();
        assert_eq!(missing == clients.len(), tracks_all, "{version} {shards}");
    }
}

fn end_lost(clients: Vec<bytestring::ByteString>) -> Command {
    Command::EndLost {
        node: 1,
        incarnation: 1,
        clients,
    }
}

#[test]
fn the_steps_that_end_lost_connections_have_the_events_of_one_command() {
    let with_fleet = || {
        let mut bench = with_clients(10, &[]);
        for number in 0..900 {
            let client = format!("{number:03}");
            bench.connect(ConnectCommand {
                lifecycle: true,
                will: Some(will(&client, 0)),
                ..connect(&client, on(1 + number % 3 / 2, 1, number))
            });
        }
        bench
    };
    let expected = outbox_of(&with_fleet().run(NODE_DOWN).1);
    assert_eq!(expected.len(), 2 * 600);

    let mut bench = with_fleet();
    let mut scan = LostScan::new(1, 1);
    let (mut steps, mut events) = (Vec::new(), Vec::new());
    while !scan.is_done() {
        let clients = scan.next_clients(&bench.state, 16 << (2 * steps.len()));
        steps.push(clients.len());
        // A second leader may submit the same step.
        for _ in 0..2 {
            events.extend(outbox_of(&bench.run(end_lost(clients.clone())).1));
        }
    }
    assert_eq!(steps, [16, 64, 256, 256, 8]);
    assert_eq!(events, expected);
    assert_eq!(counts(&bench), [(600, 0, 600)]);
    assert_eq!(bench.state.incarnations(), [(2, 1)]);
}

#[test]
fn a_step_spares_a_client_that_has_returned_and_leaves_the_rest_to_a_later_pass() {
    let mut bench = with_clients(10, &["back", "first", "second"]);
    bench.run(end_lost(Vec::new()));
    let refused = Outcome::Refused(ReasonCode::ServerUnavailable);
    assert_eq!(bench.connect(connect("late", on(1, 1, 2))).0, refused);
    bench.connect(connect("back", on(1, 2, 1)));
    bench.run(end_lost(vec!["back".into(), "first".into()]));
    let reloaded = bench.reloaded();
    assert_eq!(reloaded.incarnations(), [(1, 1), (1, 2)]);
    assert_eq!(LostScan::new(1, 1).next_clients(&reloaded, 16), ["second"]);
}

#[test]
fn each_drain_of_an_incarnation_is_counted_apart() {
    let mut bench = with_clients(9, &[]);
    for _ in 0..2 {
        bench.connect(connect("c", on(1, 1, 1)));
        let code = Some(ReasonCode::ServerShuttingDown);
        bench.run(crate::replica::apply::queues::removal_test::ended(
            Initiator::Unspecified,
            code,
        ));
    }
    assert_eq!(counts(&bench), [(1, 1, 0), (1, 0, 1)]);
}

#[test]
fn a_disconnect_names_its_node_from_cluster_version_9() {
    let lost = EndedOn::new(1, Some(NodeFault::Lost));
    for (version, expected) in [(8, None), (9, Some(lost))] {
        let mut bench = with_clients(version, &["c"]);
        bench.state.allow_inline_sessions();
        bench.run(NODE_DOWN);
        assert_eq!(counts(&bench).len(), usize::from(version == 9));
        let disk = Disk::default();
        disk.write(&mut bench.state);
        let events = disk.load_whole().outbox_after(Position::default(), 9);
        let last = &*events.last().unwrap().1;
        assert_matches!(last, OutboxEvent::Lifecycle(it) if it.ended_on == expected);
    }
}

#[test]
fn an_announcement_that_two_nodes_submit_is_published_once() {
    let mut bench = with_clients(9, &[]);
    let announce = Command::Announce {
        expected: vec![("n".into(), 0)],
        texts: vec![("n".into(), "t".into())],
        messages: vec![Message::clone(&message("e"))],
    };
    assert_eq!(bench.run(announce.clone()).0, Outcome::Done);
    assert_eq!(bench.run(announce).0, Outcome::Stale);
    assert_eq!(bench.state.outbox_len_after(Position::default()), 1);
    assert_eq!(bench.state.checkpoint("n").text, "t");
}

#[test]
fn the_encodings_do_not_change() {
    let announce = Command::Announce {
        expected: vec![("n".into(), 7)],
        texts: vec![("n".into(), "t".into())],
        messages: Vec::new(),
    };
    assert_eq!(
        body_of(&announce),
        *b"\x01\x13\x01\x01n\x07\x01\x01n\x01t\0"
    );
    let step = end_lost(vec!["c".into()]);
    assert_eq!(body_of(&step), *b"\x01\x18\x01\x01\x01\x01c");
    let drained = EndedOn::new(5, Some(NodeFault::Maintenance));
    assert_eq!(encode(&drained), [1, 5, 1, 1]);

    let mut state = Bench::new().state;
    let (all, dirty) = (&mut state.sessions.cut_offs, &mut state.dirty);
    all.add(&"a".into(), on(3, 4, 1), true, 10, 1, dirty);
    all.add(&"b".into(), on(3, 4, 2), false, 11, 1, dirty);
    all.connected(&"a".into(), on(5, 1, 1), 111, dirty);
    let counts = vec![1, 3, 4, 10, 11, 2, 1, 0, 1, 5, 1, 1, 100, 1, 101, 1];
    let missing = RecordKey::CutOff(CutOffRecord::Missing("b".into()));
    assert_eq!(missing.encode(), b"\x1Eb");
    assert_eq!(
        all.records().collect::<Vec<_>>(),
        [
            (vec![0x1D, 0, 0, 0, 0, 0, 0, 0, 0], counts),
            (missing.encode(), vec![1, 0])
        ]
    );
}
