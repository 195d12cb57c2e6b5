//! Every removal of queued messages is counted, and shared subscriptions wait for the members of
//! failed nodes.

use std::sync::Arc;

use crate::mqtt::{GroupId, Message, QoS, ReasonCode, SubscriptionFilter};
use crate::replica::command::{QueueStep, SubscriptionRecord, TakeOver};
use crate::replica::format::body_of;
use crate::replica::records::{RecordKey, WaitCause, encode};
use crate::replica::testing::{
    Bench, Disk, connect, disconnect, group, message, on, outbox_of, subscription, to_session,
};
use crate::replica::{Command, ConnectCommand, Event, Outcome, QueueOwner, Target};
use crate::signal::namespace::Annotation;
use crate::signal::removal::RemovalReason;
use crate::signal::{Initiator, Receiver};

fn workers() -> GroupId {
    group("workers", "jobs")
}

fn to_workers() -> Target {
    Target::Group {
        group: workers(),
        queue_limit: 1000,
        discard_oldest: false,
    }
}

fn removals(bench: &mut Bench) -> Vec<(Receiver, RemovalReason, u64)> {
    let removal = |event| {
        let Event::Removed { removal, .. } = event else {
            return None;
        };
        Some((removal.receiver, removal.reason, removal.messages))
    };
    bench
        .removals_and_waits
        .drain(..)
        .filter_map(removal)
        .collect()
}

#[test]
fn an_abandoned_session_is_kept_if_its_client_has_connected_since() {
    let mut bench = Bench::new();
    let remove = |connected_at_ms| Command::RemoveAbandoned {
        client: "c".into(),
        connected_at_ms,
    };
    assert_eq!(body_of(&remove(2)), [1, 10, 1, b'c', 2]);
    let mut again = connect("c", on(1, 1, 1));
    Arc::make_mut(&mut again.facts).connected_at_ms = 2;
    bench.connect(again);
    bench.enqueue("c", &message("t"));
    bench.run(remove(2));
    bench.run(disconnect("c", on(1, 1, 1), false));
    assert_eq!(bench.run(remove(1)).0, Outcome::Done);
    assert!(bench.state.stored_session("c").is_some());
    assert_eq!(bench.run(remove(2)).0, Outcome::Purged(1));
    assert_eq!(
        removals(&mut bench),
        [(
            Receiver::Client("c".into()),
            RemovalReason::SessionDeleted,
            1
        )]
    );
    assert_eq!(bench.run(remove(2)).0, Outcome::Done);
}

#[test]
fn each_end_of_a_session_counts_its_messages_but_not_one_that_was_received() {
    let leave = || disconnect("c", on(1, 1, 1), false);
    let again = |clean_start| {
        Command::Connect(Arc::new(ConnectCommand {
            clean_start,
            ..connect("c", on(1, 1, 2))
        }))
    };
    let delete = || Command::RemoveSession {
        client: "c".into(),
        reason_code: 0x98,
        will: false,
    };
    let mut leave_for_good = leave();
    if let Command::Disconnect {
        session_expiry_interval_s,
        ..
    } = &mut leave_for_good
    {
        *session_expiry_interval_s = Some(0);
    }
    let cases = [
        (
            true,
            100_000,
            Command::Expire { limit: 10 },
            RemovalReason::SessionExpired,
        ),
        (true, 100_000, again(false), RemovalReason::SessionExpired),
        (true, 0, again(true), RemovalReason::CleanStart),
        (false, 0, again(true), RemovalReason::CleanStart),
        (true, 0, delete(), RemovalReason::SessionDeleted),
        (false, 0, delete(), RemovalReason::SessionDeleted),
        (false, 0, leave_for_good, RemovalReason::SessionEnded),
    ];
    for (is_offline, after_ms, end, reason) in cases {
        let mut bench = Bench::new();
        bench.connect(connect("c", on(1, 1, 1)));
        (0..4).for_each(|_| drop(bench.enqueue("c", &message("t"))));
        bench.acknowledge("c", on(1, 1, 1), 1, QueueStep::Received);
        if is_offline {
            bench.run(leave());
        }
        bench.now_ms += after_ms;
        let (outcome, _) = bench.run(end);
        assert_eq!(
            outcome == Outcome::Purged(3),
            reason == RemovalReason::SessionDeleted
        );
        assert_eq!(
            removals(&mut bench),
            [(Receiver::Client("c".into()), reason, 3)]
        );
    }
}

