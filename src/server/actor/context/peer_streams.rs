//! The streams of QoS 1 and 2 messages to and from peers. `publish::forward` operates them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use smallvec::SmallVec;
use tokio::sync::oneshot;

use crate::actor::flow::peer_stream::{Incoming, Outgoing};
use crate::cluster::SubmitError;
use crate::mqtt::{Message, QoS};
use crate::replica::{Incarnation, NodeId};
use crate::routing::ClientRoute;

/// Clients, each with the QoS of its delivery.
pub(crate) type Receivers = SmallVec<(Arc<ClientRoute>, QoS), 1>;

/// A message that a peer has not acknowledged.
pub(crate) struct Forwarded {
    pub(crate) message: Arc<Message>,
    /// The peer's clients that are to get it, for the report if it is lost.
    pub(crate) receivers: Receivers,
    /// Monotonic time at which the message was routed.
    pub(crate) routed_ms: u64,
    /// Releases the publisher's acknowledgement.
    pub(crate) done: oneshot::Sender<Result<(), SubmitError>>,
}

/// The stream from one incarnation of this node to one incarnation of a peer.
pub(crate) struct ToPeer {
    pub(crate) own: Incarnation,
    pub(crate) peer: Incarnation,
    pub(crate) messages: Outgoing<Forwarded>,
    /// The link's epoch when the sent messages were passed to it.
    pub(crate) epoch: u64,
    /// Ticks since the last acknowledgement, while messages were waiting.
    pub(crate) idle_ticks: u32,
    /// Unacknowledged large payloads, which later frames may overtake.
    pub(crate) large: usize,
    /// The peer is slow and has delayed publishers, so its subscribers are disconnected without a
    /// wait.
    pub(crate) is_blocking: bool,
}

#[derive(Default)]
pub(crate) struct FromPeer {
    pub(crate) messages: Incoming,
    /// A task is about to send an acknowledgement.
    pub(crate) is_acknowledging: bool,
}

/// Both directions of the traffic with one peer.
#[derive(Default)]
pub(crate) struct Streams {
    pub(crate) to: Mutex<Option<ToPeer>>,
    pub(crate) from: Mutex<FromPeer>,
}

#[derive(Default)]
pub(crate) struct PeerStreams(RwLock<BTreeMap<NodeId, Arc<Streams>>>);

impl PeerStreams {
    pub(crate) fn of(&self, peer: NodeId) -> Arc<Streams> {
        if let Some(streams) = self.0.read().get(&peer) {
            return Arc::clone(streams);
        }
        Arc::clone(self.0.write().entry(peer).or_default())
    }

    pub(crate) fn all(&self) -> Vec<(NodeId, Arc<Streams>)> {
        self.0
            .read()
            .iter()
            .map(|(peer, streams)| (*peer, Arc::clone(streams)))
            .collect()
    }
}
