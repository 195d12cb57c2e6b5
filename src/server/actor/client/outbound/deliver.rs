//! Decides whether a delivery is sent now, delayed or dropped.

use std::collections::VecDeque;
use std::sync::Arc;

use super::unloaded::is_unloaded;
use crate::actor::client::Client;
use crate::actor::client::write::is_dispatched;
use crate::actor::queue::BATCH_MESSAGES_MAX;
use crate::actor::shared;
use crate::mqtt::{Delivery, GroupId, QoS, Source};
use crate::presence::is_presence_message;
use crate::replica::command::QueueStep;
use crate::session::Effect;
use crate::signal::DropReason;
use crate::signal::presence_topic::SYNC;

/// In a group with a hash strategy, later entries of its key would overtake a refused entry. So a
/// member takes this many windows, which successive dispatchers may have sent.
const KEYED_WINDOWS_MAX: usize = 8;

impl Client {
    /// Handles a delivery from the inbox. No effects are running then.
    pub(in crate::actor::client) fn deliver(&mut self, delivery: Delivery) {
        if let Source::Share { group, seq } = &delivery.source
            && !self.take_shared(group, *seq, delivery.qos)
        {
            return;
        }
        if delivery.qos != QoS::AtMostOnce
            && let Some(extras) = self.extras.existing()
        {
            extras.outbound.deliveries = extras.outbound.deliveries.wrapping_add(1);
        }
        let Some(delivery) = self.readable(delivery) else {
            return;
        };
        if self.is_prevented(&delivery) {
            self.not_delivered(
                &delivery,
                QueueStep::Dropped(DropReason::ExtensionPreventedOutbound),
            );
            return;
        }
        if self.has_grammar() {
            self.deliver_event(delivery);
        } else if !self.send_directly(&delivery) {
            self.send_behind_delayed(delivery);
        }
    }

    /// Records an entry of a shared subscription. Returns false if it must not be sent.
    fn take_shared(&mut self, group: &GroupId, seq: u64, qos: QoS) -> bool {
        let shared = &mut self.extras.get_mut().outbound.shared;
        let held = shared.held(group);
        if held.contains(&seq) {
            return false; // a duplicate that the dispatcher sent after its timeout
        }
        // The window is unknown (0) until registration completes. Nothing is refused until then,
        // because the dispatcher reads a refusal as a full window.
        if qos != QoS::AtMostOnce
            && self.outbound.window > 0
            && held.len() >= usize::from(self.outbound.window)
            && (self.local.node().affinity(group).is_none()
                || held.len() >= KEYED_WINDOWS_MAX * usize::from(self.outbound.window))
        {
            shared::refuse(self.local.node(), group, seq, self.connection);
            return false;
        }
        shared.hold(group, seq);
        true
    }

    /// Like `send_or_delay`, but also delays a QoS 0 message that must keep its place.
    fn send_behind_delayed(&mut self, delivery: Delivery) {
        if delivery.qos != QoS::AtMostOnce
            || !(self.waits_for_the_socket(&delivery) || self.awaits_review())
        {
            self.send_or_delay(delivery);
        } else if (self.writer.is_writable() || is_dispatched(&delivery))
            && self.delays_too_much_qos0()
        {
            self.not_writable(&delivery);
        } else {
            self.outbound.delayed.get_mut().push_back(delivery);
        }
    }

    /// Fast path for a delivery that waits for nothing. Returns false if `send_or_delay` must
    /// decide.
    fn send_directly(&mut self, delivery: &Delivery) -> bool {
        let is_sent = self.outbound.delayed.get().is_none_or(VecDeque::is_empty)
            && self.outbound.subscribing == 0
            && !self.waits_for_expired(delivery)
            && !self.is_returned(delivery)
            && !is_unloaded(delivery)
            && self.write_delivery(delivery);
        if is_sent && let Source::Queue { seq } = delivery.source {
            self.outbound.sent_seq = self.outbound.sent_seq.max(seq);
        } else if is_sent && self.is_kept_for_refusal(delivery) {
            self.keep_last_sent(&delivery.message);
        }
        is_sent
    }

    pub(in crate::actor::client) fn send_or_delay(&mut self, delivery: Delivery) {
        if delivery.qos != QoS::AtMostOnce {
            if !self.outbound.delayed.get().is_none_or(VecDeque::is_empty)
                || !self.writer.is_writable()
                || self.outbound.subscribing > 0
                || self.machine.send_quota() == 0
                || self.waits_for_expired(&delivery)
                || is_unloaded(&delivery)
            {
                let delivery = self.unload_if_large(delivery);
                self.outbound.delayed.get_mut().push_back(delivery);
                return;
            }
            let kept = kept(&delivery);
            if !self.send(delivery) {
                self.outbound.delayed.get_mut().extend(kept);
            }
        } else if !self.writer.is_writable() && !self.reserve_unflushed(&delivery) {
            self.not_writable(&delivery);
        } else if !self.machine.deliver(delivery, self.now, &mut self.effects) {
            tracing::debug!(
                "discarded a QoS 0 message that arrived before the connection was registered"
            );
        }
    }

