//! Tests of unlimited queues, whose heads have a limit of ten messages.

use crate::replica::apply::queues::excess_test::{ON, owners, send, session, size, with_rules};
use crate::replica::command::Command;
use crate::replica::records::{RecordKey, encode};
use crate::replica::sessions::{ConsumerAction, ConsumerCommand, Declaration, client_id};
use crate::replica::testing::{Bench, Disk, connect, disconnect};
use crate::replica::{StoredLimits, since};

fn shard(grace_s: u32) -> Bench {
    with_rules(since::UNLIMITED_QUEUES, grace_s)
}

fn keeping_limit(bench: &Bench) -> Vec<&str> {
    (bench.state.sessions_keeping_limit().map(|it| &**it)).collect()
}

#[test]
fn an_unlimited_queue_has_no_limit_in_messages_or_bytes() {
    for owner in owners() {
        let mut bench = shard(0);
        bench.run(Command::SetLimits(StoredLimits {
            queue_bytes_max: 20 * size(),
            reject: false,
        }));
        bench.run(disconnect("a", ON, false));
        bench.run(Command::SetUnlimited(true));
        assert_eq!(send(&mut bench, &owner, 40, false), 40);
        assert!(bench.state.is_unlimited(&owner) && !bench.state.is_queue_full(&owner));
        assert!(bench.state.excesses.is_empty());
        bench.run(Command::SetUnlimited(false));
        assert_eq!(send(&mut bench, &owner, 5, false), 40);
    }
}

#[test]
fn only_a_dropping_session_keeps_its_limit_and_only_until_its_client_connects() {
    let mut bench = shard(30);
    bench.run(disconnect("a", ON, false));
    bench.pass(30_000);
    bench.run(disconnect("b", ON, false));
    assert_eq!(send(&mut bench, &session("a"), 20, false), 10);
    assert_eq!(send(&mut bench, &session("b"), 20, false), 20);
    bench.run(Command::SetUnlimited(true));
    bench.pass(30_000);
    assert_eq!(send(&mut bench, &session("a"), 20, false), 10);
    assert_eq!(send(&mut bench, &session("b"), 20, false), 40);
    assert_eq!(keeping_limit(&bench), ["a"]);
    bench.connect(connect("a", ON));
    bench.run(disconnect("a", ON, false));
    bench.pass(30_000);
    assert_eq!(send(&mut bench, &session("a"), 20, false), 30);
    assert!(keeping_limit(&bench).is_empty());
}

#[test]
fn a_queue_that_was_rejecting_does_not_begin_to_drop() {
    let mut bench = shard(0);
    bench.run(Command::SetLimits(StoredLimits {
        queue_bytes_max: u64::MAX,
        reject: true,
    }));
    assert_eq!(send(&mut bench, &session("a"), 20, false), 10);
    bench.run(Command::SetUnlimited(true));
    assert_eq!(send(&mut bench, &session("a"), 20, false), 30);
}

#[test]
fn a_consumer_is_unlimited_unless_it_declares_a_limit() {
    for (messages_max, bytes_max, is_unlimited) in [
        (u32::MAX, u64::MAX, true),
        (5, u64::MAX, false),
        (u32::MAX, 5, false),
    ] {
        let mut bench = shard(0);
        bench.run(Command::SetUnlimited(true));
        let declare = ConsumerAction::Declare(Declaration {
            filters: vec!["t".into()],
            no_local: false,
            messages_max,
            bytes_max,
            discard_oldest: false,
        });
        let declare = ConsumerCommand::new("sink", declare);
        bench.run(Command::Consumer(Box::new(declare)));
        let client = client_id("sink");
        assert_eq!(bench.state.is_session_unlimited(&client), is_unlimited);
    }
}

#[test]
fn each_change_is_written() {
    let mut bench = shard(0);
    let disk = Disk::default();
    let remove = Command::RemoveSession {
        client: "b".into(),
        reason_code: 0x98,
        will: false,
    };
    for _ in 0..10 {
        for client in ["a", "b"] {
            bench.enqueue(client, &crate::replica::testing::message("t"));
        }
    }
    for (command, limited) in [
        (Command::SetUnlimited(true), 2),
        (remove, 1),
        (Command::SetUnlimited(false), 0),
    ] {
        bench.run(command);
        disk.write(&mut bench.state);
        assert_eq!(keeping_limit(&bench).len(), limited);
        assert_eq!(disk.load_whole().digest(), bench.state.digest());
    }
}

#[test]
fn the_encodings_never_change() {
    let mut bench = shard(30);
    assert_eq!(bench.state.rules.stored().unwrap(), [1, 12, 30]);
    bench.run(Command::SetUnlimited(true));
    assert_eq!(bench.state.rules.stored().unwrap(), [6, 1, 1, 12, 30]);
    assert_eq!(encode(&Command::SetUnlimited(true)), [1, 40, 1]);
    assert_eq!(RecordKey::Limited("a".into()).encode(), b"\x2da");
}
