//! One Raft group on this node: its replica, and this node's view of its leader.

mod accepted_loss;
mod dropped_copy;
pub(crate) mod empty_replica;
pub(crate) mod failover;
pub(crate) mod network;
pub(crate) mod placement;
mod short_lease;
mod silent_leader;
pub(crate) mod stale_data;
mod step_down;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::raft::TransferLeaderRequest;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::CommittedLeaderIdOf;
use openraft::vote::RaftLeaderId;
use openraft::{Config, Instant, OptionalSend, RaftMetrics, SnapshotPolicy, StepDownPolicy};
use parking_lot::Mutex;
use tokio::sync::{Notify, RwLock, watch};
use tokio::task::JoinHandle;
use tokio::time;
use tokio_util::sync::CancellationToken;

use crate::env::clock::{aligned_deadline, monotonic_ms, sleep_until_aligned};
use crate::error::ClusterError;
use crate::protocol::control::LeaderId;
use crate::protocol::ids::{META_GROUP, group_name};
use crate::raft::log_store::RaftLog;
use crate::raft::rpc::{Request, Response};
use crate::raft::state_machine::{AppliedState, Machine, StateMachine};
use crate::raft::transfers::Transfers;
use crate::raft::type_config::{LogId, StoredMembership, Vote, Voters};
use crate::raft::{Raft, TypeConfig};
use crate::replica::{NodeId, ShardId};
use crate::settings::ClusterSettings;
use crate::status::GroupStatus;
use crate::storage::{LogStore, StateStore};
use crate::transport::Transport;

use accepted_loss::LongerLog;
use empty_replica::{TermReport, TermReports};
use failover::Failovers;
use network::Network;
use placement::preferred_leader;
use short_lease::ShortLease;
use stale_data::DataCheck;

/// Entries between snapshots. A snapshot is only a state flush, so frequent ones are cheap and keep
/// the log short.
const SNAPSHOT_ENTRIES: u64 = 5_000;
/// Entries kept before a snapshot, for followers that were briefly away.
const KEPT_ENTRIES: u64 = 5_000;
/// A snapshot is also due after this many log bytes. The log is then purged up to the previous
/// snapshot, so about twice as much is kept.
pub(crate) const SNAPSHOT_LOG_BYTES: u64 = 32 * 1024 * 1024;
/// Interval of checks for contact with the leader. Its loss does not change openraft's metrics.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of log position checks while the log grows. Each entry changes the metrics several
/// times.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for a snapshot and for a purge, each.
const PURGE_WAIT: Duration = Duration::from_secs(1);

/// This node's view of a group's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct LeaderView {
    pub leader: Option<NodeId>,
    pub term: u64,
    /// This node leads, has applied everything its predecessors committed, and holds the leader
    /// lease.
    pub leads: bool,
    /// An entry of the leader's term is applied locally, and so is everything committed before it.
    pub caught_up: bool,
    /// The leader had recent contact with this node or, if this node leads, with a majority.
    pub reachable: bool,
    /// Monotonic time at which a leader was last reachable, or at which the group started.
    pub reachable_ms: u64,
    /// Monotonic time of the last contact with the leader or, if this node leads, with a majority.
    /// Used by `failover`.
    pub contact_ms: u64,
}

impl LeaderView {
    /// How long no leader has been reachable.
    pub(crate) fn leaderless_ms(&self, now_ms: u64) -> u64 {
        if self.reachable {
            0
        } else {
            now_ms.saturating_sub(self.reachable_ms)
        }
    }

    /// The leader, if it is reachable.
    pub(crate) fn reachable_leader(&self) -> Option<NodeId> {
        self.leader.filter(|_| self.reachable)
    }
}

