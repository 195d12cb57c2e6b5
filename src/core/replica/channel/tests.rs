//! Channels on one shard. After each command, the state must survive a reload from its records.

mod durable;
mod retry;

use std::assert_matches;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use proptest::prelude::*;

use super::*;
use crate::replica::command::PartCommand;
use crate::replica::large_payload::{self, Cut};
use crate::replica::payloads::{INLINE_BYTES_MAX, PART_BYTES};
use crate::replica::testing::{Bench, Disk, LEADER, on, outbox_of};
use crate::replica::{Command, Event, ExpiryBatch, OutboxEvent, Outcome, ShardId};

const OWNER: u64 = 7;

/// A shard on a disk.
struct Rig {
    bench: Bench,
    disk: Disk,
    holders: u64,
    /// Whether to write and reload the state after each command.
    restarts: bool,
}

fn content(body: &str) -> Arc<Content> {
    let tags = vec![("k".into(), "v".into())];
    Arc::new(Content {
        client_id: "sender".into(),
        tags,
        body: body.to_owned().into(),
        ..Content::default()
    })
}

fn queue(name: &str) -> ChannelKey {
    ChannelKey::new(Pattern::Queues, name)
}

fn store() -> ChannelKey {
    ChannelKey::new(Pattern::Store, "s")
}

/// `body#sequence/receives` of each message.
fn shown(read: Option<MessageRead>) -> Vec<String> {
    let show = |m: &ChannelMessage| {
        format!(
            "{}#{}/{}",
            String::from_utf8_lossy(&m.content().body),
            m.sequence,
            m.receives
        )
    };
    read.map_or_else(Vec::new, |read| {
        read.run().unwrap().iter().map(show).collect()
    })
}

impl Rig {
    fn new() -> Self {
        let mut bench = Bench::new();
        let disk = Disk::default();
        bench.state = disk.load(0);
        Self {
            bench,
            disk,
            holders: 0,
            restarts: true,
        }
    }

    fn restart(&mut self) {
        let state = &mut self.bench.state;
        let summary = |state: &crate::replica::State| {
            (
                state.digest(),
                state.next_expiry_ms(),
                state.stored_bytes(),
                state.channel_memory_bytes(),
                state.incarnations(),
            )
        };
        state.take_changed_channels();
        let unwritten = state.digest();
        self.disk.write(state);
        assert_eq!(state.digest(), unwritten);
        assert_eq!(self.disk.records(), state.records().collect());
        let loaded = self.disk.load(0);
        assert_eq!(summary(&loaded), summary(state));
        assert_eq!(summary(&self.bench.reloaded()), summary(&loaded));
        self.bench.state = loaded;
    }

    fn apply(&mut self, node: u64, command: Command) -> (Option<Outcome>, Vec<Event>) {
        let applied = self.bench.run_from(node, 1, command);
        if self.restarts {
            self.restart();
        }
        applied
    }

    fn run_from(&mut self, node: u64, command: ChannelCommand) -> ChannelOutcome {
        let (Some(Outcome::Channel(outcome)), _) = self.apply(node, command.into()) else {
            panic!("no outcome")
        };
        outcome
    }

    fn run(&mut self, command: ChannelCommand) -> ChannelOutcome {
        self.run_from(LEADER, command)
    }

    /// Advances the time, and does what is due in the way of the leader.
    fn pass(&mut self, ms: u64) -> Vec<Event> {
        self.bench.now_ms += ms;
        let batch = ExpiryBatch {
            items_max: 1000,
            entries_max: 10_000,
            bytes_max: 1 << 20,
            is_heard: true,
        };
        let mut events = Vec::new();
        while let limit @ 1.. = self.bench.state.due_within(self.bench.now_ms, batch) {
            events.extend(self.apply(LEADER, Command::Expire { limit }).1);
        }
        events
    }

    fn send(&mut self, body: &str, delivery: Delivery) -> ChannelOutcome {
        let capacity = Capacity::default();
        self.run(ChannelCommand::Send {
            name: "q".into(),
            content: content(body),
            delivery,
            capacity,
            channels_max: 10,
        })
    }

