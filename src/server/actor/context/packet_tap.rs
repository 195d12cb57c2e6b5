//! The hook through which trace recordings see packets. Without a recording, a packet costs one
//! relaxed load of a flag that nothing writes.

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

/// Passes a node's packets to at most one observer.
#[derive(Default)]
pub struct PacketTap {
    is_on: AtomicBool,
    observer: RwLock<Option<Arc<dyn PacketObserver>>>,
}

impl PacketTap {
    pub fn set(&self, observer: Option<Arc<dyn PacketObserver>>) {
        let mut current = self.observer.write();
        self.is_on.store(observer.is_some(), Ordering::Relaxed);
        *current = observer;
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    pub(crate) fn pass(&self, packet: &TappedPacket<'_>) {
        if let Some(observer) = &*self.observer.read() {
            observer.packet(packet);
        }
    }
}
