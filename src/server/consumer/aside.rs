//! The messages that wait for a retry while later ones pass. They stay in the replicated queue, and
//! only their positions are held here.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::attempts::Attempts;

/// No new message is written while this many are aside.
const MESSAGES_MAX: usize = 50_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// No message has passed since this one failed, so the cause may be an outage.
    AfterSuccess,
    Alone(Instant),
    /// The sink gets an answer for each message, so several can share a write.
    Together(Instant),
    /// It makes the external system hang, and `Hangs` schedules its retries.
    Postponed,
}

#[derive(Default)]
pub(super) struct Entry {
    pub(super) received_at_ms: u64,
    /// Since when it fails.
    pub(super) since: Option<Instant>,
    /// The last pause before a retry.
    pub(super) pause: Duration,
    pub(super) attempts: Attempts,
    /// It was refused while the dead letters were full.
    pub(super) is_kept: bool,
}

#[derive(Default)]
pub(super) struct Aside {
    entries: BTreeMap<u64, (Turn, Entry)>,
    unexplained: BTreeSet<u64>,
    due: BTreeSet<(Instant, u64)>,
}

impl Aside {
    pub(super) fn contains(&self, position: u64) -> bool {
        self.entries.contains_key(&position)
    }

    pub(super) fn is_kept(&self, position: u64) -> bool {
        let entry = self.entries.get(&position);
        entry.is_some_and(|(_, entry)| entry.is_kept)
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= MESSAGES_MAX
    }

    /// When the oldest message arrived, in Unix ms.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.entries
            .values()
            .next()
            .map(|(_, entry)| entry.received_at_ms)
    }

    /// Since when the oldest message fails.
    pub(super) fn since(&self) -> Option<Instant> {
        self.entries.values().next()?.1.since
    }

    pub(super) fn insert(&mut self, position: u64, turn: Turn, entry: Entry) {
        match turn {
            Turn::AfterSuccess => self.unexplained.insert(position),
            Turn::Alone(at) | Turn::Together(at) => self.due.insert((at, position)),
            Turn::Postponed => false,
        };
        self.entries.insert(position, (turn, entry));
    }

    pub(super) fn remove(&mut self, position: u64) -> Option<(Turn, Entry)> {
        let (turn, entry) = self.entries.remove(&position)?;
        match turn {
            Turn::AfterSuccess => self.unexplained.remove(&position),
            Turn::Alone(at) | Turn::Together(at) => self.due.remove(&(at, position)),
            Turn::Postponed => false,
        };
        Some((turn, entry))
    }

    /// The first message with `Turn::AfterSuccess` above a position.
    pub(super) fn unexplained_after(&self, position: u64) -> Option<u64> {
        self.unexplained.range(position + 1..).next().copied()
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| *at)
    }

    /// The positions for the next retry, in order.
    pub(super) fn due(&self, now: Instant, max: usize) -> Vec<u64> {
        let due = || {
            self.due
                .range(..=(now, u64::MAX))
                .map(|(_, position)| *position)
        };
        let shares =
            |position: &u64| matches!(self.entries.get(position), Some((Turn::Together(_), _)));
        let mut positions: Vec<u64> = due().take_while(shares).take(max).collect();
        positions.sort_unstable();
        if positions.is_empty() {
            due().take(1).collect()
        } else {
            positions
        }
    }

    /// Removes the messages whose failures an outage explains. Returns whether there were any.
    pub(super) fn release(&mut self) -> bool {
        let stays = |(turn, entry): &(Turn, Entry)| {
            matches!(turn, Turn::Together(_) | Turn::Postponed) || entry.attempts.is_singled_out
        };
        let released: Vec<u64> = self
            .entries
            .iter()
            .filter(|(_, entry)| !stays(entry))
            .map(|(position, _)| *position)
            .collect();
        for position in &released {
            self.remove(*position);
        }
        !released.is_empty()
    }
}
