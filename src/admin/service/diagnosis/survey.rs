//! Finds the present conditions of all clients. A survey reads every session, so it runs only on
//! request, and requests share its result.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use troupemq_core::replica::State;
use troupemq_server::actor::findings::ShownId;

use super::condition::Condition;
use super::{SILENCE, text};
use crate::rest::model::{ClientFinding, FindingKind, Timestamp};
use crate::service::Admin;
use crate::service::clients::{disconnected_at, is_internal, sessions};
use crate::service::peers::Request;
use crate::service::scan::Scan;

/// The most clients with one kind of condition. Each takes less than 2 KiB.
const CLIENTS_PER_KIND_MAX: usize = 2500;
/// The connections of this many stored queues are inspected, and those of as many in-memory queues
/// on each node.
const INSPECTED_MAX: usize = 500;
/// A result is reused for this long, and for this many times the duration of its scan.
const FRESH_MIN: Duration = Duration::from_secs(1);
const FRESH_PER_SCAN: u32 = 20;
/// After that, it is still used for this long by callers that cannot wait.
const STALE_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(in crate::service) struct Surveys {
    wanted: Notify,
    /// With the time until which it is fresh.
    last: watch::Sender<Option<(Instant, Arc<Survey>)>>,
}

#[derive(Default)]
pub(super) struct Survey {
    pub(super) by_kind: BTreeMap<FindingKind, BTreeMap<ShownId, ClientFinding>>,
    /// The kinds of which some clients may be missing.
    pub(super) truncated: Vec<FindingKind>,
    pub(super) missing_nodes: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(in crate::service) struct NodeConditions {
    conditions: Vec<(ShownId, Condition)>,
    is_truncated: bool,
}

impl Surveys {
    /// The last result. If that is not fresh, it starts a survey, and waits for it up to `wait`.
    pub(super) async fn get(&self, wait: Duration) -> Option<Arc<Survey>> {
        let mut last = self.last.subscribe();
        if !self.is_fresh() {
            self.wanted.notify_one();
            let _ = tokio::time::timeout(wait, last.changed()).await;
        }
        let (fresh_until, survey) = last.borrow().clone()?;
        (Instant::now() < fresh_until + STALE_MAX).then_some(survey)
    }

    fn is_fresh(&self) -> bool {
        self.last
            .borrow()
            .as_ref()
            .is_some_and(|(until, _)| Instant::now() < *until)
    }
}

impl Survey {
    fn add(&mut self, id: ShownId, condition: &Condition, at: Timestamp) {
        let clients = self.by_kind.entry(condition.kind()).or_default();
        if clients.len() < CLIENTS_PER_KIND_MAX {
            clients
                .entry(id)
                .or_insert_with(|| text::of_present(condition, at));
        } else {
            self.mark_truncated(condition.kind());
        }
    }

    fn mark_truncated(&mut self, kind: FindingKind) {
        if !self.truncated.contains(&kind) {
            self.truncated.push(kind);
        }
    }
}

impl Admin {
    pub(in crate::service) async fn run_surveys(&self) {
        loop {
            self.surveys.wanted.notified().await;
            if self.surveys.is_fresh() {
                continue;
            }
            let started = Instant::now();
            let mut survey = Survey::default();
            let backlogged = self.survey_sessions(&mut survey).await;
            let fresh = FRESH_MIN + started.elapsed() * FRESH_PER_SCAN;
            let all = self
                .ask_all_within::<NodeConditions>(&Request::Conditions(backlogged), SILENCE * 3)
                .await;
            let now = Timestamp::now();
            for (_, _, node) in all.answers {
                node.conditions
                    .into_iter()
                    .for_each(|(id, condition)| survey.add(id, &condition, now));
                if node.is_truncated {
                    survey.mark_truncated(FindingKind::NotAcknowledging);
                }
            }
            survey.missing_nodes = all.missing;
            self.surveys
                .last
                .send_replace(Some((Instant::now() + fresh, Arc::new(survey))));
        }
    }

