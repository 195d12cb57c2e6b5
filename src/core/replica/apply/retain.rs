//! Stores retained messages, unless a newer connection of their publisher has claimed its client
//! id.

use std::sync::Arc;

use super::scope::Scope;
use crate::mqtt::{Message, ReasonCode};
use crate::replica::event::{Event, Outcome};
use crate::replica::ids::ConnectionRef;
use crate::replica::retained::Claim;
use crate::replica::since;
use crate::replica::state::State;

impl State {
    pub(super) fn retain(&mut self, scope: &mut Scope, message: &Arc<Message>) -> Outcome {
        let node = (scope.origin.0, scope.origin.1);
        if message
            .publisher()
            .is_some_and(|client| !self.retained.claims.allows(client, node, scope.now_ms))
        {
            return Outcome::Refused(ReasonCode::SessionTakenOver);
        }
        self.store_retained(scope, message);
        Outcome::Done
    }

    pub(super) fn store_retained(&mut self, scope: &mut Scope, message: &Arc<Message>) {
        let former = self.retained.retain(
            scope.now_ms,
            message,
            &self.payloads,
            &mut self.due,
            &mut self.dirty,
        );
        // A client's empty message without RETAIN stands for one that a limit keeps out.
        let unretained = &mut self.retained.unretained;
        if message.payload.is_empty()
            && !message.retain
            && message.publisher().is_some()
            && self.rules.has(since::UNRETAINED_TOPICS)
        {
            unretained.add(&message.topic, scope.index, &mut self.dirty);
        } else {
            unretained.remove(&message.topic, &mut self.dirty);
        }
        self.retained.changed_index = scope.index;
        scope.emit(Event::Retained {
            message: Arc::clone(message),
            former,
            index: scope.index,
        });
    }

    /// Whether a limit is known to have kept the topic's latest message from being retained.
    pub fn is_unretained(&self, topic: &str) -> bool {
        self.retained.unretained.contains(topic)
    }

    pub(super) fn claim(&mut self, scope: &Scope, client: &str, version: u64) {
        let claim = Claim {
            version,
            node: (scope.origin.0, scope.origin.1),
            at_ms: scope.now_ms,
        };
        let limit_factor = self.limit_factor();
        self.retained
            .claims
            .claim(client, claim, limit_factor, &mut self.dirty);
    }

    /// The version of the latest claim of a client id in this shard.
    pub fn claimed_version(&self, client: &str) -> Option<u64> {
        self.retained
            .claims
            .current(client, self.head.last_at_ms)
            .map(|claim| claim.version)
    }

    /// The version for a connection's claims, if it is its session's current one.
    pub fn connect_version(&self, client: &str, connection: ConnectionRef) -> Option<u64> {
        let stored = self.sessions.table.stored(client)?;
        (stored.session.connection == Some(connection)).then_some(stored.stamp.version)
    }
}

#[cfg(test)]
#[path = "retain_test.rs"]
mod tests;
