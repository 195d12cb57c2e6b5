//! The outbox: a shard's ordered list of events. Every shard consumes it exactly once and stores
//! its own position in it.

use std::sync::Arc;

use super::apply::Scope;
use super::command::TakeCommand;
use super::event::{Event, OutboxEvent, Outcome, Position};
use super::record_key::RecordKey;
use super::state::State;
use crate::fault_injection::{InjectedFault, is_injected};
use crate::mqtt::Origin;
use crate::signal::{ConnectionFacts, Lifecycle, LifecycleEvent, RenderedOnce};

impl State {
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
            self.enqueue(scope, message, targets);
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
        while let Some((position, _)) = self.outbox.pop_front_if(|(position, _)| *position <= through) {
            self.head.outbox_trimmed = position;
            self.dirty.gone(RecordKey::Outbox(position));
        }
        while self.to_retain.pop_front_if(|(position, _)| *position <= through).is_some() {}
        debug_assert!(self.to_retain.len() <= self.outbox.len(), "`to_retain` is a subset of the outbox");
    }
}