    /// Adds the conditions that the replicas show. Returns the connected clients with the longest
    /// stored queues, and then subscribers with in-memory queues, because a node does not list such
    /// a queue while all its messages are in flight.
    async fn survey_sessions(&self, survey: &mut Survey) -> Vec<String> {
        let now = Timestamp::now();
        let read = |state: &State, after: Option<&str>| {
            sessions(state, after, |session| {
                let full = Condition::of_stored_queue(state, session).map(|it| (it, now));
                // It is dated at the disconnect, so that sleeping devices do not come before all
                // other findings.
                let qos0 = session
                    .connection
                    .is_none()
                    .then(|| Condition::of_subscriptions(session))
                    .flatten();
                let qos0 = qos0.map(|it| {
                    (
                        it,
                        disconnected_at(state, session)
                            .unwrap_or(Timestamp(session.facts.connected_at_ms)),
                    )
                });
                let backlog = session.connection.map_or(0, |_| session.queue.len());
                let is_in_memory =
                    !session.is_persistent() && session.subscriptions.values().next().is_some();
                let unreachable =
                    Condition::of_unreachable(self, session).map(|it| Some((it?, now)));
                let conditions: Vec<_> = [full, qos0]
                    .into_iter()
                    .chain(unreachable)
                    .flatten()
                    .collect();
                let queued = session.queue.len();
                (queued > 0 || is_in_memory || !conditions.is_empty()).then_some((
                    queued,
                    backlog,
                    is_in_memory,
                    conditions,
                ))
            })
        };
        let mut backlogged = Vec::new();
        let mut in_memory = Vec::new();
        let mut scan = Scan::new(self, str::cmp, None, read);
        // A replica is unavailable only while the node starts or stops.
        while let Ok(Some(found)) = scan.next().await {
            for (client, (queued, backlog, is_in_memory, conditions)) in found {
                let id = ShownId::of(&client);
                if let Some(full) = Condition::of_unlimited_queue(&self.node, &client, queued) {
                    survey.add(id.clone(), &full, now);
                }
                conditions
                    .iter()
                    .for_each(|(condition, at)| survey.add(id.clone(), condition, *at));
                if is_in_memory && id.is_exact && in_memory.len() < INSPECTED_MAX {
                    in_memory.push(id.text.clone());
                }
                backlogged
                    .extend((backlog > 0 && id.is_exact).then_some((Reverse(backlog), id.text)));
            }
            if backlogged.len() > INSPECTED_MAX {
                backlogged.select_nth_unstable(INSPECTED_MAX);
                backlogged.truncate(INSPECTED_MAX);
                survey.mark_truncated(FindingKind::NotAcknowledging);
            }
        }
        backlogged
            .into_iter()
            .map(|(_, id)| id)
            .chain(in_memory)
            .take(INSPECTED_MAX)
            .collect()
    }

    /// The conditions that only this node knows, of the given clients and of those with the fullest
    /// in-memory queues.
    pub(in crate::service) async fn local_conditions(
        &self,
        mut ids: Vec<String>,
    ) -> NodeConditions {
        let mut queues = self.node.memory().queues();
        queues.retain(|queue| !is_internal(&queue.client));
        queues.sort_unstable_by_key(|queue| Reverse(queue.messages));
        ids.extend(
            queues
                .iter()
                .take(INSPECTED_MAX)
                .map(|queue| queue.client.to_string()),
        );
        let conditions = join_all(ids.iter().map(|id| self.conditions_of(id)))
            .await
            .into_iter()
            .flatten()
            .collect();
        NodeConditions {
            conditions,
            is_truncated: queues.len() > INSPECTED_MAX,
        }
    }

    async fn conditions_of(&self, id: &str) -> Vec<(ShownId, Condition)> {
        let live = self.live_client(id).await;
        let in_memory = live.as_ref().map_or(0, |live| live.queued);
        let holding = self.node.is_holding_publishers(id).then(|| {
            let stored = self.cluster.read(self.node.shard_of(id), |state| {
                Some(state.stored_session(id)?.queue.len())
            });
            Condition::HoldingPublishers {
                messages: in_memory + stored.flatten().unwrap_or(0),
            }
        });
        let conditions = [
            live.and_then(|live| live.silence()),
            Condition::of_memory_queue(&self.node, in_memory),
            holding,
        ];
        conditions
            .into_iter()
            .flatten()
            .map(|condition| (ShownId::of(id), condition))
            .collect()
    }
}
