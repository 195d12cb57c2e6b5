//! Decides when a leader writes its next log entry. An entry costs three nodes as much CPU as dozens
//! of commands, so commands wait briefly for others that can share it.
//!
//! An entry delays the next by a short gap, which ends at its commit unless it has several messages.
//! Handshakes wait for those of the other clients that have just been answered.
//!
//! Nothing here affects order or durability.

use std::time::Duration;

use bytestring::ByteString;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::mqtt::Origin;
use crate::raft::estimate::ENTRIES_IN_FLIGHT_MAX;
use crate::replica::{Batch, Command};

/// From the start of an entry to that of the next. It is multiplied by the number of shards, so that
/// a cluster writes about as many entries with any number. tokio's timer adds up to a millisecond.
const GAP: Duration = Duration::from_millis(1);
/// The longest gap after a committed entry, and the longest wait for handshakes.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// Fewer handshakes than this are not worth a wait.
const EXPECTED_MIN: usize = 4;

/// What the pacer knows of one or more batches.
#[derive(Debug, Clone)]
pub(super) struct Pace {
    arrived: Instant,
    messages: usize,
    handshakes: usize,
    /// It has a command that is neither a message nor part of a connect, or only acknowledgements.
    has_others: bool,
    last_publisher: Option<ByteString>,
}

impl Pace {
    pub(crate) fn join(self, later: &Self) -> Self {
        Self {
            arrived: self.arrived,
            messages: self.messages + later.messages,
            handshakes: self.handshakes + later.handshakes,
            has_others: self.has_others || later.has_others,
            last_publisher: later.last_publisher.clone().or(self.last_publisher),
        }
    }
}

/// The handshakes that a node expects from the clients that it has just answered. They may be for any
/// shard.
#[derive(Default)]
pub(crate) struct Expected {
    /// Their number, and until when they are expected.
    handshakes: Mutex<Option<(usize, Instant)>>,
    pub(super) arrived: Notify,
}

impl Expected {
    fn add(&self, handshakes: usize, until: Instant, now: Instant) {
        let mut expected = self.handshakes.lock();
        let (earlier, earlier_until) = expected
            .filter(|(_, until)| *until > now)
            .unwrap_or((0, now));
        *expected = Some((earlier + handshakes, earlier_until.max(until)));
    }

    fn remove(&self, handshakes: usize) {
        let mut expected = self.handshakes.lock();
        let Some((left, _)) = expected.as_mut() else {
            return;
        };
        let was_awaited = *left >= EXPECTED_MIN;
        *left = left.saturating_sub(handshakes);
        if was_awaited && *left < EXPECTED_MIN {
            self.arrived.notify_waiters();
        }
    }

    fn until(&self) -> Option<Instant> {
        self.handshakes
            .lock()
            .filter(|(left, _)| *left >= EXPECTED_MIN)
            .map(|(_, until)| until)
    }
}

/// The pacing of one shard.
pub(super) struct Pacer<'a> {
    expected: &'a Expected,
    gap: Duration,
    /// The start of the last entry.
    proposed: Instant,
    /// If that entry has several messages: the publisher of the last, until it sends another. It may
    /// be waiting for each PUBACK, and the gap would then limit its rate.
    paced_until_message_of: Option<ByteString>,
    /// How long the last commit took.
    commit: Duration,
}

impl<'a> Pacer<'a> {
    pub(crate) fn new(expected: &'a Expected, shards: u16, now: Instant) -> Self {
        Self {
            expected,
            gap: (GAP * u32::from(shards)).min(WAIT_MAX),
            proposed: now,
            paced_until_message_of: None,
            commit: Duration::ZERO,
        }
    }

