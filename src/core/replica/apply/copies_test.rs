use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use proptest::prelude::*;

use super::CLAIM_MS;
use crate::mqtt::{Message, QoS, ReasonCode, SubscriptionIds};
use crate::replica::command::restore::{Restore, Step};
use crate::replica::command::{ConnectCommand, PartCommand, QueueStep};
use crate::replica::format::body_of;
use crate::replica::large_payload::{Cut, PART_BYTES, cut, with_payload};
use crate::replica::outbox::message_of_event;
use crate::replica::queues::{QueueEntry, RETAINED_ORIGIN_MAX};
use crate::replica::records::{PayloadId, RecordKey, encode};
use crate::replica::repair::{Source, Wanted};
use crate::replica::retained::cursor::{RetainedEntry, RetainedPage};
use crate::replica::retained::{COPY_UNUSED_MS, RetainedCopy};
use crate::replica::testing::{Bench, Disk, LEADER, connect, expiring, message, on};
use crate::replica::{Command, Event, Outcome, PayloadDigest, QueueOwner, State};
use crate::signal::DropReason;

const MEDIUM: usize = 100_000;
const LARGE: usize = 2 * PART_BYTES + 10;
const DEVICES: usize = 4;

fn name(device: usize) -> String {
    format!("d{device}")
}

fn connecting(device: usize, clean_start: bool) -> Command {
    Command::Connect(Arc::new(ConnectCommand {
        clean_start,
        lifecycle: false,
        ..connect(&name(device), on(1, 1, 1))
    }))
}

fn bench() -> (Bench, Disk) {
    let mut bench = Bench::new();
    let disk = Disk::default();
    bench.state = disk.load(0);
    (0..DEVICES).for_each(|device| drop(bench.run(connecting(device, false))));
    disk.write(&mut bench.state);
    (bench, disk)
}

fn file(version: u8, bytes: usize) -> Arc<Message> {
    let payload = (version..=250).cycle().take(bytes).collect();
    with_payload(&message("firmware"), payload)
}

fn digest(message: &Message) -> PayloadDigest {
    PayloadDigest::of(&message.payload)
}

/// The commands as they are submitted.
fn submitted(command: Command) -> Vec<Command> {
    let (command, body) = match cut(command) {
        Cut::Small(command) => return vec![command],
        Cut::Large { command, body } => (command, body),
    };
    let part = |(at, bytes): (usize, &[u8])| {
        Command::Part(PartCommand {
            bytes_total: body.len() as u64,
            offset: (at * PART_BYTES) as u64,
            bytes: Bytes::copy_from_slice(bytes),
        })
    };
    let parts = body.chunks(PART_BYTES).enumerate().map(part);
    parts.chain([command]).collect()
}

fn upload(message: &Message) -> Vec<Command> {
    submitted(Command::store_copy(message, digest(message)))
}

fn run_all(bench: &mut Bench, commands: Vec<Command>) {
    for command in commands {
        assert_eq!(bench.run(command).0, Outcome::Done);
    }
}

fn page(device: usize, messages: impl IntoIterator<Item = Arc<Message>>) -> Box<RetainedPage> {
    let entry = |message| RetainedEntry {
        message,
        qos: QoS::AtLeastOnce,
        subscription_ids: SubscriptionIds::from([7]),
    };
    Box::new(RetainedPage {
        client: name(device).into(),
        connection: on(1, 1, 1),
        entries: messages.into_iter().map(entry).collect(),
        cursors: Vec::new(),
    })
}

/// A page with a small message, and then one that is named by its digest.
fn referring(device: usize, large: &Message) -> Command {
    let page = page(device, [message("a"), with_payload(large, Bytes::new())]);
    let digests = vec![None, Some(digest(large))];
    Command::QueueCopies { page, digests }
}

/// The same page in the form of cluster version 10.
fn whole(device: usize, large: &Arc<Message>) -> Command {
    Command::QueueRetained(page(device, [message("a"), Arc::clone(large)]))
}

