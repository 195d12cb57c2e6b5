//! Repairs the damaged messages that reads have found, from this node's memory or from a peer's copy.
//!
//! A message is given up only when every other member has answered that it has no good copy. Silence proves
//! nothing, so the message and its delivery wait for a member that is away. They also wait for a member that is
//! behind, because its log may hold the message.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use crate::env::blocking::blocking;
use crate::env::clock::sleep_aligned;
use crate::group::Group;
use crate::raft::rpc::{MessageCopy, Request, Response};
use crate::replica::repair::{Source, Wanted, channel_placeholder};
use crate::replica::{Command, NodeId, since};
use crate::shard::Shard;
use crate::state::ClusterState;
use crate::storage::StateStore;
use crate::telemetry::rate_limited::RateLimited;
use crate::warn_limited;

const INTERVAL: Duration = Duration::from_millis(250);
/// Damage seldom comes alone, so the task looks again this soon and this often after it has repaired some.
const BUSY_INTERVAL: Duration = Duration::from_millis(20);
const BUSY_ROUNDS: u32 = 50;
/// The pause after a round that could do nothing about the damage.
const WAITING_INTERVAL: Duration = Duration::from_secs(1);
/// Records per request. An answer has fewer if they are large.
const WANTED_MAX: usize = 64;
const PAUSE_WAIT: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

static WAITING: RateLimited = RateLimited::new(Duration::from_secs(30));
static FAILED: RateLimited = RateLimited::new(Duration::from_secs(30));

pub async fn run(node: Arc<ClusterState>) {
    let mut replicas = Vec::new();
    for shard in &node.shards {
        let Some(group) = node.group_of(shard.id) else { continue };
        replicas.push(Replica { node: &node, shard, group, store: group.applied_state().store() });
    }
    let mut busy_rounds = 0_u32;
    loop {
        let (mut has_damage, mut has_progress) = (false, false);
        for replica in replicas.iter().filter(|replica| replica.shard.damaged_count() > 0) {
            has_damage = true;
            match replica.round().await {
                Ok(progress) => has_progress |= progress,
                Err(error) => warn_limited!(FAILED, shard = replica.shard.id.0, %error, "cannot repair damaged messages yet"),
            }
        }
        busy_rounds = if has_progress { BUSY_ROUNDS } else { busy_rounds.saturating_sub(1) };
        let pause = match (busy_rounds, has_damage) {
            (1.., _) => BUSY_INTERVAL,
            (0, true) => WAITING_INTERVAL,
            (0, false) => INTERVAL,
        };
        sleep_aligned(pause).await;
    }
}

struct Replica<'a> {
    node: &'a ClusterState,
    shard: &'a Arc<Shard>,
    group: &'a Arc<Group>,
    store: Arc<dyn StateStore>,
}

/// A damaged record for which no good copy was found so far.
struct Open {
    key: Vec<u8>,
    wanted: Wanted,
    /// The peers that have said that they have none.
    denials: usize,
}

/// What this replica knows of a peer that is behind it.
struct PeerProgress {
    applied: u64,
    /// The last entry that the peer is known to have. `None` unless this replica leads.
    matched: Option<u64>,
    /// The index of the last snapshot for the peer that failed on damage here, or 0.
    unreadable_snapshot: u64,
}

impl PeerProgress {
    /// If not, the peer waits for a snapshot, which this replica can send only once the message is given up.
    fn can_catch_up(&self) -> bool {
        self.matched.is_none_or(|matched| self.applied < matched) || self.applied >= self.unreadable_snapshot
    }
}

