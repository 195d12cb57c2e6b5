//! Requests to the admin services of the other nodes. They are JSON, so that nodes of different
//! releases can add fields.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use troupemq_core::replica::{ConnectionRef, NodeId};
use troupemq_mqtt::{GroupId, QoS, SubscriptionFilter};
use troupemq_server::actor::auth::authorizer::Selector;
use troupemq_server::actor::context::ServerContext;
use troupemq_server::actor::context::calls::CallError;
use troupemq_server::actor::worker::inspection::PurgeBound;

use super::audit::AuditSearch;
use super::files::AdminFile;
use super::records::Entry;
use super::{Admin, BanTarget, ClusterCommand, FindingSearch};
use crate::rest::ApiError;
use crate::rest::model::{Ban, CheckRequest, Page, PayloadId};

const SERVICE: &str = "admin";
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
const OWN_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Status,
    Command(ClusterCommand),
    /// Returns the log level, after changing it if one is given.
    LogLevel(Option<String>),
    Connection(ConnectionRef),
    PeekQueue {
        connection: ConnectionRef,
        /// Release 0.6.0 ignores it.
        #[serde(default)]
        skipped: usize,
        limit: usize,
        payload_bytes_max: usize,
    },
    PurgeQueue(ConnectionRef),
    FullestQueues(usize),
    DetectedBans,
    RemoveDetectedBan(BanTarget),
    MergeRecords(Vec<(String, Entry)>),
    ReadFile {
        file: AdminFile,
        offset: u64,
    },
    Diagnostics,
    Archives,
    AuditLog(usize),
    IsHoldingPublishers(String),
    TraceLines {
        id: String,
        limit: usize,
    },
    AddDetectedBans(Vec<Ban>),
    AllBans,
    RestoreBans(Vec<Ban>),
    HandOverBans(NodeId),
    LastImport,
    Diagnosis(String),
    CheckPermission(ConnectionRef, CheckRequest),
    PrepareSubscription {
        connection: ConnectionRef,
        filter: SubscriptionFilter,
        qos: QoS,
    },
    Findings(FindingSearch),
    FindingKinds(Vec<String>),
    /// With the connected clients that have the fullest stored queues.
    Conditions(Vec<String>),
    Reauthorize(Selector),
    /// Client ids and user names.
    ForgetLogins(Vec<String>),
    // The following need `Admin::knows_version_12`.
    PurgeGroup {
        group: GroupId,
        before_seq: u64,
    },
    PurgeUnsent {
        connection: ConnectionRef,
        before_seq: u64,
        through_ms: u64,
    },
    SearchAuditLog(AuditSearch),
    /// Only a node that knows it lists a `PayloadId`.
    PayloadPart {
        connection: ConnectionRef,
        id: PayloadId,
        offset: usize,
    },
}

/// Sends a request to this node's service, for a caller that does not have it.
pub(super) async fn ask_own<T: DeserializeOwned>(
    node: &ServerContext,
    request: &Request,
) -> Result<T, ApiError> {
    let body = serde_json::to_vec(request).map_err(ApiError::internal)?;
    let response = node
        .call(node.id(), SERVICE, body.into(), OWN_TIMEOUT)
        .await
        .map_err(ApiError::unavailable)?;
    serde_json::from_slice(&response).map_err(ApiError::internal)?
}

/// The responses of all members, ordered by name.
pub(super) struct Answers<T> {
    pub(super) answers: Vec<(NodeId, String, T)>,
    /// The members that gave none.
    pub(super) missing: Vec<String>,
}

impl<T> Answers<T> {
    pub(super) fn into_page<I: IntoIterator>(self, items: impl Fn(T) -> I) -> Page<I::Item> {
        let items = self
            .answers
            .into_iter()
            .flat_map(|(_, _, answer)| items(answer))
            .collect();
        Page {
            items,
            links: None,
            missing_nodes: self.missing,
        }
    }
}

