//! Decides when a leader writes its next log entry.
//!
//! Commands wait for others that can share their entry. A client that has just been answered
//! waits only for the other such clients, so one message at a time never waits. Other messages
//! wait until the cluster's budget of entries allows the next one (see `raft::rounds`).
//!
//! Nothing here affects order or durability.

use std::time::Duration;

use ahash::RandomState;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::mqtt::Origin;
use crate::raft::rounds::{JOIN_PAUSE, Rounds, WAIT_MAX};
use crate::replica::{Batch, Command};

/// A publisher is active if its last message is at most this much older than one commit.
const ACTIVE: Duration = Duration::from_millis(25);
/// Fewer commands than this are not worth a wait.
const EXPECTED_MIN: usize = 4;
/// An entry with fewer commands of active clients does not wait for the entries of other shards.
const ROUND_ACTIVE_MIN: usize = 8;
/// The publishers that one shard remembers. If more are active, entries fill without a wait.
const PUBLISHERS_MAX: usize = 512;
/// The seeds are fixed for the simulator. A collision only changes a wait.
const HASHER: RandomState = RandomState::with_seeds(1, 2, 3, 4);

/// What a batch may wait for, from the shortest wait to the longest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Wait {
    Nothing,
    /// It has commands of active clients, which a longer wait would slow down.
    Expected,
    /// It has only lifecycle events, and messages of publishers that send now and then.
    Round,
}

/// What the pacer knows of one or more batches.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    wait: Wait,
    arrived: Instant,
    /// The commands that are likely to be followed by another once they are answered.
    active: usize,
    has_messages: bool,
}

impl Pace {
    pub fn join(self, other: Self) -> Self {
        Self {
            wait: self.wait.min(other.wait),
            arrived: self.arrived.min(other.arrived),
            active: self.active + other.active,
            has_messages: self.has_messages || other.has_messages,
        }
    }
}

/// The commands that a node expects from the clients that it has just answered. They may be for any
/// shard.
#[derive(Default)]
pub struct Expected {
    /// Their number, and until when they are expected.
    commands: Mutex<Option<(usize, Instant)>>,
    pub(super) arrived: Notify,
}

impl Expected {
    fn add(&self, commands: usize, until: Instant, now: Instant) {
        let mut expected = self.commands.lock();
        let (earlier, earlier_until) = expected
            .filter(|(_, until)| *until > now)
            .unwrap_or((0, now));
        *expected = Some((earlier + commands, earlier_until.max(until)));
    }

    fn remove(&self, commands: usize) {
        let mut expected = self.commands.lock();
        let Some((left, _)) = expected.as_mut() else {
            return;
        };
        let was_awaited = *left >= EXPECTED_MIN;
        *left = left.saturating_sub(commands);
        if was_awaited && *left < EXPECTED_MIN {
            self.arrived.notify_waiters();
        }
    }

    fn until(&self) -> Option<Instant> {
        self.commands
            .lock()
            .filter(|(left, _)| *left >= EXPECTED_MIN)
            .map(|(_, until)| until)
    }
}

#[derive(Clone, Copy)]
struct Publisher {
    hash: u64,
    sent: Instant,
    is_active: bool,
}

/// The pacing of one shard.
pub(super) struct Pacer<'a> {
    expected: &'a Expected,
    rounds: &'a Rounds,
    group: u16,
    /// Indexed by the hash of the client id.
    publishers: Vec<Option<Publisher>>,
    proposed: Option<Instant>,
    commit: Duration,
}

impl<'a> Pacer<'a> {
    pub fn new(expected: &'a Expected, rounds: &'a Rounds, group: u16) -> Self {
        let publishers = vec![None; PUBLISHERS_MAX];
        Self {
            expected,
            rounds,
            group,
            publishers,
            proposed: None,
            commit: Duration::ZERO,
        }
    }