/// A group's replica.
pub(crate) struct Group {
    pub index: u16,
    node: NodeId,
    pub raft: Raft,
    log: RaftLog,
    applied: Arc<AppliedState>,
    transfers: Transfers,
    view: watch::Sender<LeaderView>,
    contact: Mutex<LeaderContact>,
    /// Notified on first contact with a new leader.
    leader_notify: Notify,
    /// Whether this replica may vote. False while an empty replica is being refilled.
    may_vote: Arc<AtomicBool>,
    /// The index that an empty replica must apply before it votes, as set by its leader. 0 if not
    /// yet known.
    counts_from: AtomicU64,
    /// The terms that peers reported to an empty replica.
    term_reports: Mutex<TermReports>,
    longer_log: Arc<LongerLog>,
    data_check: Arc<DataCheck>,
    /// See `Network::is_quarantined`.
    pub is_quarantined: bool,
    /// The error of a replica whose state the leader's log contradicts.
    divergence: OnceLock<String>,
    /// A membership change is in progress.
    changing: Arc<AtomicBool>,
    transport: Option<Arc<Transport>>,
    /// The Raft lease: no other node can lead for this long after a majority responded, unless the
    /// short lease ends first.
    lease_ms: u64,
    /// `None` for `meta`.
    short_lease: Option<ShortLease>,
    /// Locked while this replica votes against a silent leader. Appends are refused meanwhile,
    /// because an acknowledgement would renew that leader's lease.
    deposing: RwLock<()>,
    failovers: Mutex<Failovers>,
}

/// The leader whose append was accepted last. The metrics may still name the previous one.
#[derive(Default)]
struct LeaderContact {
    leader: Option<NodeId>,
    term: u64,
    at_ms: u64,
}

/// The last entry that is applied locally and stored by all followers, as far as this node knows.
/// It will not be read again soon.
fn read_by_all(metrics: &RaftMetrics<TypeConfig>) -> u64 {
    let index = |id: &Option<LogId>| id.map_or(0, |id| id.index());
    let followers = metrics
        .replication
        .iter()
        .flat_map(|all| all.values().map(index));
    followers
        .chain([index(&metrics.last_applied)])
        .min()
        .unwrap_or(0)
}

/// The index of the entry that made this node the only member, if it is the only one.
fn alone_since(node: NodeId, metrics: &RaftMetrics<TypeConfig>) -> Option<u64> {
    let stored = &metrics.membership_config;
    let is_alone = stored.nodes().map(|(&id, _)| id).eq([node]) && stored.voters().eq([node]);
    is_alone.then(|| stored.log_id().as_ref().map_or(0, |id| id.index()))
}

/// A guard that is held during a membership change.
pub(crate) struct Change {
    changing: Arc<AtomicBool>,
}

impl Drop for Change {
    fn drop(&mut self) {
        self.changing.store(false, Ordering::Release);
    }
}

