//! The Wills that are due, and wait until the shard's leader has checked their permission.
//!
//! They are apart from the sessions, because a Will often becomes due when its session ends.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::session::WillRecord;
use crate::replica::footprint::{message_bytes, session_bytes};
use crate::replica::records::{DirtyRecords, Position, Record, RecordKey, encode};
use crate::signal::ConnectionFacts;

/// The order of the fields is part of the data format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DueWill {
    pub facts: Arc<ConnectionFacts>,
    pub will: WillRecord,
    /// When it became due, in shard time.
    pub due_ms: u64,
    /// It has passed the check, and waits for an earlier Will of its client.
    pub is_allowed: bool,
}

impl DueWill {
    fn footprint(&self) -> u64 {
        session_bytes(&self.facts) + message_bytes(&self.will.message)
    }
}

#[derive(Debug, Default)]
pub(crate) struct DueWills {
    /// Wills without a recorded login are checked too.
    pub checks_all: bool,
    /// By the log entry in which they became due.
    waiting: BTreeMap<Position, DueWill>,
    by_client: BTreeSet<(ByteString, Position)>,
    /// The outbox position of the last checked Will that this replica has published since it was
    /// loaded.
    pub last_published: Position,
    pub footprint: u64,
}

impl PartialEq for DueWills {
    fn eq(&self, other: &Self) -> bool {
        self.checks_all == other.checks_all && self.waiting == other.waiting
    }
}

impl DueWills {
    /// Returns the facts if the Will of their connection needs a check.
    pub(crate) fn to_check(&self, facts: &Arc<ConnectionFacts>) -> Option<Arc<ConnectionFacts>> {
        (self.checks_all || facts.login().is_some()).then(|| Arc::clone(facts))
    }

    pub(crate) fn set_checks_all(&mut self, checks_all: bool, dirty: &mut DirtyRecords) {
        match (
            std::mem::replace(&mut self.checks_all, checks_all),
            checks_all,
        ) {
            (false, true) => dirty.created(RecordKey::ChecksAllWills),
            (true, false) => dirty.gone(RecordKey::ChecksAllWills),
            (false, false) | (true, true) => {}
        }
    }

    /// `index` is that of the log entry.
    pub(crate) fn add(&mut self, index: u64, will: DueWill, dirty: &mut DirtyRecords) {
        let last = self.waiting.keys().next_back();
        let ordinal = last
            .filter(|last| last.index == index)
            .map_or(1, |last| last.ordinal + 1);
        let id = Position { index, ordinal };
        dirty.created(RecordKey::DueWill(id));
        self.load(id, will);
    }

    pub(crate) fn load(&mut self, id: Position, will: DueWill) {
        self.by_client.insert((will.facts.client_id.clone(), id));
        self.footprint += will.footprint();
        self.waiting.insert(id, will);
    }

    pub(crate) fn get(&self, id: Position) -> Option<&DueWill> {
        self.waiting.get(&id)
    }

    pub(crate) fn after(&self, id: Position) -> impl Iterator<Item = (Position, &DueWill)> {
        let later = self.waiting.range((Bound::Excluded(id), Bound::Unbounded));
        later.map(|(id, will)| (*id, will))
    }

    pub(crate) fn first_of(&self, client: &ByteString) -> Option<Position> {
        if self.by_client.is_empty() {
            return None;
        }
        let (owner, id) = self
            .by_client
            .range((client.clone(), Position::default())..)
            .next()?;
        (owner == client).then_some(*id)
    }

    /// Records the first decision about a Will, and returns the Wills to publish now. Those of one
    /// client keep their order.
    pub(crate) fn decide(
        &mut self,
        id: Position,
        is_allowed: bool,
        dirty: &mut DirtyRecords,
    ) -> Vec<WillRecord> {
        let Some(will) = self.waiting.get_mut(&id).filter(|will| !will.is_allowed) else {
            return Vec::new();
        };
        let client = will.facts.client_id.clone();
        if is_allowed {
            will.is_allowed = true;
            dirty.mark(RecordKey::DueWill(id));
        } else {
            self.remove(id, dirty);
        }
        let mut allowed = Vec::new();
        while let Some(first) = self.first_of(&client)
            && self.get(first).is_some_and(|will| will.is_allowed)
        {
            allowed.extend(self.remove(first, dirty));
        }
        allowed
    }

    fn remove(&mut self, id: Position, dirty: &mut DirtyRecords) -> Option<WillRecord> {
        let removed = self.waiting.remove(&id)?;
        self.footprint -= removed.footprint();
        let DueWill { facts, will, .. } = removed;
        self.by_client.remove(&(facts.client_id.clone(), id));
        dirty.gone(RecordKey::DueWill(id));
        Some(will)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let switch = self
            .checks_all
            .then(|| (RecordKey::ChecksAllWills.encode(), encode(&())));
        let wills = self.waiting.iter();
        wills
            .map(|(id, will)| (RecordKey::DueWill(*id).encode(), encode(will)))
            .chain(switch)
    }
}
