//! Deliveries that the client refuses, with a Reason Code from 0x80 in PUBACK or PUBREC.
//!
//! The caller reports them with their messages. A message from the connection's own queue has left
//! that queue when it is sent, so the caller can have it kept until its acknowledgement.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{Outbound, Step};
use crate::interface::activity::RefusedDelivery;
use crate::mqtt::packet::PacketId;
use crate::mqtt::{Message, Packet, QoS};
use crate::signal::refused_delivery::DeliveryRefusal;

/// Counts the bytes of the messages that some connections keep.
#[derive(Debug, Default)]
pub struct KeptMemory(Arc<AtomicUsize>);

/// A message that counts towards a [`KeptMemory`] until it is dropped.
#[derive(Debug)]
pub struct KeptMessage {
    message: Arc<Message>,
    used_bytes: Arc<AtomicUsize>,
}

impl KeptMemory {
    pub fn used_bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub fn keep(&self, message: Arc<Message>) -> KeptMessage {
        self.0.fetch_add(message.memory_bytes(), Ordering::Relaxed);
        KeptMessage {
            message,
            used_bytes: Arc::clone(&self.0),
        }
    }
}

impl Drop for KeptMessage {
    fn drop(&mut self) {
        self.used_bytes
            .fetch_sub(self.message.memory_bytes(), Ordering::Relaxed);
    }
}

impl Outbound {
    /// See `Machine::keep_last_sent`.
    pub(crate) fn keep_last_sent(&mut self, message: KeptMessage) {
        let last = PacketId::new(self.last_assigned).and_then(|id| self.in_flight.get_mut(id));
        if let Some(in_flight) = last {
            in_flight.kept = Some(Box::new(message));
        }
    }

    /// The delivery that a packet refuses. Call it before the packet is handled.
    #[inline]
    pub(crate) fn refused_by(&self, packet: &Packet) -> Option<RefusedDelivery> {
        let (ack, step, qos) = match packet {
            Packet::Puback(ack) => (ack, Step::AwaitPuback, QoS::AtLeastOnce),
            Packet::Pubrec(ack) => (ack, Step::AwaitPubrec, QoS::ExactlyOnce),
            _ => return None,
        };
        if !ack.reason_code.is_error() {
            return None;
        }
        let in_flight = self.in_flight.get(ack.packet_id)?;
        (in_flight.step == step).then(|| RefusedDelivery {
            refusal: DeliveryRefusal::new(ack.reason_code.byte(), ack.reason_string.clone()),
            qos,
            message: in_flight.kept.as_ref().map(|it| Arc::clone(&it.message)),
        })
    }
}