impl Admin {
    pub(super) fn serve_peers(self: &Arc<Self>) {
        let admin = Arc::clone(self);
        self.node.serve_calls(SERVICE, move |from, body| {
            let serving = Arc::clone(&admin);
            // A task, so that a command continues if its caller stops waiting.
            let task = admin.runtime.spawn(async move {
                let request = serde_json::from_slice(&body)
                    .map_err(|error| format!("the request is unknown ({error})"))?;
                serving
                    .answer(from, request)
                    .await
                    .map(Bytes::from)
                    .map_err(|error| error.to_string())
            });
            async move {
                task.await
                    .unwrap_or_else(|_| Err("the node is stopping".to_owned()))
            }
        });
    }

    /// Returns a `Result<_, ApiError>` as JSON.
    async fn answer(&self, from: NodeId, request: Request) -> serde_json::Result<Vec<u8>> {
        fn json<T: Serialize>(result: &Result<T, ApiError>) -> serde_json::Result<Vec<u8>> {
            serde_json::to_vec(result)
        }
        match request {
            Request::Status => json(&Ok(self.status().for_peer())),
            Request::Command(command) => json(&self.local_command(command).await),
            Request::LogLevel(level) => json(&self.local_log_level(level.as_deref())),
            Request::Connection(connection) => json(&Ok(self.local_connection(connection).await)),
            Request::PeekQueue {
                connection,
                skipped,
                limit,
                payload_bytes_max,
            } => json(&Ok(self
                .peek_local_queue(connection, skipped, limit, payload_bytes_max)
                .await)),
            Request::PayloadPart {
                connection,
                id,
                offset,
            } => json(&Ok(self.local_payload_part(connection, id, offset).await)),
            Request::PurgeQueue(connection) => {
                let bound = PurgeBound {
                    before_seq: 0,
                    through_ms: u64::MAX,
                };
                json(&self.purge_local_queue(connection, bound).await)
            }
            Request::PurgeUnsent {
                connection,
                before_seq,
                through_ms,
            } => {
                let bound = PurgeBound {
                    before_seq,
                    through_ms,
                };
                json(&self.purge_local_queue(connection, bound).await)
            }
            Request::PurgeGroup { group, before_seq } => {
                json(&self.purge_local_group(&group, before_seq).await)
            }
            Request::FullestQueues(limit) => json(&Ok(self.fullest_local_queues(limit))),
            Request::DetectedBans => json(&Ok(self.detected_bans())),
            Request::RemoveDetectedBan(target) => json(&Ok(self.remove_detected_ban(&target))),
            Request::MergeRecords(entries) => json(&self.merge_records(from, entries).await),
            Request::ReadFile { file, offset } => json(&self.read_local_file(&file, offset).await),
            Request::Diagnostics => json(&self.local_diagnostics().await),
            Request::Archives => json(&self.local_archives().await),
            Request::AuditLog(limit) => {
                json(&self.local_audit_log(AuditSearch::latest(limit)).await)
            }
            Request::SearchAuditLog(search) => json(&self.local_audit_log(search).await),
            Request::IsHoldingPublishers(client) => {
                json(&Ok(self.node.is_holding_publishers(&client)))
            }
            Request::TraceLines { id, limit } => json(&self.local_trace_lines(id, limit).await),
            Request::AddDetectedBans(bans) => json(&Ok(self.add_detected_bans(&bans))),
            Request::AllBans => json(&self.bans(None, usize::MAX).await.map(|all| all.items)),
            Request::RestoreBans(bans) => json(&Box::pin(self.restore_bans(bans)).await),
            Request::HandOverBans(to) => json(&self.hand_over_bans(to).await),
            Request::LastImport => json(&Ok(self.import.lock().clone())),
            Request::Diagnosis(id) => json(&Ok(self.local_diagnosis(&id).await)),
            Request::Findings(search) => json(&Ok(self.local_findings(&search))),
            Request::FindingKinds(ids) => json(&Ok(self.local_finding_kinds(&ids))),
            Request::Conditions(ids) => json(&Ok(self.local_conditions(ids).await)),
            Request::ForgetLogins(names) => {
                self.forget_logins_locally(&names);
                json(&Ok(()))
            }
            Request::Reauthorize(selector) => json(&self.reauthorize_locally(&selector).await),
            Request::CheckPermission(connection, request) => {
                json(&self.check_local_permission(connection, &request).await)
            }
            Request::PrepareSubscription {
                connection,
                filter,
                qos,
            } => json(&self.prepare_subscription(connection, filter, qos).await),
        }
    }

