//! Decides whether a delivery is sent now, delayed or dropped.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::mqtt::{Delivery, QoS, Source};
use crate::presence::is_presence_message;
use crate::replica::command::QueueStep;
use crate::session::Effect;
use crate::signal::DropReason;
use crate::signal::presence_topic::SYNC;
use crate::signal::sparkplug::{Certificate, certificate_of};

use crate::actor::client::Client;

/// Node-wide limit on QoS 0 messages buffered on unwritable sockets, as in HiveMQ. Each socket's
/// buffer is also limited to the QoS 0 byte limit of its queue.
const UNFLUSHED_QOS0_MAX: usize = 1000;
/// The most QoS 0 messages that wait for a message without send quota. It is two batches of the queue.
const DELAYED_QOS0_MAX: usize = 1024;

impl Client {
    /// Handles a delivery from the inbox. No effects are running then.
    pub(in crate::actor::client) fn deliver(&mut self, delivery: Delivery) {
        let Some(delivery) = self.readable(delivery) else { return };
        if self.is_prevented(&delivery) {
            self.not_delivered(&delivery, QueueStep::Dropped(DropReason::ExtensionPreventedOutbound));
            return;
        }
        if self.has_grammar() {
            self.deliver_event(delivery);
        } else if !self.send_directly(&delivery) {
            self.send_or_delay(delivery);
        }
    }

    /// Fast path for a delivery that waits for nothing. Returns false if `send_or_delay` must decide.
    fn send_directly(&mut self, delivery: &Delivery) -> bool {
        let is_sent = self.delayed.get().is_none_or(VecDeque::is_empty)
            && self.subscribing == 0
            && !self.waits_for_expired(delivery)
            && self.write_delivery(delivery);
        if is_sent && let Source::Queue { seq } = delivery.source {
            self.sent_seq = self.sent_seq.max(seq);
        }
        is_sent
    }

    pub(in crate::actor::client) fn send_or_delay(&mut self, delivery: Delivery) {
        if delivery.qos != QoS::AtMostOnce {
            if !self.delayed.get().is_none_or(VecDeque::is_empty)
                || !self.flags.writable
                || self.subscribing > 0
                || self.machine.send_quota() == 0
                || self.waits_for_expired(&delivery)
            {
                self.delayed.get_mut().push_back(delivery);
                return;
            }
            let kept = kept(&delivery);
            if !self.send(delivery) {
                self.delayed.get_mut().extend(kept);
            }
        } else if !self.has_grammar() && self.waits_for_the_socket(&delivery) {
            if self.flags.writable && self.delays_too_much_qos0() {
                return self.not_writable(&delivery);
            }
            self.delayed.get_mut().push_back(delivery);
        } else if !self.flags.writable && !self.reserve_unflushed() {
            self.not_writable(&delivery);
        } else if !self.machine.deliver(delivery, self.now, &mut self.effects) {
            tracing::debug!("discarded a QoS 0 message that arrived before the connection was registered");
        }
    }

    /// Passes a delivery to the session machine. Returns false if it has to wait.
    fn send(&mut self, delivery: Delivery) -> bool {
        let Source::Queue { seq } = delivery.source else { return self.machine.deliver(delivery, self.now, &mut self.effects) };
        self.sent_seq = self.sent_seq.max(seq);
        let is_taken = self.machine.deliver(delivery, self.now, &mut self.effects);
        if is_taken && matches!(self.effects.last(), Some(Effect::Expired { .. })) {
            self.extras.get_mut().expired_seq = Some(seq);
        }
        is_taken
    }

    /// Whether an entry of the replicated queue must wait until an earlier one, which has expired, is
    /// removed. If this node failed before that, the next connection would take the expired entry for
    /// sent, and resend it after this one [MQTT-4.6.0-6]. Further expired entries need not wait.
    fn waits_for_expired(&self, delivery: &Delivery) -> bool {
        self.extras.get().is_some_and(|extras| extras.expired_seq.is_some())
            && matches!(delivery.source, Source::Queue { .. })
            && (delivery.dup || !delivery.message.is_expired(self.now.wall_ms))
    }

