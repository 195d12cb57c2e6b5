//! Applies the parts of broadcasts.

use std::sync::Arc;

use crate::mqtt::Message;
use crate::replica::backup::Cut as BackupCut;
use crate::replica::broadcast::{PART_TARGETS, split};
use crate::replica::command::{Command, CommandOption, PartCommand, TakeCommand, Targets};
use crate::replica::event::Outcome;
use crate::replica::ids::{PartKey, ShardId};
use crate::replica::large_payload::Cut;
use crate::replica::message::with_payload;
use crate::replica::records::{Position, decode, encode};
use crate::replica::testing::{Bench, Disk, connect, message, on, subscription, to_session};
use crate::signal::shortage::Shortage;

/// Only the first of the targets have sessions, which keeps the tests cheap.
const SESSIONS: usize = 60;

fn client(number: usize) -> String {
    format!("device-{number}")
}

fn targets(count: usize) -> Targets {
    Vec::from_iter((0..count).map(|number| to_session(&client(number)))).into()
}

fn fleet(disk: &Disk) -> Bench {
    let mut bench = Bench::new();
    bench.state = disk.load(0);
    for number in 0..SESSIONS {
        let connection = on(1, 1, number as u64);
        bench.connect(connect(&client(number), connection));
        bench.run(Command::Subscribe {
            client: client(number).into(),
            connection,
            subscriptions: vec![subscription("t", message("t").qos)],
        });
    }
    bench
}

/// The commands that a submitter sends, as a follower decodes them.
fn commands(command: Command) -> Vec<Command> {
    let mut commands = Vec::new();
    for part in split(command, 12).unwrap() {
        if let Cut::Large { body, .. } = &part {
            commands.push(Command::Part(PartCommand {
                bytes_total: body.len() as u64,
                offset: 0,
                bytes: body.clone(),
            }));
        }
        let (Cut::Small(command) | Cut::Large { command, .. }) = part;
        commands.push(decode(b"", &encode(&command)).unwrap());
    }
    commands
}

fn restart(bench: &mut Bench, disk: &Disk) {
    disk.write(&mut bench.state);
    assert_eq!(bench.state.check_payloads(), Ok(()));
    let digest = bench.state.digest();
    bench.state = disk.load(0);
    assert_eq!(bench.state.digest(), digest);
}

fn queued(bench: &Bench, number: usize) -> Vec<Arc<Message>> {
    let entries = bench.state.queue_after(&client(number), 0, 9);
    entries.into_iter().filter_map(|it| it.message).collect()
}

fn large() -> Arc<Message> {
    with_payload(&message("t"), vec![7; 100_000].into())
}

fn take(to: Position, count: usize) -> Command {
    Command::Take(Box::new(TakeCommand {
        source: ShardId(0),
        from: Position::default(),
        to,
        enqueue: vec![(message("t"), targets(count))],
        retain: Vec::new(),
        republish: vec![message("once")],
    }))
}

#[test]
fn the_parts_are_even_and_have_each_target_once() {
    let mut all = targets(10_000);
    let dropped = all.queued.split_off(9_000);
    all.set_dropped(Shortage::Disk, dropped);
    let enqueue = |message, targets| Command::Enqueue { message, targets };
    let parts = split(enqueue(message("t"), all.clone()), 11).unwrap();
    assert_eq!(parts.len(), 16);
    let mut left = (9_000, 1_000);
    for (at, part) in parts.into_iter().enumerate() {
        let Cut::Small(Command::Enqueue { targets, .. }) = part else {
            panic!("release 0.6.0 cannot apply {part:?}")
        };
        assert!((550..700).contains(&targets.len()), "{}", targets.len());
        assert!(
            targets
                .iter()
                .all(|it| usize::from(it.part_key().0 >> 12) == at)
        );
        left.0 -= targets.queued.len();
        left.1 -= targets.dropped.unwrap().targets.len();
    }
    assert_eq!(left, (0, 0));
    assert!(split(enqueue(message("t"), targets(PART_TARGETS)), 12).is_err());
    assert!(split(enqueue(large(), all), 11).is_err());
    assert!(split(take(Position::default(), 2_500), 11).is_err());
}