    /// Classifies a new batch.
    pub fn arrived(&mut self, batch: &Batch, now: Instant) -> Pace {
        let mut active = 0;
        let mut has_messages = false;
        let mut has_events = false;
        let mut has_others = false;
        for command in batch.commands.iter() {
            if let Some(publisher) = publisher(command) {
                has_messages = true;
                active += usize::from(self.is_active(HASHER.hash_one(publisher), now));
            } else if is_handshake(command) {
                active += 1;
            } else if queues_only_events(command) {
                has_events = true;
            } else {
                has_others |= !is_acknowledgement(command) && !command.is_retained_claim();
            }
        }
        self.expected.remove(active);
        // Acknowledgements and claims that can wait come with other commands. So a batch that has
        // nothing else is due.
        let wait = if has_others || (active == 0 && !has_messages && !has_events) {
            Wait::Nothing
        } else if active > 0 {
            Wait::Expected
        } else {
            Wait::Round
        };
        Pace {
            wait,
            arrived: now,
            active,
            has_messages,
        }
    }

    /// Records a message, and returns whether its publisher had one in a recent entry.
    fn is_active(&mut self, hash: u64, now: Instant) -> bool {
        let slot = &mut self.publishers[usize::try_from(hash % PUBLISHERS_MAX as u64).unwrap_or(0)];
        let is_active = match slot.filter(|known| known.hash == hash) {
            Some(known) if Some(known.sent) > self.proposed => return known.is_active,
            Some(known) => now <= known.sent + self.commit + ACTIVE,
            None => false,
        };
        *slot = Some(Publisher {
            hash,
            sent: now,
            is_active,
        });
        is_active
    }

    /// Until when batches wait for more, or `None` if they are due.
    pub fn wait_until(&self, waiting: Pace, now: Instant) -> Option<Instant> {
        if self.joins_open_round(waiting, now) {
            return None;
        }
        let until = match waiting.wait {
            Wait::Nothing => None,
            Wait::Expected => self.expected.until(),
            Wait::Round => self.rounds.next_start(now),
        };
        Some(until?.min(waiting.arrived + WAIT_MAX)).filter(|until| *until > now)
    }

    /// Whether an entry of these batches is part of a round.
    fn is_for_round(&self, entry: Pace, now: Instant) -> bool {
        match entry.wait {
            Wait::Nothing => false,
            // Without replication, the wait costs active clients more than the shared flush saves.
            Wait::Expected if self.rounds.is_single_node => false,
            Wait::Expected => entry.has_messages && entry.active >= ROUND_ACTIVE_MIN,
            Wait::Round => self.rounds.next_start(now).is_some(),
        }
    }

    fn joins_open_round(&self, waiting: Pace, now: Instant) -> bool {
        let is_early = waiting.wait == Wait::Round
            && self.proposed.is_some_and(|at| now < at + JOIN_PAUSE)
            && !self.rounds.was_due();
        !is_early && self.is_for_round(waiting, now) && self.rounds.is_open_for(self.group, now)
    }

    /// Call this before the entry is appended. A large entry is worth a flush of its own.
    pub fn proposing(&mut self, entry: Pace, is_large: bool, now: Instant) {
        if !is_large && self.is_for_round(entry, now) {
            self.rounds.join(self.group, now);
        }
        self.proposed = Some(now);
    }

    /// Expects the entry's clients for twice as long as its commit took. A fixed time would be too
    /// short for a busy node, or slow down a fast one.
    pub fn committed(&mut self, entry: Pace, took: Duration, now: Instant) {
        self.commit = took;
        self.rounds.committed(took);
        if entry.active > 0 {
            self.expected
                .add(entry.active, now + (took * 2).min(WAIT_MAX), now);
        }
    }
}

fn publisher(command: &Command) -> Option<&str> {
    match command {
        Command::Enqueue { message, .. } | Command::Retain { message } => {
            message.publisher().map(|id| &**id)
        }
        _ => None,
    }
}

/// Whether the command connects, subscribes or disconnects a client.
fn is_handshake(command: &Command) -> bool {
    command.connecting().is_some()
        || command.is_end()
        || matches!(command, Command::Subscribe { .. })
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