    fn send_all(&mut self, bodies: &[&str]) {
        for body in bodies {
            self.send(body, Delivery::default());
        }
    }

    fn id(&self) -> ChannelId {
        self.bench.state.channel_id(&queue("q")).unwrap_or(0)
    }

    fn receive(
        &mut self,
        node: u64,
        messages_max: u32,
        visibility_ms: u64,
    ) -> (HolderId, Vec<String>) {
        self.holders += 1;
        let channel = self.id();
        let lease = on(node, 1, self.holders);
        let command = ReceiveCommand {
            channel,
            lease,
            owner: OWNER,
            messages_max,
            bytes_max: 1 << 20,
            visibility_ms,
            is_waiting: true,
        };
        self.run_from(node, ChannelCommand::Receive(command));
        (lease, shown(self.bench.state.read_lease(channel, lease)))
    }

    fn settle(
        &mut self,
        lease: HolderId,
        sequences: Option<&[u64]>,
        settlement: Settlement,
    ) -> ChannelOutcome {
        let sequences = sequences.map(<[u64]>::to_vec);
        self.run(ChannelCommand::Settle {
            channel: self.id(),
            lease,
            owner: OWNER,
            sequences,
            settlement,
        })
    }

    fn peek(&self, name: &str) -> Vec<String> {
        shown(
            self.bench
                .state
                .peek_queue(&queue(name), 10_000, u64::MAX, self.bench.now_ms),
        )
    }

    fn accepts(&self) -> Vec<AcceptCommand> {
        let transfers = self.bench.state.pending_transfers();
        transfers
            .iter()
            .map(|transfer| transfer.accept(&transfer.read.clone().run().unwrap()[0]))
            .collect()
    }

    fn move_transfers(&mut self) {
        for accept in self.accepts() {
            let after = self.bench.state.accepted_transfers(ShardId(0));
            let through = accept.number;
            self.run(ChannelCommand::Accept(AcceptCommand { after, ..accept }));
            self.run(ChannelCommand::Transferred { through });
        }
    }

    fn append(&mut self, body: &str, retention: Retention) -> ChannelOutcome {
        self.run(ChannelCommand::Append {
            name: "s".into(),
            content: content(body),
            retention,
            channels_max: 10,
        })
    }

    fn events(&self, start: Start) -> Vec<u64> {
        let state = &self.bench.state;
        let (id, first) = state.store_position(&store(), start).unwrap();
        state
            .read_events(id, first..u64::MAX)
            .unwrap()
            .0
            .run()
            .unwrap()
            .iter()
            .map(|event| event.sequence)
            .collect()
    }

    fn claim(&mut self, member: HolderId, done: Option<u64>) -> std::ops::Range<u64> {
        let claim = ChannelCommand::Claim {
            name: "s".into(),
            group: "g".into(),
            member,
            done,
            wants_more: true,
        };
        let ChannelOutcome::Claimed { sequences, .. } = self.run(claim) else {
            panic!("not a member")
        };
        sequences
    }

    fn message_records(&self) -> usize {
        self.disk
            .records()
            .keys()
            .filter(|key| key.len() == 18)
            .count()
    }
}

