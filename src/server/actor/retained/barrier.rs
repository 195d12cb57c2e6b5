//! Waits for the retained messages that are in transit anywhere in the cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all, try_join_all};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::cluster::{Cluster, SubmitError};
use crate::replica::{NodeId, ShardId};

const SERVICE: &str = "retained-barrier";
/// A peer that has not answered within this time is asked again. It covers a failover.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const SHORT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Lets other nodes wait for this node's retained messages.
pub(crate) fn serve(node: &Arc<ServerContext>) {
    let served = Arc::clone(node);
    node.serve_calls(SERVICE, move |peer, _| {
        let node = Arc::clone(&served);
        async move {
            let asked_ms = clock::now().mono_ms;
            flush(&node).await.map_err(|error| error.to_string())?;
            while has_unacknowledged(&node, peer, asked_ms) {
                sleep(SHORT_POLL_INTERVAL).await;
            }
            Ok(Bytes::new())
        }
    });
}

/// Waits until the retained messages that any node has matched so far have reached this node's
/// replicas and hubs. It gives up only on a node that is declared dead.
pub(crate) async fn wait(node: &ServerContext) {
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

/// Whether a peer has yet to acknowledge a message that was forwarded by this time.
fn has_unacknowledged(node: &ServerContext, peer: NodeId, by_ms: u64) -> bool {
    let streams = node.peer_streams.of(peer);
    let to = streams.to.lock();
    to.as_ref()
        .and_then(|stream| stream.messages.items().next())
        .is_some_and(|first| first.routed_ms <= by_ms)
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
    // A connection matches a message and submits or delays it without yielding, so a task on its
    // arbiter runs after both.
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
    node.retain_order.drained().await;
    for shard in cluster.local_shards() {
        let span = || shard.submitter.bulk_span_ms();
        let Some((_, last_ms)) = span() else { continue };
        while span().is_some_and(|(first_ms, _)| first_ms <= last_ms) {
            sleep(SHORT_POLL_INTERVAL).await;
        }
    }
    let submitted: Vec<_> = (0..cluster.shards())
        .map(|shard| cluster.barrier(ShardId(shard)))
        .collect();
    try_join_all(submitted).await.map(drop)
}

/// Waits until the topics' shards have consumed the retained messages that are in the outboxes now.
/// Wills and the QoS 2 messages of persistent sessions take this path.
async fn wait_for_outboxes(node: &ServerContext, cluster: &Cluster) {
    for ((source, shard), position) in node.unconsumed_retained.last_positions(cluster) {
        cluster.consumed(shard, source, position).await;
    }
}
