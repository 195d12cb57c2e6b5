//! The replicated channels: their registry, and what stores and queues have in common.
//!
//! Every operation works on any node. It submits commands to the channel's shard and reads the
//! results from the local replica.

mod admission;
mod error;
mod limits;
pub(super) mod name;
mod registry;
mod replica;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use bytestring::ByteString;
use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use troupemq_cluster::Cluster;
use troupemq_core::replica::ShardId;
use troupemq_core::replica::channel::ChannelCommand;
pub use troupemq_core::replica::channel::{Content, Pattern, Traffic};
use troupemq_server::actor::context::ServerContext;

pub(super) use admission::Waiting;
pub use error::{ChannelError, ErrorKind};
pub use limits::ChannelLimits;
pub(crate) use limits::MESSAGE_BYTES_CEILING;
pub(crate) use name::NAME_BYTES_MAX;
pub use registry::ChannelInfo;

use super::queue::{self, Gates, Queues};
use super::store::Store;

pub type Result<T> = std::result::Result<T, ChannelError>;

/// The pause before an operation is tried again after a transient error.
pub(super) const RETRY: Duration = Duration::from_millis(100);
/// The interval of the periodic work.
const TICK: Duration = Duration::from_millis(500);
/// The disk reads that may run at once.
const READS_MAX: usize = 8;

/// A node's access to the channels of the cluster. Clones share their state.
#[derive(Clone)]
pub struct Channels(Arc<Shared>);

struct Shared {
    node: Arc<ServerContext>,
    limits: ChannelLimits,
    /// Traffic that is not in the replicated statistics yet, by pattern and name.
    traffic: [Mutex<BTreeMap<ByteString, Traffic>>; Pattern::ALL.len()],
    /// Commands that end a lease or a membership, and that their shards were too busy to take.
    postponed: Mutex<Vec<(ShardId, ChannelCommand)>>,
    gates: Gates,
    reads: Semaphore,
    waiting: AtomicUsize,
    /// Bytes of the messages that are submitted and not yet stored.
    storing_bytes: AtomicUsize,
}

impl Channels {
    /// A node may have several of these. One that sends or receives messages needs `run`.
    pub fn new(node: Arc<ServerContext>, limits: ChannelLimits) -> Self {
        Self(Arc::new(Shared {
            node,
            limits,
            traffic: Default::default(),
            postponed: Mutex::default(),
            gates: Gates::default(),
            reads: Semaphore::new(READS_MAX),
            waiting: AtomicUsize::new(0),
            storing_bytes: AtomicUsize::new(0),
        }))
    }

    pub fn queues(&self) -> Queues {
        Queues::new(self.clone())
    }

    pub fn store(&self) -> Store {
        Store::new(self.clone())
    }

    pub(crate) fn limits(&self) -> &ChannelLimits {
        &self.0.limits
    }

    /// It is 0 while the node starts.
    pub(crate) fn cluster_version(&self) -> u16 {
        self.0.node.cluster().map_or(0, Cluster::cluster_version)
    }

    /// Transfers dead letters and requeued messages, and submits statistics. It never returns.
    pub async fn run(self) {
        while self.0.node.cluster().is_none() {
            tokio::time::sleep(RETRY).await;
        }
        let shards = self.0.node.cluster().map_or(0, Cluster::shards);
        let transfers =
            join_all((0..shards).map(|shard| queue::run_transfers(&self, ShardId(shard))));
        let ticks = async {
            loop {
                tokio::time::sleep(TICK).await;
                self.submit_postponed();
                Pattern::ALL
                    .into_iter()
                    .for_each(|pattern| self.submit_traffic(pattern));
            }
        };
        join(transfers, ticks).await;
    }

    /// Resolves when the incarnation that this node has at the call ends. Its transactions are then
    /// void, and other receivers get their messages.
    pub(crate) fn incarnation_ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let node = Arc::clone(&self.0.node);
        let incarnation = node.cluster().map(Cluster::incarnation);
        async move {
            while node.cluster().map(Cluster::incarnation) == incarnation {
                tokio::time::sleep(TICK).await;
            }
        }
    }

    pub(super) fn gates(&self) -> &Gates {
        &self.0.gates
    }
}
