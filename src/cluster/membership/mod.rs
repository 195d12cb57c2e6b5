//! Joins this node to the Raft groups and handles join requests from peers.
//!
//! # A voter that lost its disk
//!
//! Such a node returns empty under the same name. It may have been part of the majority that held
//! an acknowledged entry, so it must not help elect a leader that lacks the entry. Catching up with
//! a leader is not enough: an acknowledgement sent before the loss may reach that leader, and
//! commit an entry, after the leader last reported its position. So an empty replica neither grants
//! votes nor stands for election. It stores that fact before it joins
//! (`Storage::is_empty_replica`), and then recovers in three steps:
//!
//! 1. It asks for the other voters' votes (`Control::JoinEmpty`, answered by `Control::LeaderIds`).
//!    It acknowledges no entries or snapshots until a majority of them have replied, and none from
//!    a leader with a lower leader id (`group::empty_replica`). So it cannot help a deposed leader.
//!    The first append stores its term again.
//! 2. The same message tells each group's leader that the replica is empty. The leader makes it a
//!    learner with a committed membership change. The empty replica acknowledges that change only
//!    when it holds all earlier entries, so from then on a majority holds everything that was
//!    committed with its help.
//! 3. The leader sends the index of that change (`Control::Counted`). Once the replica has applied
//!    it, it holds everything it ever helped to commit and may vote. It is then promoted like any
//!    learner.
//!
//! Recovery is stored per group (`Storage::votes_in`), so restarting all nodes while one group
//! still waits does not undo it in the others.
//!
//! The same applies to a node that gave a bootstrap vote before it learned of its cluster. That
//! vote counts only in a cluster that the chosen node says it created (`Control::Founded`).
//!
//! A node with damaged data (`refill`), or with an older copy of its data (`stale_data`), recovers
//! in the same way.
//!
//! If a majority lost its data or stays away, there is no automatic recovery. An operator must
//! accept the loss (`Cluster::accept_loss`). With in-memory persistence, restarting a majority is
//! an accepted loss, and replicas vote after `VOTELESS_MS_MAX`.

pub(crate) mod addresses;
pub(crate) mod bootstrap;
pub(crate) mod dead_voters;
pub(crate) mod divergence;
pub(crate) mod failure_detector;
mod last_copy;
mod lasting_warning;
pub(crate) mod leave;
pub(crate) mod liveness;
pub(crate) mod majority_wait;
pub(crate) mod node_info;
pub(crate) mod refill;
pub(crate) mod removal;
pub(crate) mod stale_data;
pub(crate) mod versions;
pub(crate) mod voters;
pub(crate) mod zones;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use tokio::time::timeout;

use crate::env::blocking::blocking;
use crate::env::clock::{monotonic_ms, sleep_aligned};
use crate::group::{Group, empty_replica};
use crate::protocol::control::{Control, LeaderId};
use crate::protocol::ids::node_id;
use crate::raft::PeerNode;
use crate::raft::type_config::Voters;
use crate::replica::NodeId;
use crate::replica::meta::{Member, MetaCommand};
use crate::state::queries::propose_meta;
use crate::state::{ClusterState, members};
use crate::transport::Transport;

use bootstrap::{Source, cast_vote, on_cluster_seen};

/// Interval of membership checks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Interval of checks while a node waits for its replicas before it registers.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A membership change that takes longer is started again.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum lag of a learner that becomes a voter, in entries.
const VOTER_LAG_ENTRIES: u64 = 1_000;
/// A member that has no leader for this long asks to join again, in case it was removed.
const FORGOTTEN_MS: u64 = 2_000;
/// With in-memory persistence, an empty replica votes after this long without a leader.
const VOTELESS_MS_MAX: u64 = 30_000;

/// The groups in which a joining process has an empty replica and so no vote.
pub(crate) struct Empty {
    pub process: u64,
    pub groups: Vec<u16>,
}

