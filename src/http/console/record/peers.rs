//! Collects the records of all nodes.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use troupemq_core::replica::NodeId;
use troupemq_server::actor::mailbox::clock;

use super::Recorder;
use super::attention::Conditions;
use super::connections::{self, Connection};
use super::samples::{Reading, Sample};
use super::timeline::{self, Failover};
use super::undelivered::{self, UndeliveredReason};

const READINGS: &str = "console.reading";
const RECORDS: &str = "console.records";
/// Short, because the console matters most while a node is frozen.
const TIMEOUT: Duration = Duration::from_millis(1_500);

/// Requests and responses are JSON, so that later releases can add fields.
#[derive(Debug, Serialize, Deserialize)]
enum Request {
    Failovers,
    Samples,
    Connections { client: String },
    Undelivered,
}

/// What a node sends to its peers every second.
#[derive(Debug, Serialize, Deserialize)]
struct Report {
    #[serde(flatten)]
    reading: Reading,
    /// Older releases send none.
    #[serde(default)]
    conditions: Conditions,
}

/// Has only the fields that were asked for.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Records {
    uptime_ms: u64,
    failovers: Vec<Failover>,
    samples: Vec<Sample>,
    connections: Vec<Connection>,
    local_losses: Vec<UndeliveredReason>,
    replicated_losses: Vec<UndeliveredReason>,
}

/// The merged records, and the names of the live nodes that did not answer.
pub type Gathered<T> = (Vec<T>, Vec<String>);

pub(super) fn serve(recorder: &Arc<Recorder>) {
    let (node, receiver, answerer) = (recorder.context.node(), Arc::clone(recorder), Arc::clone(recorder));
    node.serve_calls(READINGS, move |from, body| {
        receiver.begin();
        if let Ok(Report { reading, conditions }) = serde_json::from_slice(&body) {
            receiver.conditions.lock().insert(from, conditions);
            receiver.samples.lock().set_reading(from, reading, clock::wall_ms());
        }
        std::future::ready(Ok(Bytes::new()))
    });
    node.serve_calls(RECORDS, move |_, body| {
        let recorder = Arc::clone(&answerer);
        // Encoding takes too long for the cluster's threads.
        let answering = answerer.context.runtime().spawn(async move {
            serde_json::from_slice(&body).and_then(|request| serde_json::to_vec(&recorder.records(&request)))
        });
        async move { answering.await.map_err(|error| error.to_string())?.map(Bytes::from).map_err(|error| error.to_string()) }
    });
}

impl Recorder {
    /// All failovers, newest first.
    pub async fn failovers(&self) -> Gathered<Failover> {
        let (all, missing) = self.gather(&Request::Failovers).await;
        (timeline::merge(all.into_iter().map(|records| records.failovers).collect()), missing)
    }

    /// A client's recent connections, newest first.
    pub async fn connections(&self, client: &str) -> Gathered<Connection> {
        let (all, missing) = self.gather(&Request::Connections { client: client.to_owned() }).await;
        (connections::merge(all.into_iter().flat_map(|records| records.connections)), missing)
    }

    /// Dead members count as missing too, because only they have their local counts.
    pub async fn undelivered(&self) -> Gathered<UndeliveredReason> {
        let (all, mut missing) = self.gather(&Request::Undelivered).await;
        let node = self.context.node();
        let members = node.cluster().map(troupemq_cluster::Cluster::members).unwrap_or_default();
        missing.extend(members.into_iter().filter(|it| !it.alive && it.id != node.id()).map(|it| it.name));
        missing.sort_unstable();
        missing.dedup();
        let (local, replicated): (Vec<_>, Vec<_>) = all.into_iter().map(|it| (it.local_losses, it.replicated_losses)).unzip();
        (undelivered::merge(local.concat(), replicated.concat()), missing)
    }

    /// Copies the history from before this node started, so that it survives a rolling restart.
    pub(super) async fn adopt_history(&self) {
        let (failovers, _) = self.failovers().await;
        self.timeline.lock().adopt(failovers);
        for peer in self.context.node().cluster().map(troupemq_cluster::Cluster::peers).unwrap_or_default() {
            if let Some(records) = self.ask(peer, &Request::Samples).await {
                self.samples.lock().adopt(records.samples);
                return;
            }
        }
    }

    pub(super) fn broadcast(&self, reading: &Reading, peers: &[NodeId]) {
        let conditions = self.conditions.lock().get(&self.context.node().id()).cloned().unwrap_or_default();
        let Ok(body) = serde_json::to_vec(&Report { reading: reading.clone(), conditions }).map(Bytes::from) else { return };
        for peer in peers {
            // A peer that misses it gets the next one.
            let _unreachable = self.context.node().notify(*peer, READINGS, body.clone());
        }
    }

    /// The records of the node that has run longest come first.
    async fn gather(&self, request: &Request) -> Gathered<Records> {
        let node = self.context.node();
        let mut peers = node.cluster().map(troupemq_cluster::Cluster::members).unwrap_or_default();
        peers.retain(|member| member.alive && member.id != node.id());
        let answers = join_all(peers.iter().map(|peer| self.ask(peer.id, request))).await;
        let (mut all, mut missing) = (vec![self.records(request)], Vec::new());
        for (peer, answer) in peers.into_iter().zip(answers) {
            match answer {
                Some(records) => all.push(records),
                None => missing.push(peer.name),
            }
        }
        all.sort_by_key(|records| Reverse(records.uptime_ms));
        missing.sort_unstable();
        (all, missing)
    }

    async fn ask(&self, peer: NodeId, request: &Request) -> Option<Records> {
        let body = serde_json::to_vec(request).ok()?;
        serde_json::from_slice(&self.context.node().call(peer, RECORDS, body.into(), TIMEOUT).await.ok()?).ok()
    }

    fn records(&self, request: &Request) -> Records {
        let mut records = Records { uptime_ms: self.uptime_ms(), ..Records::default() };
        match request {
            Request::Failovers => records.failovers = self.timeline.lock().failovers().cloned().collect(),
            Request::Samples => records.samples = self.samples.lock().history().iter().cloned().collect(),
            Request::Connections { client } => records.connections = self.connections.lock().of(client),
            Request::Undelivered => {
                let losses = self.losses.lock();
                (records.local_losses, records.replicated_losses) = (losses.local.reasons(), losses.replicated.reasons());
            }
        }
        records
    }
}
