//! Checks on the nodes' replicas, which clients cannot observe directly.

use std::collections::BTreeMap;

use crate::cluster::clock::wall_ms;
use crate::replica::retained::COPY_UNUSED_MS;
use crate::replica::{ShardId, State};

use crate::sim::clients::payload;
use crate::sim::machine::node::SimNode;
use crate::sim::oracle::QueueView;
use crate::sim::plan::Feature;
use crate::sim::restore;
use crate::sim::world::World;

/// Idle replicas must be equal, and hold no commands, at some point within this time. They still
/// balance leadership and store clock skews.
const EQUAL_MS_MAX: u64 = 2_000;
/// Idle nodes must have deleted all payloads within this time. A shard keeps its unused copy of a
/// retained one for a while.
const FREED_MS_MAX: u64 = 10_000 + COPY_UNUSED_MS;
/// Maximum range of log indexes that an idle shard's outbox may span.
const OUTBOX_REST_MAX: u64 = 20_000;
/// A node reports its applied index just after it changes its state. So replicas count as different
/// only after this many comparisons in a row.
const MISMATCHES_MAX: u32 = 3;
const TRACED_BYTES_MAX: usize = 1_000;

impl World {
    /// Checks that a node's Raft terms never decrease while it keeps its disk. A node that forgets
    /// its term can vote twice, or follow a deposed leader and discard committed entries.
    pub(crate) fn check_terms(&mut self, node: usize, groups: &[(u64, u64, u64)]) {
        let node = &mut self.nodes[node];
        let is_stored = !node.disk.is_stalled();
        for (group, &(term, _, _)) in (0..).zip(groups) {
            // The replica that stands in for a damaged one never votes.
            if node.is_quarantined(group) {
                continue;
            }
            let stored = &mut node.stored_terms[usize::from(group)];
            if term < *stored {
                self.oracle.fail(format!(
                    "the term of node {} in group {group} went back from {stored} to {term}",
                    node.index
                ));
            } else if is_stored {
                *stored = term;
            }
        }
    }

    /// Checks that replicas with the same applied index have the same state.
    pub(crate) fn compare_replicas(&mut self) {
        let serving: Vec<_> = (self.nodes.iter())
            .filter(|node| node.is_ready() && !node.is_paused(self.now_ms))
            .map(|node| (node, node.groups()))
            .collect();
        for (shard, mismatches) in (0..self.plan.shards).map(ShardId).zip(&mut self.mismatches) {
            let positions: Vec<(&SimNode, u64)> = (serving.iter())
                .filter_map(|(node, groups)| Some((*node, groups.get(usize::from(shard.0) + 1)?.1)))
                .collect();
            // A digest reads all records, so it is only worth it beside another.
            let is_shared = |index| positions.iter().filter(|it| it.1 == index).count() > 1;
            let mut replicas: Vec<(u64, u64, usize)> = (positions.iter())
                .filter(|(_, applied)| is_shared(*applied))
                .filter_map(|(node, applied)| {
                    let digest = node.read(shard, |state| {
                        (state.incomplete_events().len() == 0).then(|| state.digest())
                    })??;
                    Some((*applied, digest, node.index))
                })
                .collect();
            replicas.sort_unstable();
            let level: Vec<_> = replicas
                .windows(2)
                .filter(|pair| pair[0].0 == pair[1].0)
                .collect();
            self.oracle
                .coverage
                .add("replicas compared", level.len() as u64);
            if let Some([(applied, _, first), (_, _, second)]) =
                level.iter().find(|pair| pair[0].1 != pair[1].1)
            {
                *mismatches += 1;
                if *mismatches >= MISMATCHES_MAX {
                    self.oracle.fail(format!(
                        "replicas of shard {} differ at index {applied}: nodes {first} and {second}",
                        shard.0
                    ));
                }
            } else if level.len() + 1 == self.nodes.len() {
                *mismatches = 0;
            }
        }
    }

    /// Shows the oracle the lengths of the queues, as the leaders of their shards have them.
    pub(crate) fn sample_queues(&mut self) {
        let now_ms = self.now_ms;
        let mut views = Vec::new();
        for shard in (0..self.plan.shards).map(ShardId) {
            let serves = |it: &&SimNode| it.leads(shard) && !it.is_paused(now_ms) && !it.is_stale();
            let Some(leader) = self.nodes.iter().find(serves) else {
                continue;
            };
            let names = self.oracle.queue_names();
            let names = names.filter(|name| ShardId::of(name, self.plan.shards) == shard);
            leader.read(shard, |state| {
                let age_ms = wall_ms().saturating_sub(state.last_at_local_ms());
                let as_of_ms = now_ms.saturating_sub(age_ms);
                let view = |name: &str| Some((name.to_owned(), queue_view(state, name, as_of_ms)?));
                views.extend(names.filter_map(view));
            });
        }
        let is_healthy = self.is_healthy();
        self.oracle.queues_sampled(&views, is_healthy, now_ms);
    }

    /// Counts the backlogs, to show that a run had some.
    pub(crate) fn sample_backlogs(&mut self) {
        let shared = |state: &State| {
            let sessions = state.stored_sessions();
            let fleet = sessions.filter(|it| !restore::owns(&it.client));
            fleet
                .filter_map(|it| state.shared_filter(&it.client))
                .count()
        };
        let of_shard = |shard| (self.nodes.iter()).find_map(|it| it.read(ShardId(shard), shared));
        let followers: usize = (0..self.plan.shards).filter_map(of_shard).sum();
        self.oracle
            .coverage
            .add("seconds with shared backlogs", u64::from(followers > 0));
    }