    /// Passes a delivery to the session machine. Returns false if it has to wait.
    fn send(&mut self, delivery: Delivery) -> bool {
        assert!(!is_unloaded(&delivery), "a delivery has its payload");
        let Source::Queue { seq } = delivery.source else {
            let to_keep = self
                .is_kept_for_refusal(&delivery)
                .then(|| Arc::clone(&delivery.message));
            let is_taken = self.machine.deliver(delivery, self.now, &mut self.effects);
            if let Some(message) = to_keep
                && is_taken
                && matches!(self.effects.last(), Some(Effect::Send(_)))
            {
                self.keep_last_sent(&message);
            }
            return is_taken;
        };
        if self.is_returned(&delivery) {
            self.local.completed(self.connection.connection, 1);
            return true;
        }
        self.outbound.sent_seq = self.outbound.sent_seq.max(seq);
        let is_taken = self.machine.deliver(delivery, self.now, &mut self.effects);
        if is_taken && matches!(self.effects.last(), Some(Effect::Expired { .. })) {
            self.extras.get_mut().outbound.expired_seq = Some(seq);
        }
        is_taken
    }

    /// Whether an entry of the replicated queue must wait until an earlier one, which has expired,
    /// is removed. If this node failed before that, the next connection would take the expired
    /// entry for sent, and resend it after this one [MQTT-4.6.0-6]. Further expired entries need
    /// not wait.
    fn waits_for_expired(&self, delivery: &Delivery) -> bool {
        self.extras
            .get()
            .is_some_and(|extras| extras.outbound.expired_seq.is_some())
            && matches!(delivery.source, Source::Queue { .. })
            && (delivery.dup || !delivery.message.is_expired(self.now.wall_ms))
    }

    /// Whether a `<prevented-messages>` rule blocks this delivery. A QoS 2 exchange that has begun
    /// is always completed [MQTT-4.3.3-7].
    fn is_prevented(&self, delivery: &Delivery) -> bool {
        let prevented = &self.local.node().settings.prevented;
        let begun = delivery.dup && delivery.qos == QoS::ExactlyOnce;
        !prevented.outbound.is_empty()
            && !begun
            && self.identity.as_ref().is_some_and(|identity| {
                prevented.is_outbound(&delivery.message.topic, identity.client())
            })
    }

    /// Whether a QoS 0 message must wait for the socket to become writable. Retained messages
    /// arrive in a burst, so even a fast reader would otherwise lose some. Later QoS 0 messages
    /// must not overtake them, or a retained message of their topic at any QoS. At most one batch
    /// from the queue waits.
    ///
    /// Presence waits too, because it is never dropped. Its sync message follows its states, and a
    /// client's message follows its Will, at any QoS.
    fn waits_for_the_socket(&self, delivery: &Delivery) -> bool {
        let message = &delivery.message;
        let goes_first = |earlier: &Delivery| {
            earlier.qos == QoS::AtMostOnce
                || (earlier.message.retain
                    && (!self.writer.is_writable() || earlier.message.topic == message.topic))
                || (message.topic == SYNC && is_presence_message(&earlier.message))
        };
        let follows_will = || {
            let first = self.outbound.delayed.iter().next();
            first
                .zip(self.identity.as_ref())
                .is_some_and(|(first, to)| {
                    let node = self.local.node();
                    node.may_follow_will(message, to.client(), first.message.received_at_ms)
                })
        };
        let is_not_copied = || !self.may_copy_batch() && !is_dispatched(delivery);
        (!self.writer.is_writable()
            && (message.retain || is_presence_message(message) || is_not_copied()))
            || self.outbound.delayed.iter().any(goes_first)
            || follows_will()
    }

    /// While the socket is writable, the queue keeps handing over QoS 0 messages. A dispatcher
    /// always does.
    fn delays_too_much_qos0(&self) -> bool {
        let qos0 = self
            .outbound
            .delayed
            .iter()
            .filter(|delayed| delayed.qos == QoS::AtMostOnce);
        let (count, bytes) = qos0.fold((0, 0), |(count, bytes), delayed| {
            (count + 1, bytes + delayed.message.memory_bytes())
        });
        count >= 2 * BATCH_MESSAGES_MAX || bytes >= self.local.node().settings.queue.qos0_bytes_max
    }

