//! The events of one outbox in order, and the memory that they take.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::event::{OutboxEvent, message_of_event};
use super::to_retain::ToRetain;
use crate::replica::message::{Place, place};
use crate::replica::records::{DirtyRecords, Position, RecordKey};

/// A payload of at least this length counts once for all events that share it.
const SHARED_BYTES_MIN: usize = 1024;

/// The events of a shard that are not trimmed yet.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    events: VecDeque<(Position, Arc<OutboxEvent>)>,
    /// Messages in `events` that their topics' shards will retain.
    to_retain: ToRetain,
    /// The events whose message was damaged on this replica. No shard may consume them here.
    incomplete: VecDeque<Position>,
    bytes: OutboxBytes,
}

impl Outbox {
    pub(crate) fn events(&self) -> &VecDeque<(Position, Arc<OutboxEvent>)> {
        &self.events
    }

    pub(crate) fn to_retain(&self) -> &ToRetain {
        &self.to_retain
    }

    pub(crate) fn incomplete(&self) -> &VecDeque<Position> {
        &self.incomplete
    }

    /// Replaces an incomplete event. Returns false if there is none at this position.
    pub(crate) fn complete(
        &mut self,
        position: Position,
        event: OutboxEvent,
        dirty: &mut DirtyRecords,
    ) -> bool {
        let Ok(at) = self.incomplete.binary_search(&position) else {
            return false;
        };
        let index = self
            .events
            .partition_point(|(earlier, _)| *earlier < position);
        let Some((_, stored)) = self.events.get_mut(index) else {
            return false;
        };
        self.incomplete.remove(at);
        self.bytes.remove(stored);
        self.bytes.add(&event);
        *stored = Arc::new(event);
        dirty.mark(RecordKey::Outbox(position));
        true
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.total
    }

    pub(crate) fn get(&self, position: Position) -> Option<&OutboxEvent> {
        let index = self
            .events
            .binary_search_by_key(&position, |(position, _)| *position)
            .ok()?;
        self.events.get(index).map(|(_, event)| &**event)
    }

    /// Appends an event. The caller marks the record of a new one.
    pub(crate) fn push(&mut self, position: Position, event: Arc<OutboxEvent>) {
        if let OutboxEvent::Publish { message, .. } = &*event {
            self.to_retain.push(position, message);
        }
        if event.is_incomplete() {
            self.incomplete.push_back(position);
        }
        self.bytes.add(&event);
        self.events.push_back((position, event));
    }

    /// Removes the events that all shards have consumed. Returns the position of the last one.
    pub(crate) fn trim(&mut self, through: Position, dirty: &mut DirtyRecords) -> Option<Position> {
        let mut last = None;
        while let Some((position, event)) = self
            .events
            .pop_front_if(|(position, _)| *position <= through)
        {
            self.bytes.remove(&event);
            last = Some(position);
            dirty.gone(RecordKey::Outbox(position));
        }
        self.to_retain.trim(through);
        while self
            .incomplete
            .pop_front_if(|position| *position <= through)
            .is_some()
        {}
        debug_assert!(
            self.to_retain.len() <= self.events.len(),
            "`to_retain` is a subset of the outbox"
        );
        last
    }
}

/// The memory that the outbox's messages take on this node.
#[derive(Debug, Default)]
struct OutboxBytes {
    total: usize,
    holders: BTreeMap<Place, usize>,
}

impl OutboxBytes {
    fn add(&mut self, event: &OutboxEvent) {
        self.total += event.size_bytes();
        let Some(payload) = shared_payload(event) else {
            return;
        };
        let holders = self.holders.entry(payload).or_default();
        *holders += 1;
        if *holders > 1 {
            self.total -= payload.1;
        }
    }

    fn remove(&mut self, event: &OutboxEvent) {
        if let Some(payload) = shared_payload(event)
            && let Some(holders) = self.holders.remove(&payload).filter(|holders| *holders > 1)
        {
            self.holders.insert(payload, holders - 1);
            self.total += payload.1;
        }
        self.total -= event.size_bytes();
    }
}

fn shared_payload(event: &OutboxEvent) -> Option<Place> {
    message_of_event(event)
        .map(|message| place(&message.payload))
        .filter(|(_, length)| *length >= SHARED_BYTES_MIN)
}
