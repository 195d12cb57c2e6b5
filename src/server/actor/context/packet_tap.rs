//! The hook through which trace recordings and traffic samples see packets. Without either, a
//! packet costs one relaxed load of a flag that nothing writes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;

use crate::mqtt::Packet;

/// A packet and its connection.
#[derive(Debug, Clone, Copy)]
pub struct TappedPacket<'a> {
    /// The connection's number on this node.
    pub connection: u64,
    /// `None` until the CONNECT has been validated.
    pub client_id: Option<&'a str>,
    pub peer: Option<SocketAddr>,
    /// Whether the client sent it.
    pub received: bool,
    pub packet: &'a Packet,
}

/// Receives packets on the connections' threads, so it must not block.
pub trait PacketObserver: Send + Sync {
    fn packet(&self, packet: &TappedPacket<'_>);
}

/// Passes a node's packets to at most one trace recorder and one sampler.
#[derive(Default)]
pub struct PacketTap {
    is_on: AtomicBool,
    slots: RwLock<Slots>,
}

#[derive(Default)]
struct Slots {
    recorder: Option<Arc<dyn PacketObserver>>,
    sampler: Option<Arc<dyn PacketObserver>>,
}

impl PacketTap {
    pub fn set(&self, observer: Option<Arc<dyn PacketObserver>>) {
        self.change(|slots| slots.recorder = observer);
    }

    pub fn set_sampler(&self, observer: Option<Arc<dyn PacketObserver>>) {
        self.change(|slots| slots.sampler = observer);
    }

    fn change(&self, change: impl FnOnce(&mut Slots)) {
        let mut slots = self.slots.write();
        change(&mut slots);
        self.is_on.store(
            slots.recorder.is_some() || slots.sampler.is_some(),
            Ordering::Relaxed,
        );
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    pub(crate) fn pass(&self, packet: &TappedPacket<'_>) {
        let slots = self.slots.read();
        for observer in slots.recorder.iter().chain(&slots.sampler) {
            observer.packet(packet);
        }
    }
}
