//! The deletion of long queues in steps.

use std::sync::Arc;

use crate::mqtt::{Message, QoS};
use crate::replica::backup::{Cut, Exporter, Item};
use crate::replica::command::{Command, ConnectCommand, Target};
use crate::replica::event::Event;
use crate::replica::message::with_payload;
use crate::replica::queues::STEP_ENTRIES;
use crate::replica::records::{QueueOwner, RecordKey, encode, is_queue_entry};
use crate::replica::testing::{Bench, Disk, connect, group, message, on, to_session};

const CLIENT: &str = "mount:acme/#c";
const LONG: usize = 2 * STEP_ENTRIES + 10;

fn start(version: u16, disk: &Disk) -> Bench {
    let mut bench = Bench::new();
    bench.state = disk.load(0);
    bench.run(Command::Configure {
        version,
        grace_s: 0,
    });
    bench
}

fn clean_start(bench: &mut Bench) -> Vec<Event> {
    let command = ConnectCommand {
        clean_start: true,
        queue_limit: u32::MAX,
        ..connect(CLIENT, on(1, 1, bench.index))
    };
    bench.connect(command).1
}

fn fill(bench: &mut Bench, target: &Target, message: Arc<Message>, count: usize) {
    let targets = vec![target.clone(); count].into();
    bench.run(Command::Enqueue { message, targets });
}

fn stored_entries(disk: &Disk) -> usize {
    let records = disk.records();
    records.keys().filter(|key| is_queue_entry(key)).count()
}

/// Runs the steps, with a restart after each. Returns their number.
fn delete(bench: &mut Bench, disk: &Disk) -> usize {
    let mut steps = 0;
    while let Some(command) = bench.state.removal_commands().pop() {
        bench.run(command);
        assert!(bench.state.unwritten().records <= STEP_ENTRIES + 2);
        disk.write(&mut bench.state);
        let digest = bench.state.digest();
        bench.state = disk.load(0);
        assert_eq!(bench.state.digest(), digest);
        assert_eq!(bench.state.check_payloads(), Ok(()));
        steps += 1;
    }
    steps
}

#[test]
fn a_long_queue_is_counted_at_once_and_deleted_in_steps_beside_its_successor() {
    let disk = Disk::default();
    let mut bench = start(12, &disk);
    let target = to_session(CLIENT);
    clean_start(&mut bench);
    let large = with_payload(&message("old"), vec![7; 20_000].into());
    fill(&mut bench, &target, large, 2);
    fill(&mut bench, &target, message("old"), LONG - 2);
    disk.write(&mut bench.state);
    let owner = QueueOwner::Session(CLIENT.into());
    let (_, bytes) = bench.state.queue_size(&owner).unwrap();
    assert_eq!(bench.state.largest_queues(5), [(owner.clone(), bytes)]);
    fill(&mut bench, &target, message("unwritten"), 5);

    let removal = clean_start(&mut bench).into_iter().find_map(|event| {
        let Event::Removed { removal, .. } = event else {
            return None;
        };
        Some((removal.messages, removal.qos))
    });
    assert_eq!(removal, Some((LONG as u64 + 5, QoS::AtLeastOnce)));
    assert_eq!(bench.state.queued_count(), 0);
    assert_eq!(bench.state.largest_queues(5), []);
    assert!(bench.state.unwritten().records < 20);
    fill(&mut bench, &target, message("new"), 1);
    disk.write(&mut bench.state);
    assert_eq!(stored_entries(&disk), LONG + 1);

    let cut = Cut::of(&[&bench.state]).unwrap();
    let (mut exporter, mut items) = (Exporter::new(&cut), Vec::new());
    for (key, value) in disk.records() {
        exporter.record(&key, &value, &mut items).unwrap();
    }
    items.retain(|item| matches!(item, Item::Entry(_)));
    assert_eq!(items.len(), 1, "a backup leaves out the removed queue");

    assert_eq!(delete(&mut bench, &disk), 3);
    assert_eq!(bench.queued_seqs(CLIENT), [LONG as u64 + 6]);
    assert_eq!(stored_entries(&disk), 1);
    let left = message("new").size_bytes() as u64;
    assert_eq!(bench.state.stored_bytes(), left);
    assert_eq!(bench.state.tenant_usage("acme/").stored_bytes, left);
    assert!(
        !disk
            .records()
            .contains_key(&RecordKey::Removed(owner).encode())
    );
}

#[test]
fn a_shared_queue_can_be_removed_again_before_its_predecessor_is_deleted() {
    let disk = Disk::default();
    let mut bench = start(12, &disk);
    let target = Target::Group {
        group: group("g", "t"),
        queue_limit: u32::MAX,
        discard_oldest: false,
    };
    for count in [STEP_ENTRIES + 1, 3, STEP_ENTRIES + 1] {
        fill(&mut bench, &target, message("t"), count);
        disk.write(&mut bench.state);
        let next_seq = bench.state.groups().next().unwrap().1.queue_head.next_seq;
        let group = group("g", "t");
        bench.run(Command::RemoveGroup { group, next_seq });
    }
    assert_eq!(delete_after_write(&mut bench, &disk), 3);
    assert_eq!((stored_entries(&disk), bench.state.stored_bytes()), (0, 0));
}

fn delete_after_write(bench: &mut Bench, disk: &Disk) -> usize {
    disk.write(&mut bench.state);
    delete(bench, disk)
}

#[test]
fn before_version_12_a_long_queue_is_deleted_with_its_session() {
    let disk = Disk::default();
    let mut bench = start(11, &disk);
    clean_start(&mut bench);
    fill(
        &mut bench,
        &to_session(CLIENT),
        message("t"),
        STEP_ENTRIES + 1,
    );
    disk.write(&mut bench.state);
    clean_start(&mut bench);
    assert_eq!(delete_after_write(&mut bench, &disk), 0);
    assert_eq!(stored_entries(&disk), 0);
}

#[test]
fn the_command_and_the_record_keep_their_bytes() {
    let owner = QueueOwner::Session("c".into());
    let command = Command::DeleteRemoved {
        owner: owner.clone(),
        through: 7,
    };
    assert_eq!(encode(&command), b"\x01\x21\0\x01c\x07");
    assert_eq!(command.since(), 12);
    for (owner, key) in [
        (owner, &b"\x08c"[..]),
        (QueueOwner::Group(group("g", "t")), b"\x09\0\0\0\x01gt"),
    ] {
        let mut state = Bench::new().state;
        state.load(key, b"\x01\x07").unwrap();
        assert_eq!(state.queues.removed.end_seq(&owner), Some(7));
        assert!(state.records().any(|it| it == (key.to_vec(), vec![1, 7])));
    }
}