    /// Whether a `<prevented-messages>` rule blocks this delivery. A QoS 2 exchange that has begun
    /// is always completed [MQTT-4.3.3-7].
    pub(in crate::actor::client) fn is_prevented(&self, delivery: &Delivery) -> bool {
        let prevented = &self.local.node().settings.prevented;
        let begun = delivery.dup && delivery.qos == QoS::ExactlyOnce;
        !prevented.outbound.is_empty()
            && !begun
            && self.identity.as_ref().is_some_and(|identity| prevented.is_outbound(&delivery.message.topic, identity.client()))
    }

    /// Whether a QoS 0 message must wait for the socket to become writable. Retained messages
    /// arrive in a burst, so even a fast reader would otherwise lose some. Later QoS 0 messages
    /// must not overtake them, or a retained message of their topic at any QoS. At most one batch
    /// from the queue waits.
    ///
    /// Presence waits too, because it is never dropped. Its sync message follows its states, and a Sparkplug birth follows
    /// a death, at any QoS.
    fn waits_for_the_socket(&self, delivery: &Delivery) -> bool {
        let message = &delivery.message;
        let goes_first = |earlier: &Delivery| {
            earlier.qos == QoS::AtMostOnce
                || (earlier.retain && earlier.message.topic == message.topic)
                || (message.topic == SYNC && is_presence_message(&earlier.message))
                || [&earlier.message, message].map(|it| certificate_of(&it.topic))
                    == [Some(Certificate::NodeDeath), Some(Certificate::NodeBirth)]
        };
        (!self.flags.writable && (delivery.retain || is_presence_message(message))) || self.delayed.iter().any(goes_first)
    }

    /// While the socket is writable, the queue keeps handing over QoS 0 messages.
    fn delays_too_much_qos0(&self) -> bool {
        let qos0 = self.delayed.iter().filter(|delayed| delayed.qos == QoS::AtMostOnce);
        let (count, bytes) = qos0.fold((0, 0), |(count, bytes), delayed| (count + 1, bytes + delayed.message.size_bytes()));
        count >= DELAYED_QOS0_MAX || bytes >= self.local.node().settings.queue.qos0_bytes_max
    }

    /// Reserves space for a QoS 0 message on an unwritable socket.
    pub(in crate::actor::client) fn reserve_unflushed(&mut self) -> bool {
        if self.out.len() >= self.local.node().settings.queue.qos0_bytes_max {
            return false;
        }
        let unflushed = &self.local.node().stuffed;
        let free = unflushed.fetch_add(1, Ordering::Relaxed) < UNFLUSHED_QOS0_MAX;
        if free {
            self.unflushed_qos0 += 1;
        } else {
            unflushed.fetch_sub(1, Ordering::Relaxed);
        }
        free
    }

    pub(in crate::actor::client) fn release_unflushed(&mut self) {
        self.local.node().stuffed.fetch_sub(std::mem::take(&mut self.unflushed_qos0) as usize, Ordering::Relaxed);
    }

    /// Sends deliveries that were waiting for send quota or a writable socket.
    pub(in crate::actor::client) fn deliver_delayed(&mut self) {
        while self.flags.writable && self.subscribing == 0 {
            let quota = self.machine.send_quota();
            let may_go =
                |delivery: &Delivery| (quota > 0 || delivery.qos == QoS::AtMostOnce) && !self.waits_for_expired(delivery);
            if !self.delayed.get().and_then(VecDeque::front).is_some_and(may_go) {
                break;
            }
            let Some(delivery) = self.delayed.get_mut().pop_front() else { break };
            if self.has_grammar() && self.discard_if_overdue(&delivery) {
                continue;
            }
            let Some(delivery) = self.still_readable(delivery) else { continue };
            let (kept, copy) = (kept(&delivery), self.has_grammar().then(|| Arc::clone(&delivery.message)));
            let is_sent = self.send(delivery);
            if let Some(kept) = kept.filter(|_| !is_sent) {
                self.delayed.get_mut().push_front(kept);
            } else if let Some(copy) = copy {
                self.forget_canonical_topic(&copy);
            }
            if !is_sent {
                break;
            }
        }
    }
}