/// Keeps this node a member of all groups and its incarnation known to `meta`.
pub(crate) async fn keep_member(node: Arc<ClusterState>) {
    let mut cluster_id = node.watch_cluster_id();
    if cluster_id.wait_for(Option::is_some).await.is_err() {
        return;
    }
    let mut meta_changed = node.meta.watch();
    let mut leader = node.meta_group().watch();
    loop {
        meta_changed.borrow_and_update();
        leader.borrow_and_update();
        dial_members(&node);
        if node.operator.is_leaving() {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        stale_data::conclude(&node).await;
        ask_to_join(&node);
        wait_for_longer_logs(&node).await;
        allow_votes(&node).await;
        store_other_members(&node).await;
        finish_changes(&node);
        // Acknowledgements wait for every live node, so a node registers only once it can apply new
        // entries promptly. Until then it serves no clients.
        let is_catching_up = !node.is_established() && !may_register(&node);
        if !node.is_established() && !is_catching_up {
            let member = Member {
                name: node.settings.node_name.clone(),
                address: node.settings.advertised.clone(),
                incarnation: node.incarnation(),
                alive: true,
            };
            let own = node.meta.member(node.id);
            // A node that was declared dead comes back only as a new incarnation.
            if own.is_none_or(|own| own.incarnation < member.incarnation) {
                propose_meta(
                    &node,
                    vec![MetaCommand::NodeUp {
                        node: node.id,
                        member,
                    }],
                )
                .await;
            }
        }
        tokio::select! {
            biased;
            _ = leader.changed() => {}
            () = sleep_aligned(POLL_INTERVAL) => {}
            changed = meta_changed.changed() => if changed.is_err() { return },
            () = wait_for_replicas(&node), if is_catching_up => {}
        }
    }
}

fn may_register(node: &ClusterState) -> bool {
    node.has_supported_version() && node.data_check.is_over() && node.replicas_are_current()
}

async fn wait_for_replicas(node: &ClusterState) {
    while !may_register(node) && !stale_data::is_decided(node) {
        tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
    }
}

pub(crate) async fn on_cluster_message(
    node: &ClusterState,
    from: NodeId,
    id: &str,
    members: Vec<(String, String)>,
    source: Source,
) {
    if let Some(transport) = &node.transport {
        for (name, address) in members {
            transport.ensure_peer(&name, &address);
        }
    }
    if let Err(error) = on_cluster_seen(node, from, id, source).await {
        tracing::error!(%error, "cannot store the cluster id");
    }
}

pub(crate) async fn answer_vote_request(node: &ClusterState, from: NodeId, bootstrap_node: &str) {
    if node_id(bootstrap_node) != from {
        return;
    }
    if let Some(id) = node.cluster_id() {
        send_cluster(node, from, id);
        return;
    }
    match cast_vote(node, bootstrap_node).await {
        Ok(promised_to) => {
            if promised_to != bootstrap_node {
                tracing::warn!(
                    bootstrap_node,
                    promised_to,
                    "refused a bootstrap vote: already voted for another node"
                );
            }
            if let Some(transport) = &node.transport {
                transport.send_control(from, Control::PromiseReply { promised_to });
            }
        }
        Err(error) => tracing::error!(%error, "cannot store the bootstrap vote"),
    }
}

fn send_cluster(node: &ClusterState, to: NodeId, id: String) {
    let members = node
        .raft_members()
        .into_values()
        .map(|member| (member.name, member.address))
        .collect();
    if let Some(transport) = &node.transport {
        let bootstrapped = bootstrap::bootstrapped_itself(node);
        transport.send_control(
            to,
            if bootstrapped {
                Control::Founded { id, members }
            } else {
                Control::Cluster { id, members }
            },
        );
    }
}

/// Dials all members of `meta` and the groups, and forgets peers that are not members.
fn dial_members(node: &ClusterState) {
    let Some(transport) = &node.transport else {
        return;
    };
    for (_, member) in node.meta.members() {
        transport.ensure_peer(&member.name, &member.address);
    }
    for member in node.raft_members().into_values() {
        transport.ensure_peer(&member.name, &member.address);
    }
    if node.is_established() {
        let groups = node
            .groups
            .iter()
            .flat_map(|group| group.read_metrics(members).into_keys());
        let known: BTreeSet<NodeId> = node
            .meta
            .members()
            .into_iter()
            .map(|(id, _)| id)
            .chain(groups)
            .collect();
        transport.forget_non_members(&known);
    }
}

/// Sends join requests while this node's membership in some group is incomplete.
fn ask_to_join(node: &ClusterState) {
    let Some(transport) = &node.transport else {
        return;
    };
    if node
        .groups
        .iter()
        .any(|group| !group.may_vote() || misses(node, group))
    {
        last_copy::announce_quarantine(node, transport);
        transport.broadcast_control(&join(node, transport));
    }
}

/// This node's join request.
pub(crate) fn join(node: &ClusterState, transport: &Transport) -> Control {
    let empty = node.groups.iter().filter(|group| !group.may_vote());
    Control::JoinEmpty {
        name: node.settings.node_name.clone(),
        address: node.settings.advertised.clone(),
        process: transport.process(),
        groups: empty.map(|group| group.index).collect(),
    }
}

fn misses(node: &ClusterState, group: &Group) -> bool {
    let membership = group.membership();
    let Some(known) = membership.get_node(&node.id) else {
        return true;
    };
    let moved = known.address != node.settings.advertised;
    // A learner keeps asking, so that the leader checks whether it has caught up.
    let is_to_vote = voters::is_to_be_promoted(node, group, node.id);
    // Without contact from a leader, the node may have been removed while it was away.
    let forgotten = group.view().leaderless_ms(monotonic_ms()) > FORGOTTEN_MS;
    moved || is_to_vote || forgotten
}

/// Keeps a replica waiting for a peer's longer log only while that peer is reachable, and the group
/// has no leader.
async fn wait_for_longer_logs(node: &ClusterState) {
    for group in &node.groups {
        if group.view().reachable || group.longer_log_holder().is_none() {
            group.forget_longer_log();
        } else {
            group.find_longer_log().await;
        }
    }
}

async fn find_longer_log(group: &Group) {
    group.find_longer_log().await;
    if let Some(peer) = group.longer_log_holder() {
        tracing::warn!(
            group = group.name(),
            peer,
            "a peer has a longer log, so the group continues with that; if the peer is damaged too, run accept-loss there"
        );
    }
}

/// Lets each empty replica vote once that is safe (see the module comment), and stores the result.
async fn allow_votes(node: &ClusterState) {
    for group in node
        .groups
        .iter()
        .filter(|group| !group.may_vote() && !group.is_quarantined)
    {
        let view = group.view();
        let applied = group.applied_index();
        let caught_up = view.reachable && view.caught_up;
        if caught_up && group.counts_from().is_some_and(|index| applied >= index) {
            group.set_may_vote(true);
        } else if !view.reachable && node.operator.loss_accepted.lock().contains(&group.index) {
            tracing::warn!(
                group = group.name(),
                "empty replica may vote now: an operator accepted data loss"
            );
            find_longer_log(group).await;
            group.set_may_vote(true);
        } else if !node.storage.is_on_disk() && view.leaderless_ms(monotonic_ms()) > VOTELESS_MS_MAX
        {
            tracing::warn!(
                group = group.name(),
                "empty in-memory replica may vote now: the group has had no leader for too long"
            );
            group.set_may_vote(true);
        }
    }
    if !node.storage.is_empty_replica() {
        return;
    }
    let voting: Vec<u16> = node
        .groups
        .iter()
        .filter(|group| group.may_vote())
        .map(|group| group.index)
        .collect();
    let all = voting.len() == node.groups.len();
    if !all && voting.iter().all(|group| node.storage.votes_in(*group)) {
        return;
    }
    let storage = Arc::clone(&node.storage);
    match blocking(move || {
        if all {
            storage.set_empty_replica(false)
        } else {
            storage.set_voting(voting)
        }
    })
    .await
    {
        Ok(Ok(())) if !all => {}
        Ok(Ok(())) if node.operator.loss_accepted.lock().is_empty() => {
            tracing::info!("this node has caught up and may vote in all groups");
        }
        Ok(Ok(())) => {
            tracing::warn!(
                "this node may vote in all groups: an operator accepted the loss of data that only lost disks held"
            )
        }
        Ok(Err(error)) => tracing::error!(%error, "cannot store this node's voting state"),
        Err(error) => tracing::error!(%error, "cannot store this node's voting state"),
    }
}

/// Stores the other members' names, for the recovery commands that run while this node is stopped.
async fn store_other_members(node: &ClusterState) {
    let mut members = node.raft_members();
    if members.remove(&node.id).is_none() {
        // This node knows no members yet, or has not joined.
        return;
    }
    let mut others: Vec<String> = members.into_values().map(|member| member.name).collect();
    others.sort_unstable();
    if node.storage.peer_names().as_ref() == Some(&others) {
        return;
    }
    let storage = Arc::clone(&node.storage);
    match blocking(move || storage.set_peer_names(others)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::error!(%error, "cannot store the member list"),
        Err(error) => tracing::error!(%error, "cannot store the member list"),
    }
}

/// Handles `Control::Counted`, if it comes from the leader and is meant for this process.
pub(crate) fn counted(node: &ClusterState, from: NodeId, group: u16, index: u64, process: u64) {
    let meant = node
        .transport
        .as_ref()
        .is_some_and(|transport| transport.process() == process);
    let Some(group) = node.groups.get(usize::from(group)).filter(|_| meant) else {
        return;
    };
    if group.view().leader == Some(from) {
        group.set_counts_from(index);
    } else if group.is_quarantined && group.term_reports().confirm(node.id, from) {
        node.refills
            .lock()
            .record_release(group.index, monotonic_ms());
    }
}

/// Sends an empty peer this node's leader ids and voters for these groups.
pub(crate) fn send_terms(node: &ClusterState, to: NodeId, process: u64, groups: &[u16]) {
    let term_report = |index: &u16| {
        let term_report = node.groups.get(usize::from(*index))?.term_report()?;
        Some((*index, term_report.leader, term_report.voters))
    };
    let groups: Vec<_> = groups.iter().filter_map(term_report).collect();
    if let Some(transport) = node.transport.as_ref().filter(|_| !groups.is_empty()) {
        transport.send_control(to, Control::LeaderIds { process, groups });
    }
}

pub(crate) fn record_terms(
    node: &ClusterState,
    from: NodeId,
    process: u64,
    groups: Vec<(u16, LeaderId, Vec<Vec<NodeId>>)>,
) {
    if node
        .transport
        .as_ref()
        .is_none_or(|transport| transport.process() != process)
    {
        return;
    }
    for (index, leader, voters) in groups {
        if let Some(group) = node.groups.get(usize::from(index)) {
            group
                .term_reports()
                .record(from, empty_replica::TermReport { leader, voters });
        }
    }
}

/// Makes a peer a member of the groups this node leads.
pub(crate) fn admit(node: &Arc<ClusterState>, from: NodeId, peer: PeerNode, empty: Option<Empty>) {
    if node_id(&peer.name) != from {
        return;
    }
    let Some(id) = node.cluster_id() else { return };
    send_cluster(node, from, id);
    for group in node.groups.iter().filter(|group| group.view().leads) {
        let is_empty = empty
            .as_ref()
            .is_some_and(|empty| empty.groups.contains(&group.index));
        if let Some(empty) = empty.as_ref().filter(|_| is_empty)
            && last_copy::can_do_without(node, group, from, empty.process)
        {
            send_counted(node, group, from, empty.process);
        }
        let Some(change) = group.begin_change() else {
            continue;
        };
        let promotes = voters::is_to_be_promoted(node, group, from);
        let group = Arc::clone(group);
        let peer = peer.clone();
        tokio::spawn(async move {
            let changed = timeout(
                CHANGE_TIMEOUT,
                admit_to(&group, from, peer, is_empty, promotes),
            )
            .await;
            if let Ok(Err(error)) = changed {
                tracing::debug!(group = group.name(), error, "adding a member failed");
            }
            drop(change);
        });
    }
}

/// Completes joint membership changes that were left after their first step, in the groups this
/// node leads. Until then, a commit needs majorities of both the old and the new voters.
fn finish_changes(node: &ClusterState) {
    for group in node
        .groups
        .iter()
        .filter(|group| group.view().leads && group.is_joint())
    {
        let Some(change) = group.begin_change() else {
            continue;
        };
        let group = Arc::clone(group);
        tokio::spawn(async move {
            tracing::info!(
                group = group.name(),
                "completing an interrupted membership change"
            );
            let finish = ChangeMembers::AddVoterIds(BTreeSet::new());
            let changed = timeout(CHANGE_TIMEOUT, group.raft.change_membership(finish, true)).await;
            if let Ok(Err(error)) = changed {
                tracing::debug!(
                    group = group.name(),
                    %error,
                    "completing a membership change failed"
                );
            }
            drop(change);
        });
    }
}

/// Sends `Control::Counted` to an empty peer, once its learner role in this group is committed.
fn send_counted(node: &ClusterState, group: &Group, peer: NodeId, process: u64) {
    let metrics = group.metrics();
    let is_learner = members(&metrics).contains_key(&peer)
        && !metrics
            .membership_config
            .voters()
            .any(|voter| voter == peer);
    if let (true, Some(index), Some(transport)) =
        (is_learner, group.applied_membership(), &node.transport)
    {
        transport.send_control(
            peer,
            Control::Counted {
                group: group.index,
                index,
                process,
            },
        );
    }
}

/// Takes one membership step in one group. An unknown node or an empty voter becomes a learner. A
/// learner that has caught up becomes a voter, if `promotes` is set.
async fn admit_to(
    group: &Group,
    id: NodeId,
    peer: PeerNode,
    empty: bool,
    promotes: bool,
) -> Result<(), String> {
    let metrics = group.metrics();
    let known = members(&metrics);
    match known.get(&id) {
        None => {
            tracing::info!(
                group = group.name(),
                peer = peer.name,
                "adding a node as a learner"
            );
            group
                .raft
                .add_learner(id, peer, false)
                .await
                .map_err(|error| error.to_string())?;
            return Ok(());
        }
        Some(member) if member.address != peer.address => {
            tracing::info!(
                group = group.name(),
                peer = peer.name,
                from = member.address,
                to = peer.address,
                "updating a node's address"
            );
            let moved = ChangeMembers::SetNodes([(id, peer)].into());
            group
                .raft
                .change_membership(moved, true)
                .await
                .map_err(|error| error.to_string())?;
            return Ok(());
        }
        Some(_) => {}
    }
    let voters: BTreeSet<NodeId> = metrics.membership_config.voters().collect();
    if empty {
        if voters.contains(&id) {
            tracing::warn!(
                group = group.name(),
                peer = peer.name,
                "a voter came back without data; demoting it to learner until it has caught up"
            );
            let learner = ChangeMembers::RemoveVoters([id].into());
            group
                .raft
                .change_membership(learner, true)
                .await
                .map_err(|error| error.to_string())?;
        }
        return Ok(());
    }
    let matched = metrics
        .replication
        .as_ref()
        .and_then(|all| all.get(&id).copied().flatten())
        .map_or(0, |log_id| log_id.index());
    let behind = metrics.last_log_index.unwrap_or(0).saturating_sub(matched);
    if voters.contains(&id) || !promotes || behind > VOTER_LAG_ENTRIES {
        return Ok(());
    }
    tracing::info!(
        group = group.name(),
        peer = peer.name,
        "promoting a learner to voter"
    );
    let change = ChangeMembers::AddVoterIds([id].into());
    group
        .raft
        .change_membership(change, true)
        .await
        .map_err(|error| error.to_string())?;
    Ok(())
}