#[test]
fn a_leased_message_goes_to_no_other_receiver() {
    let mut rig = Rig::new();
    rig.send_all(&["a", "b", "c"]);
    let (first, messages) = rig.receive(1, 2, 0);
    assert_eq!(messages, ["a#1/1", "b#2/1"]);
    assert_eq!(rig.receive(2, 5, 0).1, ["c#3/1"]);
    assert_eq!(rig.receive(3, 5, 0).1, [""; 0]);
    assert_eq!(
        rig.settle(first, Some(&[2, 3]), Settlement::Ack),
        ChannelOutcome::Refused(ChannelRefusal::UnknownSequence(3))
    );
    let foreign = ChannelCommand::Settle {
        channel: rig.id(),
        lease: first,
        owner: 8,
        sequences: None,
        settlement: Settlement::Ack,
    };
    assert_eq!(
        rig.run(foreign),
        ChannelOutcome::Refused(ChannelRefusal::UnknownHolder)
    );
    assert_eq!(
        rig.settle(first, Some(&[2]), Settlement::Ack),
        ChannelOutcome::Open(1)
    );
    assert_eq!(
        rig.settle(first, None, Settlement::Ack),
        ChannelOutcome::Open(0)
    );
    assert_eq!(
        rig.settle(first, None, Settlement::Return),
        ChannelOutcome::Refused(ChannelRefusal::UnknownHolder)
    );
    assert_eq!(
        rig.bench
            .state
            .channel_summary(&queue("q"))
            .unwrap()
            .messages,
        1
    );
}

#[test]
fn each_settlement_has_its_place_and_count() {
    let mut rig = Rig::new();
    rig.send_all(&["a", "b", "c", "d"]);
    let (lease, _) = rig.receive(1, 3, 0);
    rig.settle(lease, Some(&[1]), Settlement::Reject);
    rig.settle(lease, Some(&[2]), Settlement::Return);
    rig.settle(lease, Some(&[3]), Settlement::Release);
    assert_eq!(rig.receive(1, 9, 0).1, ["b#2/2", "c#3/1", "d#4/1", "a#5/2"]);
}

#[test]
fn a_lease_ends_with_its_node_or_its_visibility() {
    let mut rig = Rig::new();
    rig.send_all(&["a", "b", "c"]);
    let leases = [
        rig.receive(1, 1, 0).0,
        rig.receive(2, 1, 5_000).0,
        rig.receive(3, 1, 0).0,
    ];
    assert_eq!(rig.bench.state.incarnations(), [(1, 1), (2, 1), (3, 1)]);
    rig.apply(
        LEADER,
        Command::NodeDown {
            node: 1,
            incarnation: 1,
        },
    );
    rig.pass(4_000);
    assert_eq!(rig.peek("q"), ["a#1/1"]);
    rig.run(ChannelCommand::Extend {
        channel: rig.id(),
        lease: leases[1],
        owner: OWNER,
        visibility_ms: 2_000,
    });
    rig.pass(1_999);
    assert_eq!(rig.peek("q"), ["a#1/1"]);
    rig.pass(1);
    assert_eq!(rig.peek("q"), ["a#1/1", "b#2/1"]);
    assert_eq!(
        rig.settle(leases[2], None, Settlement::Ack),
        ChannelOutcome::Open(0)
    );
}

#[test]
fn a_delayed_message_gets_its_sequence_late_and_expires_after_its_delay() {
    let mut rig = Rig::new();
    rig.send(
        "late",
        Delivery {
            delay_s: 2,
            expiration_s: 3,
            ..Delivery::default()
        },
    );
    rig.send_all(&["a"]);
    rig.pass(1_999);
    assert_eq!(rig.peek("q"), ["a#1/0"]);
    rig.pass(1);
    assert_eq!(outbox_of(&rig.pass(2_999)), [""; 0]);
    assert_eq!(rig.peek("q"), ["a#1/0", "late#2/0"]);
    let events = rig.pass(1);
    let [Event::Outbox { event, .. }] = &events[..] else {
        panic!("{events:?}")
    };
    let OutboxEvent::Expired(expired) = &**event else {
        panic!("{event:?}")
    };
    assert_eq!(
        (&*expired.message.topic, &expired.message.payload[..]),
        ("queues/q", &b"late"[..])
    );
    assert_eq!(expired.message.user_properties, content("").tags);
}

