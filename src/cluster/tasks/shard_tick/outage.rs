//! Restarts the deadlines of clients after an *outage*, a time in which no node accepted clients.
//!
//! The log does not show an outage, because an idle shard has no entries either. So a node suspects
//! one when it starts, lacks a majority, or finds all nodes stopping. If it then leads the shard, it
//! lets nothing expire until `Command::RestartDeadlines` is applied. If it follows, the leader has
//! either done that or has served all along.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::env::clock::monotonic_ms;
use crate::leadership::drain;
use crate::replica::Command;
use crate::shard::Shard;
use crate::state::ClusterState;

/// How long a follower keeps its suspicion, in case it replaces a leader that has not acted yet.
const FOLLOW_MS: u64 = 1_000;

/// What this node knows about the last outage of one shard.
#[derive(Default, Clone)]
pub(super) struct Outage(Arc<Mutex<Phase>>);

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    #[default]
    Suspected,
    Following {
        since_ms: u64,
    },
    Restarting,
    Over,
}

impl Outage {
    /// Whether the leader must not submit `Expire`.
    pub(super) fn delays_expiry(&self, node: &ClusterState, shard: &Shard) -> bool {
        let is_over = *self.0.lock() == Phase::Over;
        let is_caught_up = || {
            node.group_of(shard.id)
                .is_some_and(|group| group.view().caught_up)
        };
        !is_over && (!is_caught_up() || shard.state.read().has_deadlines_to_restart())
    }

    pub(super) fn tick(&self, node: &ClusterState, shard: &Shard) {
        let mut phase = self.0.lock();
        if node.is_minority() || are_all_stopping(node) {
            *phase = Phase::Suspected;
            return;
        }
        let since_ms = match *phase {
            Phase::Suspected => monotonic_ms(),
            Phase::Following { since_ms } => since_ms,
            Phase::Restarting | Phase::Over => return,
        };
        let Some(view) = node.group_of(shard.id).map(|group| group.view()) else {
            return;
        };
        let leader = view.reachable_leader().and_then(|id| node.meta.member(id));
        let is_serving =
            view.caught_up && node.is_established() && leader.is_some_and(|leader| leader.alive);
        *phase = if !is_serving {
            Phase::Suspected
        } else if !shard.state.read().has_deadlines_to_restart() {
            // Otherwise a later stop would use up its sessions' restart before its own outage.
            Phase::Over
        } else if !view.leads && monotonic_ms() < since_ms + FOLLOW_MS {
            Phase::Following { since_ms }
        } else if !view.leads {
            Phase::Over
        } else if let Ok(outcome) = shard
            .submitter
            .submit(Command::RestartDeadlines, &view, None)
        {
            let outage = self.clone();
            tokio::spawn(async move { outage.finish_restart(outcome.await.is_ok()) });
            Phase::Restarting
        } else {
            Phase::Suspected
        };
    }

    fn finish_restart(&self, is_applied: bool) {
        let mut phase = self.0.lock();
        if *phase == Phase::Restarting {
            *phase = if is_applied {
                Phase::Over
            } else {
                Phase::Suspected
            };
        }
    }
}

fn are_all_stopping(node: &ClusterState) -> bool {
    node.is_draining_or_stopping()
        && node
            .meta
            .members()
            .into_iter()
            .all(|(id, member)| !member.alive || drain::is_draining(node, id))
}
