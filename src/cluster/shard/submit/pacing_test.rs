//! Tests of the pacing of log entries.

use std::sync::Arc;

use futures_util::FutureExt;

use super::*;
use crate::mqtt::Message;
use crate::replica::command::TakeCommand;
use crate::replica::large_payload::Cut;
use crate::replica::{ConnectionRef, Extension, Position, ShardId};
use crate::shard::submit::pending::pending_test;

const CONNECTION: ConnectionRef = ConnectionRef {
    node: 1,
    incarnation: 1,
    connection: 1,
};

fn message(publisher: u64) -> Command {
    let Cut::Small(command) = pending_test::message(&publisher.to_string()) else {
        panic!("a small message")
    };
    command
}

fn handshake() -> Command {
    Command::Subscribe {
        client: "c".into(),
        connection: CONNECTION,
        subscriptions: Vec::new(),
    }
}

fn acknowledgement() -> Command {
    Command::Acknowledge {
        client: "c".into(),
        connection: CONNECTION,
        steps: Vec::new(),
    }
}

fn claim() -> Command {
    let client = "c".into();
    Extension::ClaimRetained { client, version: 1 }.into()
}

/// Queues one message from an outbox.
fn take(origin: Origin) -> Command {
    let Command::Retain { message } = message(1) else {
        panic!("a retained message")
    };
    let message = Arc::new(Message {
        origin,
        ..Message::clone(&message)
    });
    Command::Take(Box::new(TakeCommand {
        source: ShardId(0),
        from: Position::default(),
        to: Position::default(),
        enqueue: vec![(message, Vec::new())],
        retain: Vec::new(),
        republish: Vec::new(),
    }))
}

struct Node {
    expected: Expected,
    rounds: Rounds,
    start: Instant,
}

impl Node {
    fn quiet() -> Self {
        Self {
            expected: Expected::default(),
            rounds: Rounds::default(),
            start: Instant::now(),
        }
    }

    /// A node whose budget allows the next round at 10 ms.
    fn busy() -> Self {
        let node = Self::quiet();
        node.rounds.join(1, node.start);
        node.exceed_budget(0);
        node
    }

    /// Appends so many entries of another group that the next round is due 10 ms later.
    fn exceed_budget(&self, ms: u64) {
        for index in 0..100 {
            self.rounds
                .appended(0, index, self.start + Duration::from_millis(ms));
        }
    }
}

/// A shard's leader. Times are ms since the node's start.
struct Leader<'a> {
    pacer: Pacer<'a>,
    start: Instant,
    waiting: Option<Pace>,
}

impl<'a> Leader<'a> {
    fn new(node: &'a Node, group: u16) -> Self {
        Self {
            pacer: Pacer::new(&node.expected, &node.rounds, group),
            start: node.start,
            waiting: None,
        }
    }

    fn at(&self, ms: u64) -> Instant {
        self.start + Duration::from_millis(ms)
    }

    /// Adds a batch, and returns when the next entry is due.
    fn receive(&mut self, ms: u64, commands: Vec<Command>) -> u64 {
        let batch = Batch {
            node: 1,
            incarnation: 1,
            first_seq: 1,
            commands: Arc::new(commands),
            is_volatile: false,
        };
        let pace = self.pacer.arrived(&batch, self.at(ms));
        self.waiting = Some(self.waiting.map_or(pace, |waiting| waiting.join(pace)));
        self.due(ms)
    }

    fn due(&self, ms: u64) -> u64 {
        let until = self.pacer.wait_until(self.waiting.unwrap(), self.at(ms));
        until.map_or(ms, |until| (until - self.start).as_millis() as u64)
    }

    fn commit(&mut self, from_ms: u64, to_ms: u64) {
        let entry = self.waiting.take().unwrap();
        self.pacer.proposing(entry, false, self.at(from_ms));
        let Pacer { rounds, group, .. } = self.pacer;
        rounds.appended(group, 7, self.at(from_ms));
        self.pacer.committed(
            entry,
            Duration::from_millis(to_ms - from_ms),
            self.at(to_ms),
        );
    }
}

#[test]
fn one_command_at_a_time_never_waits() {
    for command in [message(1), handshake(), acknowledgement()] {
        let node = Node::quiet();
        let mut leader = Leader::new(&node, 1);
        for ms in (0..300).step_by(3) {
            assert_eq!(leader.receive(ms, vec![command.clone()]), ms);
            leader.commit(ms, ms + 2);
            node.exceed_budget(ms);
        }
    }
}

#[test]
fn occasional_messages_wait_for_the_budget_but_ten_milliseconds_at_most() {
    let node = Node::busy();
    let mut leader = Leader::new(&node, 1);
    assert_eq!(leader.receive(1, vec![message(1), message(2)]), 10);
    assert_eq!(leader.receive(8, vec![acknowledgement(), message(3)]), 10);
    assert_eq!(leader.receive(8, vec![claim(), message(4)]), 10);
    node.exceed_budget(9);
    assert_eq!(leader.due(9), 11);
    leader.commit(11, 12);
    assert_eq!(
        leader.receive(1_001, vec![message(1)]),
        1_001,
        "the others have stopped"
    );
}

#[test]
fn lifecycle_events_wait_for_the_budget() {
    for (node, due) in [(Node::quiet(), 1), (Node::busy(), 10)] {
        let mut leader = Leader::new(&node, 1);
        assert_eq!(leader.receive(1, vec![take(Origin::Broker)]), due);
    }
}