    /// Sends deliveries that were waiting for send quota or a writable socket.
    pub(in crate::actor::client) fn deliver_delayed(&mut self) {
        while self.writer.is_writable() && self.outbound.subscribing == 0 {
            let quota = self.machine.send_quota();
            let may_go = |delivery: &Delivery| {
                (quota > 0 || delivery.qos == QoS::AtMostOnce)
                    && !self.waits_for_expired(delivery)
                    && !is_unloaded(delivery)
            };
            if !self
                .outbound
                .delayed
                .get()
                .and_then(VecDeque::front)
                .is_some_and(may_go)
            {
                break;
            }
            let Some(delivery) = self.outbound.delayed.get_mut().pop_front() else {
                break;
            };
            let is_done = if self.has_grammar() {
                self.send_delayed_with_grammar(delivery)
            } else {
                self.send_delayed(delivery)
            };
            if self.outbound.delayed.is_empty() {
                self.outbound.delayed.clear();
            }
            // The caller runs the effects, which may fill the socket, and calls this again.
            if !is_done || (!self.may_copy_batch() && !self.effects.is_empty()) {
                break;
            }
        }
    }

    /// Sends or drops a delivery that has waited. Returns false if the machine cannot take it yet.
    pub(in crate::actor::client) fn send_delayed(&mut self, delivery: Delivery) -> bool {
        let Some(delivery) = self.still_readable(delivery) else {
            return true;
        };
        if self.awaits_review() {
            self.outbound.delayed.get_mut().push_front(delivery);
            return false;
        }
        let kept = kept(&delivery);
        let is_sent = self.send(delivery);
        if let Some(kept) = kept.filter(|_| !is_sent) {
            self.outbound.delayed.get_mut().push_front(kept);
        }
        is_sent
    }

    pub(in crate::actor::client) fn may_send_now(&self, delivery: &Delivery) -> bool {
        self.writer.is_writable()
            && self.outbound.subscribing == 0
            && self.outbound.delayed.get().is_none_or(VecDeque::is_empty)
            && (delivery.qos == QoS::AtMostOnce || self.machine.send_quota() > 0)
    }

    /// Unlike `send_or_delay`, it never drops a QoS 0 message.
    pub(in crate::actor::client) fn send_in_order(&mut self, delivery: Delivery) {
        if self.may_send_now(&delivery) {
            // It fails only on a connection that has ended, which returns all its messages.
            _ = self.machine.deliver(delivery, self.now, &mut self.effects);
        } else {
            self.outbound.delayed.get_mut().push_back(delivery);
        }
    }

    /// Sends the PUBREL of an entry whose PUBREC was stored on an earlier connection.
    pub(in crate::actor::client) fn resume_release(&mut self, seq: u64) {
        self.outbound.sent_seq = self.outbound.sent_seq.max(seq);
        self.machine
            .resume_release(seq, self.now, &mut self.effects);
    }
}

/// A copy for a retry, if the machine can refuse the delivery. The Packet Identifier of a
/// replicated entry may still be in use.
fn kept(delivery: &Delivery) -> Option<Delivery> {
    matches!(delivery.source, Source::Queue { .. }).then(|| delivery.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor::client::fixture::connected;
    use crate::actor::fixture::message;
    use crate::actor::mailbox::transport::HIGH_WATER_BYTES;
    use crate::mqtt::SubscriptionIds;
    use crate::telemetry::OutgoingPacket;

    fn delivery(bytes: usize, qos: QoS, source: Source) -> Delivery {
        Delivery {
            message: message(bytes),
            qos,
            retain: false,
            subscription_ids: SubscriptionIds::new(),
            dup: false,
            earlier_deliveries: 0,
            source,
        }
    }

    #[test]
    fn a_directly_encoded_delivery_is_counted_and_overtakes_nothing() {
        actix_rt::System::new().block_on(async {
            let mut client = connected();
            let small = delivery(10, QoS::AtMostOnce, Source::Local);
            assert!(!client.send_directly(&small), "CONNACK is first");
            client.effects.clear();
            client.outbound.delayed.get_mut().push_back(small.clone());
            assert!(!client.send_directly(&small), "a delayed delivery is first");
            client.outbound.delayed.get_mut().clear();
            assert!(
                !client.send_directly(&delivery(4096, QoS::AtMostOnce, Source::Local)),
                "a large payload is shared"
            );

            client.deliver(delivery(10, QoS::AtLeastOnce, Source::Queue { seq: 7 }));
            assert_eq!(
                (
                    client.effects.len(),
                    client.writer.unsent_bytes(),
                    client.outbound.sent_seq
                ),
                (0, 18, 7)
            );
            assert_eq!(
                client
                    .local
                    .node()
                    .metrics
                    .sent_count(OutgoingPacket::Publish),
                1
            );

            let sent = (0..10_000)
                .take_while(|_| client.send_directly(&small))
                .count();
            assert_eq!(sent, (HIGH_WATER_BYTES - 18) / 16, "up to the high mark");
        });
    }
}