#[test]
fn a_receive_skips_and_counts_expired_messages() {
    let mut rig = Rig::new();
    rig.send(
        "old",
        Delivery {
            expiration_s: 1,
            ..Delivery::default()
        },
    );
    rig.send_all(&["a"]);
    rig.bench.now_ms += 1_000;
    let command = |lease| ReceiveCommand {
        channel: 1,
        lease,
        owner: 0,
        messages_max: 5,
        bytes_max: 0,
        visibility_ms: 0,
        is_waiting: false,
    };
    assert_eq!(
        rig.run_from(1, ChannelCommand::Receive(command(on(1, 1, 1)))),
        ChannelOutcome::Received {
            messages: 1,
            expired: 1
        }
    );
    assert_eq!(outbox_of(&rig.pass(0)), ["expire queues/q"]);
    assert_eq!(
        rig.run_from(1, ChannelCommand::Receive(command(on(1, 1, 2)))),
        ChannelOutcome::Received {
            messages: 0,
            expired: 0
        }
    );
}

#[test]
fn after_its_last_delivery_a_message_is_moved_once_or_dropped() {
    let mut rig = Rig::new();
    rig.send(
        "kept",
        Delivery {
            receives_max: 2,
            dead_letter: "dead".into(),
            ..Delivery::default()
        },
    );
    rig.send(
        "lost",
        Delivery {
            receives_max: 2,
            ..Delivery::default()
        },
    );
    for _ in 0..2 {
        let (lease, messages) = rig.receive(1, 2, 0);
        assert_eq!(messages.len(), 2);
        rig.settle(lease, None, Settlement::Reject);
    }
    assert_eq!(
        (rig.peek("q").len(), outbox_of(&rig.pass(0))),
        (0, vec!["drop queues/q".to_owned()])
    );
    let accept = rig.accepts().remove(0);
    assert_matches!(
        rig.run(ChannelCommand::Accept(accept.clone())),
        ChannelOutcome::Stored { sequence: 1, .. }
    );
    assert_eq!(
        rig.run(ChannelCommand::Accept(accept)),
        ChannelOutcome::Refused(ChannelRefusal::Stale)
    );
    rig.move_transfers();
    let dead = rig
        .bench
        .state
        .peek_queue(&queue("dead"), 9, 99, 0)
        .unwrap()
        .run()
        .unwrap();
    let header = dead[0].header();
    assert_eq!(
        (
            dead.len(),
            dead[0].receives,
            &*header.rerouted_from,
            &header.delivery
        ),
        (1, 0, "q", &Delivery::default())
    );
    assert_eq!(rig.message_records(), 1);
}

#[test]
fn a_requeued_message_survives_the_deletion_of_its_queue() {
    let mut rig = Rig::new();
    rig.send_all(&["a", "b"]);
    let (lease, _) = rig.receive(1, 2, 0);
    rig.settle(lease, Some(&[1]), Settlement::Requeue("other".into()));
    assert_matches!(
        rig.run(ChannelCommand::Delete { key: queue("q") }),
        ChannelOutcome::Purged { messages: 1, .. }
    );
    rig.pass(0);
    rig.move_transfers();
    assert_eq!(
        (rig.peek("other"), rig.message_records()),
        (vec!["a#1/0".to_owned()], 1)
    );
}

#[test]
fn limits_refuse_messages_and_channels() {
    let mut rig = Rig::new();
    let send = |name: &str, messages, bytes| ChannelCommand::Send {
        name: name.into(),
        content: content("a"),
        delivery: Delivery::default(),
        capacity: Capacity { messages, bytes },
        channels_max: 1,
    };
    assert_matches!(
        rig.run(send("q", 1, 1)),
        ChannelOutcome::Stored { sequence: 1, .. }
    );
    assert_eq!(
        rig.run(send("q", 1, 0)),
        ChannelOutcome::Refused(ChannelRefusal::QueueFull)
    );
    assert_eq!(
        rig.run(send("q", 0, 30)),
        ChannelOutcome::Refused(ChannelRefusal::QueueFull)
    );
    assert_eq!(
        rig.run(send("other", 0, 0)),
        ChannelOutcome::Refused(ChannelRefusal::TooManyChannels)
    );
    assert_eq!(
        rig.run(ChannelCommand::Create {
            key: store(),
            channels_max: 1
        }),
        ChannelOutcome::Done
    );
}

