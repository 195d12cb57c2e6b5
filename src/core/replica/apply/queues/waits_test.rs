//! A shared subscription that holds messages waits, however its member leaves.

use std::sync::Arc;

use super::*;
use crate::mqtt::ReasonCode;
use crate::replica::apply::queues::removal_test::{ended, with_worker};
use crate::replica::format::body_of;
use crate::replica::records::RecordKey;
use crate::replica::testing::{Bench, Disk, connect, group, message, on};
use crate::replica::{Command, ConnectCommand, ConnectionRef, Target};
use crate::signal::Initiator;

fn workers() -> GroupId {
    group("workers", "jobs")
}

/// A cluster without a grace period, whose only worker has `jobs` messages to do.
fn with_jobs(version: u16, qos: QoS, jobs: usize) -> Bench {
    let mut bench = with_worker(Some(60), qos);
    let grace_s = 0;
    bench.run(Command::Configure { version, grace_s });
    for _ in 0..jobs {
        let targets = vec![Target::Group {
            group: workers(),
            queue_limit: 1000,
            discard_oldest: false,
        }];
        let message = message("jobs");
        bench.run(Command::Enqueue {
            message,
            targets: targets.into(),
        });
    }
    bench
}

fn unsubscribe(connection: ConnectionRef) -> Command {
    Command::Unsubscribe {
        client: "c".into(),
        connection,
        filters: vec![SubscriptionFilter {
            share: Some(workers().share),
            filter: workers().filter,
        }],
    }
}

fn review(finished: Vec<u64>) -> Command {
    let group = workers();
    Command::ReviewBacklog { group, finished }
}

fn changes(bench: &mut Bench) -> Vec<bool> {
    let change = |event| {
        let Event::Waiting { is_waiting, .. } = event else {
            return None;
        };
        Some(is_waiting)
    };
    bench
        .removals_and_waits
        .drain(..)
        .filter_map(change)
        .collect()
}

fn seqs(bench: &Bench) -> Vec<u64> {
    let entries = &bench.state.group(&workers()).unwrap().queue.entries;
    entries.iter().map(|slot| slot.seq()).collect()
}

#[test]
fn from_version_12_a_backlog_waits_however_its_member_leaves() {
    let clean_start = Command::Connect(Arc::new(ConnectCommand {
        clean_start: true,
        ..connect("c", on(1, 1, 2))
    }));
    let disconnect = ended(Initiator::Client, Some(ReasonCode::Success));
    // No connection of a member with QoS 0 is waited for.
    for (qos, command) in [
        (QoS::AtLeastOnce, unsubscribe(on(1, 1, 1))),
        (QoS::AtLeastOnce, disconnect),
        (QoS::AtMostOnce, clean_start),
    ] {
        for (version, jobs, waits) in [(12, 1, true), (12, 0, false), (11, 1, false)] {
            let mut bench = with_jobs(version, qos, jobs);
            bench.run(command.clone());
            let expected = Vec::from_iter(waits.then_some(true));
            assert_eq!(changes(&mut bench), expected, "{version} {command:?}");
        }
    }
}

#[test]
fn the_wait_is_stored_and_keeps_the_queue_until_it_ends() {
    let mut bench = with_jobs(12, QoS::AtLeastOnce, 2);
    let remove = Command::RemoveGroup {
        group: workers(),
        next_seq: bench.state.group(&workers()).unwrap().queue_head.next_seq,
    };
    bench.run(unsubscribe(on(1, 1, 1)));
    let disk = Disk::default();
    disk.write(&mut bench.state);
    bench.state = disk.load_whole();
    bench.pass(59_999);
    bench.run(remove.clone());
    assert_eq!((seqs(&bench).len(), changes(&mut bench)), (2, vec![]));
    bench.pass(1);
    assert_eq!(changes(&mut bench), [false]);
    bench.run(remove);
    assert!(bench.state.group(&workers()).is_none());
    disk.write(&mut bench.state);
    assert_eq!(disk.load_whole().waiting_groups().count(), 0);
}

#[test]
fn finished_entries_are_no_backlog() {
    let mut bench = with_jobs(12, QoS::AtLeastOnce, 2);
    let all = seqs(&bench);
    bench.run(review(all[..1].to_vec()));
    assert_eq!(changes(&mut bench), [true]);
    bench.run(review(all));
    assert_eq!(changes(&mut bench), [false]);
    assert_eq!(bench.state.waiting_groups().count(), 0);
}

#[test]
fn the_end_of_a_backlog_leaves_the_wait_for_a_lost_connection() {
    let mut bench = with_jobs(12, QoS::AtLeastOnce, 1);
    bench.run(ended(Initiator::Unspecified, None));
    assert_eq!(changes(&mut bench), [true]);
    bench.run(review(seqs(&bench)));
    assert!(changes(&mut bench).is_empty());
    bench.pass(60_000);
    assert_eq!(changes(&mut bench), [false]);
}

#[test]
fn the_encodings_never_change() {
    assert_eq!(
        body_of(&review(vec![7])),
        b"\x01\x1d\x07workers\x04jobs\x01\x07"
    );
    assert_eq!(review(Vec::new()).since(), 12);
    assert_eq!(
        RecordKey::Waiting(group("g", "t"), WaitCause::Backlog).encode(),
        b"\x2c\0\0\0\x01gt"
    );
}
