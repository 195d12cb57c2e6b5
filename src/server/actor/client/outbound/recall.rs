//! Tells a dispatcher whether the connection can send, and returns the entries that it recalls.

use crate::actor::client::Client;
use crate::actor::shared;
use crate::actor::worker::inspection::{SendState, SendStateRequest};
use crate::mqtt::{Delivery, GroupId, Source};
use crate::replica::{Command, State};

/// The returned entries that a connection remembers.
const RETURNED_MAX: usize = 1024;

impl Client {
    pub(in crate::actor::client) fn serve_dispatchers(&mut self) {
        let requests = self
            .local
            .negotiated
            .borrow_mut()
            .take_send_state_requests(self.connection.connection);
        for SendStateRequest { recalled, reply } in requests {
            let is_blocked = self.machine.send_quota() == 0 || !self.writer.is_writable();
            if let Some(group) = recalled.filter(|_| is_blocked) {
                self.refuse_unsent(&group);
                self.return_assigned(&group);
            }
            let deliveries = self.extras.get_mut().outbound.deliveries;
            let _timed_out = reply.send(SendState {
                is_blocked,
                deliveries,
            });
        }
    }

    /// Returns the unsent QoS 2 entries of a group from the session's queue. The queue actor may
    /// have read them already, so the connection remembers not to send them.
    fn return_assigned(&mut self, recalled: &GroupId) {
        let Some(identity) = &self.identity else {
            return;
        };
        if self.has_grammar() {
            return;
        }
        let sent_seq = self.outbound.sent_seq;
        let returned = &mut self.extras.get_mut().outbound.returned;
        while returned.len() > RETURNED_MAX / 2 && returned.first() < Some(&sent_seq) {
            returned.pop_first();
        }
        let unsent = |state: &State| -> Vec<u64> {
            state
                .unsent_assigned(identity.client(), sent_seq)
                .filter(|(seq, group)| *group == recalled && !returned.contains(seq))
                .map(|(seq, _)| seq)
                .take(RETURNED_MAX - returned.len())
                .collect()
        };
        let Some(seqs) = self
            .local
            .node()
            .read(identity.shard, unsent)
            .filter(|it| !it.is_empty())
        else {
            return;
        };
        returned.extend(&seqs);
        let command = Command::ReturnAssigned {
            client: identity.client().clone(),
            connection: self.connection,
            seqs,
        };
        let submitted = self.local.node().submit(identity.shard, command);
        self.defer(submitted, |outcome, client, ctx| {
            // The entries may still be in the queue, where only another connection would send them.
            if outcome.is_err() {
                client.unavailable();
                client.run_effects(ctx);
            }
        });
    }

    pub(super) fn is_returned(&self, delivery: &Delivery) -> bool {
        matches!((self.extras.get(), &delivery.source), (Some(extras), Source::Queue { seq }) if extras.outbound.returned.contains(seq))
    }

    fn refuse_unsent(&mut self, recalled: &GroupId) {
        for delivery in self.outbound.delayed.take() {
            match &delivery.source {
                Source::Share { group, seq } if group == recalled => {
                    self.extras.get_mut().outbound.shared.release(group, *seq);
                    shared::refuse(self.local.node(), group, *seq, self.connection);
                }
                _ => self.outbound.delayed.get_mut().push_back(delivery),
            }
        }
    }
}
