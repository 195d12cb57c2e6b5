//! The deadlines by which clients must return: which endings start them, and what an outage changes.

use std::assert_matches;
use std::sync::Arc;

use crate::mqtt::{QoS, ReasonCode};
use crate::replica::apply::queues::removal_test::{ended, with_worker};
use crate::replica::command::{Command, ConnectCommand};
use crate::replica::event::Outcome;
use crate::replica::format::body_of;
use crate::replica::records::RecordKey;
use crate::replica::testing::{Bench, Disk, connect, message, on, will};
use crate::signal::Initiator;

const HOUR_MS: u64 = 3_600_000;
const NODE_DOWN: Command = Command::NodeDown {
    node: 1,
    incarnation: 1,
};

fn configure(bench: &mut Bench) {
    bench.run(Command::Configure {
        version: 9,
        grace_s: 300,
    });
}

fn stop() -> Command {
    let mut command = ended(Initiator::Unspecified, Some(ReasonCode::ServerShuttingDown));
    if let Command::Disconnect { will, .. } = &mut command {
        *will = true;
    }
    command
}

/// A session that lasts 100 s and has a Will Delay of 10 s, an hour after `ending`.
fn after_outage(ending: Command) -> (Bench, Disk) {
    let mut bench = Bench::new();
    configure(&mut bench);
    bench.connect(ConnectCommand {
        will: Some(will("w", 10)),
        ..connect("c", on(1, 1, 1))
    });
    bench.run(ending);
    let disk = Disk::default();
    disk.write(&mut bench.state);
    assert_eq!(
        bench.reloaded().sessions.interrupted,
        bench.state.sessions.interrupted
    );
    bench.state = disk.load_whole();
    bench.now_ms += HOUR_MS;
    (bench, disk)
}

#[test]
fn in_version_9_a_group_waits_unless_its_member_sent_disconnect() {
    let clean_start = ConnectCommand {
        clean_start: true,
        ..connect("c", on(2, 1, 1))
    };
    let kick = Command::Kick {
        client: "c".into(),
        reason_code: ReasonCode::AdministrativeAction.byte(),
        will: false,
    };
    for (command, waits) in [
        (NODE_DOWN, 1),
        (stop(), 1),
        (kick, 1),
        (Command::Connect(Arc::new(clean_start)), 1),
        (ended(Initiator::Unspecified, None), 1),
        (
            ended(Initiator::Server, Some(ReasonCode::KeepAliveTimeout)),
            1,
        ),
        (ended(Initiator::Client, Some(ReasonCode::Success)), 0),
        (
            ended(Initiator::Client, Some(ReasonCode::UnspecifiedError)),
            0,
        ),
    ] {
        let mut bench = with_worker(Some(60), QoS::AtLeastOnce);
        configure(&mut bench);
        bench.run(command.clone());
        assert_eq!(bench.state.waiting_groups().count(), waits, "{command:?}");
    }
}

#[test]
fn with_a_grace_period_a_group_also_waits_after_disconnect() {
    for (version, grace_s, waits) in [(10, 300, 1), (10, 0, 0), (9, 300, 0)] {
        let mut bench = with_worker(Some(60), QoS::AtLeastOnce);
        bench.run(Command::Configure { version, grace_s });
        bench.run(ended(Initiator::Client, Some(ReasonCode::Success)));
        let count = bench.state.waiting_groups().count();
        assert_eq!(count, waits, "version {version}, {grace_s} s");
    }
}

#[test]
fn the_deadlines_of_an_interrupted_session_restart_once() {
    for ending in [stop(), NODE_DOWN] {
        let (mut bench, disk) = after_outage(ending);
        let restarted_ms = bench.now_ms;
        bench.run(Command::RestartDeadlines);
        assert_eq!(bench.state.next_expiry_ms(), Some(restarted_ms + 10_000));
        disk.write(&mut bench.state);
        bench.state = disk.load_whole();
        assert_eq!(
            bench.state.sessions.lifetime("c").unwrap().changed_ms,
            restarted_ms
        );
        bench.pass(99_999);
        assert_eq!(bench.state.stored_session("c").unwrap().will, None);
        bench.run(Command::RestartDeadlines);
        bench.pass(1);
        assert_eq!(bench.state.session_count(), 0);
    }
}

#[test]
fn an_outage_counts_for_a_client_that_was_gone_before() {
    for ending in [
        ended(Initiator::Unspecified, None),
        ended(Initiator::Client, Some(ReasonCode::Success)),
    ] {
        let (mut bench, _) = after_outage(ending);
        bench.run(Command::RestartDeadlines);
        bench.pass(0);
        assert_eq!(bench.state.session_count(), 0);
    }
}

#[test]
fn commands_that_precede_the_restart_find_the_session() {
    let (mut bench, disk) = after_outage(stop());
    bench.enqueue("c", &message("t"));
    let outbox = bench.state.outbox_bounds();
    let (outcome, _) = bench.connect(ConnectCommand {
        lifecycle: false,
        ..connect("c", on(2, 1, 1))
    });
    assert_matches!(outcome, Outcome::Connected(it) if it.session_present);
    assert_eq!(bench.queued_seqs("c"), [1]);
    assert_eq!(bench.state.outbox_bounds(), outbox, "no Will is published");
    disk.write(&mut bench.state);
    assert!(!disk.load_whole().has_deadlines_to_restart());
}

#[test]
fn an_interrupted_session_expires_if_there_is_no_outage() {
    let (mut bench, disk) = after_outage(stop());
    bench.pass(0);
    disk.write(&mut bench.state);
    let state = disk.load_whole();
    assert_eq!(
        (state.session_count(), state.has_deadlines_to_restart()),
        (0, false)
    );
}

#[test]
fn the_command_and_the_record_keep_their_encoding() {
    assert_eq!(body_of(&Command::RestartDeadlines), [1, 15]);
    let key = RecordKey::Interrupted("c".into()).encode();
    assert_eq!(key, b"\x1fc");
    assert_eq!(after_outage(stop()).1.records()[&key], [1]);

    let mut older = Bench::new();
    older.connect(connect("c", on(1, 1, 1)));
    older.run(stop());
    assert!(older.state.records().all(|(stored, _)| stored != key));
}
