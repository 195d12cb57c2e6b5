//! A client actor for tests.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::actor::fixture::local;
use crate::actor::mailbox::transport::{Accepted, ListenerName, Transport};
use crate::auth::Verdict;
use crate::mqtt::packet::{Connect, ConnectProperties};
use crate::mqtt::{Packet, ProtocolVersion};
use crate::session::Registered;

use super::Client;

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
pub(super) fn connected() -> Client {
    let mut client = Client::new(&local(), Box::new(Stalled), accepted());
    let (now, verdict) = (client.now, Verdict::Accept { principal: Arc::default(), data: None });
    client.machine.handle_packet(connect(), &String::new, now, &mut Vec::new());
    client.machine.handle_authenticated(verdict, now, &mut Vec::new());
    client.machine.handle_registered(Ok(Registered::default()), now, &mut client.effects);
    client
}

pub(super) fn accepted() -> Accepted {
    let listener = Arc::new(ListenerName { name: "tcp".into(), kind: "TCP Listener" });
    Accepted { peer_ip: None, peer_port: 0, local: None, listener_port: 1883, listener, secure: false, certificate: None }
}

pub(super) fn connect() -> Packet {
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
    Packet::Connect(Box::new(connect))
}
