//! Tests of the queues that exceed their limit of ten messages. `grace_test` has those that need
//! cluster version 10.

use crate::replica::command::{Command, ConnectCommand, RoutingOptions, Target, Targets};
use crate::replica::format::body_of;
use crate::replica::ids::ConnectionRef;
use crate::replica::queues::{Excess, Held, QueueStep};
use crate::replica::records::{QueueOwner, RecordKey, encode};
use crate::replica::testing::{
    Bench, Disk, connect, disconnect, group, message, outbox_of, to_session,
};
use crate::replica::{StoredLimits, since};

pub(super) const ON: ConnectionRef = ConnectionRef {
    node: 1,
    incarnation: 1,
    connection: 1,
};

/// A shard with the connected sessions `a` and `b`.
pub(super) fn with_rules(version: u16, grace_s: u32) -> Bench {
    let mut bench = Bench::new();
    bench.run(Command::Configure { version, grace_s });
    bench.connect(connect("a", ON));
    bench.connect(connect("b", ON));
    bench
}

/// The same shard in each cluster version that has excess.
fn with_grace(grace_s: u32) -> [Bench; 2] {
    [since::QUEUE_EXCESS, since::GRACE_PERIODS].map(|version| with_rules(version, grace_s))
}

pub(in crate::replica::apply) fn session(client: &str) -> QueueOwner {
    QueueOwner::Session(client.into())
}

pub(super) fn owners() -> [QueueOwner; 2] {
    [session("a"), QueueOwner::Group(group("g", "t"))]
}

pub(super) fn size() -> u64 {
    message("t").size_bytes() as u64
}

/// Returns the length of the queue. The test continues with a state that was loaded from records.
pub(super) fn send(bench: &mut Bench, owner: &QueueOwner, count: usize, is_burst: bool) -> usize {
    for _ in 0..count {
        let mut targets = Targets::from(vec![match owner {
            QueueOwner::Session(client) => to_session(client),
            QueueOwner::Group(group) => Target::Group {
                group: group.clone(),
                queue_limit: 10,
                discard_oldest: false,
            },
            QueueOwner::Backlog(_) => unreachable!(),
        }]);
        targets.options = Some(RoutingOptions {
            is_burst,
            ..RoutingOptions::NONE
        });
        bench.run(Command::Enqueue {
            message: message("t"),
            targets,
        });
    }
    let reloaded = bench.reloaded();
    assert_eq!(reloaded.excesses, bench.state.excesses);
    bench.state = reloaded;
    bench.state.queue_of(owner).unwrap().entries.len()
}

pub(super) fn finish(bench: &mut Bench, owner: &QueueOwner, count: usize) {
    let first = bench
        .state
        .queue_of(owner)
        .unwrap()
        .entries
        .iter()
        .take(count);
    let steps = first
        .map(|slot| (slot.seq(), QueueStep::Completed))
        .collect();
    bench.run(match owner.clone() {
        QueueOwner::Session(client) => Command::Acknowledge {
            client,
            connection: ON,
            steps,
        },
        QueueOwner::Group(group) => Command::AcknowledgeShared { group, steps },
        QueueOwner::Backlog(_) => unreachable!(),
    });
}

#[test]
fn an_offline_session_grows_until_the_grace_period_after_its_disconnect_ends() {
    for mut bench in with_grace(30) {
        bench.pass(60_000);
        bench.run(disconnect("a", ON, false));
        bench.run(disconnect("b", ON, false));
        bench.pass(29_999);
        assert_eq!(send(&mut bench, &session("a"), 50, false), 50);
        assert!(!bench.state.is_full(&"a".into()));
        bench.pass(1);
        assert!(bench.state.is_full(&"a".into()));
        assert_eq!(bench.state.grace(&session("a")), None);
        assert_eq!(send(&mut bench, &session("a"), 50, false), 50);
        assert_eq!(send(&mut bench, &session("b"), 50, false), 10);
        bench.connect(connect("a", ON));
        assert_eq!(send(&mut bench, &session("a"), 50, false), 100);
    }
}

#[test]
fn in_version_9_each_acknowledgement_restarts_the_grace_period() {
    for owner in owners() {
        let mut bench = with_rules(9, 30);
        bench.pass(3_600_000);
        assert_eq!(send(&mut bench, &owner, 20, false), 20);
        bench.pass(29_000);
        finish(&mut bench, &owner, 1);
        bench.pass(29_000);
        assert_eq!(send(&mut bench, &owner, 20, false), 39);
        assert_eq!(
            bench.state.excesses.get(&owner).unwrap().held,
            Held {
                entries: 29,
                bytes: 29 * size()
            }
        );
        bench.pass(1_000);
        assert_eq!(send(&mut bench, &owner, 20, false), 39);
        finish(&mut bench, &owner, 39);
        assert_eq!(bench.state.excesses, Default::default());
    }
}

