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
use super::busiest::{self, Busiest};
use super::connections::{self, Connection};
use super::node::NodeDetails;
use super::samples::{ConnectRates, Reading, Sample, Step};
use super::timeline::Failover;
use super::undelivered::{self, UndeliveredReason};

const READINGS: &str = "console.reading";
const RECORDS: &str = "console.records";
/// Short, because the console matters most while a node is frozen.
const TIMEOUT: Duration = Duration::from_millis(1_500);

/// Requests and responses are JSON, so that later releases can add fields. A node answers a request
/// that it does not know with an error, and then counts as missing.
#[derive(Debug, Serialize, Deserialize)]
enum Request {
    /// Those from before cluster version 9. A node of release 0.6.0 asks until it has an answer.
    Failovers,
    Samples,
    Connections {
        client: String,
    },
    Undelivered,
    Week,
    Busiest,
    Details,
}

/// What a node sends to its peers every second.
#[derive(Debug, Serialize, Deserialize)]
struct Report {
    #[serde(flatten)]
    reading: Reading,
    conditions: Conditions,
    connects: ConnectRates,
}

/// Has only the fields that were asked for.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Records {
    uptime_ms: u64,
    failovers: Vec<Failover>,
    samples: Vec<Sample>,
    week: Vec<Step>,
    busiest: Option<Busiest>,
    details: Option<NodeDetails>,
    connections: Vec<Connection>,
    local_losses: Vec<UndeliveredReason>,
    replicated_losses: Vec<UndeliveredReason>,
}

/// The merged records, and the names of the live nodes that did not answer.
pub(crate) type Gathered<T> = (Vec<T>, Vec<String>);

pub(super) fn serve(recorder: &Arc<Recorder>) {
    let node = recorder.context.node();
    let receiver = Arc::clone(recorder);
    let answerer = Arc::clone(recorder);
    node.serve_calls(READINGS, move |from, body| {
        receiver.begin();
        if let Ok(Report {
            reading,
            conditions,
            connects,
        }) = serde_json::from_slice(&body)
        {
            receiver.conditions.lock().insert(from, conditions);
            receiver
                .samples
                .lock()
                .set_reading(from, reading, connects, clock::wall_ms());
        }
        std::future::ready(Ok(Bytes::new()))
    });
    node.serve_calls(RECORDS, move |_, body| {
        let recorder = Arc::clone(&answerer);
        // Encoding takes too long for the cluster's threads.
        let answering = answerer.context.runtime().spawn(async move {
            let request = serde_json::from_slice(&body)?;
            serde_json::to_vec(&recorder.records(&request).await)
        });
        async move {
            answering
                .await
                .map_err(|error| error.to_string())?
                .map(Bytes::from)
                .map_err(|error| error.to_string())
        }
    });
}

impl Recorder {
    /// A client's recent connections, newest first.
    pub(crate) async fn connections(&self, client: &str) -> Gathered<Connection> {
        let (all, missing) = self
            .gather(&Request::Connections {
                client: client.to_owned(),
            })
            .await;
        (
            connections::merge(all.into_iter().flat_map(|records| records.connections)),
            missing,
        )
    }

    /// Dead members count as missing too, because only they have their local counts.
    pub(crate) async fn undelivered(&self) -> Gathered<UndeliveredReason> {
        let (all, mut missing) = self.gather(&Request::Undelivered).await;
        let node = self.context.node();
        let members = node
            .cluster()
            .map(troupemq_cluster::Cluster::members)
            .unwrap_or_default();
        missing.extend(
            members
                .into_iter()
                .filter(|it| !it.alive && it.id != node.id())
                .map(|it| it.name),
        );
        missing.sort_unstable();
        missing.dedup();
        let (local, replicated): (Vec<_>, Vec<_>) = all
            .into_iter()
            .map(|it| (it.local_losses, it.replicated_losses))
            .unzip();
        (
            undelivered::merge(local.concat(), replicated.concat()),
            missing,
        )
    }

    pub(crate) async fn busiest(&self) -> Busiest {
        let (all, missing) = self.gather(&Request::Busiest).await;
        Busiest::merge(
            &all.into_iter()
                .filter_map(|records| records.busiest)
                .collect::<Vec<_>>(),
            missing,
        )
    }

    pub(crate) async fn details(&self, node: NodeId) -> Option<NodeDetails> {
        if node == self.context.node().id() {
            Some(self.own_details())
        } else {
            self.ask(node, &Request::Details).await?.details
        }
    }

    pub(super) async fn adopt_week(&self) {
        let (all, _) = self.gather(&Request::Week).await;
        all.into_iter()
            .for_each(|records| self.samples.lock().adopt_week(records.week));
    }

    /// Copies the samples from before this node started, so that they survive a rolling restart.
    pub(super) async fn adopt_samples(&self) {
        for peer in self
            .context
            .node()
            .cluster()
            .map(troupemq_cluster::Cluster::peers)
            .unwrap_or_default()
        {
            if let Some(records) = self.ask(peer, &Request::Samples).await {
                self.samples.lock().adopt(records.samples);
                return;
            }
        }
    }

    pub(super) fn broadcast(&self, reading: &Reading, connects: ConnectRates, peers: &[NodeId]) {
        let conditions = self
            .conditions
            .lock()
            .get(&self.context.node().id())
            .cloned()
            .unwrap_or_default();
        let Ok(body) = serde_json::to_vec(&Report {
            reading: reading.clone(),
            conditions,
            connects,
        })
        .map(Bytes::from) else {
            return;
        };
        for peer in peers {
            // A peer that misses it gets the next one.
            let _unreachable = self.context.node().notify(*peer, READINGS, body.clone());
        }
    }

    /// The records of the node that has run longest come first.
    async fn gather(&self, request: &Request) -> Gathered<Records> {
        let node = self.context.node();
        let mut peers = node
            .cluster()
            .map(troupemq_cluster::Cluster::members)
            .unwrap_or_default();
        peers.retain(|member| member.alive && member.id != node.id());
        let (own, answers) = tokio::join!(
            self.records(request),
            join_all(peers.iter().map(|peer| self.ask(peer.id, request)))
        );
        let mut all = vec![own];
        let mut missing = Vec::new();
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
        let timeout = if matches!(request, Request::Busiest) {
            busiest::WINDOW + TIMEOUT
        } else {
            TIMEOUT
        };
        serde_json::from_slice(
            &self
                .context
                .node()
                .call(peer, RECORDS, body.into(), timeout)
                .await
                .ok()?,
        )
        .ok()
    }

    async fn records(&self, request: &Request) -> Records {
        let mut records = Records {
            uptime_ms: self.uptime_ms(),
            ..Records::default()
        };
        match request {
            Request::Failovers => records.failovers = self.old_failovers.lock().clone(),
            Request::Samples => {
                records.samples = self.samples.lock().history().iter().cloned().collect()
            }
            Request::Connections { client } => {
                records.connections = self.connections.lock().of(client)
            }
            Request::Week => records.week = self.samples.lock().week(),
            Request::Busiest => {
                records.busiest = Some(self.sampler.sample(&self.context.node().tap).await)
            }
            Request::Details => records.details = Some(self.own_details()),
            Request::Undelivered => {
                let losses = self.losses.lock();
                records.local_losses = losses.local.reasons();
                records.replicated_losses = losses.replicated.reasons();
            }
        }
        records
    }
}