#[test]
fn a_large_channel_is_purged_and_deleted_in_steps() {
    let mut rig = Rig {
        restarts: false,
        ..Rig::new()
    };
    rig.send_all(&["a"; 5_000]);
    let purge = |before| ChannelCommand::Purge {
        name: "q".into(),
        before,
    };
    assert_eq!(
        rig.run(purge(u64::MAX)),
        ChannelOutcome::Purged {
            messages: 4096,
            rest_before: Some(5_001)
        }
    );
    rig.send_all(&["new"; 1_000]);
    assert_eq!(
        rig.run(purge(5_001)),
        ChannelOutcome::Purged {
            messages: 904,
            rest_before: None
        }
    );
    rig.restarts = true;
    rig.run(ChannelCommand::Delete { key: queue("q") });
    assert_matches!(
        rig.send("again", Delivery::default()),
        ChannelOutcome::Stored { sequence: 1, .. }
    );
    rig.apply(LEADER, Command::Expire { limit: 1000 });
    assert_eq!(rig.message_records(), 1_001 - 256);
    rig.pass(0);
    assert_eq!(
        (rig.message_records(), rig.bench.state.stored_bytes()),
        (1, content("again").size_bytes() as u64)
    );
}

#[test]
fn a_store_starts_at_each_position() {
    let mut rig = Rig::new();
    for body in ["a", "b", "c"] {
        rig.append(body, Retention::default());
        rig.bench.now_ms += 1_000;
    }
    rig.run(ChannelCommand::Sync);
    let cases: [(Start, &[u64]); 7] = [
        (Start::New, &[]),
        (Start::First, &[1, 2, 3]),
        (Start::Last, &[3]),
        (Start::Sequence(2), &[2, 3]),
        (Start::Sequence(9), &[]),
        (Start::TimeMs(rig.bench.now_ms - 2_000), &[2, 3]),
        (Start::AgoMs(1_999), &[3]),
    ];
    for (start, expected) in cases {
        assert_eq!(rig.events(start), expected, "{start:?}");
    }
}

#[test]
fn retention_removes_the_oldest_events_and_sequences_go_on() {
    let bytes = 3 * content("a").size_bytes() as u64;
    let none = Retention::default();
    for (retention, kept) in [
        (
            Retention {
                messages: 2,
                ..none
            },
            4..6,
        ),
        (Retention { bytes, ..none }, 3..6),
        (Retention { age_s: 1, ..none }, 6..6),
    ] {
        let mut rig = Rig::new();
        for _ in 0..5 {
            rig.append("a", retention);
        }
        rig.pass(1_500);
        assert_eq!(
            (rig.events(Start::First), rig.message_records()),
            (kept.clone().collect(), kept.count())
        );
        assert_matches!(
            rig.append("a", retention),
            ChannelOutcome::Stored { sequence: 6, .. }
        );
    }
}

#[test]
fn a_page_is_bounded_and_written_events_leave_memory() {
    let mut rig = Rig {
        restarts: false,
        ..Rig::new()
    };
    for _ in 0..5 {
        rig.append(&"x".repeat(100_000), Retention::default());
    }
    assert!(!rig.bench.state.read_events(1, 1..9).unwrap().0.needs_disk());
    rig.disk.write(&mut rig.bench.state);
    rig.disk.reads();
    assert_eq!(
        (rig.events(Start::First), rig.disk.reads()),
        (vec![1, 2], (0, 1))
    );
}

