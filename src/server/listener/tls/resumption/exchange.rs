//! Exchanges ticket keys with the other nodes.
//!
//! A request and its response each carry all keys that their sender accepts. A node that restarts
//! therefore gets its earlier keys back, and those of nodes that are down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;

use super::NodeTickets;
use crate::actor::ServerContext;
use crate::actor::context::calls::QUERY_TIMEOUT;
use crate::actor::mailbox::clock;
use crate::cluster::ENCRYPTED_LINKS;
use crate::config::settings::ClusterSettings;

const SERVICE: &str = "tls-ticket-keys";
/// The interval of checks for new keys and new links.
const PERIOD: Duration = Duration::from_secs(1);
/// A starting node should have the keys before its first client.
const STARTING_PERIOD: Duration = Duration::from_millis(50);
/// A response is lost until the peer's link to a starting node is up.
const STARTING_TIMEOUT: Duration = Duration::from_millis(200);
/// The rounds at the starting pace after the node is ready, because links may still come up.
const STARTING_ROUNDS: u32 = 20;

/// Runs until it is dropped. No key leaves this node while a link may be plaintext, which is while
/// the cluster may have a node of the previous release and certificates are not required.
pub async fn share_keys(node: Arc<ServerContext>, tickets: NodeTickets, settings: ClusterSettings) {
    let Some(cluster) = node.cluster().filter(|_| settings.enabled) else {
        return;
    };
    let requires_tls = settings.tls.is_some_and(|tls| !tls.optional);
    while !requires_tls && cluster.cluster_version() < ENCRYPTED_LINKS {
        let is_starting = !cluster.has_been_ready();
        tokio::time::sleep(if is_starting { STARTING_PERIOD } else { PERIOD }).await;
    }
    let keys = Arc::clone(&tickets.keys);
    node.serve_calls(SERVICE, move |_, body| {
        keys.import(&body, clock::wall_ms());
        std::future::ready(Ok(keys.export(clock::wall_ms()).into()))
    });
    let mut exported = Bytes::new();
    // The epoch of the link on which each peer has received `exported`.
    let mut confirmed = BTreeMap::new();
    let mut starting_rounds = STARTING_ROUNDS;
    loop {
        if cluster.has_been_ready() {
            starting_rounds = starting_rounds.saturating_sub(1);
        }
        let (period, timeout) = match starting_rounds {
            0 => (PERIOD, QUERY_TIMEOUT),
            _ => (STARTING_PERIOD, STARTING_TIMEOUT),
        };
        let current = tickets.keys.export(clock::wall_ms());
        if current != exported {
            exported = current.into();
            confirmed.clear();
        }
        let mut exchanges = Vec::new();
        for peer in cluster.peers() {
            let epoch = cluster.link_epoch(peer);
            if cluster.has_met(peer) && confirmed.get(&peer) != Some(&epoch) {
                let response = node.call(peer, SERVICE, exported.clone(), timeout);
                let keys = &tickets.keys;
                exchanges.push(async move {
                    keys.import(&response.await.ok()?, clock::wall_ms());
                    Some((peer, epoch))
                });
            }
        }
        confirmed.extend(join_all(exchanges).await.into_iter().flatten());
        tokio::time::sleep(period).await;
    }
}