/// Publishers take turns to send to one shard, whose commits take 1 ms.
#[test]
fn one_busy_shard_uses_the_whole_budget() {
    for (apart_ms, entries_expected, wait_ms_max) in [(5, 2_000, 0), (2, 3_500, 3), (1, 3_500, 3)] {
        let node = Node::quiet();
        let mut leader = Leader::new(&node, 1);
        let mut entries = 0_u64;
        for ms in 0..10_000 {
            if ms % apart_ms == 0 {
                leader.receive(ms, vec![message(ms)]);
            }
            let Some(waiting) = leader.waiting else {
                continue;
            };
            if leader.pacer.wait_until(waiting, leader.at(ms)).is_none() {
                let waited = leader.at(ms) - waiting.arrived;
                assert!(waited <= Duration::from_millis(wait_ms_max), "{waited:?}");
                leader.commit(ms, ms + 1);
                entries += 1;
            }
        }
        assert!(entries.abs_diff(entries_expected) < 40, "{entries} entries");
    }
}

#[test]
fn nothing_else_waits_for_the_budget() {
    for command in [
        message(2),
        handshake(),
        acknowledgement(),
        claim(),
        take(Origin::Client("c".into())),
        Command::Expire { limit: 1 },
    ] {
        let node = Node::busy();
        let mut leader = Leader::new(&node, 1);
        leader.receive(1, vec![message(1), message(2)]);
        leader.commit(10, 12);
        node.exceed_budget(10);
        assert_eq!(leader.receive(13, vec![message(3)]), 20);
        assert_eq!(leader.receive(14, vec![command]), 14);
    }
}

#[test]
fn the_wait_ends_when_the_answered_clients_have_sent_to_any_shard() {
    let node = Node::busy();
    let mut leader = Leader::new(&node, 1);
    let mut other = Leader::new(&node, 2);
    assert_eq!(leader.receive(0, vec![handshake(); 20]), 0);
    leader.commit(0, 3);
    assert_eq!(
        leader.receive(4, vec![handshake(); 10]),
        9,
        "twice the commit time"
    );
    let arrived = node.expected.arrived.notified();
    assert_eq!(other.receive(5, vec![handshake(); 10]), 5);
    assert!(arrived.now_or_never().is_some());
    assert_eq!(leader.due(5), 5);
}

#[test]
fn a_slow_shard_delays_another_by_ten_milliseconds_at_most() {
    let node = Node::busy();
    let mut slow = Leader::new(&node, 1);
    let mut other = Leader::new(&node, 2);
    slow.receive(0, vec![handshake(); 20]);
    slow.commit(0, 900);
    assert_eq!(other.receive(901, vec![handshake()]), 910);
    slow.receive(902, vec![handshake(); 5]);
    slow.commit(902, 909);
    assert_eq!(other.due(909), 911);
}

#[test]
fn no_message_waits_in_a_quiet_cluster() {
    let node = Node::quiet();
    let mut leader = Leader::new(&node, 1);
    for ms in (0..300).step_by(4) {
        assert_eq!(leader.receive(ms, vec![message(ms), message(ms + 1)]), ms);
        leader.commit(ms, ms + 2);
        assert!(!node.rounds.is_open_for(2, leader.at(ms)));
    }
}

#[test]
fn waiting_messages_join_the_round_of_another_shard_unless_they_just_had_one() {
    let node = Node::busy();
    let mut leader = Leader::new(&node, 1);
    assert_eq!(leader.receive(1, vec![message(1), message(2)]), 10);
    node.rounds.join(2, leader.at(1));
    node.rounds.join(2, leader.at(7));
    assert_eq!(leader.due(7), 7);
    leader.commit(7, 8);
    node.exceed_budget(7);
    assert_eq!(leader.receive(9, vec![message(3)]), 17);
    node.rounds.join(2, leader.at(10));
    assert_eq!(leader.due(10), 17);
}

#[test]
fn waiting_messages_join_every_round_that_the_budget_allows() {
    let node = Node::busy();
    let mut leader = Leader::new(&node, 1);
    leader.receive(9, vec![message(1)]);
    leader.commit(10, 11);
    leader.receive(11, vec![message(2)]);
    leader.commit(11, 12);
    assert_eq!(leader.receive(12, vec![message(3)]), 14);
    // The other shard had no entry in the last round, and its timer is the first.
    node.rounds.join(2, leader.at(15));
    node.rounds.appended(2, 7, leader.at(15));
    assert!(node.rounds.next_start(leader.at(15)) > Some(leader.at(15)));
    assert_eq!(leader.due(15), 15);
}

#[test]
fn an_active_publisher_starts_a_round_only_with_many_messages_in_a_cluster() {
    for (messages, is_single_node, starts) in [
        (ROUND_ACTIVE_MIN - 1, false, false),
        (ROUND_ACTIVE_MIN, false, true),
        (ROUND_ACTIVE_MIN, true, false),
    ] {
        let mut node = Node::busy();
        node.rounds.is_single_node = is_single_node;
        let mut leader = Leader::new(&node, 1);
        for ms in [20, 23] {
            assert_eq!(leader.receive(ms, vec![message(1); messages]), ms);
            leader.commit(ms, ms + 2);
        }
        assert_eq!(node.rounds.is_open_for(2, leader.at(23)), starts);
    }
}
