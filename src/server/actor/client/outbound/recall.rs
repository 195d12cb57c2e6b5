//! Tells a dispatcher whether the connection can send, and returns the entries that it recalls.

use crate::actor::client::Client;
use crate::actor::shared;
use crate::actor::worker::inspection::{SendState, SendStateRequest};
use crate::mqtt::{GroupId, Source};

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
            }
            let deliveries = self.extras.get_mut().outbound.deliveries;
            let _timed_out = reply.send(SendState {
                is_blocked,
                deliveries,
            });
        }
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
