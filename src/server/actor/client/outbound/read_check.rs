//! Checks each message against the permissions that the connection has when the message is sent.
//!
//! The check does not depend on the session's subscriptions or on earlier connections, so it holds
//! whoever has queued the message. A message that fails it is dropped and reported, unless another
//! member of its shared subscription can take it.

use crate::actor::client::Client;
use crate::actor::findings::Kind;
use crate::actor::shared;
use crate::mqtt::{Delivery, GroupId, QoS, ReasonCode, Source, SubscriptionFilter};
use crate::replica::{Command, State};
use crate::signal::DropCause;

impl Client {
    /// Returns a delivery from a queue, unless the client may not read it. The caller must delay it
    /// while `awaits_review`.
    pub(super) fn readable(&mut self, delivery: Delivery) -> Option<Delivery> {
        if self.has_suspension() && self.waits_for_suspension(&delivery) {
            return self.set_aside(self.unload_if_large(delivery));
        }
        let topic = &delivery.message.topic;
        if self.may_receive(topic) || self.delay_for_review(&delivery) {
            return Some(delivery);
        }
        // An ACL or a mount point can exclude a topic from a subscription that stays, so the
        // message would come back.
        let stays = |group: &GroupId| {
            (self.principal.has_acl() && self.is_granted(&group.filter))
                || self.principal.is_hidden(topic)
        };
        match &delivery.source {
            Source::Share { group, seq } if delivery.qos != QoS::AtMostOnce && !stays(group) => {
                self.return_to_group(group, *seq);
                // A restore may have added the subscription since the last check.
                if !self.principal.asks_service() {
                    self.reauthorize();
                }
            }
            _ => self.withhold(delivery),
        }
        None
    }

    /// Like `readable`, for a delivery that has waited since that check.
    pub(super) fn still_readable(&mut self, delivery: Delivery) -> Option<Delivery> {
        if self.has_suspension() && self.waits_for_suspension(&delivery) {
            return self.set_aside(delivery);
        }
        if self.principal.is_unrestricted()
            || self
                .topic_to_check(&delivery)
                .is_none_or(|it| self.may_receive(it))
            || self.delay_for_review(&delivery)
        {
            return Some(delivery);
        }
        match &delivery.source {
            // A further copy of an event. Its last copy is reported.
            Source::Pattern(_) => {}
            Source::Share { group, seq } => self.return_to_group(group, *seq),
            _ => self.withhold(delivery),
        }
        None
    }

    /// Checks the deliveries that were set aside again, ahead of the delayed ones.
    pub(in crate::actor::client) fn deliver_again(&mut self, set_aside: Vec<Delivery>) {
        if set_aside.is_empty() && !self.has_suspension() {
            return;
        }
        let later = self.outbound.delayed.take();
        // This delays them, because effects may be running.
        self.outbound.begin_subscribing();
        for delivery in set_aside {
            self.deliver(delivery);
        }
        self.outbound.end_subscribing();
        // A new delivery must not be set aside before an older one.
        for delivery in later {
            let kept = if self.waits_for_suspension(&delivery) {
                self.set_aside(delivery)
            } else {
                Some(delivery)
            };
            self.outbound.delayed.get_mut().extend(kept);
        }
    }

    /// Returns the unsent messages of the shared subscriptions that the client may no longer have.
    pub(in crate::actor::client) fn release_shared(&mut self) {
        for delivery in self.outbound.delayed.take() {
            match &delivery.source {
                Source::Share { group, seq } if !self.may_receive(&delivery.message.topic) => {
                    self.return_to_group(group, *seq)
                }
                _ => self.outbound.delayed.get_mut().push_back(delivery),
            }
        }
        self.disconnect_if_assigned();
    }

    fn return_to_group(&mut self, group: &GroupId, seq: u64) {
        shared::refuse(self.local.node(), group, seq, self.connection);
        if let Some(extras) = self.extras.existing() {
            extras.outbound.shared.release(group, seq);
        }
    }

    #[cold]
    fn withhold(&mut self, delivery: Delivery) {
        match &delivery.source {
            Source::Queue { .. } if self.disconnect_if_assigned() => {}
            Source::Queue { seq } => {
                self.outbound.sent_seq = self.outbound.sent_seq.max(*seq);
                self.outbound.completed += u32::from(delivery.qos != QoS::AtMostOnce);
                self.extras.get_mut().outbound.withheld.push(*seq);
            }
            // Only deliveries from a queue are withheld.
            Source::Pattern(_) => {}
            Source::Share { group, seq } => {
                self.extras.get_mut().outbound.shared.release(group, *seq);
                shared::withhold(self.local.node(), group.clone(), *seq, self.connection);
            }
            Source::Local | Source::Member { .. } => {
                self.drop_unstored(&delivery, DropCause::Withheld)
            }
        }
    }

    /// Drops this turn's withheld entries of the replicated queue with one command. Returns false
    /// if that failed.
    pub(super) fn submit_withheld(&mut self) -> bool {
        let Some(extras) = self
            .extras
            .existing()
            .filter(|extras| !extras.outbound.withheld.is_empty())
        else {
            return true;
        };
        let seqs = std::mem::take(&mut extras.outbound.withheld);
        let Some(identity) = &self.identity else {
            return true;
        };
        let withhold = Command::Withhold {
            client: identity.client().clone(),
            connection: self.connection,
            seqs,
        };
        self.local
            .node()
            .submit_nowait(identity.shard, withhold)
            .is_ok()
    }

    /// Disconnects the client if it has unsent QoS 2 messages from a shared subscription that it
    /// may no longer have. Only the end of the connection returns those messages to the group.
    fn disconnect_if_assigned(&mut self) -> bool {
        let Some(identity) = &self.identity else {
            return false;
        };
        let is_forbidden = |group: &GroupId| {
            let filter = SubscriptionFilter {
                share: Some(group.share.clone()),
                filter: group.filter.clone(),
            };
            !self
                .principal
                .may_keep_subscription(&filter, QoS::ExactlyOnce)
                || !(self.is_granted(&group.filter) || self.is_suspended(&group.filter))
        };
        let unsent = |state: &State| {
            state
                .assigned_after(identity.client(), self.outbound.sent_seq)
                .cloned()
                .collect::<Vec<_>>()
        };
        // The permissions are checked outside the shard's lock.
        let groups = self
            .local
            .node()
            .read(identity.shard, unsent)
            .unwrap_or_default();
        let must_end = groups.iter().any(is_forbidden);
        if must_end {
            let reason = "a shared subscription is not allowed any more";
            self.disconnect(Kind::ClosedForPermission, ReasonCode::ServerBusy, reason);
        }
        must_end
    }
}