#[test]
fn a_group_shares_events_and_gets_back_those_of_a_dead_member() {
    let mut rig = Rig::new();
    let members = [on(1, 1, 1), on(2, 1, 1)];
    rig.append("before", Retention::default());
    for (member, start) in members.into_iter().zip([Start::New, Start::First]) {
        rig.run_from(
            member.node,
            ChannelCommand::Join {
                name: "s".into(),
                group: "g".into(),
                member,
                start,
                channels_max: 9,
            },
        );
    }
    let turns = |rig: &Rig, done| {
        members.map(|member| rig.bench.state.group_turn(&store(), "g", member, done))
    };
    assert_eq!(turns(&rig, None), [GroupTurn::Idle; 2]);
    rig.append("a", Retention::default());
    assert_eq!(turns(&rig, None), [GroupTurn::Own, GroupTurn::Other]);
    assert_eq!(
        [rig.claim(members[0], None), rig.claim(members[0], None)],
        [2..3, 2..3],
        "an unconfirmed claim is repeated"
    );
    rig.append("b", Retention::default());
    assert_eq!(turns(&rig, Some(2)), [GroupTurn::Other, GroupTurn::Own]);
    assert_eq!(rig.claim(members[1], None), 3..4);
    rig.apply(
        LEADER,
        Command::NodeDown {
            node: 2,
            incarnation: 1,
        },
    );
    assert_eq!(
        [
            rig.claim(members[0], Some(2)),
            rig.claim(members[0], Some(3))
        ],
        [3..4, 0..0]
    );
    rig.run(ChannelCommand::Leave {
        name: "s".into(),
        group: "g".into(),
        member: members[0],
    });
    assert_eq!(
        rig.bench.state.channel_summary(&store()).unwrap().holders,
        0
    );
}

#[test]
fn an_events_channel_is_listed_until_it_is_idle_for_a_day() {
    let mut rig = Rig::new();
    let traffic = vec![("used".into(), Traffic::incoming(5))];
    rig.run(ChannelCommand::Count {
        pattern: Pattern::Events,
        traffic: traffic.clone(),
        channels_max: 9,
    });
    rig.run(ChannelCommand::Count {
        pattern: Pattern::Store,
        traffic,
        channels_max: 9,
    });
    rig.run(ChannelCommand::Create {
        key: ChannelKey::new(Pattern::Events, "declared"),
        channels_max: 9,
    });
    let names = |rig: &Rig, pattern| {
        rig.bench
            .state
            .channels_after(pattern, None)
            .map(|key| key.name.to_string())
            .collect::<Vec<_>>()
    };
    rig.pass(24 * 3_600_000);
    assert_eq!(
        (
            names(&rig, Pattern::Events),
            names(&rig, Pattern::Store).len()
        ),
        (vec!["declared".into(), "used".into()], 0)
    );
    rig.pass(3_600_000);
    assert_eq!(names(&rig, Pattern::Events), ["declared"]);
}

#[test]
fn a_large_payload_travels_in_parts_and_is_stored_once() {
    let mut rig = Rig {
        restarts: false,
        ..Rig::new()
    };
    let content = content(&"x".repeat(INLINE_BYTES_MAX + 1));
    let append = ChannelCommand::Append {
        name: "s".into(),
        content: content.clone(),
        retention: Retention::default(),
        channels_max: 1,
    };
    let Cut::Large { command, body } = large_payload::cut(append.into()) else {
        panic!("not cut")
    };
    for (at, part) in body.chunks(PART_BYTES).enumerate() {
        let bytes_total = body.len() as u64;
        let offset = (at * PART_BYTES) as u64;
        rig.apply(
            LEADER,
            Command::Part(PartCommand {
                bytes_total,
                offset,
                bytes: Bytes::copy_from_slice(part),
            }),
        );
    }
    rig.apply(LEADER, command);
    rig.restart();
    assert_eq!(rig.bench.state.stored_payload_count(), 0);
    assert_eq!(
        rig.bench
            .state
            .read_events(1, 1..2)
            .unwrap()
            .0
            .run()
            .unwrap()[0]
            .content(),
        &content
    );
}

