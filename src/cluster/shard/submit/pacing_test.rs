//! Tests of the pacing of log entries.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::FutureExt;

use super::*;
use crate::mqtt::Message;
use crate::replica::command::TakeCommand;
use crate::replica::large_payload::Cut;
use crate::replica::{Command, CommandOption, ConnectionRef, Position, ShardId};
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
    Command::ClaimRetained { client, version: 1 }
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
        enqueue: vec![(message, Vec::new().into())],
        retain: Vec::new(),
        republish: Vec::new(),
    }))
}

/// A shard's leader. Times are ms since its start.
struct Leader<'a> {
    pacer: Pacer<'a>,
    start: Instant,
    waiting: Option<Pace>,
    in_flight: VecDeque<(Pace, u64)>,
}

impl<'a> Leader<'a> {
    fn new(expected: &'a Expected, shards: u16, start: Instant) -> Self {
        Self {
            pacer: Pacer::new(expected, shards, start),
            start,
            waiting: None,
            in_flight: VecDeque::new(),
        }
    }

    fn at(&self, ms: u64) -> Instant {
        self.start + Duration::from_millis(ms)
    }

    /// Returns when the waiting commands are due.
    fn offer(&mut self, ms: u64, commands: impl IntoIterator<Item = Command>) -> u64 {
        let batch = Batch {
            node: 1,
            incarnation: 1,
            first_seq: 1,
            commands: Arc::new(commands.into_iter().collect()),
            is_volatile: false,
        };
        let pace = self.pacer.arrived(&batch, self.at(ms));
        let earlier = self.waiting.take();
        self.waiting = Some(earlier.map_or(pace.clone(), |earlier| earlier.join(&pace)));
        self.due(ms)
    }

    fn due(&self, ms: u64) -> u64 {
        let in_flight = self.in_flight.iter().map(|(entry, _)| entry);
        self.pacer
            .wait_until(self.waiting.as_ref().unwrap(), in_flight, self.at(ms))
            .map_or(ms, |until| (until - self.start).as_millis() as u64)
    }

    fn propose(&mut self, ms: u64) {
        let entry = self.waiting.take().unwrap();
        self.pacer.proposing(&entry, self.at(ms));
        self.in_flight.push_back((entry, ms));
    }

    fn commit(&mut self, ms: u64) {
        let (entry, started) = self.in_flight.pop_front().unwrap();
        let took = Duration::from_millis(ms - started);
        self.pacer.committed(&entry, took, self.at(ms));
    }

    /// Writes an entry at `ms`, which is committed at `committed`.
    fn write(&mut self, ms: u64, commands: impl IntoIterator<Item = Command>, committed: u64) {
        self.offer(ms, commands);
        self.propose(ms);
        self.commit(committed);
    }
}

#[test]
fn one_command_at_a_time_never_waits() {
    let expected = Expected::default();
    let mut leader = Leader::new(&expected, 1, Instant::now());
    for ms in 0..40 {
        let commands = [
            message(ms),
            handshake(),
            acknowledgement(),
            take(Origin::Broker),
        ];
        assert_eq!(leader.offer(ms, [commands[ms as usize % 4].clone()]), ms);
        leader.propose(ms);
        leader.commit(ms + 1);
    }
}

#[test]
fn an_entry_with_several_messages_delays_the_next_by_a_gap_for_each_shard() {
    for (shards, gap) in [(1, 1), (3, 3), (16, 10)] {
        let expected = Expected::default();
        let mut leader = Leader::new(&expected, shards, Instant::now());
        leader.write(100, [message(1), message(2)], 100);
        assert_eq!(
            leader.offer(100, [message(3), acknowledgement(), claim()]),
            100 + gap
        );
        assert_eq!(leader.due(200), 200);
    }
}

#[test]
fn publishers_that_wait_for_each_puback_are_not_delayed_once_the_last_has_sent_again() {
    let expected = Expected::default();
    let mut leader = Leader::new(&expected, 6, Instant::now());
    leader.write(0, [message(1), message(2)], 1);
    assert_eq!(leader.offer(1, [message(1)]), 6);
    assert_eq!(leader.offer(2, [message(2)]), 2);
}

#[test]
fn other_commands_end_the_gap_after_a_commit() {
    for command in [acknowledgement(), claim(), Command::no_op()] {
        let expected = Expected::default();
        let mut leader = Leader::new(&expected, 6, Instant::now());
        leader.write(0, [message(1), message(2)], 1);
        assert_eq!(leader.offer(1, [message(3)]), 6);
        assert_eq!(leader.offer(2, [command]), 2);
    }
}

#[test]
fn an_entry_does_not_wait_for_the_previous_commit() {
    for command in [message(2), handshake(), acknowledgement()] {
        let expected = Expected::default();
        let mut leader = Leader::new(&expected, 1, Instant::now());
        leader.offer(0, [message(1)]);
        leader.propose(0);
        assert_eq!(leader.offer(1, [command]), 2);
        leader.commit(1);
        assert_eq!(leader.due(1), 1);
    }
}

#[test]
fn distant_nodes_spread_the_entries_in_flight_over_the_time_of_a_commit() {
    let expected = Expected::default();
    let mut leader = Leader::new(&expected, 1, Instant::now());
    leader.write(0, [message(0)], 80);
    assert_eq!(leader.offer(80, [message(1)]), 80);
    for number in 1..8 {
        let ms = 70 + number * 10;
        leader.propose(ms);
        assert_eq!(leader.offer(ms + 1, [message(number + 1)]), ms + 10);
    }
}

#[test]
fn handshakes_wait_for_the_answered_clients_of_any_shard_but_ten_milliseconds_at_most() {
    let (expected, start) = (Expected::default(), Instant::now());
    let [mut first, mut second] = [(); 2].map(|()| Leader::new(&expected, 2, start));
    first.offer(0, vec![handshake(); 8]);
    first.propose(0);
    assert_eq!(first.offer(1, [handshake(), take(Origin::Broker)]), 11);
    first.commit(3);
    assert_eq!(first.due(3), 9);
    let arrived = expected.arrived.notified();
    assert_eq!(second.offer(4, vec![handshake(); 4]), 9);
    assert_eq!(second.offer(5, [handshake()]), 5);
    assert!(arrived.now_or_never().is_some());
    assert_eq!(first.due(5), 5);
}

#[test]
fn a_message_does_not_wait_for_handshakes() {
    let expected = Expected::default();
    let mut leader = Leader::new(&expected, 1, Instant::now());
    leader.write(0, vec![handshake(); 8], 3);
    assert_eq!(leader.offer(3, [handshake()]), 9);
    assert_eq!(leader.offer(4, [message(1)]), 4);
}

#[test]
fn a_subscribe_with_a_retained_match_is_a_handshake() {
    let subscribe = Command::With {
        options: vec![CommandOption::StartCursors],
        command: Box::new(handshake()),
    };
    assert!(is_handshake(&subscribe));
}
