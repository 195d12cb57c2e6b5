//! The shard's part in recording failovers: it stores the record together with its events, and
//! reports the clients that were cut off.

use std::sync::Arc;

use bytestring::ByteString;

use crate::mqtt::Message;
use crate::replica::apply::scope::Scope;
use crate::replica::event::Outcome;
use crate::replica::ids::ConnectionRef;
use crate::replica::message::shift;
use crate::replica::outbox::OutboxEvent;
use crate::replica::sessions::{Checkpoint, CutOff};
use crate::replica::since;
use crate::replica::state::State;

impl State {
    /// Counts a connection that has ended with its node. Call it before the session is removed.
    pub(super) fn count_cut_off(
        &mut self,
        client: &ByteString,
        connection: ConnectionRef,
        session_ends: bool,
        now_ms: u64,
    ) {
        let session = self.sessions.get(client);
        let is_id_assigned = session.is_some_and(|it| it.facts.client_id_assigned);
        let limit_factor = self.limit_factor();
        let (cut_offs, dirty) = (&mut self.sessions.cut_offs, &mut self.dirty);
        if session_ends && is_id_assigned && self.rules.has(since::UNAWAITED_IDS) {
            cut_offs.add_unawaited(connection, now_ms, dirty);
        } else {
            cut_offs.add(
                client,
                connection,
                session_ends,
                now_ms,
                limit_factor,
                dirty,
            );
        }
    }

    /// See `Command::Announce`.
    pub(in crate::replica::apply) fn announce(
        &mut self,
        scope: &mut Scope,
        expected: &[(ByteString, u64)],
        texts: &[(ByteString, ByteString)],
        messages: &[Message],
    ) -> Outcome {
        if expected
            .iter()
            .any(|(name, revision)| self.checkpoint(name).revision != *revision)
        {
            return Outcome::Stale;
        }
        for (name, text) in texts {
            let next = Checkpoint {
                revision: self.checkpoint(name).revision.wrapping_add(1),
                text: text.clone(),
            };
            self.sessions
                .save_checkpoint(name, next, &mut self.due, &mut self.dirty);
        }
        for message in messages {
            let event = OutboxEvent::Publish {
                message: Arc::new(Message {
                    received_at_ms: scope.now_ms,
                    ..message.clone()
                }),
                dead_known: false,
            };
            self.append_outbox(scope, event);
        }
        Outcome::Done
    }

    /// Each cut-off with its number and the count of its missing clients. The times are on this
    /// node's wall clock.
    pub fn cut_offs(&self) -> impl Iterator<Item = (u64, CutOff, usize)> {
        let by_ms = self.local_skew_ms().saturating_neg();
        let all = self.sessions.cut_offs.iter();
        all.map(move |(number, cut_off, missing)| {
            let mut local = cut_off.clone();
            local.first_ms = shift(local.first_ms, by_ms);
            local.last_ms = shift(local.last_ms, by_ms);
            (number, local, missing)
        })
    }

    /// Up to `max` clients of a cut-off that have not connected since, in the order of their ids.
    pub fn missing_clients(&self, cut_off: u64, after: &str, max: usize) -> Vec<ByteString> {
        self.sessions.cut_offs.missing_after(cut_off, after, max)
    }
}
