//! An operator's purge of the messages that a connection has not sent.

use super::{Queue, QueueItem};
use crate::actor::worker::inspection::PurgeBound;
use crate::mqtt::QoS;
use crate::replica::command::QueueStep;
use crate::replica::{Command, Found, State};
use crate::signal::removal::RemovalReason;

impl Queue {
    /// Returns the number of messages, or `None` if the shard is overloaded.
    pub(super) fn purge(&mut self, bound: PurgeBound) -> Option<usize> {
        let mut purged = self.purge_window(bound.before_seq)?;
        purged.extend(self.waiting.purge(&self.local, bound.through_ms));
        self.report_removed(purged.iter().copied(), RemovalReason::Purged);
        Some(purged.len())
    }

    /// The shard leaves the first entries of a connected client to this node, which alone knows
    /// which of them were sent.
    fn purge_window(&mut self, before_seq: u64) -> Option<Vec<QoS>> {
        let Some(grant) = &self.grant else {
            return Some(Vec::new());
        };
        let read = |state: &State| {
            let session = state.stored_session(grant.client())?;
            let is_own = session.connection == Some(grant.connection);
            let window = state.read_queue(grant.client(), self.cursor, session.window());
            is_own.then_some(window.found)
        };
        let node = self.local.node();
        let mut unsent = node.read(grant.shard, read).flatten().unwrap_or_default();
        let must_resend = unsent.first().is_some_and(|it| it.seq <= self.sent_seq);
        unsent.retain(|it| it.seq > self.sent_seq && it.seq < before_seq);
        let Some(last) = unsent.last() else {
            return Some(Vec::new());
        };
        let steps = unsent.iter().map(|it| (it.seq, QueueStep::Completed));
        let command = Command::Acknowledge {
            client: grant.client().clone(),
            connection: grant.connection,
            steps: steps.collect(),
        };
        node.submit_nowait(grant.shard, command).ok()?;
        if !must_resend {
            self.cursor = last.seq;
        }
        self.own.post(QueueItem::Queued);
        let qos = |it: &Found| {
            it.entry
                .as_ref()
                .map_or(QoS::AtLeastOnce, |entry| entry.qos)
        };
        Some(unsent.iter().map(qos).collect())
    }
}