/// Reads the second entry as a connection does.
fn delivered(state: &State, device: usize) -> Arc<Message> {
    let found = state.read_queue(&name(device), 1, 1).found.remove(0);
    let entry = found.entry.unwrap_or_else(|| {
        let owner = QueueOwner::Session(name(device).into());
        let fetch = state.fetch_after(owner, (1, 10), 0).unwrap();
        fetch.run().unwrap().remove(0)
    });
    assert!(entry.retain && entry.retained_origin && *entry.subscription_ids == [7]);
    entry.message.unwrap()
}

fn disk_bytes(disk: &Disk) -> usize {
    disk.records().values().map(Vec::len).sum()
}

fn reported(events: &[Event]) -> Vec<Arc<Message>> {
    let message = |event: &Event| {
        let Event::Outbox { event, .. } = event else {
            return None;
        };
        message_of_event(event).cloned()
    };
    events.iter().filter_map(message).collect()
}

#[test]
fn pages_share_one_copy_across_writes_restarts_and_snapshots_without_reading_it() {
    for bytes in [MEDIUM, LARGE] {
        let (mut bench, disk) = bench();
        let file = file(0, bytes);
        run_all(&mut bench, upload(&file));
        for device in 0..DEVICES {
            disk.reads();
            run_all(&mut bench, vec![referring(device, &file)]);
            assert_eq!(disk.reads(), (0, 0));
            assert!(bench.state.stored_bytes() < bytes as u64 + 10_000);
            assert!(delivered(&bench.state, device) == file);
            assert!(delivered(&bench.reloaded(), device) == file);
            disk.write(&mut bench.state);
            assert!(delivered(&bench.state, device) == file);
            if device % 2 == 1 {
                bench.state = disk.load(0);
            }
            assert_eq!(bench.state.check_payloads(), Ok(()));
        }
        // A second upload, as after a claim that has ended too early.
        run_all(&mut bench, upload(&file));
        disk.write(&mut bench.state);
        assert_eq!(bench.state.stored_payload_count(), 1);
        assert!(disk_bytes(&disk) < bytes + 10_000);
        assert!(file.payload.is_unique(), "the copy is on disk only");
    }
}

#[test]
fn the_shard_of_a_retained_message_uses_its_payload_as_the_copy() {
    let (mut bench, disk) = bench();
    let [old, new] = [0, 1].map(|version| file(version, LARGE));
    let retain = |message: &Arc<Message>| {
        let message = Arc::clone(message);
        submitted(Command::Retain { message })
    };
    run_all(&mut bench, retain(&old));
    run_all(&mut bench, upload(&old));
    disk.write(&mut bench.state);
    assert_eq!(bench.state.stored_payload_count(), 1);
    run_all(&mut bench, retain(&new));
    disk.write(&mut bench.state);
    run_all(&mut bench, vec![referring(0, &old)]);
    assert!(delivered(&bench.state, 0) == old);
}

#[test]
fn the_shard_of_a_retained_message_queues_it_without_an_upload_until_it_is_replaced() {
    let (mut bench, disk) = bench();
    let old = file(0, LARGE);
    let new = Arc::new(Message {
        received_at_ms: old.received_at_ms + 1,
        ..Message::clone(&file(1, LARGE))
    });
    let retain = |bench: &mut Bench, message: &Arc<Message>| {
        let message = Arc::clone(message);
        run_all(bench, submitted(Command::Retain { message }));
    };
    retain(&mut bench, &old);
    disk.write(&mut bench.state);
    let read = Arc::clone(bench.state.retained.tree.get(&old.topic).unwrap());
    let header = bench.state.own_retained_header(&read).unwrap();
    let named = |device| {
        let page = page(device, [message("a"), Arc::clone(&header)]);
        let digests = vec![None; 2];
        Command::QueueCopies { page, digests }
    };
    run_all(&mut bench, vec![named(0)]);
    disk.write(&mut bench.state);
    bench.state = disk.load(0);
    run_all(&mut bench, vec![named(1)]);
    assert!(bench.state.stored_bytes() < LARGE as u64 + 10_000);
    assert!(delivered(&bench.reloaded(), 1) == old);

    retain(&mut bench, &new);
    assert!(bench.state.own_retained_header(&read).is_none());
    assert_eq!(bench.run(named(2)).0, Outcome::Stale);
    assert_eq!(bench.state.queued_count(), 4);
    disk.write(&mut bench.state);
    bench.state = disk.load(0);
    for device in 0..2 {
        assert!(delivered(&bench.state, device) == old);
        bench.acknowledge(&name(device), on(1, 1, 1), 2, QueueStep::Completed);
    }
    disk.write(&mut bench.state);
    assert_eq!(bench.state.stored_payload_count(), 1);
    assert_eq!(bench.state.check_payloads(), Ok(()));
}

