//! Ignores the CONNECT of a client that gave up while the connect window held new connections back.
//!
//! It would take a place of the clients that still wait, and take over the connection that its own
//! client has by now.

use std::future::ready;
use std::task::{Context as TaskContext, Poll, Waker};

use actix::Context;

use crate::actor::client::Client;
use crate::session::Registration;

impl Client {
    pub(super) fn register_unless_abandoned(&mut self, registration: Registration) {
        if !self.local.connect_window.has_paused_recently() || !self.transport.is_closed_by_peer() {
            return self.register(registration);
        }
        // The rest of the current read is buffered only after this call.
        self.defer(ready(()), move |(), client, ctx| {
            if !client.has_further_input(ctx) {
                client.machine.registration_unknown(&mut client.effects);
            }
            if !client.machine.is_closed() {
                client.register(registration);
            }
            client.run_effects(ctx);
        });
    }

    /// Packets behind the CONNECT must still be handled. The peer has closed, so the read does not
    /// wait.
    fn has_further_input(&mut self, ctx: &mut Context<Self>) -> bool {
        if !self.reader.is_empty() {
            return true;
        }
        let mut bytes = [0; 512];
        let cx = &mut TaskContext::from_waker(Waker::noop());
        match self.transport.poll_read(cx, &mut bytes) {
            Poll::Ready(Ok(0) | Err(_)) => return false,
            Poll::Ready(Ok(count)) => self.on_bytes(bytes.get(..count).unwrap_or_default(), ctx),
            Poll::Pending => {}
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use bytes::BytesMut;
    use tokio::sync::mpsc;

    use super::*;
    use crate::actor::client::fixture::{accepted, connect};
    use crate::actor::fixture::local;
    use crate::actor::mailbox::transport::Transport;
    use crate::mqtt::{ProtocolVersion, codec};

    const PINGREQ: &[u8] = &[0xC0, 0];

    /// A socket whose peer has sent these reads and closed. It reports its first write.
    struct Closed(std::vec::IntoIter<Vec<u8>>, mpsc::Sender<()>);

    impl Transport for Closed {
        fn poll_read(&mut self, _: &mut TaskContext<'_>, to: &mut [u8]) -> Poll<io::Result<usize>> {
            let bytes = self.0.next().unwrap_or_default();
            to[..bytes.len()].copy_from_slice(&bytes);
            Poll::Ready(Ok(bytes.len()))
        }

        fn is_closed_by_peer(&self) -> bool {
            true
        }

        fn poll_write(&mut self, _: &mut TaskContext<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            _ = self.1.try_send(());
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(&mut self, _: &mut TaskContext<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(&mut self, _: &mut TaskContext<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// The node has no cluster, so it refuses each CONNECT that it handles.
    async fn is_answered(has_paused: bool, reads: Vec<Vec<u8>>) -> bool {
        let local = local();
        let mut pending = Vec::new();
        while has_paused && local.connect_window.room() > 0 {
            pending.push(local.connect_window.begin(true));
        }
        local.connect_window.wait_for_room().await;
        let (sender, mut written) = mpsc::channel(1);
        let transport = Box::new(Closed(reads.into_iter(), sender));
        Client::start_for(local, transport, accepted());
        written.recv().await.is_some()
    }

    #[actix_rt::test]
    async fn only_a_lone_connect_after_a_pause_is_ignored() {
        tokio::time::pause();
        let mut packet = BytesMut::new();
        codec::encode(&connect(), ProtocolVersion::V5, &mut packet);
        assert!(!is_answered(true, vec![packet.to_vec()]).await);
        assert!(is_answered(false, vec![packet.to_vec()]).await);
        assert!(is_answered(true, vec![[&packet[..], PINGREQ].concat()]).await);
        assert!(is_answered(true, vec![packet.to_vec(), PINGREQ.to_vec()]).await);
    }
}