    /// Classifies a new batch.
    pub(crate) fn arrived(&mut self, batch: &Batch, now: Instant) -> Pace {
        let mut messages = 0;
        let mut handshakes = 0;
        let mut has_events = false;
        let mut has_others = false;
        let mut last_publisher = None;
        for command in batch.commands.iter() {
            if let Some(publisher) = publisher(command) {
                messages += 1;
                last_publisher = Some(publisher);
                self.paced_until_message_of.take_if(|it| *it == *publisher);
            } else if is_handshake(command) {
                handshakes += 1;
            } else if queues_only_events(command) {
                has_events = true;
            } else {
                has_others |= !is_acknowledgement(command)
                    && !matches!(command, Command::ClaimRetained { .. });
            }
        }
        self.expected.remove(handshakes);
        Pace {
            arrived: now,
            messages,
            handshakes,
            // Acknowledgements and claims that can wait come with other commands.
            has_others: has_others || (messages + handshakes == 0 && !has_events),
            last_publisher: last_publisher.cloned(),
        }
    }

    /// Until when batches wait for more, or `None` if they are due. `in_flight` has the entries that
    /// are not committed yet.
    pub(crate) fn wait_until<'p>(
        &self,
        waiting: &Pace,
        in_flight: impl ExactSizeIterator<Item = &'p Pace>,
        now: Instant,
    ) -> Option<Instant> {
        let gap = if in_flight.len() > 0 {
            // A slow commit hides a longer gap. Between distant nodes, a shorter gap would use up the
            // entries in flight, and the next would wait for a commit.
            let shares = u32::try_from(ENTRIES_IN_FLIGHT_MAX).unwrap_or(u32::MAX);
            (self.gap * 2).min(WAIT_MAX).max(self.commit / shares)
        } else if self.paced_until_message_of.is_some() && !waiting.has_others {
            self.gap
        } else {
            Duration::ZERO
        };
        let after_gap = self.proposed + gap;
        let latest = waiting.arrived + WAIT_MAX;
        let until = if waiting.messages > 0 || waiting.has_others {
            after_gap
        } else if in_flight.map(|entry| entry.handshakes).sum::<usize>() >= EXPECTED_MIN {
            after_gap.max(latest)
        } else {
            let expected = self.expected.until().unwrap_or(now);
            after_gap.max(expected.min(latest))
        };
        (until > now).then_some(until)
    }

    /// Call this before the entry is appended.
    pub(crate) fn proposing(&mut self, entry: &Pace, now: Instant) {
        self.proposed = now;
        self.paced_until_message_of = entry.last_publisher.clone().filter(|_| entry.messages > 1);
    }

    /// Expects the entry's clients for twice as long as its commit took. A fixed time would be too
    /// short for a busy node, or slow down a fast one.
    pub(crate) fn committed(&mut self, entry: &Pace, took: Duration, now: Instant) {
        self.commit = took;
        if entry.handshakes > 0 {
            self.expected
                .add(entry.handshakes, now + (took * 2).min(WAIT_MAX), now);
        }
    }
}

fn publisher(command: &Command) -> Option<&ByteString> {
    match command {
        Command::Enqueue { message, .. } | Command::Retain { message } => message.publisher(),
        _ => None,
    }
}

/// Whether the command connects, subscribes or disconnects a client.
fn is_handshake(command: &Command) -> bool {
    command.connecting().is_some()
        || command.is_end()
        || matches!(command, Command::Subscribe { .. })
        || matches!(command, Command::With { command, .. } if is_handshake(command))
}

/// Whether the command only queues lifecycle events, for which no client waits.
fn queues_only_events(command: &Command) -> bool {
    let Command::Take(take) = command else {
        return false;
    };
    let mut origins = take.enqueue.iter().map(|(message, _)| &message.origin);
    !take.enqueue.is_empty()
        && take.retain.is_empty()
        && origins.all(|origin| matches!(origin, Origin::Broker))
}

fn is_acknowledgement(command: &Command) -> bool {
    matches!(
        command,
        Command::Acknowledge { .. } | Command::AcknowledgeShared { .. }
    )
}

#[cfg(test)]
#[path = "pacing_test.rs"]
mod pacing_test;