#[test]
fn a_purge_counts_what_it_removes_and_leaves_reserved_entries() {
    let mut bench = Bench::new();
    (0..5).for_each(|_| {
        drop(bench.run(Command::Enqueue {
            message: message("jobs"),
            targets: vec![to_workers()].into(),
        }))
    });
    bench.run(Command::LendShared {
        group: workers(),
        from: 0,
        through: 2,
    });
    bench.run(Command::Purge {
        owner: QueueOwner::Group(workers()),
        seqs: vec![1, 2, 3, 3, 4, 9],
    });
    assert_eq!(
        removals(&mut bench),
        [(
            Receiver::SharedSubscription(workers().full()),
            RemovalReason::Purged,
            2
        )]
    );
    assert_eq!(bench.state.queued_count(), 3);
}

#[test]
fn damaged_entries_are_removed_in_any_state_without_a_read() {
    let mut bench = Bench::new();
    let disk = Disk::default();
    bench.state = disk.load(0);
    bench.connect(connect("c", on(1, 1, 1)));
    let large = Arc::new(Message {
        payload: vec![7; 20_000].into(),
        ..Message::clone(&message("jobs"))
    });
    for message in [large, message("jobs"), message("jobs")] {
        bench.run(Command::Enqueue {
            message,
            targets: vec![to_session("c"), to_workers()].into(),
        });
    }
    bench.run(Command::LendShared {
        group: workers(),
        from: 0,
        through: 3,
    });
    disk.write(&mut bench.state);
    bench.state = disk.load(0);
    disk.set_broken(true);
    for owner in [
        QueueOwner::Session("c".into()),
        QueueOwner::Group(workers()),
    ] {
        let discard = |epoch| Command::DiscardDamaged {
            owner: Box::new(owner.clone()),
            epoch,
            seqs: vec![1, 2, 2, 8],
        };
        bench.run(discard(None));
        let (_, events) = bench.run(discard(bench.state.epoch_of(&owner)));
        assert!(
            matches!(
                events[..],
                [
                    Event::Removed { .. },
                    Event::Queued { .. } | Event::GroupQueued { .. }
                ]
            ),
            "{events:?}"
        );
        assert_eq!(
            removals(&mut bench),
            [(owner.receiver(), RemovalReason::Damaged, 2)]
        );
    }
    disk.write(&mut bench.state);
    assert_eq!(
        (bench.state.failure(), bench.state.queued_count()),
        (None, 2)
    );
    disk.set_broken(false);
    assert_eq!(bench.state.check_payloads(), Ok(()));
    assert!(
        disk.records().values().all(|value| value.len() < 1000),
        "the payload is deleted"
    );
}

#[test]
fn a_damaged_qos_2_message_that_may_have_been_sent_waits_for_pubcomp_and_is_counted_once() {
    for (is_connected, kept) in [(true, vec![1, 2, 3]), (false, vec![1, 2])] {
        let mut bench = Bench::new();
        bench.connect(connect("c", on(1, 1, 1)));
        let mut target = to_session("c");
        if let Target::Session { qos, .. } = &mut target {
            *qos = QoS::ExactlyOnce;
        }
        (0..3).for_each(|_| {
            drop(bench.run(Command::Enqueue {
                message: message("t"),
                targets: vec![target.clone()].into(),
            }))
        });
        bench.acknowledge("c", on(1, 1, 1), 1, QueueStep::Received);
        let mut leave = disconnect("c", on(1, 1, 1), false);
        if let Command::Disconnect { sent_seq, .. } = &mut leave {
            *sent_seq = 2;
        }
        if !is_connected {
            bench.run(leave);
        }
        let owner = QueueOwner::Session("c".into());
        let discard = Command::DiscardDamaged {
            epoch: bench.state.epoch_of(&owner),
            owner: Box::new(owner),
            seqs: vec![1, 2, 3],
        };
        bench.run(discard.clone());
        assert_eq!(
            removals(&mut bench),
            [(Receiver::Client("c".into()), RemovalReason::Damaged, 2)]
        );
        bench.run(discard);
        assert_eq!(removals(&mut bench), []);
        assert_eq!(bench.queued_seqs("c"), kept);
        assert!(kept.iter().all(|seq| bench.state.awaits_pubcomp("c", *seq)));
    }
}