#[test]
fn a_digest_never_names_another_value_of_the_topic() {
    let (mut bench, disk) = bench();
    let [old, new] = [0, 1].map(|version| file(version, LARGE));
    let message = Arc::clone(&new);
    run_all(&mut bench, submitted(Command::Retain { message }));
    run_all(&mut bench, upload(&old));
    assert_eq!(bench.run(referring(0, &new)).0, Outcome::Stale);
    assert_eq!(bench.state.queued_count(), 0, "nor the small message");
    run_all(&mut bench, upload(&new));
    disk.write(&mut bench.state);
    run_all(&mut bench, vec![referring(0, &new), referring(1, &old)]);
    assert!(delivered(&bench.state, 0) == new && delivered(&bench.state, 1) == old);
}

#[test]
fn a_copy_is_deleted_when_no_queue_has_used_it_for_a_minute() {
    let (mut bench, disk) = bench();
    let file = file(0, MEDIUM);
    let due = |bench: &Bench, in_ms| bench.state.forget_unused_copies(bench.now_ms + in_ms, 10);
    run_all(&mut bench, upload(&file));
    disk.write(&mut bench.state);
    assert!(due(&bench, COPY_UNUSED_MS).is_some());
    run_all(&mut bench, vec![referring(0, &file)]);
    disk.write(&mut bench.state);
    bench.state = disk.load(0);
    bench.now_ms += 10 * COPY_UNUSED_MS;
    assert_eq!(due(&bench, COPY_UNUSED_MS), None, "a queue has it");

    bench.acknowledge("d0", on(1, 1, 1), 2, QueueStep::Completed);
    disk.write(&mut bench.state);
    bench.now_ms += COPY_UNUSED_MS - 1;
    assert_eq!(due(&bench, 0), None);
    // This download begins and ends between two writes.
    run_all(&mut bench, vec![referring(1, &file)]);
    bench.acknowledge("d1", on(1, 1, 1), 2, QueueStep::Completed);
    disk.write(&mut bench.state);
    assert_eq!(due(&bench, COPY_UNUSED_MS - 1), None);
    bench.state = disk.load(0);
    let forget = due(&bench, COPY_UNUSED_MS).unwrap();
    run_all(&mut bench, vec![forget]);
    disk.write(&mut bench.state);
    assert_eq!(due(&bench, COPY_UNUSED_MS), None);
    assert!(disk_bytes(&disk) < 10_000);
    assert_eq!(bench.run(referring(2, &file)).0, Outcome::Stale);
}

#[test]
fn one_node_has_the_claim_until_it_dies_or_does_not_upload() {
    let (mut bench, disk) = bench();
    let file = file(0, LARGE);
    let claims = |bench: &mut Bench, node| {
        disk.write(&mut bench.state);
        bench.state = disk.load(0);
        let claim = Command::ClaimCopy(digest(&file));
        bench.run_from(node, 1, claim).0 == Some(Outcome::Done)
    };
    assert!(claims(&mut bench, 2) && !claims(&mut bench, 3) && !claims(&mut bench, 2));
    assert_eq!(bench.run(referring(0, &file)).0, Outcome::Stale);
    bench.run(Command::NodeDown {
        node: 2,
        incarnation: 1,
    });
    assert!(claims(&mut bench, 3));
    bench.now_ms += CLAIM_MS - 1;
    assert!(!claims(&mut bench, 4));
    bench.now_ms += 1;
    assert!(claims(&mut bench, 4));

    let mut parts = upload(&file);
    let rest = parts.split_off(1);
    bench.apply_from(4, 1, parts);
    bench.now_ms += CLAIM_MS;
    assert!(!claims(&mut bench, 3), "the upload goes on");
    bench.apply_from(4, 1, rest);
    assert!(!claims(&mut bench, 3));
    run_all(&mut bench, vec![referring(0, &file)]);
    assert!(delivered(&bench.state, 0) == file);
}

