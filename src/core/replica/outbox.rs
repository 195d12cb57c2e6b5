//! The outbox: a shard's ordered list of events. Every shard consumes it exactly once and stores
//! its own position in it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::apply::Scope;
use super::command::TakeCommand;
use super::event::{Event, OutboxEvent, Outcome, Position};
use super::large_payload::message_of_event;
use super::payload_store::{Place, place};
use super::record_key::RecordKey;
use super::state::State;
use crate::fault_injection::{InjectedFault, is_injected};
use crate::mqtt::Origin;
use crate::signal::{ConnectionFacts, Lifecycle, LifecycleEvent, RenderedOnce};

/// A payload of at least this length counts once for all events that share it.
const SHARED_BYTES_MIN: usize = 1024;

/// The memory that the outbox's messages take on this node.
#[derive(Debug, Default)]
pub(super) struct OutboxBytes {
    total: usize,
    holders: BTreeMap<Place, usize>,
}

impl OutboxBytes {
    fn add(&mut self, event: &OutboxEvent) {
        self.total += event.size_bytes();
        let Some(payload) = shared_payload(event) else { return };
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
    message_of_event(event).map(|message| place(&message.payload)).filter(|(_, length)| *length >= SHARED_BYTES_MIN)
}

impl State {
    /// The memory that the outbox's messages take, including consumed events that are not trimmed
    /// yet. Replicas may differ.
    pub fn outbox_bytes(&self) -> usize {
        self.outbox_bytes.total
    }

    pub(super) fn outbox_event(&self, position: Position) -> Option<&OutboxEvent> {
        let index = self.outbox.binary_search_by_key(&position, |(position, _)| *position).ok()?;
        self.outbox.get(index).map(|(_, event)| &**event)
    }

    /// Appends a new event and emits it.
    pub(super) fn append_outbox(&mut self, scope: &mut Scope, event: OutboxEvent) {
        scope.ordinal += 1;
        let position = Position { index: scope.index, ordinal: scope.ordinal };
        let event = Arc::new(event);
        self.head.outbox_last = position;
        self.push_outbox(position, event.clone());
        self.dirty.created(RecordKey::Outbox(position));
        scope.emit(Event::Outbox { position, event });
    }

    /// Appends an event at a known position, without marking or emitting it.
    pub(super) fn push_outbox(&mut self, position: Position, event: Arc<OutboxEvent>) {
        if let OutboxEvent::Publish { message, .. } = &*event
            && message.retain
            && matches!(message.origin, Origin::Client(_))
        {
            self.to_retain.push_back((position, message.clone()));
        }
        self.outbox_bytes.add(&event);
        self.outbox.push_back((position, event));
    }

    pub(super) fn raise_lifecycle(&mut self, scope: &mut Scope, event: LifecycleEvent, facts: Arc<ConnectionFacts>) {
        let lifecycle = Lifecycle { event, at_ms: scope.now_ms, facts, rendered: RenderedOnce::default() };
        if scope.bypass_outbox {
            let (node, incarnation, _) = scope.origin;
            scope.emit(Event::Unheard { lifecycle, node, incarnation });
        } else {
            self.append_outbox(scope, OutboxEvent::Lifecycle(lifecycle));
        }
    }

    /// Queues, retains and republishes the matches from a range of an outbox, unless any of that
    /// range was consumed before.
    pub(super) fn take(&mut self, scope: &mut Scope, take: &TakeCommand) -> Outcome {
        if (take.from != self.taken(take.source) && !is_injected(InjectedFault::TakePositionNotChecked)) || take.to < take.from {
            return Outcome::Stale;
        }
        for (message, targets) in &take.enqueue {
            self.enqueue(scope, message, targets, self.bounds_after_outbox(message));
        }
        for message in &take.retain {
            self.retain(scope.now_ms, message);
        }
        for message in &take.republish {
            self.append_outbox(scope, OutboxEvent::Publish { message: message.clone(), dead_known: false });
        }
        self.head.taken.insert(take.source, take.to);
        Outcome::Done
    }

    /// Removes the events that all shards have consumed.
    pub(super) fn trim_outbox(&mut self, through: Position) {
        while let Some((position, event)) = self.outbox.pop_front_if(|(position, _)| *position <= through) {
            self.outbox_bytes.remove(&event);
            self.head.outbox_trimmed = position;
            self.dirty.gone(RecordKey::Outbox(position));
        }
        while self.to_retain.pop_front_if(|(position, _)| *position <= through).is_some() {}
        debug_assert!(self.to_retain.len() <= self.outbox.len(), "`to_retain` is a subset of the outbox");
    }
}