impl Group {
    /// Starts the replica; `machine` was loaded from `state`.
    pub(crate) async fn start(
        index: u16,
        network: Network,
        config: Arc<Config>,
        log: Arc<dyn LogStore>,
        state: Arc<dyn StateStore>,
        machine: Arc<dyn Machine>,
    ) -> Result<Arc<Self>, ClusterError> {
        let node = network.node;
        let may_vote = Arc::clone(&network.may_vote);
        let longer_log = Arc::clone(&network.longer_log);
        let data_check = Arc::clone(&network.data_check);
        let is_quarantined = network.is_quarantined;
        let lease_ms = config.election_timeout_max;
        let silence_ms = (config.election_timeout_min + config.heartbeat_interval).min(lease_ms);
        let transport = network.transport.clone();
        let transfers = Transfers::new(index, Arc::clone(&state));
        let serving = Arc::new(AtomicBool::new(false));
        let log = RaftLog::new(log);
        let failed = |error| ClusterError::Raft(format!("group {}: {error}", group_name(index)));
        let unloaded =
            |error: std::io::Error| error.downcast().map_or_else(failed, ClusterError::Storage);
        let mut machine = StateMachine::new(machine, state, log.clone(), Arc::clone(&serving))
            .await
            .map_err(unloaded)?;
        machine.check_no_gap(index).map_err(unloaded)?;
        let applied = machine.applied();
        let (last_applied, members) = machine.applied_state().await.map_err(failed)?;
        // A member with peers gives up its vote when its log loses its tail. A single node cannot.
        let may_lack_tail = !may_vote.load(Ordering::Acquire) || members.voters().eq([node]);
        if let Some(last_applied) = last_applied.filter(|_| may_lack_tail) {
            log.remove_superseded(last_applied).await.map_err(failed)?;
            log.restore_vote(last_applied).await.map_err(failed)?;
        }
        let network = Network {
            applied: Some(Arc::clone(&applied)),
            ..network
        };
        let raft = Raft::build(node, config, network, log.clone(), machine)
            .await
            .map_err(|error| ClusterError::Raft(format!("{}: {error}", group_name(index))))?;
        serving.store(true, Ordering::Release);
        raft.run();
        let view = LeaderView {
            reachable_ms: monotonic_ms(),
            ..LeaderView::default()
        };
        Ok(Arc::new(Self {
            index,
            node,
            raft,
            log,
            applied,
            transfers,
            view: watch::Sender::new(view),
            contact: Mutex::default(),
            leader_notify: Notify::new(),
            may_vote,
            counts_from: AtomicU64::new(0),
            term_reports: Mutex::default(),
            longer_log,
            data_check,
            is_quarantined,
            divergence: OnceLock::new(),
            changing: Arc::default(),
            transport,
            lease_ms,
            short_lease: (index != META_GROUP).then(|| ShortLease::new(silence_ms)),
            deposing: RwLock::default(),
            failovers: Mutex::default(),
        }))
    }

    /// The group's name as shown to operators.
    pub(crate) fn name(&self) -> String {
        group_name(self.index)
    }

    /// `None` for meta.
    pub(crate) fn shard(&self) -> Option<ShardId> {
        self.index.checked_sub(1).map(ShardId)
    }

    pub(crate) fn view(&self) -> LeaderView {
        *self.view.borrow()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<LeaderView> {
        self.view.subscribe()
    }

    /// A replica that may not vote neither grants votes nor stands for election, where it would
    /// vote for itself. This does not use openraft's election switch, which drain controls.
    pub(crate) fn set_may_vote(&self, may: bool) {
        self.may_vote.store(may, Ordering::Release);
    }

    pub(crate) fn may_vote(&self) -> bool {
        self.may_vote.load(Ordering::Acquire)
    }

    /// Sets whether this replica stands for election. A current leader keeps leading until it
    /// transfers.
    pub(crate) fn set_may_lead(&self, may: bool) {
        // Setting a switch wakes Raft's task, even if the value is the same.
        let switches = self.raft.runtime_config();
        if switches.is_elect_enabled() != may {
            switches.elect(may);
        }
    }

    pub(crate) fn set_counts_from(&self, index: u64) {
        self.counts_from.store(index, Ordering::Release);
    }

    pub(crate) fn counts_from(&self) -> Option<u64> {
        Some(self.counts_from.load(Ordering::Acquire)).filter(|index| *index > 0)
    }

    /// The terms that peers reported to this replica while it was empty.
    pub(crate) fn term_reports(&self) -> parking_lot::MutexGuard<'_, TermReports> {
        self.term_reports.lock()
    }

    /// This replica's vote and voters. `None` if it knows none, or is empty and may have forgotten
    /// a vote.
    pub(crate) fn term_report(&self) -> Option<TermReport> {
        if !self.may_vote() {
            return None;
        }
        let metrics = self.metrics();
        let sets = metrics.membership_config.membership().get_joint_config();
        let voters: Vec<Vec<NodeId>> = sets
            .iter()
            .map(|set| set.iter().copied().collect())
            .collect();
        let leader = LeaderId {
            term: metrics.vote.leader_id.term,
            node: metrics.vote.leader_id.node_id,
        };
        (!voters.is_empty()).then_some(TermReport { leader, voters })
    }