#[test]
fn a_page_from_a_former_connection_has_no_effect() {
    let (mut bench, _) = bench();
    let file = file(0, MEDIUM);
    run_all(&mut bench, upload(&file));
    bench.connect(connect("d0", on(2, 1, 1)));
    let refused = Outcome::Refused(ReasonCode::SessionTakenOver);
    assert_eq!(bench.run(referring(0, &file)).0, refused);
    assert_eq!(bench.state.queued_count(), 0);
}

#[test]
fn a_full_queue_reports_the_whole_message() {
    let (mut bench, disk) = bench();
    let file = file(0, MEDIUM);
    run_all(&mut bench, upload(&file));
    disk.write(&mut bench.state);
    let small = vec![message("a"); RETAINED_ORIGIN_MAX - 1];
    run_all(&mut bench, vec![Command::QueueRetained(page(0, small))]);
    assert!(reported(&bench.run(referring(0, &file)).1) == [file]);
    assert_eq!(bench.state.queued_count(), RETAINED_ORIGIN_MAX);
}

#[test]
fn a_tenant_is_charged_as_for_a_whole_page() {
    let usage = |is_referring: bool| {
        let (mut bench, disk) = bench();
        let file = file(0, MEDIUM);
        let client = ByteString::from("mount:acme/#d");
        bench.connect(connect(&client, on(1, 1, 1)));
        run_all(&mut bench, upload(&file));
        disk.write(&mut bench.state);
        let mut page = page(0, [Arc::clone(&file)]);
        page.client = client;
        bench.run(if is_referring {
            page.entries[0].message = with_payload(&file, Bytes::new());
            let digests = vec![Some(digest(&file))];
            Command::QueueCopies { page, digests }
        } else {
            Command::QueueRetained(page)
        });
        bench.state.tenant_usage("acme/")
    };
    assert_eq!(usage(true), usage(false));
    assert_ne!(usage(true), crate::tenant::Usage::default());
}

#[test]
fn a_damaged_copy_is_repaired_from_a_peer_or_else_forgotten() {
    let (mut bench, disk) = bench();
    let file = file(0, LARGE);
    run_all(&mut bench, upload(&file));
    disk.write(&mut bench.state);
    let id = bench.state.retained.copies.payload(&digest(&file)).unwrap();
    let keys = [RecordKey::PayloadPart(id, 1).encode()];
    let repaired = |state: &State, wanted: &Wanted, is_loaded: bool| {
        let read = if is_loaded {
            state.read_copy(wanted.clone(), 0)
        } else {
            state.read_stored_copy(wanted.clone())
        };
        state.value_from_copy(&keys[0], &read.run().unwrap()?)
    };
    let intact = disk.records().remove(&keys[0]);
    let [Source::Peer(wanted)] = &bench.state.sources(&keys)[..] else {
        panic!("no queue has the payload, but the next page needs it")
    };
    for is_loaded in [true, false] {
        assert!(repaired(&bench.state, &wanted[0], is_loaded) == intact);
    }
    run_all(&mut bench, vec![referring(0, &file)]);
    let of_unwritten_entry = Wanted::Part {
        entry: QueueOwner::Session("d0".into()).entry_key(2).into(),
        of_message: false,
        ordinal: 1,
    };
    assert!(repaired(&bench.state, &of_unwritten_entry, true) == intact);

    disk.write(&mut bench.state);
    let (commands, lost): (Vec<_>, Vec<_>) =
        bench.state.discards_of_damaged(&keys).into_iter().unzip();
    assert_eq!(lost, [0, 1]);
    run_all(&mut bench, commands);
    assert_eq!(bench.run(referring(1, &file)).0, Outcome::Stale);
    disk.write(&mut bench.state);
    assert_eq!(bench.state.stored_payload_count(), 0);
}