impl Replica<'_> {
    /// Handles all known damage once. Returns whether some was repaired or given up.
    async fn round(&self) -> std::io::Result<bool> {
        let (store, shard) = (Arc::clone(&self.store), Arc::clone(self.shard));
        let found = blocking(move || {
            let mut keys = store.damaged_keys().map_err(std::io::Error::other)?;
            keys.extend(shard.state.read().incomplete_events());
            let sources = shard.read(|state| state.sources(&keys)).unwrap_or_default();
            Ok::<_, std::io::Error>(keys.into_iter().zip(sources).collect::<Vec<_>>())
        });
        let (mut open, mut repaired) = (Vec::new(), 0);
        for (key, source) in found.await?? {
            match source {
                Source::Memory(value) => repaired += self.store_copies(vec![(key, value)]).await?.len(),
                Source::Peer(wanted) => open.push(Open { key, wanted, denials: 0 }),
                Source::Unneeded => {}
            }
        }
        // A node that has not caught up may not know all members.
        let (members, may_give_up) = (self.node.meta.members(), self.node.is_ready() || self.node.storage.is_alone());
        let peers: Vec<_> = members.iter().filter(|(id, _)| *id != self.node.id).collect();
        let mut silent = Vec::new();
        for (id, member) in &peers {
            let before = open.len();
            if !self.ask(*id, &mut open).await? {
                silent.push(member.name.as_str());
            }
            repaired += before - open.len();
        }
        if repaired > 0 {
            self.node.damage.repaired.fetch_add(repaired as u64, Ordering::Relaxed);
            tracing::info!(shard = self.shard.id.0, records = repaired, "repaired damaged messages from good copies");
        }
        let (lost, waiting): (Vec<Open>, Vec<Open>) =
            open.into_iter().partition(|open| may_give_up && open.denials == peers.len());
        if !waiting.is_empty() && !silent.is_empty() {
            let (shard, records, nodes) = (self.shard.id.0, waiting.len(), silent.join(", "));
            warn_limited!(WAITING, shard, records, nodes, "damaged messages wait for a good copy from nodes that do not answer");
        }
        let has_given_up = !lost.is_empty() && self.give_up(lost).await?;
        Ok(repaired > 0 || has_given_up)
    }

    /// Asks a peer for copies, and removes from `open` what they repair. Returns false if it did not answer.
    async fn ask(&self, peer: NodeId, open: &mut Vec<Open>) -> std::io::Result<bool> {
        let mut next = 0;
        while next < open.len() {
            let Some(transport) = self.node.transport.as_ref().filter(|peers| peers.version(peer) >= since::REPAIR) else {
                return Ok(false);
            };
            let wanted = open.iter().skip(next).take(WANTED_MAX).map(|open| open.wanted.clone()).collect();
            let own_applied = self.group.applied_index();
            let votes = self.group.metrics().membership_config.membership().voter_ids().any(|voter| voter == peer);
            let answer = transport.call(peer, self.group.index, Request::ReadCopies(wanted), CALL_TIMEOUT).await;
            let Ok(Response::Copies { applied, copies }) = answer else { return Ok(false) };
            if copies.is_empty() {
                return Ok(false);
            }
            let can_catch_up = self.progress_of(peer, applied).can_catch_up();
            let (mut values, mut repaired) = (Vec::new(), BTreeSet::new());
            for (asked, copy) in open.iter_mut().skip(next).zip(&copies) {
                next += 1;
                match copy {
                    MessageCopy::Intact(bytes) if matches!(asked.wanted, Wanted::Event { .. }) => {
                        repaired.extend(self.complete_event(&asked.key, Some(bytes)).await?.then(|| asked.key.clone()));
                    }
                    MessageCopy::Intact(bytes) => {
                        let value = self.shard.read(|state| state.value_from_copy(&asked.key, bytes)).flatten();
                        // If this copy does not match, it is the empty message that the peer has put in place of its own.
                        asked.denials += usize::from(value.is_some() && matches!(asked.wanted, Wanted::ChannelMessage { .. }));
                        values.extend(value.map(|value| (asked.key.clone(), value)));
                    }
                    // The peer has removed the message, and this replica will do the same.
                    MessageCopy::Absent if applied >= own_applied => {}
                    // The peer has yet to make the event, from a copy that may be good.
                    MessageCopy::Absent if matches!(asked.wanted, Wanted::Event { .. }) && votes => {}
                    // The message may be in a log entry that the peer has yet to apply, as after a power loss.
                    MessageCopy::Absent if can_catch_up => {}
                    MessageCopy::Absent | MessageCopy::Damaged => asked.denials += 1,
                }
            }
            repaired.extend(self.store_copies(values).await?);
            open.retain(|open| !repaired.contains(&open.key));
            next -= repaired.len();
        }
        Ok(true)
    }

    fn progress_of(&self, peer: NodeId, applied: u64) -> PeerProgress {
        let replication = self.group.metrics().replication;
        let matched = replication.map(|peers| peers.get(&peer).copied().flatten().map_or(0, |id| id.index()));
        let unreadable_snapshot = self.group.applied_state().unreadable_snapshots.lock().get(&peer).copied().unwrap_or(0);
        PeerProgress { applied, matched, unreadable_snapshot }
    }

    /// Returns the keys of the records that were repaired. A copy that does not match belongs to a later message with that key.
    async fn store_copies(&self, copies: Vec<(Vec<u8>, Vec<u8>)>) -> std::io::Result<BTreeSet<Vec<u8>>> {
        let store = Arc::clone(&self.store);
        blocking(move || {
            let matched = store.repair(&copies).map_err(std::io::Error::other)?;
            Ok(copies.into_iter().zip(matched).filter(|(_, matched)| *matched).map(|((key, _), _)| key).collect())
        })
        .await?
    }

    /// See `State::complete_event`.
    async fn complete_event(&self, key: &[u8], copy: Option<&Bytes>) -> std::io::Result<bool> {
        let (shard, group) = (Arc::clone(self.shard), Arc::clone(self.group));
        let (key, copy) = (key.to_vec(), copy.cloned());
        let complete = move || {
            // The state must not change while it is written.
            let _paused = group.applied_state().pause(PAUSE_WAIT)?;
            Some(shard.state.write().complete_event(&key, copy.as_deref()))
        };
        let is_complete = blocking(complete).await?.unwrap_or(false);
        self.node.hooks.outbox_repaired();
        Ok(is_complete)
    }

    /// Gives up the messages in these records, of which no good copy exists. Returns whether there were any.
    async fn give_up(&self, open: Vec<Open>) -> std::io::Result<bool> {
        let mut lost = 0;
        for Open { key, wanted, .. } in &open {
            // The message of a report has already been counted as expired or dropped.
            let is_move = self.shard.read(|state| state.is_move(key)).unwrap_or(false);
            if matches!(wanted, Wanted::Event { .. }) && self.complete_event(key, None).await? && is_move {
                tracing::error!(
                    shard = self.shard.id.0,
                    "a message of a shared subscription is damaged and has no good copy; it is dropped"
                );
                lost += 1;
            }
            let Some(channel) = self.shard.read(|state| state.channel_of_record(key)).flatten() else { continue };
            let (store, key) = (Arc::clone(&self.store), key.clone());
            if blocking(move || store.replace_damaged(&key, channel_placeholder)).await?.map_err(std::io::Error::other)? {
                tracing::error!(channel, "a message is damaged and has no good copy; an empty message takes its place");
                if self.shard.leads() {
                    self.node.hooks.channel_message_lost(&channel);
                }
                lost += 1;
            }
        }
        self.node.damage.lost.fetch_add(lost, Ordering::Relaxed);
        let keys: Vec<Vec<u8>> = open.into_iter().map(|open| open.key).collect();
        let discards = || self.shard.read(|state| state.discards_of_damaged(&keys)).unwrap_or_default();
        let mut before = 0_u64;
        let mut outcome = Ok(());
        for (command, messages) in discards() {
            before += messages;
            if outcome.is_ok() {
                outcome = self.discard(command).await;
            }
        }
        // A command has no effect if its client has connected meanwhile. The next round repeats it.
        let discarded = before.saturating_sub(discards().iter().map(|(_, messages)| messages).sum());
        self.node.damage.lost.fetch_add(discarded, Ordering::Relaxed);
        lost += discarded;
        outcome?;
        // A backup waits until the records are gone.
        let group = Arc::clone(self.group);
        blocking(move || group.applied_state().write()).await??;
        Ok(lost > 0)
    }

    async fn discard(&self, command: Command) -> std::io::Result<()> {
        if command.since() > self.node.cluster_version() {
            return Err(std::io::Error::other("giving up a message needs cluster version 8; finish the upgrade"));
        }
        let outcome = self.shard.submitter.submit(command, &self.group.view(), None).map_err(std::io::Error::other)?;
        outcome.await.map_err(std::io::Error::other)?.map(drop).map_err(std::io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_is_behind_is_waited_for_unless_it_needs_a_snapshot_of_the_damaged_replica() {
        for (applied, matched, unreadable_snapshot, expected, case) in [
            (5, None, 20, true, "only the leader can tell"),
            (5, Some(0), 0, true, "a new leader is still probing"),
            (5, Some(9), 20, true, "it has entries to apply"),
            (25, Some(25), 20, true, "it has received a later snapshot"),
            (9, Some(9), 20, false, "it has applied its log"),
            (0, Some(0), 20, false, "it is empty"),
        ] {
            assert_eq!(PeerProgress { applied, matched, unreadable_snapshot }.can_catch_up(), expected, "{case}");
        }
    }
}