#[test]
fn a_large_payload_is_uploaded_and_stored_once_even_across_restarts() {
    // With fewer commands, the submitter dies before its last part.
    for (count, has_restarts) in [(5, false), (5, true), (3, false), (3, true)] {
        let disk = Disk::default();
        let mut bench = fleet(&disk);
        let all = commands(Command::Enqueue {
            message: large(),
            targets: targets(2_500),
        });
        assert_eq!(all.len(), 5);
        for command in all.into_iter().take(count) {
            assert_eq!(bench.run_from(2, 1, command).0, Some(Outcome::Done));
            disk.write(&mut bench.state);
            if has_restarts {
                restart(&mut bench, &disk);
            }
        }
        bench.run(Command::NodeDown {
            node: 2,
            incarnation: 1,
        });
        restart(&mut bench, &disk);
        assert_eq!(bench.state.stored_payload_count(), 1);
        for number in 0..SESSIONS {
            let has_part = usize::from(PartKey::of(&client(number)).0 >> 14) + 1 < count;
            assert_eq!(queued(&bench, number), Vec::from_iter(has_part.then(large)));
            bench.run(Command::RemoveSession {
                client: client(number).into(),
                reason_code: 0,
                will: false,
            });
        }
        restart(&mut bench, &disk);
        assert_eq!(bench.state.stored_payload_count(), 0);
    }
}

#[test]
fn a_new_leader_queues_an_event_only_for_the_remaining_receivers() {
    // The new leader has other parts, or none.
    for (applied, count) in [(1, 1_500), (3, 10_000), (2, SESSIONS)] {
        let disk = Disk::default();
        let mut bench = fleet(&disk);
        let (to, _) = bench.state.outbox_after(Position::default(), 1).remove(0);
        let mut former = commands(take(to, 2_500));
        let late = former.split_off(applied);
        assert_eq!(bench.run(late[0].clone()).0, Outcome::Stale, "a gap");
        for command in former {
            assert_eq!(bench.run(command).0, Outcome::Done);
        }
        restart(&mut bench, &disk);
        let cut = BackupCut::of(&[&bench.state]).unwrap();
        let event = cut.in_transit().next().unwrap();
        for number in 0..SESSIONS {
            let is_due = event.is_due_for(ShardId(0), &client(number));
            assert_eq!(is_due, queued(&bench, number).is_empty());
        }
        let (end, _) = bench.state.outbox_bounds();
        assert_eq!(bench.run(take(end, 1)).0, Outcome::Stale, "another range");

        let whole = take(to, count);
        let parts = (count > PART_TARGETS).then(|| commands(whole.clone()));
        for command in parts.unwrap_or_else(|| vec![whole]) {
            assert_eq!(bench.run(command).0, Outcome::Done);
        }
        for command in late {
            assert_eq!(bench.run(command).0, Outcome::Stale);
        }
        restart(&mut bench, &disk);
        assert!((0..SESSIONS).all(|number| queued(&bench, number) == [message("t")]));
        assert_eq!(bench.state.outbox_len_after(end), 1);
        assert_eq!(bench.state.taken(ShardId(0)), to);
        assert_eq!(bench.state.partly_taken(ShardId(0)), None);
    }
}

#[test]
fn the_options_the_records_and_the_key_keep_their_bytes() {
    let (first, last) = (PartKey(0), PartKey(9));
    let options = vec![
        CommandOption::KeepUpload,
        CommandOption::TakePart { first, last },
    ];
    assert_eq!(encode(&options), b"\x01\x02\x02\x03\0\x09");
    let with = |command| Command::With {
        options: options.clone(),
        command: Box::new(command),
    };
    let position = Position {
        index: 7,
        ordinal: 1,
    };
    assert_eq!(with(take(position, 0)).since(), 12);
    let mut bench = Bench::new();
    let part = PartCommand {
        bytes_total: 1,
        offset: 0,
        bytes: vec![0].into(),
    };
    bench.run_from(2, 3, Command::Part(part));
    let whole = Command::Whole {
        command: Box::new(take(position, 0)),
        cut: vec![0],
    };
    bench.run_from(2, 3, with(whole));
    let records: Vec<_> = bench.state.records().filter(|it| it.0[0] > 0x42).collect();
    let expected: [(&[u8], &[u8]); 2] = [
        (b"\x43\0\0", b"\x01\x07\x01\x0a"),
        (b"\x44\0\0\0\0\0\0\0\x02", b"\x01\x02\x03\x01"),
    ];
    assert_eq!(
        records,
        expected.map(|(key, value)| (key.to_vec(), value.to_vec()))
    );
    assert_eq!(PartKey::of("device-1"), PartKey(59_840));
}
