//! Claims the client id in a shard ahead of the connection's first retained message there. The
//! shard then refuses the retained messages that an older connection left on another node.

use std::sync::Arc;

use tokio::time::timeout;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::messages::Identity;
use crate::actor::order::earlier_wills::WAIT_MAX;
use crate::actor::publish::sparkplug;
use crate::cluster::PublishSequence;
use crate::mqtt::Message;
use crate::replica::{Command, ConnectionRef, ShardId};

/// A connection that publishes.
pub(crate) struct Claimant<'a> {
    pub(crate) node: &'a ServerContext,
    pub(crate) identity: &'a Identity,
    pub(crate) connection: ConnectionRef,
    pub(crate) sequence: &'a Arc<PublishSequence>,
}

impl Claimant<'_> {
    /// Submits the claims that a message needs. Later commands of this node follow them. A QoS 2
    /// message that travels through an outbox does not, so it must wait for the result.
    pub(crate) fn claim_for(
        &self,
        message: &Message,
        via_outbox: bool,
    ) -> Option<impl Future<Output = bool> + use<>> {
        if sparkplug::has_certificate(self.node, message) {
            self.claim_once(sparkplug::certificate_shard(self.node, &message.topic));
        }
        if !message.retain {
            return None;
        }
        let shard = self.node.shard_of(&message.topic);
        if via_outbox {
            return self.claim(shard);
        }
        self.claim_once(shard);
        None
    }

    fn claim_once(&self, shard: ShardId) {
        if self.sequence.is_first_claim(shard) {
            drop(self.claim(shard));
        }
    }

    /// Returns `None` if no claim is needed. A claim that fails breaks the publish sequence.
    fn claim(&self, shard: ShardId) -> Option<impl Future<Output = bool> + use<>> {
        let cluster = self.node.cluster()?;
        let client = self.identity.client();
        // A connection that has been taken over claims nothing.
        let version = cluster.read(self.identity.shard, |state| {
            state.connect_version(client, self.connection)
        })??;
        let claimed = cluster.read(shard, |state| state.claimed_version(client))?;
        if !claimed.map_or_else(|| cluster.has_peers(), |claimed| claimed < version) {
            return None;
        }
        let claim = Command::ClaimRetained {
            client: client.clone(),
            version,
        };
        let submitted = cluster.submit_in_sequence(shard, claim, Some(self.sequence));
        Some(async move { matches!(timeout(WAIT_MAX, submitted).await, Ok(Ok(_))) })
    }
}