    /// The last index that `peer` has acknowledged, and this node's leader id, if this node leads.
    pub(crate) fn acknowledged_by(&self, peer: NodeId) -> Option<(LeaderId, u64)> {
        self.read_metrics(|metrics| {
            let matched = (*metrics.replication.as_ref()?.get(&peer)?)?;
            let leader = LeaderId {
                term: metrics.vote.leader_id.term,
                node: metrics.vote.leader_id.node_id,
            };
            (metrics.state.is_leader() && leader.node == self.node)
                .then_some((leader, matched.index()))
        })
    }

    /// Whether this replica lacks the entry at `index`, although no leader after `leader` can have
    /// removed it.
    pub(crate) async fn has_lost(&self, leader: LeaderId, index: u64) -> bool {
        // The vote is read last, because it is stored before the truncation that it allows.
        let has_entry = self
            .last_log_id()
            .await
            .is_some_and(|last| last.index() >= index);
        let is_later = |vote: Vote| {
            LeaderId {
                term: vote.leader_id.term,
                node: vote.leader_id.node_id,
            } > leader
        };
        !has_entry
            && self
                .log
                .clone()
                .read_vote()
                .await
                .is_ok_and(|vote| !vote.is_some_and(is_later))
    }

    /// The error that stopped the replica permanently, such as a storage failure.
    pub(crate) fn failure(&self) -> Option<String> {
        let stopped = self.read_metrics(|metrics| {
            metrics
                .running_state
                .as_ref()
                .err()
                .map(ToString::to_string)
        });
        stopped.or_else(|| self.divergence.get().cloned())
    }

    /// The index of the current membership entry, if it is applied locally.
    pub(crate) fn applied_membership(&self) -> Option<u64> {
        self.read_metrics(|metrics| {
            let index = (*metrics.membership_config.log_id()).as_ref()?.index();
            metrics
                .last_applied
                .is_some_and(|applied| applied.index() >= index)
                .then_some(index)
        })
    }

    /// Whether the group is in joint consensus: only the first step of a membership change is done.
    pub(crate) fn is_joint(&self) -> bool {
        self.membership().membership().get_joint_config().len() > 1
    }

    /// The index of the last log entry, committed or not.
    pub(crate) fn last_index(&self) -> u64 {
        self.read_metrics(|metrics| metrics.last_log_index.unwrap_or(0))
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.read_metrics(|metrics| metrics.last_applied.map_or(0, |id| id.index()))
    }

    /// Returns `None` while another membership change is in progress.
    pub(crate) fn begin_change(&self) -> Option<Change> {
        let begun = !self.changing.swap(true, Ordering::AcqRel);
        begun.then(|| Change {
            changing: Arc::clone(&self.changing),
        })
    }

    /// Entries that this replica knows to be committed and has not applied.
    pub(crate) fn lag(&self) -> u64 {
        self.read_metrics(|metrics| {
            let committed = metrics.cluster_committed.map_or(0, |id| id.index());
            committed.saturating_sub(metrics.last_applied.map_or(0, |id| id.index()))
        })
    }

    /// Whether openraft considers this node the leader, even if it cannot commit.
    pub(crate) fn is_leader(&self) -> bool {
        self.read_metrics(|metrics| metrics.state.is_leader())
    }

    /// The most up-to-date connected voter, if this node leads. Ties go to the preferred leader.
    pub(crate) fn successor(&self, connected: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let metrics = self.metrics();
        if !metrics.state.is_leader() {
            return None;
        }
        let replication = metrics.replication.as_ref()?;
        let voters: BTreeSet<NodeId> = metrics
            .membership_config
            .voters()
            .filter(|&voter| voter != self.node && connected(voter))
            .collect();
        let preferred = preferred_leader(self.index, &voters);
        voters.into_iter().max_by_key(|voter| {
            (
                replication.get(voter).copied().flatten(),
                Some(*voter) == preferred,
            )
        })
    }

    /// Writes the applied state to the store without flushing it. Blocks on the disk.
    pub(crate) fn write_state(&self) -> std::io::Result<()> {
        self.applied.write().map(|_| ())
    }