    /// Sends a request to a node, which may be this one.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: &Request,
        timeout: Duration,
    ) -> Result<T, ApiError> {
        let body = serde_json::to_vec(request).map_err(ApiError::internal)?;
        let failed = |why: &dyn std::fmt::Display| {
            ApiError::unavailable(format_args!(
                "No answer from {}: {why}",
                self.node_names()(node)
            ))
        };
        let response = tokio::select! {
            biased;
            response = self.node.call(node, SERVICE, body.into(), timeout) => response,
            () = self.link_lost(node) => Err(CallError::Unreachable),
        };
        let body = response.map_err(|error| failed(&error))?;
        serde_json::from_slice(&body).map_err(|error| failed(&error))?
    }

    /// Resolves some time after the link to a peer is lost, so that a long request does not wait
    /// for a node that has died.
    async fn link_lost(&self, node: NodeId) {
        loop {
            tokio::time::sleep(TIMEOUT).await;
            if node != self.cluster.node() && !self.cluster.is_connected_to(node) {
                return;
            }
        }
    }

    pub(super) async fn ask_all<T: DeserializeOwned>(&self, request: &Request) -> Answers<T> {
        self.ask_all_within(request, TIMEOUT).await
    }

    pub(super) async fn ask_all_within<T: DeserializeOwned>(
        &self,
        request: &Request,
        timeout: Duration,
    ) -> Answers<T> {
        let own = self.cluster.node();
        let peers = self
            .cluster
            .members()
            .into_iter()
            .filter(|member| member.id != own);
        let mut nodes: Vec<(String, NodeId)> =
            peers.map(|member| (member.name, member.id)).collect();
        nodes.push((self.name.clone(), own));
        nodes.sort_unstable();
        let responses = join_all(nodes.iter().map(|(_, id)| self.ask(*id, request, timeout))).await;
        let mut all = Answers {
            answers: Vec::new(),
            missing: Vec::new(),
        };
        for ((name, id), response) in nodes.into_iter().zip(responses) {
            match response {
                Ok(answer) => all.answers.push((id, name, answer)),
                Err(_) => all.missing.push(name),
            }
        }
        all
    }

    /// The names of the members that this node has no link to.
    pub(crate) fn unreachable_nodes(&self) -> Vec<String> {
        self.cluster
            .members()
            .into_iter()
            .filter(|member| !member.connected)
            .map(|member| member.name)
            .collect()
    }

    /// The id of the named member, or of this node.
    pub(super) fn find_node(&self, name: Option<&str>) -> Result<NodeId, ApiError> {
        let Some(name) = name.filter(|name| *name != self.name) else {
            return Ok(self.cluster.node());
        };
        let members = self.cluster.members();
        members
            .iter()
            .find(|member| member.name == name)
            .map(|member| member.id)
            .ok_or_else(|| ApiError::not_found(name))
    }

    /// Whether all members take the requests that came with cluster version 12.
    pub(super) fn has_version_12(&self) -> bool {
        self.cluster.cluster_version() >= 12
    }

    /// Like [`Self::has_version_12`], for one member.
    pub(super) fn knows_version_12(&self, node: NodeId) -> bool {
        node == self.cluster.node() || self.has_version_12()
    }

    /// Whether a connection belongs to this process.
    pub(super) fn is_local(&self, connection: ConnectionRef) -> bool {
        self.node.is_local(connection.key())
    }
}
