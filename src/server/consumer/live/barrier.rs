//! Closes the gap between the retained store and a new live subscription.
//!
//! A retained message that was matched before the subscription took effect is not delivered live.
//! So the subscriber must not read the store until that message is in it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all, try_join_all};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::session_of;
use crate::actor::context::ServerContext;
use crate::cluster::{Cluster, SubmitError};
use crate::internal_client::InternalClient;
use crate::replica::{Command, NodeId, ShardId};

const SERVICE: &str = "retained-barrier";
/// A peer that has not answered within this time is asked again. It covers a failover.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const OUTBOX_POLL_INTERVAL: Duration = Duration::from_millis(1);

impl InternalClient {
    /// Lets other nodes wait for this node's retained messages. Every node must call this once.
    pub fn serve_retained_barrier(&self) {
        let node = Arc::clone(self.node());
        self.node().serve_calls(SERVICE, move |_, _| {
            let node = Arc::clone(&node);
            async move {
                flush(&node)
                    .await
                    .map(|()| Bytes::new())
                    .map_err(|error| error.to_string())
            }
        });
    }

    /// Waits until this node's replicas hold the retained messages that any node has matched so
    /// far, and all nodes have applied this node's earlier commands. It gives up only on a node
    /// that is declared dead, so the caller needs its own time limit.
    pub async fn wait_for_retained(&self) {
        let node = self.node();
        let Some(cluster) = node.cluster() else {
            return;
        };
        let own = async {
            while flush(node).await.is_err() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let peers = cluster
            .peers()
            .into_iter()
            .map(|peer| flush_peer(node, cluster, peer));
        join(own, join_all(peers)).await;
        wait_for_outboxes(node, cluster).await;
    }
}

async fn flush_peer(node: &ServerContext, cluster: &Cluster, peer: NodeId) {
    let died = async {
        while cluster.peers().contains(&peer) {
            sleep(POLL_INTERVAL).await;
        }
    };
    let flushed = async {
        while node
            .call(peer, SERVICE, Bytes::new(), CALL_TIMEOUT)
            .await
            .is_err()
        {
            sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = flushed => {}
        () = died => {}
    }
}

/// Waits until all nodes have applied the commands for the messages that this node has matched.
async fn flush(node: &ServerContext) -> Result<(), SubmitError> {
    // A node that has not been ready has matched nothing.
    let Some(cluster) = node.cluster().filter(|cluster| cluster.has_been_ready()) else {
        return Ok(());
    };
    // A connection matches and submits without yielding, so a task on its arbiter runs after both.
    let arbiters = (0..node.hubs().len())
        .filter_map(|number| node.arbiter(number))
        .map(|arbiter| {
            let (ran, waiting) = oneshot::channel::<()>();
            arbiter.spawn_fn(move || drop(ran));
            waiting
        });
    let arbiters: Vec<_> = arbiters.collect();
    join_all(arbiters).await;
    drop(node.live.routing_retained.write());
    join_all(node.detours.pending()).await;
    // A node's commands apply in the order of submission, and this one has no effect.
    let client = session_of(cluster).1;
    let connection = node.connection_ref(0);
    let nothing = || Command::Unsubscribe {
        client: client.clone(),
        connection,
        filters: Vec::new(),
    };
    let submitted: Vec<_> = (0..cluster.shards())
        .map(|shard| cluster.submit_everywhere(ShardId(shard), nothing()))
        .collect();
    try_join_all(submitted).await.map(drop)
}

/// Waits until the topics' shards have consumed the retained messages that are in the outboxes now.
/// Wills and the QoS 2 messages of persistent sessions take this path.
async fn wait_for_outboxes(node: &ServerContext, cluster: &Cluster) {
    for ((source, shard), position) in node.unconsumed_retained.last_positions(cluster) {
        while cluster.read(shard, |state| state.taken(source) < position) == Some(true) {
            sleep(OUTBOX_POLL_INTERVAL).await;
        }
    }
}