    pub(crate) fn log(&self) -> &RaftLog {
        &self.log
    }

    pub(crate) fn applied_state(&self) -> &AppliedState {
        &self.applied
    }

    /// Locks and returns the failover statistics.
    pub(crate) fn failovers(&self) -> parking_lot::MutexGuard<'_, Failovers> {
        self.failovers.lock()
    }

    /// Whether the log waits, or has just waited, longer than `limit_ms` for the disk.
    pub(crate) fn is_disk_slow(&self, limit_ms: u64, now_ms: u64) -> bool {
        self.log.flush_delay.exceeds(limit_ms, now_ms)
    }

    /// Bytes appended to the log since the start.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.log.appended_bytes()
    }

    /// A copy of the metrics, which allocates. Frequent callers use [`Self::read_metrics`].
    pub(crate) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.read_metrics(Clone::clone)
    }

    /// Reads the metrics in place. Raft cannot update them meanwhile, so `read` must be short, take
    /// no lock and not read them again.
    pub(crate) fn read_metrics<R>(&self, read: impl FnOnce(&RaftMetrics<TypeConfig>) -> R) -> R {
        use openraft::async_runtime::watch::WatchReceiver;
        let receiver = self.raft.metrics();
        let metrics = receiver.borrow_watched();
        read(&metrics)
    }

    /// The newest membership in the log, committed or not.
    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        self.read_metrics(|metrics| Arc::clone(&metrics.membership_config))
    }

    /// See `DataCheck::blocks`.
    pub(crate) fn blocks(&self, from: NodeId, request: &Request) -> bool {
        self.transport.as_ref().is_some_and(|transport| {
            self.data_check
                .blocks(transport, from, request.is_for_election())
        })
    }

    /// Executes a peer's RPC.
    pub(crate) async fn execute(&self, from: NodeId, request: Request) -> Response {
        if let Some(response) = self.answer_inquiry(&request).await {
            return response;
        }
        if self.is_quarantined {
            return Response::Refused(
                "this replica is damaged and waits to be refilled".to_owned(),
            );
        }
        if self.blocks(from, &request) {
            return Response::Refused(
                "the data of this replica is not checked yet, or contradicts that of the caller"
                    .to_owned(),
            );
        }
        if request.is_for_election() && !self.may_vote() {
            return Response::Refused(
                "this replica lost its data and is being filled again".to_owned(),
            );
        }
        if self.longer_log.blocks(&request) {
            return Response::Refused("another reachable replica has a longer log".to_owned());
        }
        let chunk = matches!(
            request,
            Request::SnapshotChunk { .. } | Request::SnapshotOffer { .. }
        );
        let term = match &request {
            Request::Append(append) => Some(append.vote.leader_id().term),
            Request::SnapshotEnd { vote, .. } => Some(vote.leader_id().term),
            _ => None,
        };
        // A snapshot chunk carries no term. Only the final message does.
        if !self.may_vote()
            && (chunk || term.is_some())
            && !self
                .term_reports()
                .may_follow(self.node, from, term.unwrap_or(u64::MAX))
        {
            return Response::Refused(
                "this replica lost its data and does not know yet whether that leader is deposed"
                    .to_owned(),
            );
        }
        if self.has_diverged(&request).await {
            return Response::Refused(
                "this replica has applied entries that the leader lacks".to_owned(),
            );
        }
        let response = match request {
            Request::Append(append) if self.needs_snapshot() => {
                Box::pin(self.ask_for_snapshot(from, append)).await
            }
            request => self.execute_with_short_lease(from, request).await,
        };
        if !matches!(response, Response::Refused(_)) {
            let mut contact = self.contact.lock();
            if let Some(term) =
                term.filter(|term| (*term, Some(from)) >= (contact.term, contact.leader))
            {
                let is_new = contact.leader != Some(from) || contact.term != term;
                *contact = LeaderContact {
                    leader: Some(from),
                    term,
                    at_ms: monotonic_ms(),
                };
                if is_new {
                    self.leader_notify.notify_one();
                }
            } else if chunk && contact.leader == Some(from) {
                contact.at_ms = monotonic_ms();
            }
        }
        response
    }

    /// Keeps the leader view up to date and calls `changed` when `leads` changes. Runs until the
    /// group or the node stops.
    pub(crate) async fn watch_leader(
        self: Arc<Self>,
        cancel: CancellationToken,
        changed: impl Fn(bool) + Send + 'static,
    ) {
        use openraft::async_runtime::watch::WatchReceiver;
        let mut metrics = self.raft.metrics();
        let mut leadership = self.raft.server_metrics();
        let mut vote = self.raft.watch_vote_progress();
        let mut led = false;
        let mut seen = None;
        let mut step_down = None;
        loop {
            if step_down.as_ref().is_none_or(JoinHandle::is_finished) {
                step_down = self.step_down_if_removed();
            }
            self.transfers.forget_idle();
            self.offer_wanted_snapshot().await;
            // A new vote is reported just before the metrics show it.
            let shows_vote = vote.get() == Some(self.read_metrics(|metrics| metrics.vote));
            let (view, read, progress) = {
                let metrics = metrics.borrow_watched();
                self.log.set_alone(alone_since(self.node, &metrics));
                let progress = (metrics.last_log_index, metrics.last_applied);
                (self.leader_view(&metrics), read_by_all(&metrics), progress)
            };
            let moves = seen.replace(progress) != Some(progress);
            self.log.release(read);
            let mut is_stable = shows_vote && view.caught_up && view.reachable;
            self.view.send_if_modified(|known| {
                // A change of the timestamps alone does not wake the watchers.
                let timeless = |view: LeaderView| LeaderView {
                    reachable_ms: 0,
                    contact_ms: 0,
                    ..view
                };
                let modified = timeless(*known) != timeless(view);
                is_stable &= !modified;
                self.failovers.lock().step(known, &view, monotonic_ms());
                *known = view;
                modified
            });
            if view.leads != led {
                led = view.leads;
                changed(led);
            }
            let due = aligned_deadline(if is_stable && moves {
                PROGRESS_POLL_INTERVAL
            } else {
                POLL_INTERVAL
            });
            let lease_ends = self
                .short_lease
                .as_ref()
                .and_then(|lease| lease.remaining_ms(monotonic_ms()));
            let due = lease_ends.map_or(due, |ms| {
                due.min(time::Instant::now() + Duration::from_millis(ms))
            });
            // The metrics change with every append and heartbeat, and so do a follower's server
            // metrics.
            let changed_at_all = async {
                if !is_stable {
                    metrics.changed().await
                } else if view.leader == Some(self.node) {
                    leadership.changed().await
                } else {
                    vote.changed().await
                }
            };
            let is_over = tokio::select! {
                biased;
                polled = changed_at_all => polled.is_err(),
                () = sleep_until_aligned(due) => false,
                () = self.leader_notify.notified() => false,
                // This task holds the group, so it must end for the group to be dropped.
                () = cancel.cancelled() => true,
            };
            if is_over {
                self.view.send_replace(LeaderView {
                    leader: None,
                    leads: false,
                    caught_up: false,
                    reachable: false,
                    ..view
                });
                if led {
                    changed(false);
                }
                return;
            }
        }
    }

    fn leader_view(&self, metrics: &RaftMetrics<TypeConfig>) -> LeaderView {
        let own_term: CommittedLeaderIdOf<TypeConfig> = metrics.vote.leader_id().to_committed();
        let caught_up = metrics
            .last_applied
            .is_some_and(|applied| *applied.committed_leader_id() == own_term);
        let leading = metrics.state.is_leader() && metrics.current_leader == Some(self.node);
        let now_ms = monotonic_ms();
        let (reachable, leased, contact_ms) = match metrics.current_leader {
            Some(_) if leading => {
                let acked_ms = self.acked_ms_ago(metrics);
                let contact_ms = now_ms.saturating_sub(acked_ms);
                let renew = |lease: &ShortLease| {
                    lease.renew(contact_ms, self.heard_by_all_ms(metrics), now_ms)
                };
                let leased =
                    acked_ms < self.lease_ms && self.short_lease.as_ref().is_none_or(renew);
                (
                    acked_ms < self.lease_ms.saturating_mul(2),
                    leased,
                    contact_ms,
                )
            }
            Some(leader) if leader != self.node => {
                let contact = self.contact.lock();
                let of_it = contact.leader == Some(leader) && contact.term == metrics.current_term;
                (
                    of_it && now_ms.saturating_sub(contact.at_ms) < self.lease_ms * 2,
                    false,
                    contact.at_ms,
                )
            }
            _ => (false, false, 0),
        };
        LeaderView {
            leader: metrics.current_leader,
            term: metrics.current_term,
            leads: leased && caught_up,
            caught_up,
            reachable,
            reachable_ms: if reachable {
                now_ms
            } else {
                self.view().reachable_ms
            },
            contact_ms: if reachable {
                contact_ms
            } else {
                self.view().contact_ms
            },
        }
    }

    /// Monotonic time at or after which every other voter received something from this node, or 0.
    fn heard_by_all_ms(&self, metrics: &RaftMetrics<TypeConfig>) -> u64 {
        let Some(transport) = &self.transport else {
            return 0;
        };
        let others = metrics
            .membership_config
            .voters()
            .filter(|voter| *voter != self.node);
        others
            .map(|voter| transport.heard_by_ms(voter))
            .min()
            .unwrap_or(0)
    }

    /// Age of the newest append that a majority acknowledged. 0 for a single voter.
    fn acked_ms_ago(&self, metrics: &RaftMetrics<TypeConfig>) -> u64 {
        if metrics
            .membership_config
            .voters()
            .all(|voter| voter == self.node)
        {
            return 0;
        }
        let ago = metrics.last_quorum_acked.map(|acked| acked.elapsed());
        ago.map_or(u64::MAX, |ago| {
            u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)
        })
    }

    /// Purges the log up to `through` if all replicas have that entry. A follower checks only
    /// itself. Returns true once the entries are removed from disk. Otherwise the caller retries
    /// with the same index: a snapshot must cover it first, and an entry stays while it is being
    /// sent.
    pub(crate) async fn purge_log(&self, through: u64) -> bool {
        let metrics = self.metrics();
        let has_it =
            |matched: &Option<LogId>| matched.is_some_and(|matched| matched.index() >= through);
        if has_it(&metrics.purged) {
            return true;
        }
        if !has_it(&metrics.last_applied)
            || metrics
                .replication
                .as_ref()
                .is_some_and(|all| !all.values().all(has_it))
        {
            return false;
        }
        let cut = async {
            let trigger = self.raft.trigger();
            if !has_it(&metrics.snapshot) {
                trigger
                    .snapshot()
                    .await
                    .map_err(|error| error.to_string())?;
                self.wait_for(|metrics| has_it(&metrics.snapshot)).await?;
            }
            trigger
                .purge_log(through)
                .await
                .map_err(|error| error.to_string())?;
            // The request returns before anything is removed, and compacting before that would free
            // nothing.
            self.wait_for(|metrics| has_it(&metrics.purged)).await
        };
        let cut: Result<(), String> = cut.await;
        if let Err(error) = &cut {
            tracing::debug!(group = self.name(), through, error, "log not purged yet");
        }
        cut.is_ok()
    }

    async fn wait_for(
        &self,
        done: impl Fn(&RaftMetrics<TypeConfig>) -> bool + OptionalSend,
    ) -> Result<(), String> {
        let waited = self
            .raft
            .wait(Some(PURGE_WAIT))
            .metrics(done, "log purge")
            .await;
        waited.map(|_| ()).map_err(|error| error.to_string())
    }

    /// Term and index of this replica's last entry, if it has one.
    pub(crate) async fn last_entry(&self) -> Result<Option<(u64, u64)>, std::io::Error> {
        let state = self.log.clone().get_log_state().await?;
        Ok(state
            .last_log_id
            .map(|last| (last.committed_leader_id().term, last.index())))
    }

    /// Drops the lease of a leader whose process is gone. If this node is the successor, it stands
    /// for election.
    pub(crate) async fn replace_leader(&self, gone: NodeId, successor: NodeId) {
        let vote = self.metrics().vote;
        let outcome = if vote.is_committed() && *vote.leader_id().node_id() == gone {
            let request = TransferLeaderRequest::new(vote, successor, None);
            self.raft
                .handle_transfer_leader(request)
                .await
                .map_err(|error| error.to_string())
                .map(|taken| format!("{taken:?}"))
        } else if successor == self.node {
            // An earlier candidate was not elected, and the lease was already dropped for it. The
            // pre-vote protects a leader that this replica has not heard of, but not a candidate.
            self.raft
                .trigger()
                .elect(true)
                .await
                .map_err(|error| error.to_string())
                .map(|()| "again".to_owned())
        } else {
            return;
        };
        tracing::debug!(group = self.name(), gone, successor, ?outcome, "succession");
    }

    pub(crate) fn status(&self) -> GroupStatus {
        let metrics = self.metrics();
        GroupStatus {
            name: group_name(self.index),
            leader: self.view().reachable_leader(),
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            applied_index: metrics.last_applied.map_or(0, |id| id.index()),
            snapshot_index: metrics.snapshot.map_or(0, |id| id.index()),
            voters: metrics.membership_config.voters().collect(),
            learners: metrics
                .membership_config
                .membership()
                .non_write_voter_ids()
                .collect(),
            lag: self.lag(),
            changing: self.is_joint() || self.applied_membership().is_none(),
            leader_changes: self.failovers.lock().changes(),
        }
    }
}

