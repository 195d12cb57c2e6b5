//! Answers why a client gets no messages, from the findings of all nodes and the state of its
//! session.
//!
//! It needs no majority, because it is used most while the cluster is in trouble.

mod condition;
mod decision;
mod grace;
mod groups;
pub(super) mod list;
mod permissions;
pub(super) mod survey;
mod text;
mod topic_check;

use std::cmp::Reverse;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use troupemq_core::replica::{ConnectionRef, State};
use troupemq_server::actor::findings::{self, Finding, Kind};
use troupemq_server::actor::mailbox::clock;
use troupemq_server::actor::worker::inspection::{self, ClientView};
use troupemq_session::mount::split_key;

use super::Admin;
use super::clients::is_internal;
use super::peers::Request;
use crate::rest::model::{
    ClientCounters, ClientFinding, ClientPermissions, Diagnosis, FindingKind, Timestamp,
};
use condition::Condition;

/// How long a message must stay in flight, with no acknowledgement at all, for a finding.
const SILENCE: Duration = Duration::from_secs(1);

/// What one node knows about a client id.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NodeDiagnosis {
    findings: Vec<Finding>,
    /// A node of release 0.6.0 sends the later kinds of findings here.
    #[serde(default)]
    newer_findings: Vec<Finding>,
    evicted: u64,
    /// Release 0.6.0 sends none.
    started_at: Option<Timestamp>,
    is_holding_publishers: bool,
    /// Set by the node that has the connection.
    connection: Option<LiveClient>,
}

#[derive(Debug, Serialize, Deserialize)]
struct LiveClient {
    counters: ClientCounters,
    is_silent: bool,
    /// Deliveries in the in-memory queue.
    queued: usize,
    permissions: ClientPermissions,
    certificate_sha256: Option<String>,
}

impl LiveClient {
    fn silence(&self) -> Option<Condition> {
        self.is_silent
            .then_some(Condition::NotAcknowledging(self.counters))
    }
}

pub(super) fn counters_of(ClientView { activity, .. }: &ClientView) -> ClientCounters {
    let now = clock::now();
    let idle_ms = now.mono_ms.saturating_sub(activity.last_packet_ms);
    ClientCounters {
        received: activity.received,
        sent: activity.sent,
        in_flight: activity.in_flight,
        max_in_flight: activity.window,
        last_packet_at: Some(Timestamp(now.wall_ms.saturating_sub(idle_ms))),
    }
}

impl Admin {
    pub(crate) async fn diagnosis(&self, id: &str) -> Diagnosis {
        let shard = self.node.shard_of(id);
        // Without a majority, the last known state is used.
        let _ = self.catch_up([shard]).await;
        let request = Request::Diagnosis(id.to_owned());
        let (all, before_login) = tokio::join!(
            self.ask_all::<NodeDiagnosis>(&request),
            self.refusals_before_login(id)
        );
        let mut nodes: Vec<NodeDiagnosis> =
            all.answers.into_iter().map(|(_, _, node)| node).collect();
        let live = nodes.iter_mut().find_map(|node| node.connection.take());
        let mut past = findings::merge(
            nodes
                .iter_mut()
                .flat_map(|node| node.findings.drain(..).chain(node.newer_findings.drain(..)))
                .collect(),
        );
        let read = |state: &State| {
            let session = state.stored_session(id).filter(|_| !is_internal(id))?;
            let [queue, stream, off] = Condition::of_unreachable(self, session);
            let conditions = [
                Condition::of_stored_queue(state, session),
                Condition::of_subscriptions(session),
                queue,
                stream,
                off,
            ];
            Some((
                Some(session.facts.clone()),
                session.connection.is_some(),
                session.queue.len(),
                Some(session.subscriptions.values().next().is_some()),
                conditions,
            ))
        };
        let (facts, connected, stored, subscribed, [full_queue, qos0, queue, stream, off]) =
            self.cluster.read(shard, read).flatten().unwrap_or_default();

        let own = facts.as_ref().and_then(|facts| facts.client_ip.as_deref());
        let mut found = Vec::from_iter(self.current_ban(id, own, &mut past));
        let in_memory = live.as_ref().map_or(0, |live| live.queued);
        let is_holding = nodes.iter().any(|node| node.is_holding_publishers);
        let conditions = [
            live.as_ref().and_then(LiveClient::silence),
            full_queue
                .or_else(|| Condition::of_unlimited_queue(&self.node, id, stored))
                .or_else(|| Condition::of_memory_queue(&self.node, in_memory)),
            is_holding.then_some(Condition::HoldingPublishers {
                messages: stored + in_memory,
            }),
            queue,
            stream,
            off,
            qos0,
        ];
        found.extend(
            conditions
                .iter()
                .flatten()
                .map(|condition| text::of_present(condition, Timestamp::now())),
        );
        found.extend(self.group_findings(id));
        let present = found.len();
        found.extend(
            past.iter()
                .filter_map(|finding| text::of_past(finding, self.node.has_queue_prefix())),
        );
        found.extend(before_login);
        let counted_since = nodes.iter().filter_map(|node| node.started_at).max();
        self.mark_partial_counts(id, &mut found[present..], counted_since);
        found[present..].sort_by_key(|finding| Reverse(finding.last_at.0));

        let user = facts.as_ref().and_then(|facts| facts.username.as_deref());
        let has_service = self.node.authorizer().is_some();
        let (counters, permissions, certificate_sha256) = match live {
            Some(live) => (live.counters, live.permissions, live.certificate_sha256),
            None => (
                ClientCounters::default(),
                decision::view(self.stored_principal(id, user).as_ref(), has_service),
                None,
            ),
        };
        let evicted_clients = nodes.iter().map(|node| node.evicted).sum();
        Diagnosis {
            findings: found,
            connected,
            subscribed,
            counters,
            permissions,
            certificate_sha256,
            evicted_clients,
            counted_since,
            missing_nodes: all.missing,
        }
    }