#[test]
fn a_group_ends_in_steps_that_are_bounded_in_count_and_bytes() {
    for (payload_bytes, count, steps) in [(10, 600, vec![256, 256, 88]), (600_000, 3, vec![2, 1])] {
        let mut bench = Bench::new();
        let message = Arc::new(Message {
            payload: vec![7; payload_bytes].into(),
            ..Message::clone(&message("jobs"))
        });
        (0..count).for_each(|_| {
            drop(bench.run(Command::Enqueue {
                message: message.clone(),
                targets: vec![to_workers()].into(),
            }))
        });
        let end = |next_seq| Command::EndGroup {
            group: workers(),
            next_seq,
            annotation: Box::new(Annotation::new(Vec::new(), None)),
        };
        assert_eq!(
            bench.run(end(count)).1,
            [],
            "a message has arrived since the decision"
        );
        for step in steps {
            let (_, events) = bench.run(end(count + 1));
            assert_eq!(outbox_of(&events), vec!["publish $dropped/jobs"; step]);
            let receiver = Receiver::SharedSubscription(workers().full());
            assert_eq!(
                removals(&mut bench),
                [(receiver, RemovalReason::GroupEnded, step as u64)]
            );
        }
        assert_eq!(
            (bench.state.group(&workers()), bench.state.queued_count()),
            (None, 0)
        );
    }
}

#[test]
fn a_message_that_returns_to_an_ended_group_is_counted_or_queued() {
    let mut bench = Bench::new();
    let returned = || Command::Enqueue {
        message: message("jobs"),
        targets: vec![Target::Returned { group: workers() }].into(),
    };
    bench.run(returned());
    assert_eq!(
        removals(&mut bench),
        [(
            Receiver::SharedSubscription(workers().full()),
            RemovalReason::GroupEnded,
            1
        )]
    );
    bench.run(Command::SetMemberWait { seconds: 0 });
    bench.run(returned());
    assert_eq!(
        (removals(&mut bench), bench.state.queued_count()),
        (Vec::new(), 1)
    );
}

fn enqueue_for_workers() -> Command {
    Command::Enqueue {
        message: message("jobs"),
        targets: vec![to_workers()].into(),
    }
}

fn remove_workers(next_seq: u64) -> Command {
    Command::RemoveGroup {
        group: workers(),
        next_seq,
    }
}

#[test]
fn late_commands_for_a_removed_queue_leave_the_new_queue_unchanged() {
    let mut bench = Bench::new();
    let disk = Disk::default();
    bench.run(Command::SetMemberWait { seconds: 0 });
    bench.run(enqueue_for_workers());
    bench.run(remove_workers(2));
    disk.write(&mut bench.state);
    assert_eq!(disk.records().get(b"\x2A".as_slice()), Some(&vec![1, 2]));
    bench.state = disk.load(0);

    bench.run(enqueue_for_workers());
    let acknowledge = |seq| Command::AcknowledgeShared {
        group: workers(),
        steps: vec![(seq, QueueStep::Completed)],
    };
    let purge = Command::Purge {
        owner: QueueOwner::Group(workers()),
        seqs: vec![1],
    };
    for late in [acknowledge(1), purge, remove_workers(2)] {
        bench.run(late.clone());
        assert_eq!(bench.state.queued_count(), 1, "{late:?}");
    }
    bench.run(acknowledge(2));
    assert_eq!(bench.state.queued_count(), 0);
}

#[test]
fn before_cluster_version_8_each_shared_queue_is_numbered_from_1() {
    let mut bench = Bench::new();
    bench.run(enqueue_for_workers());
    bench.run(remove_workers(2));
    bench.run(enqueue_for_workers());
    assert_eq!(
        bench.state.group(&workers()).unwrap().queue_head.next_seq,
        2
    );
    assert_eq!(bench.state.groups.first_seq, None);
}

/// A clean session on node 1 that is a member of `workers`.
pub(in crate::replica::apply) fn with_worker(wait_s: Option<u32>, qos: QoS) -> Bench {
    let mut bench = Bench::new();
    wait_s
        .into_iter()
        .for_each(|seconds| drop(bench.run(Command::SetMemberWait { seconds })));
    bench.connect(ConnectCommand {
        session_expiry_interval_s: 0,
        ..connect("c", on(1, 1, 1))
    });
    let filter = SubscriptionFilter {
        share: Some(workers().share),
        filter: workers().filter,
    };
    let subscriptions = vec![SubscriptionRecord {
        filter,
        ..subscription("", qos)
    }];
    bench.run(Command::Subscribe {
        client: "c".into(),
        connection: on(1, 1, 1),
        subscriptions,
    });
    bench
}

pub(in crate::replica::apply) fn ended(initiator: Initiator, code: Option<ReasonCode>) -> Command {
    let client = "c".into();
    let connection = on(1, 1, 1);
    let reason_code = code.map(ReasonCode::byte);
    Command::Disconnect {
        client,
        connection,
        initiator,
        reason_code,
        will: false,
        session_expiry_interval_s: None,
        sent_seq: 0,
    }
}