#[test]
fn a_backup_restores_messages_once() {
    let mut rig = Rig::new();
    (0..3).for_each(|_| {
        _ = rig.append(
            "e",
            Retention {
                messages: 2,
                ..Retention::default()
            },
        )
    });
    rig.send_all(&["rejected", "leased", "requeued", "waiting"]);
    rig.send(
        "late",
        Delivery {
            delay_s: 1,
            ..Delivery::default()
        },
    );
    let (lease, _) = rig.receive(1, 3, 0);
    rig.settle(lease, Some(&[1]), Settlement::Reject);
    rig.settle(lease, Some(&[3]), Settlement::Requeue("other".into()));
    let mut restored = Rig::new();
    for _ in 0..2 {
        let mut exporter = Exporter::default();
        for exported in rig
            .disk
            .records()
            .iter()
            .filter_map(|(key, value)| exporter.record(key, value).unwrap())
        {
            restored.run(match exported {
                Exported::Accepted(_) => ChannelCommand::Sync,
                Exported::Channel(channel) => ChannelCommand::Restore(channel),
                Exported::Message { key, message, .. } => ChannelCommand::Import { key, message },
            });
        }
    }
    restored.pass(1_000);
    restored.move_transfers();
    assert_eq!(restored.events(Start::First), [2, 3]);
    assert_eq!(
        restored.peek("q"),
        ["leased#2/0", "waiting#4/0", "rejected#5/1", "late#6/0"]
    );
    assert_eq!(restored.peek("other"), ["requeued#1/0"]);
}

#[test]
fn the_shard_of_a_channel_never_changes() {
    let shards = Pattern::ALL.map(|pattern| ChannelKey::new(pattern, "client-1").shard(6).0);
    assert_eq!(shards, [0, 1, 2, 3, 4]);
    assert_eq!(queue("a.b+#").topic(), ByteString::from("queues/a/b__"));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Every message ends acknowledged, reported or in a queue, and restarts change nothing.
    #[test]
    fn no_message_is_lost_or_doubled(steps in prop::collection::vec((0_u8..12, 0_u32..4, any::<bool>()), 1..60)) {
        let mut ends = Vec::new();
        for restarts in [false, true] {
            let mut rig = Rig {
                restarts,
                ..Rig::new()
            };
            let version = crate::replica::since::RETRY_DELAYS;
            rig.apply(LEADER, Command::Configure { version, grace_s: 0 });
            let mut sent = 0;
            let mut gone = 0;
            let mut leases = Vec::new();
            for (kind, n, flag) in steps.iter().copied() {
                match kind {
                    0..=2 => {
                        let dead_letter = if flag { "dead" } else { "" }.into();
                        rig.send(
                            "m",
                            Delivery {
                                expiration_s: n % 2,
                                delay_s: u32::from(kind == 0),
                                receives_max: n,
                                dead_letter,
                            },
                        );
                        sent += 1;
                    }
                    3 | 4 => leases.push(rig.receive(1, n, if flag { 700 } else { 0 }).0),
                    5..=9 if !leases.is_empty() => {
                        let lease = leases.remove(n as usize % leases.len());
                        let all = [
                            Settlement::Ack,
                            Settlement::Reject,
                            Settlement::Return,
                            Settlement::Release,
                            Settlement::Requeue("q".into()),
                        ];
                        let held = rig
                            .bench
                            .state
                            .leased_sequences(rig.id(), lease, OWNER)
                            .map_or(0, Iterator::count);
                        rig.settle(lease, None, all[usize::from(kind) - 5].clone());
                        gone += if kind == 5 { held } else { 0 };
                    }
                    10 => rig.move_transfers(),
                    _ => gone += outbox_of(&rig.pass(u64::from(n) * 400)).len(),
                }
                if flag {
                    rig.disk.write(&mut rig.bench.state);
                }
            }
            rig.apply(
                LEADER,
                Command::NodeDown {
                    node: 1,
                    incarnation: 1,
                },
            );
            for _ in 0..3 {
                rig.move_transfers();
                gone += outbox_of(&rig.pass(5_000)).len();
            }
            prop_assert_eq!(rig.peek("q").len() + rig.peek("dead").len() + gone, sent);
            rig.restart();
            ends.push(rig.bench.state.digest());
        }
        prop_assert_eq!(ends[0], ends[1]);
    }
}