    /// Checks that each node stores exactly the payloads that its records refer to.
    pub(crate) fn check_payloads(&mut self) {
        for node in &self.nodes {
            for shard in (0..self.plan.shards).map(ShardId) {
                if let Some(Err(what)) = node.read(shard, State::check_payloads) {
                    self.oracle
                        .fail(format!("node {}, shard {}: {what}", node.index, shard.0));
                }
            }
        }
    }

    /// Checks that the watcher gets all recorded events, and that they end with all nodes back.
    pub(crate) fn check_cluster_events(&mut self) {
        self.until("the recorded cluster events", EQUAL_MS_MAX, |world| {
            let record = world.nodes[0].event_record().unwrap_or_default();
            world.oracle.cluster_events.has_all(record.last_event())
        });
        if let Err(what) = self.oracle.cluster_events.at_rest() {
            self.oracle.fail(what);
        }
    }

    fn digests(&self, shard: ShardId) -> Vec<u64> {
        self.nodes
            .iter()
            .filter_map(|node| node.read(shard, State::digest))
            .collect()
    }

    /// Adds the records that only some replicas have to the trace.
    fn trace_differences(&mut self, shard: ShardId) {
        let mut holders = BTreeMap::<_, Vec<usize>>::new();
        for node in &self.nodes {
            node.read(shard, |state| {
                for record in state.records() {
                    holders.entry(record).or_default().push(node.index);
                }
            });
        }
        holders.retain(|_, nodes| nodes.len() < self.nodes.len());
        for ((key, value), nodes) in holders {
            let key = key.escape_ascii();
            let value = value[..value.len().min(TRACED_BYTES_MAX)].escape_ascii();
            self.oracle.trace.record(
                self.now_ms,
                format_args!("only nodes {nodes:?} have {key}: {value}"),
            );
        }
    }

    /// Checks that idle replicas converge and that no messages, commands or payloads are left over.
    pub(crate) fn check_idle_replicas(&mut self) {
        for shard in (0..self.plan.shards).map(ShardId) {
            let differ = |digests: &[u64]| digests.windows(2).any(|pair| pair[0] != pair[1]);
            let by_ms = self.now_ms + EQUAL_MS_MAX;
            let has_commands = |world: &Self| world.nodes.iter().any(|node| node.pending() > 0);
            // The end of a failover is published up to a minute after its last client.
            let has_event = |world: &Self| {
                let is_queued = |state: &State| {
                    state
                        .stored_session("events")
                        .is_some_and(|it| !it.queue.is_empty())
                };
                world.nodes[0].read(shard, is_queued) == Some(true)
            };
            while (differ(&self.digests(shard)) || has_commands(self) || has_event(self))
                && self.now_ms < by_ms
            {
                self.step();
            }
            let digests = self.digests(shard);
            if differ(&digests) {
                self.trace_differences(shard);
                self.oracle.fail(format!(
                    "replicas of shard {} differ: {digests:x?}",
                    shard.0
                ));
            }
            if let Some(what) = self
                .nodes
                .iter()
                .find_map(|node| self.leftovers(node, shard))
            {
                self.oracle.fail(what);
            }
        }
        // The sessions of a restore keep their messages.
        if !self.plan.has(Feature::Restore) {
            let has_rest = |state: &State| state.backlog_counts() != (0, 0) || state.has_removals();
            self.until("backlogs to be deleted", FREED_MS_MAX, |world| {
                let shards = || (0..world.plan.shards).map(ShardId);
                (world.nodes.iter())
                    .all(|node| shards().all(|shard| node.read(shard, has_rest) != Some(true)))
            });
        }
        for client in &mut self.clients {
            client.replace_large_values(self.now_ms, &mut self.oracle);
        }
        let stores_padding = |node: &SimNode| node.disk.has_record(payload::contains_padding);
        // The search reads all records, so it does not run at each step.
        self.until("stored payloads to be deleted", FREED_MS_MAX, |world| {
            world.now_ms.is_multiple_of(500) && !world.nodes.iter().any(stores_padding)
        });
    }

    fn leftovers(&self, node: &SimNode, shard: ShardId) -> Option<String> {
        let (queued, bounds) = node.read(shard, |state| {
            (
                state.queued_count() - restore::queued_count(state),
                state.outbox_bounds(),
            )
        })?;
        let outbox = bounds.1.index.saturating_sub(bounds.0.index);
        let pending = node.pending();
        (queued > 0 || outbox > OUTBOX_REST_MAX || pending > 0).then(|| {
            let queues = node.read(shard, queues).unwrap_or_default();
            let leader = self.nodes.iter().position(|node| node.leads(shard));
            format!(
                "idle node {} still holds {queued} queued messages in shard {} ({queues}; leader {leader:?}), {outbox} outbox \
                 entries and {pending} commands",
                node.index, shard.0
            )
        })
    }
}

/// A shared subscription has no queue until its first message.
fn queue_view(state: &State, name: &str, as_of_ms: u64) -> Option<QueueView> {
    let (messages, is_connected) = if name.starts_with("$share/") {
        let group = state.groups().find(|(id, _)| id.full() == name);
        (group.map_or(0, |(_, it)| it.queue.entries.len()), true)
    } else {
        let session = state.stored_session(name)?;
        (session.queue.len(), session.connection.is_some())
    };
    Some(QueueView {
        messages,
        is_connected,
        as_of_ms,
    })
}

/// Lists the non-empty queues and their lengths.
fn queues(state: &State) -> String {
    let sessions = state
        .stored_sessions()
        .map(|session| (session.client.to_string(), session.queue.len()));
    let groups = state
        .groups()
        .map(|(id, group)| (id.full().to_string(), group.queue.entries.len()));
    let held = sessions.chain(groups).filter(|(_, count)| *count > 0);
    held.map(|(owner, count)| format!("{owner} {count}"))
        .collect::<Vec<_>>()
        .join(", ")
}