#[test]
fn in_version_8_a_group_waits_only_if_a_node_ended_the_connection() {
    let node_down = || Command::NodeDown {
        node: 1,
        incarnation: 1,
    };
    let takeover = |take_over| {
        Command::Connect(Arc::new(ConnectCommand {
            take_over,
            ..connect("c", on(2, 1, 1))
        }))
    };
    let cases = [
        (node_down(), true),
        (
            ended(Initiator::Unspecified, Some(ReasonCode::ServerShuttingDown)),
            true,
        ),
        (ended(Initiator::Server, Some(ReasonCode::ServerBusy)), true),
        (
            Command::Kick {
                client: "c".into(),
                reason_code: ReasonCode::ServerBusy.byte(),
                will: true,
            },
            true,
        ),
        (takeover(TakeOver::Lost(on(1, 1, 1))), true),
        (Command::AwaitMember { client: "c".into() }, true),
        (takeover(TakeOver::Any), false),
        (ended(Initiator::Unspecified, None), false),
        (ended(Initiator::Client, Some(ReasonCode::Success)), false),
        (
            ended(Initiator::Server, Some(ReasonCode::KeepAliveTimeout)),
            false,
        ),
    ];
    for (command, waits) in cases {
        let mut bench = with_worker(Some(60), QoS::AtLeastOnce);
        bench.run(command.clone());
        let expected = waits.then(|| Event::Waiting {
            group: workers(),
            is_waiting: true,
        });
        assert_eq!(bench.removals_and_waits, expected.as_slice(), "{command:?}");
    }
    for (wait_s, qos) in [
        (None, QoS::AtLeastOnce),
        (Some(0), QoS::AtLeastOnce),
        (Some(60), QoS::AtMostOnce),
    ] {
        let mut bench = with_worker(wait_s, qos);
        bench.run(node_down());
        assert_eq!(bench.state.waiting_groups().count(), 0);
    }
}

#[test]
fn a_wait_is_stored_and_starts_again_with_a_node() {
    let mut bench = with_worker(Some(60), QoS::AtLeastOnce);
    let disk = Disk::default();
    let stop = ended(Initiator::Unspecified, Some(ReasonCode::ServerShuttingDown));
    assert_eq!(outbox_of(&bench.run(stop).1), ["-c UNSPECIFIED none"]);
    disk.write(&mut bench.state);
    bench.state = disk.load_whole();
    bench.now_ms += 3_600_000;
    bench.run_from(1, 2, Command::Expire { limit: 10 });
    bench.state = bench.reloaded();
    bench.pass(59_999);
    assert!(bench.state.waiting_groups().eq([&workers()]));
    bench.pass(1);
    assert_eq!(
        bench.removals_and_waits,
        [Event::Waiting {
            group: workers(),
            is_waiting: false
        }]
    );
    disk.write(&mut bench.state);
    assert_eq!(
        (
            disk.load_whole().waiting_groups().count(),
            disk.load_whole().member_wait_s()
        ),
        (0, Some(60))
    );
}

#[test]
fn the_commands_keep_their_encoding() {
    let annotation = Annotation::new(vec![("k".into(), "v".into())], Some(9));
    let cases: [(Command, &[u8]); 5] = [
        (
            Command::DiscardDamaged {
                owner: Box::new(QueueOwner::Session("c".into())),
                epoch: Some(5),
                seqs: vec![7],
            },
            b"\x01\0\0\x01c\x01\x05\x01\x07",
        ),
        (
            Command::Purge {
                owner: QueueOwner::Group(group("g", "t")),
                seqs: vec![7],
            },
            b"\x01\x01\x01\x01g\x01t\x01\x07",
        ),
        (
            Command::EndGroup {
                group: group("g", "t"),
                next_seq: 7,
                annotation: Box::new(annotation),
            },
            b"\x01\x02\x01g\x01t\x07\x01\x01k\x01v\x01\x09",
        ),
        (Command::SetMemberWait { seconds: 60 }, b"\x01\x03\x3c"),
        (
            Command::AwaitMember { client: "c".into() },
            b"\x01\x04\x01c",
        ),
    ];
    for (command, bytes) in cases {
        assert_eq!(body_of(&command), bytes);
    }
    assert_eq!(
        encode(&Command::SetMemberWait { seconds: 60 }),
        [1, 30, 4, 0, 0, 0, 1, 120, 0, 3, 1, 3, 60, 0, 0, 0, 0]
    );
    assert_eq!(
        [
            RecordKey::MemberWait.encode(),
            RecordKey::Waiting(group("g", "t"), WaitCause::Connection).encode()
        ]
        .concat(),
        b"\x23\x24\0\0\0\x01gt"
    );
}