/// A backup has the payload once, but its restore uploads it for each queue.
#[test]
fn the_restored_downloads_of_a_very_large_file_share_its_payload() {
    let (mut bench, disk) = bench();
    let files = [0, 1].map(|version| with_payload(&message("f"), vec![version; 17 << 20].into()));
    for device in 0..DEVICES {
        let entry = QueueEntry {
            retained_origin: true,
            ..QueueEntry::for_group(&files[device % 2])
        };
        let steps = vec![Step::Entry {
            client: name(device).into(),
            entry,
            was_sent: false,
        }];
        let restore = Restore {
            steps,
            ..Restore::default()
        };
        run_all(&mut bench, submitted(Command::Restore(Box::new(restore))));
        disk.write(&mut bench.state);
    }
    assert_eq!(bench.state.stored_payload_count(), 2);
    for device in 0..DEVICES {
        let queued = bench.state.queue_after(&name(device), 0, 1).remove(0);
        assert!(queued.message.as_ref() == Some(&files[device % 2]));
    }
}

#[test]
fn a_retained_file_that_was_restored_after_its_download_is_queued_without_a_copy() {
    let (mut bench, disk) = bench();
    let file = file(0, 17 << 20);
    let download = Step::Entry {
        client: name(0).into(),
        entry: QueueEntry {
            retained_origin: true,
            ..QueueEntry::for_group(&file)
        },
        was_sent: false,
    };
    for step in [download, Step::Retained(Arc::clone(&file))] {
        let restore = Restore {
            steps: vec![step],
            ..Restore::default()
        };
        run_all(&mut bench, submitted(Command::Restore(Box::new(restore))));
        disk.write(&mut bench.state);
    }
    let read = Arc::clone(bench.state.retained.tree.get(&file.topic).unwrap());
    let header = bench.state.own_retained_header(&read).unwrap();
    for device in 1..DEVICES {
        let page = page(device, [message("a"), Arc::clone(&header)]);
        let digests = vec![None; 2];
        let command = Command::QueueCopies { page, digests };
        run_all(&mut bench, vec![command]);
        disk.write(&mut bench.state);
        assert_eq!(bench.state.stored_payload_count(), 1);
        assert!(delivered(&bench.state, device) == file);
    }
    assert_eq!(bench.state.check_payloads(), Ok(()));
}

#[test]
fn the_commands_and_the_record_keep_their_encodings() {
    let digest = PayloadDigest::of(b"abc");
    let sha256: &[u8] = b"\xba\x78\x16\xbf\x8f\x01\xcf\xea\x41\x41\x40\xde\x5d\xae\x22\x23\
        \xb0\x03\x61\xa3\x96\x17\x7a\x9c\xb4\x10\xff\x61\xf2\x00\x15\xad";
    let page = page(0, []);
    let digests = vec![None, Some(digest)];
    let commands: [(Command, &[u8]); 3] = [
        (Command::ClaimCopy(digest), b"\x01\x1a"),
        (
            Command::QueueCopies { page, digests },
            b"\x01\x1b\x02d0\x01\x01\x01\x00\x00\x02\x00\x01",
        ),
        (Command::ForgetCopies(vec![digest]), b"\x01\x1c\x01"),
    ];
    for (command, start) in commands {
        assert_eq!(body_of(&command), [start, sha256].concat());
    }
    let retained = with_payload(&message("t"), Bytes::from_static(b"abc"));
    let store = Command::store_copy(&retained, digest);
    let operator = b"\xfd\xff\xff\xff\xff\xff\xff\xff\xff".repeat(3);
    let fields: [&[u8]; 5] = [
        b"\x01\x1c\x00",
        &operator,
        b"\x01\x01t\x03abc\x01\x00\x00\x00\x00\x01\x20",
        sha256,
        b"\x00\x00\x00\x00\x09publisher\x01\x00\x00",
    ];
    assert_eq!(encode(&store), fields.concat());
    assert_eq!(
        crate::replica::records::decode(b"", &fields.concat()),
        Ok(store)
    );

    let key = RecordKey::RetainedCopy(digest).encode();
    assert_eq!(key, [b"\x32", sha256].concat());
    let claimed = RetainedCopy::Claimed {
        node: 2,
        incarnation: 3,
        at_ms: 4,
    };
    let stored = RetainedCopy::Stored(PayloadId {
        node: 5,
        incarnation: 6,
        seq: 7,
    });
    let values = [claimed, stored].map(|copy| encode(&copy));
    assert_eq!(values, [[1, 0, 2, 3, 4], [1, 1, 5, 6, 7]]);
}

