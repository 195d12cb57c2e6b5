//! Finds out the number of shards of peers that refuse this node because of it.
//!
//! The handshake's refusal names the number, but it is not authenticated. So the node connects
//! again with that number. Every release answers both handshakes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::env::clock::monotonic_ms;
use crate::settings::Dns;

use super::frame::Class;
use super::handshake::{HandshakeError, LinkRefusal, SHARDS_UNKNOWN};
use super::link::{HANDSHAKE_TIMEOUT, connect};
use super::refusal::PeerShards;
use super::{Transport, discovery};

impl Transport {
    /// The number that a node without data should take instead of its own, according to the nodes
    /// at these addresses. Call it on a transport that is not started. Nodes that have not answered
    /// within `HANDSHAKE_TIMEOUT` are left out.
    pub(crate) async fn ask_for_shards(
        &self,
        addresses: &[String],
        dns: Option<&Dns>,
    ) -> Option<u16> {
        let asking = self.with_shards(SHARDS_UNKNOWN)?;
        let resolved = stream::iter(dns)
            .then(discovery::resolve)
            .flat_map(|resolved| stream::iter(resolved.unwrap_or_default()))
            .map(|address| address.to_string());
        let answers = stream::iter(addresses.to_vec())
            .chain(resolved)
            .map(|address| asking.ask(address))
            .buffer_unordered(usize::MAX)
            .take_until(sleep(HANDSHAKE_TIMEOUT));
        let mut answers = answers.boxed();
        let mut decisive: Option<PeerShards> = None;
        while decisive.is_none_or(|peer| !peer.has_cluster)
            && let Some(answer) = answers.next().await
        {
            decisive = decisive.max(answer);
        }
        decisive
            .filter(|peer| peer.overrides(self.shards))
            .map(|peer| peer.shards)
    }

    /// The number that this node should take instead of its own, if it has no data. A peer without
    /// a cluster counts only once the members of a cluster have had time to connect.
    pub(crate) fn shards_to_adopt(&self) -> Option<u16> {
        let now_ms = monotonic_ms();
        let (peer, since_ms) = self.last_refusal.peer_shards(now_ms)?;
        let has_waited = u128::from(now_ms.saturating_sub(since_ms)) >= self.silence.as_millis();
        (peer.overrides(self.shards) && (peer.has_cluster || has_waited)).then_some(peer.shards)
    }

    /// The number of a cluster that this node cannot join, because its own differs.
    pub(crate) fn shards_of_other_cluster(&self) -> Option<u16> {
        let (peer, _) = self.last_refusal.peer_shards(monotonic_ms())?;
        peer.has_cluster.then_some(peer.shards)
    }

    /// Records the number of the node at `address`, if it has refused this node because of it.
    pub(super) async fn learn_shards(&self, address: &str, error: &HandshakeError) {
        if self.cluster_id.read().is_some() {
            return;
        }
        if let Some(peer) = self.confirm_shards(address, error).await {
            self.last_refusal.record_shards(peer, monotonic_ms());
        }
    }

    async fn ask(&self, address: String) -> Option<PeerShards> {
        let error = connect(self, &address, Class::Relay).await.err()?;
        self.confirm_shards(&address, &error).await
    }

    async fn confirm_shards(&self, address: &str, error: &HandshakeError) -> Option<PeerShards> {
        let HandshakeError::RefusedByPeer(LinkRefusal::Shards { acceptor, .. }) = error else {
            return None;
        };
        // A connection of this class does not make the peer register this node.
        let (_, who) = connect(&self.with_shards(*acceptor)?, address, Class::Relay)
            .await
            .ok()?;
        Some(PeerShards::of(&who))
    }

    /// A transport that introduces itself like this one, but with another number.
    fn with_shards(&self, shards: u16) -> Option<Self> {
        let plain = Arc::into_inner(Self::new(
            &self.name,
            &self.address,
            self.incarnation.load(Ordering::Relaxed),
            shards,
            &self.secret,
            self.silence,
            None,
        ))?;
        Some(Self {
            process: self.process,
            versions: Mutex::new(self.versions()),
            tls: self.tls.clone(),
            ..plain
        })
    }
}
