//! Claims the client id in a shard ahead of the connection's first retained message there. The
//! shard then refuses the retained messages that an older connection left on another node.

use crate::actor::client::Client;
use crate::actor::publish::sparkplug;
use crate::replica::{Extension, ShardId};

use super::PublishRequest;

impl Client {
    /// Submits the claims that a message needs. Later commands of this node follow them. A QoS 2
    /// message that travels through an outbox does not, so the client's messages then wait until
    /// the claim is applied.
    pub(super) fn claim_for(
        &mut self,
        PublishRequest {
            message, receive, ..
        }: &PublishRequest,
    ) {
        let node = self.local.node();
        if sparkplug::has_certificate(node, message) {
            self.claim_once(sparkplug::certificate_shard(node, &message.topic));
        }
        if !message.retain {
            return;
        }
        let shard = node.shard_of(&message.topic);
        if receive.is_none() {
            self.claim_once(shard);
        } else if let Some(claimed) = self.claim(shard) {
            self.hold_publishes_until(claimed);
        }
    }

    fn claim_once(&self, shard: ShardId) {
        if self
            .inbound
            .sequence
            .as_ref()
            .is_some_and(|sequence| sequence.is_first_claim(shard))
        {
            drop(self.claim(shard));
        }
    }

    /// Returns `None` if no claim is needed. A claim that fails breaks the publish sequence.
    fn claim(&self, shard: ShardId) -> Option<impl Future<Output = bool> + use<>> {
        let cluster = self.local.node().cluster()?;
        let identity = self.identity.as_ref()?;
        let client = identity.client();
        // A connection that has been taken over claims nothing.
        let version = cluster.read(identity.shard, |state| {
            state.connect_version(client, self.connection)
        })??;
        let claimed = cluster.read(shard, |state| state.claimed_version(client))?;
        if !claimed.map_or_else(|| cluster.has_peers(), |claimed| claimed < version) {
            return None;
        }
        let claim = Extension::ClaimRetained {
            client: client.clone(),
            version,
        };
        let submitted =
            cluster.submit_in_sequence(shard, claim.into(), self.inbound.sequence.as_ref());
        Some(async move { submitted.await.is_ok() })
    }
}