    /// The refused connects that may be those of a tenant's session key. A client gets its prefix
    /// from its login, so they are recorded under the client id alone.
    async fn refusals_before_login(&self, key: &str) -> Vec<ClientFinding> {
        let (Some(_), id) = split_key(key) else {
            return Vec::new();
        };
        let all = self
            .ask_all::<NodeDiagnosis>(&Request::Diagnosis(id.to_owned()))
            .await;
        let refusals = all
            .answers
            .into_iter()
            .flat_map(|(_, _, node)| node.findings)
            .filter(|finding| matches!(finding.kind, Kind::RefusedConnect | Kind::Banned));
        let mut past = findings::merge(refusals.collect());
        let is_banned = past.iter().any(|finding| finding.kind == Kind::Banned);
        let ban = is_banned
            .then(|| self.current_ban(id, None, &mut past))
            .flatten();
        let past = past
            .iter()
            .filter_map(|finding| text::of_past(finding, self.node.has_queue_prefix()));
        ban.into_iter()
            .chain(past)
            .map(|mut finding| {
                finding.detail.push_str(text::TENANT_UNKNOWN);
                finding
            })
            .collect()
    }

    /// Reports a ban on the client id, on its `own` address or on one that it was refused from. The
    /// finding replaces that of the refused connects in `past`.
    fn current_ban(
        &self,
        id: &str,
        own: Option<&str>,
        past: &mut Vec<Finding>,
    ) -> Option<ClientFinding> {
        let refusals = past.iter().position(|finding| finding.kind == Kind::Banned);
        let refused_from = refusals
            .map(|at| past[at].subjects.clone())
            .unwrap_or_default();
        let mut addresses = refused_from
            .iter()
            .map(|address| Some(address.as_str()))
            .chain([own]);
        let reason = addresses.find_map(|address| self.node.guard.ban_reason(id, address))?;
        let refused = refusals.map_or(0, |at| past.remove(at).count);
        let (detail, remedy) = text::banned(&reason, refused);
        Some(ClientFinding {
            kind: FindingKind::Banned,
            count: refused.max(1),
            last_at: Timestamp::now(),
            detail,
            remedy: remedy.into(),
        })
    }

    pub(super) async fn local_diagnosis(&self, id: &str) -> NodeDiagnosis {
        let connection = self.live_client(id).await;
        let evicted = self.node.findings.evicted();
        NodeDiagnosis {
            findings: self.node.findings.of(id),
            newer_findings: Vec::new(),
            evicted,
            started_at: Some(self.started_at),
            is_holding_publishers: self.node.is_holding_publishers(id),
            connection,
        }
    }

    /// Operators take a number of lost messages for the total. So its sentence says that it is a
    /// lower bound, if a node has started since the client connected.
    fn mark_partial_counts(&self, id: &str, past: &mut [ClientFinding], since: Option<Timestamp>) {
        let is_loss = |it: &&mut ClientFinding| {
            matches!(it.kind, FindingKind::Dropped | FindingKind::Expired)
        };
        for finding in past.iter_mut().filter(is_loss) {
            let read = |state: &State| Some(state.stored_session(id)?.facts.connected_at_ms);
            let connected_ms = self.cluster.read(self.node.shard_of(id), read).flatten();
            if let Some(since) = since.filter(|since| connected_ms.is_some_and(|ms| ms < since.0)) {
                finding.detail = format!(
                    "At least {} The count may lack those before {}, when a node last started.",
                    finding.detail,
                    since.without_fraction()
                );
            }
        }
    }

    fn connection_of(&self, id: &str) -> Option<ConnectionRef> {
        self.cluster
            .read(self.node.shard_of(id), |state| {
                state.stored_session(id)?.connection
            })
            .flatten()
    }

    /// `None` unless the client is connected to this node.
    async fn live_client(&self, id: &str) -> Option<LiveClient> {
        let connection = self.connection_of(id)?;
        let mut view = self.inspect(connection).await?;
        let first = view.activity;
        let is_recent = |at_ms: u64| {
            u128::from(clock::now().mono_ms.saturating_sub(at_ms)) < SILENCE.as_millis()
        };
        // The times of sending are not kept, so only a second look shows that a message stays in
        // flight.
        let mut is_silent =
            first.in_flight > 0 && !first.last_acknowledgement_ms.is_some_and(is_recent);
        if is_silent {
            tokio::time::sleep(SILENCE).await;
            view = self.inspect(connection).await?;
            is_silent = view.activity.in_flight > 0
                && view.activity.last_acknowledgement_ms == first.last_acknowledgement_ms;
        }
        Some(LiveClient {
            counters: counters_of(&view),
            is_silent,
            queued: inspection::queue(&self.node, connection.connection, 0)
                .await
                .len,
            permissions: decision::view(Some(&view.principal), self.node.authorizer().is_some()),
            certificate_sha256: view
                .certificate_sha256
                .as_deref()
                .map(troupemq_session::auth::certificate::fingerprint_in)
                .map(str::to_owned),
        })
    }

    /// `None` unless the connection is on this node.
    pub(super) async fn inspect(&self, connection: ConnectionRef) -> Option<ClientView> {
        if self.is_local(connection) {
            inspection::client(&self.node, connection.connection).await
        } else {
            None
        }
    }
}