#[derive(Debug, Clone)]
enum Op {
    Upload(u8),
    Forget(u8),
    Queue { file: u8, device: usize },
    Acknowledge { device: usize, step: QueueStep },
    Replace(usize),
    Pass,
}

fn op() -> impl Strategy<Value = Op> {
    let steps = proptest::sample::select(vec![
        QueueStep::Completed,
        QueueStep::Received,
        QueueStep::Expired,
        QueueStep::Dropped(DropReason::InternalError),
    ]);
    prop_oneof![
        3 => (0..2u8).prop_map(Op::Upload),
        1 => (0..2u8).prop_map(Op::Forget),
        6 => (0..2u8, 0..DEVICES).prop_map(|(file, device)| Op::Queue { file, device }),
        4 => (0..DEVICES, steps).prop_map(|(device, step)| Op::Acknowledge { device, step }),
        1 => (0..DEVICES).prop_map(Op::Replace),
        1 => Just(Op::Pass),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    /// A replica that writes and restarts at any moment has the queues and reports of one that
    /// gets whole pages, and the digest of one that never writes.
    #[test]
    fn a_page_with_digests_has_the_effect_of_a_whole_one(script in proptest::collection::vec((op(), 0..6u8), 1..40)) {
        let (mut replica, disk) = bench();
        let (mut unwritten, _) = bench();
        let (mut model, _) = bench();
        let header = expiring("firmware", Some(15), model.now_ms);
        let files = [0, 1].map(|version| with_payload(&header, file(version, 20_000).payload.clone()));
        let file = |number: u8| &files[usize::from(number)];
        for (op, write) in script {
            let alike = |command: Command| (command.clone(), command);
            let (command, of_model) = match op {
                Op::Upload(number) => (upload(file(number)).remove(0), Command::no_op()),
                Op::Forget(number) => {
                    (Command::ForgetCopies(vec![digest(file(number))]), Command::no_op())
                }
                Op::Queue { file: number, device } if replica.state.has_copy(&digest(file(number))) => {
                    (referring(device, file(number)), whole(device, file(number)))
                }
                Op::Queue { file: number, device } => (referring(device, file(number)), Command::no_op()),
                Op::Acknowledge { device, step } => alike(Command::Acknowledge {
                    client: name(device).into(),
                    connection: on(1, 1, 1),
                    steps: Vec::from_iter(model.queued_seqs(&name(device)).pop().map(|seq| (seq, step))),
                }),
                Op::Replace(device) => alike(connecting(device, true)),
                Op::Pass => {
                    for bench in [&mut replica, &mut unwritten, &mut model] {
                        bench.now_ms += 10_000;
                    }
                    alike(Command::Expire { limit: 5 })
                }
            };
            let applied = replica.apply_from(LEADER, 1, vec![command.clone()]);
            prop_assert!(applied == unwritten.apply_from(LEADER, 1, vec![command]));
            prop_assert!(applied.events == model.run(of_model).1);
            prop_assert_eq!(replica.state.check_payloads(), Ok(()));
            prop_assert_eq!(replica.state.digest(), unwritten.state.digest());
            for device in (0..DEVICES).map(name) {
                let queue = |bench: &Bench| bench.state.queue_after(&device, 0, usize::MAX);
                prop_assert!(queue(&replica) == queue(&model));
            }
            if write < 3 {
                disk.write(&mut replica.state);
                prop_assert_eq!(replica.state.check_payloads(), Ok(()));
                prop_assert!(disk.records() == replica.state.records().collect::<BTreeMap<_, _>>());
            }
            if write == 0 {
                replica.state = disk.load(50_000);
            }
        }
        prop_assert_eq!(replica.state.failure(), None);
    }
}
