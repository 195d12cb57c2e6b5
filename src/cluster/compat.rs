//! Released public names, kept as hidden aliases of the current ones.

use std::sync::Arc;

use bytes::Bytes;

use crate::error::SubmitError;
use crate::handle::Cluster;
use crate::protocol::peer_message::PeerMessage;
use crate::replica::event::Outcome;
use crate::replica::{Command, NodeId, ShardId, since};
use crate::shard::submit::PublishSequence;

pub use crate::env::blocking::spawn_detached as beside;
pub use crate::env::random as chance;
pub use crate::handle::ANNOUNCE_SHUTDOWN as GOODBYE;
pub use crate::shard::submit::PublishSequence as Lane;

impl Cluster {
    #[doc(hidden)]
    #[inline]
    pub fn level(&self) -> u16 {
        self.cluster_version()
    }

    #[doc(hidden)]
    #[inline]
    pub fn submit_in_lane(
        &self,
        shard: ShardId,
        command: Command,
        sequence: Option<&Arc<PublishSequence>>,
    ) -> impl Future<Output = Result<Outcome, SubmitError>> + Send + use<> {
        self.submit_in_sequence(shard, command, sequence)
    }

    #[doc(hidden)]
    #[inline]
    pub fn submit_everywhere_in_lane(
        &self,
        shard: ShardId,
        command: Command,
        sequence: Option<&Arc<PublishSequence>>,
    ) -> impl Future<Output = Result<Outcome, SubmitError>> + Send + use<> {
        self.submit_everywhere_in_sequence(shard, command, sequence)
    }

    #[doc(hidden)]
    #[inline]
    pub fn untaken_events(&self) -> usize {
        self.unconsumed_events()
    }

    #[doc(hidden)]
    #[inline]
    pub fn left_out_total(&self) -> u64 {
        self.excluded_total()
    }

    #[doc(hidden)]
    #[inline]
    pub fn hears(&self, node: NodeId) -> bool {
        self.is_connected_to(node)
    }

    #[doc(hidden)]
    #[inline]
    pub fn hears_majority(&self) -> bool {
        self.reaches_majority()
    }

    #[doc(hidden)]
    #[inline]
    pub fn misplaced(&self) -> Option<String> {
        self.cluster_mismatch()
    }

    #[doc(hidden)]
    #[inline]
    pub fn in_reach(&self) -> String {
        self.reachability()
    }

    #[doc(hidden)]
    #[inline]
    pub async fn say_goodbye(&self) {
        self.announce_shutdown().await;
    }

    #[doc(hidden)]
    #[inline]
    pub fn leaves_work(&self) -> bool {
        self.is_draining_or_stopping()
    }

    #[doc(hidden)]
    #[inline]
    pub fn led(&self) -> Vec<String> {
        self.led_groups()
    }
}

impl PublishSequence {
    #[doc(hidden)]
    #[inline]
    pub fn break_off(&self) {
        self.mark_broken();
    }
}

impl PeerMessage {
    #[doc(hidden)]
    pub const NUMBERED_SINCE: u16 = since::NUMBERED_MESSAGES;
    #[doc(hidden)]
    pub const CALLS_SINCE: u16 = since::CALLS;
    #[doc(hidden)]
    pub const SESSIONS_SINCE: u16 = since::ROUTED_SESSIONS;

    #[doc(hidden)]
    #[inline]
    pub fn cut(&mut self) -> Bytes {
        self.take_payload()
    }

    #[doc(hidden)]
    #[inline]
    pub fn fill(&mut self, payload: Bytes) {
        self.set_payload(payload);
    }
}