/// A copy for a retry, if the machine can refuse the delivery. The Packet Identifier of a
/// replicated entry may still be in use.
fn kept(delivery: &Delivery) -> Option<Delivery> {
    matches!(delivery.source, Source::Queue { .. }).then(|| delivery.clone())
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::task::{Context, Poll};

    use super::*;
    use crate::actor::fixture::{local, message};
    use crate::actor::mailbox::transport::{Accepted, ListenerName, Transport};
    use crate::auth::Verdict;
    use crate::mqtt::packet::{Connect, ConnectProperties};
    use crate::mqtt::{Packet, ProtocolVersion, SubscriptionIds};
    use crate::session::Registered;
    use crate::telemetry::OutgoingPacket;

    struct Stalled;

    impl Transport for Stalled {
        fn poll_read(&mut self, _: &mut Context<'_>, _: &mut [u8]) -> Poll<io::Result<usize>> {
            Poll::Pending
        }

        fn poll_write(&mut self, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
            Poll::Pending
        }

        fn poll_flush(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }

        fn poll_shutdown(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    /// A client whose CONNACK is still among its effects.
    fn connected() -> Client {
        let listener = Arc::new(ListenerName { name: "tcp".into(), kind: "TCP Listener" });
        let accepted = Accepted {
            peer_ip: None,
            peer_port: 0,
            local: None,
            listener_port: 1883,
            listener,
            secure: false,
            certificate: None,
        };
        let mut client = Client::new(&local(), Box::new(Stalled), accepted);
        let connect = Connect {
            protocol: ProtocolVersion::V5,
            clean_start: true,
            keep_alive: 60,
            client_id: "c".into(),
            will: None,
            username: None,
            password: None,
            properties: ConnectProperties::default(),
        };
        let (now, verdict) = (client.now, Verdict::Accept { principal: Arc::default(), data: None });
        client.machine.handle_packet(Packet::Connect(Box::new(connect)), &String::new, now, &mut Vec::new());
        client.machine.handle_authenticated(verdict, now, &mut Vec::new());
        client.machine.handle_registered(Ok(Registered::default()), now, &mut client.effects);
        client
    }

    fn delivery(bytes: usize, qos: QoS, source: Source) -> Delivery {
        Delivery { message: message(bytes), qos, retain: false, subscription_ids: SubscriptionIds::new(), dup: false, source }
    }

    #[test]
    fn a_directly_encoded_delivery_is_counted_and_overtakes_nothing() {
        actix_rt::System::new().block_on(async {
            let (mut client, small) = (connected(), delivery(10, QoS::AtMostOnce, Source::Local));
            assert!(!client.send_directly(&small), "CONNACK is first");
            client.effects.clear();
            client.delayed.get_mut().push_back(small.clone());
            assert!(!client.send_directly(&small), "a delayed delivery is first");
            client.delayed.get_mut().clear();
            assert!(!client.send_directly(&delivery(4096, QoS::AtMostOnce, Source::Local)), "a large payload is shared");

            client.deliver(delivery(10, QoS::AtLeastOnce, Source::Queue { seq: 7 }));
            assert_eq!((client.effects.len(), client.out.len(), client.sent_seq), (0, 18, 7));
            assert_eq!(client.local.node().metrics.sent_count(OutgoingPacket::Publish), 1);

            let sent = (0..10_000).take_while(|_| client.send_directly(&small)).count();
            assert_eq!(sent, (crate::actor::client::output::HIGH_WATER_BYTES - 18) / 16, "up to the high mark");
        });
    }
}