/// The openraft configuration for all groups of a node.
pub(crate) fn raft_config(settings: &ClusterSettings) -> Result<Arc<Config>, ClusterError> {
    let entries = (SNAPSHOT_ENTRIES, KEPT_ENTRIES * settings.log_factor());
    #[cfg(feature = "sim")]
    let (snapshot_entries, kept_entries) = if crate::env::simulated::is_on() {
        crate::env::simulated::LOG_ENTRIES
    } else {
        entries
    };
    #[cfg(not(feature = "sim"))]
    let (snapshot_entries, kept_entries) = entries;
    let spare_ms = settings
        .election_min_ms
        .saturating_sub(settings.heartbeat_ms);
    let config = Config {
        cluster_name: "troupemq".to_owned(),
        heartbeat_interval: settings.heartbeat_ms,
        // See `tasks::heartbeats`.
        enable_tick: false,
        // An append that was acknowledged this recently takes the place of a heartbeat.
        heartbeat_min_interval: Some(settings.heartbeat_ms.min(spare_ms) / 2),
        election_timeout_min: settings.election_min_ms,
        election_timeout_max: settings.election_max_ms,
        max_payload_entries: 256,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_entries),
        max_in_snapshot_log_to_keep: kept_entries,
        purge_batch_size: kept_entries.min(256),
        enable_pre_vote: Some(true),
        // See `step_down`.
        removed_leader_step_down: StepDownPolicy::Never,
        // A restarted leader would stand at once and without a pre-vote, which could depose its
        // successor.
        enable_leader_restore: Some(false),
        // A node that lost its volume, or stores data in memory, returns empty under the same name
        // and is refilled.
        allow_log_reversion: Some(true),
        // Per-entry timings, which are not used.
        log_stage_capacity: Some(8),
        backoff: Some("50ms 100ms ...1s".to_owned()),
        ..Config::default()
    };
    let config = config
        .validate()
        .map_err(|error| ClusterError::Raft(error.to_string()))?;
    Ok(Arc::new(config))
}