#[test]
fn the_limit_in_bytes_applies_during_the_grace_period() {
    for reject in [false, true] {
        for mut bench in with_grace(30) {
            bench.run(Command::SetLimits(StoredLimits {
                queue_bytes_max: 25 * size(),
                reject,
            }));
            send(&mut bench, &session("a"), 20, false);
            assert!(!bench.state.would_reject("a", &message("t")));
            assert_eq!(send(&mut bench, &session("a"), 20, false), 25);
            assert_eq!(bench.state.would_reject("a", &message("t")), reject);
        }
    }
}

#[test]
fn without_a_grace_period_only_a_burst_exceeds_the_limit() {
    for owner in owners() {
        for mut bench in with_grace(0) {
            assert_eq!(send(&mut bench, &owner, 5, false), 5);
            assert_eq!(send(&mut bench, &owner, 100, true), 105);
            assert_eq!(send(&mut bench, &owner, 20, false), 110);
            bench.pass(10_000);
            assert_eq!(send(&mut bench, &owner, 20, true), 110);
            finish(&mut bench, &owner, 1);
            assert_eq!(send(&mut bench, &owner, 20, true), 129);
            finish(&mut bench, &owner, 125);
            assert_eq!(send(&mut bench, &owner, 20, false), 10);
        }
    }
    for mut bench in with_grace(0) {
        bench.run(disconnect("a", ON, false));
        assert_eq!(send(&mut bench, &session("a"), 20, true), 10);
    }
}

#[test]
fn a_shard_without_rules_keeps_the_limit() {
    let mut bench = Bench::new();
    bench.connect(connect("a", ON));
    assert_eq!(send(&mut bench, &session("a"), 20, true), 10);
}

#[test]
fn in_version_9_a_queue_gets_half_of_the_excess_that_the_others_leave() {
    for max in [
        Held {
            entries: 80,
            ..Held::MAX
        },
        Held {
            bytes: 80 * size(),
            ..Held::MAX
        },
    ] {
        let mut bench = with_rules(9, 30);
        bench.run(Command::SetExcessMax(max));
        assert_eq!(send(&mut bench, &session("a"), 100, false), 10 + 40);
        assert_eq!(send(&mut bench, &session("b"), 100, true), 10 + 20);
        bench.connect(ConnectCommand {
            clean_start: true,
            ..connect("a", ON)
        });
        assert_eq!(send(&mut bench, &session("a"), 100, false), 10 + 30);
    }
}

#[test]
fn in_version_9_any_excess_can_be_dropped_and_is_reported() {
    for (discard_oldest, first_seq) in [(false, 1), (true, 21)] {
        let mut bench = with_rules(9, 30);
        bench.connect(ConnectCommand {
            discard_oldest,
            ..connect("a", ON)
        });
        bench.run(disconnect("a", ON, false));
        send(&mut bench, &session("a"), 30, false);
        send(&mut bench, &session("b"), 90, false);
        let drop = |owner| Command::DropExcess { owner };
        let (_, events) = bench.run(drop(session("a")));
        assert_eq!(outbox_of(&events), ["drop t"; 20]);
        assert_eq!(
            bench.queued_seqs("a"),
            Vec::from_iter(first_seq..first_seq + 10)
        );
        // The messages in flight stay.
        bench.run(drop(session("b")));
        assert_eq!(bench.queued_seqs("b").len(), 50);
    }
}

#[test]
fn each_change_is_written() {
    let mut bench = with_rules(9, 30);
    let disk = Disk::default();
    bench.run(Command::SetExcessMax(Held::MAX));
    for step in 0..40 {
        if step < 20 {
            bench.enqueue("a", &message("t"));
        } else {
            finish(&mut bench, &session("a"), 1);
        }
        disk.write(&mut bench.state);
        assert_eq!(disk.load_whole().digest(), bench.state.digest(), "{step}");
    }
}

#[test]
fn the_encodings_never_change() {
    let held = Held {
        entries: 4,
        bytes: 5,
    };
    let excess = Excess {
        active_ms: 1,
        exempt: 2,
        is_catching_up: true,
        base_bytes: 3,
        burst_seq: 6,
        held,
        period: None,
    };
    assert_eq!(excess.encode(), [1, 1, 2, 1, 3, 4, 5, 6]);
    assert_eq!(encode(&with_rules(9, 30).state.rules), [1, 9, 30]);
    assert_eq!(
        [RecordKey::Rules.encode(), RecordKey::ExcessMax.encode()],
        [[5], [6]]
    );
    assert_eq!(
        owners().map(|owner| RecordKey::Excess(owner).encode()),
        [&b"\x1ba"[..], b"\x2b\0\0\0\x01gt"]
    );
    for (command, bytes) in [
        (
            Command::Configure {
                version: 9,
                grace_s: 30,
            },
            &[1, 11, 9, 30][..],
        ),
        (Command::SetExcessMax(held), &[1, 13, 4, 5]),
        (
            Command::DropExcess {
                owner: session("a"),
            },
            &[1, 14, 0, 1, b'a'],
        ),
    ] {
        assert_eq!(body_of(&command), bytes);
    }
}
