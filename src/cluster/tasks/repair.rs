//! Repairs the damaged messages that reads have found, from this node's memory or from a peer's
//! copy.
//!
//! A message is given up only when every other member has answered that it has no good copy.
//! Silence proves nothing, so the message and its delivery wait for a member that is away. They
//! also wait for a member that is behind, because its log may hold the message.
//!
//! A member that needs a snapshot cannot catch up, because a damaged leader cannot send one. Nor
//! can it learn which of its entries are committed, because the leader has purged them. So the
//! leader has it search those entries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use crate::env::blocking::blocking;
use crate::env::clock::sleep_aligned;
use crate::group::Group;
use crate::raft::rpc::{CopyRequest, CopySource, MessageCopy, Request, Response};
use crate::replica::repair::{Source, Wanted, channel_placeholder};
use crate::replica::{Command, NodeId};
use crate::shard::Shard;
use crate::state::ClusterState;
use crate::state::damage::{APPLIED_IN_QUARANTINE, PAUSE_WAIT};
use crate::storage::StateStore;
use crate::telemetry::rate_limited::RateLimited;
use crate::warn_limited;

const INTERVAL: Duration = Duration::from_millis(200);
/// Damage seldom comes alone, so the task looks again this soon and this often after it has
/// repaired some.
const BUSY_INTERVAL: Duration = Duration::from_millis(20);
const BUSY_ROUNDS: u32 = 50;
/// The pause after a round that could do nothing about the damage.
const WAITING_INTERVAL: Duration = Duration::from_secs(1);
/// Records per request. An answer has fewer if they are large.
const WANTED_MAX: usize = 64;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A search of the log loads the whole state. A broken link fails the call at once.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(600);

static WAITING: RateLimited = RateLimited::new(Duration::from_secs(30));
static FAILED: RateLimited = RateLimited::new(Duration::from_secs(30));

pub(crate) async fn run(node: Arc<ClusterState>) {
    let mut replicas = Vec::new();
    for shard in &node.shards {
        let Some(group) = node.group_of(shard.id) else {
            continue;
        };
        replicas.push(Replica {
            node: &node,
            shard,
            group,
            store: group.applied_state().store(),
            found_at: BTreeMap::new(),
        });
    }
    let mut busy_rounds = 0_u32;
    let mut has_reported_load = false;
    loop {
        // The services that record removals start after the shards are loaded.
        if !has_reported_load && node.is_ready() {
            has_reported_load = true;
            for topic in node.shards.iter().flat_map(|shard| &shard.lost_at_load) {
                node.hooks.message_lost(topic);
            }
        }
        let mut has_damage = false;
        let mut has_progress = false;
        for replica in &mut replicas {
            if replica.shard.damaged_count() == 0 {
                replica.found_at.clear();
                continue;
            }
            has_damage = true;
            match replica.round().await {
                Ok(progress) => has_progress |= progress,
                Err(error) => {
                    warn_limited!(FAILED, shard = replica.shard.id.0, %error, "cannot repair damaged messages yet")
                }
            }
        }
        busy_rounds = if has_progress {
            BUSY_ROUNDS
        } else {
            busy_rounds.saturating_sub(1)
        };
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
    /// `Open::found_at` of the records that the last round left open.
    found_at: BTreeMap<Vec<u8>, u64>,
}

/// The damaged records for which no good copy was found so far, by key.
type OpenRecords = BTreeMap<Vec<u8>, Open>;

struct Open {
    /// See `Source::Peer`.
    wanted: Vec<Wanted>,
    /// The last applied entry when the damage was first seen. The message is not newer than that.
    found_at: u64,
}

/// The key of a damaged record, and one way to ask for it.
type Question = (Vec<u8>, Wanted);

/// An answer that did not repair its record.
struct Miss {
    question: Question,
    reason: Reason,
    /// The last entry that the peer had applied.
    applied: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    Absent,
    Damaged,
    /// The copy does not match the record's checksum.
    Different,
}

impl Miss {
    /// Whether the peer waits for a snapshot that this damage prevents. `unreadable_snapshot` is
    /// the index of the last one that failed. One that failed before the damage was found may have
    /// been followed by a good one.
    fn is_blocked(&self, found_at: u64, unreadable_snapshot: u64) -> bool {
        let is_event = matches!(self.question.1, Wanted::Event { .. });
        !is_event && found_at <= unreadable_snapshot && self.applied < unreadable_snapshot
    }

    /// Whether the peer's own copy of this very message is lost. Otherwise the peer has yet to
    /// apply the message, or has removed it, as this replica will.
    fn is_lost(&self, found_at: u64) -> bool {
        let is_placeholder = self.reason == Reason::Different
            && matches!(self.question.1, Wanted::ChannelMessage { .. });
        self.applied == APPLIED_IN_QUARANTINE
            || (self.applied >= found_at && (self.reason == Reason::Damaged || is_placeholder))
    }
}

/// Up to `per_record` questions for each record.
fn questions(open: &OpenRecords, per_record: usize) -> Vec<Question> {
    open.iter()
        .flat_map(|(key, open)| {
            open.wanted
                .iter()
                .take(per_record)
                .map(|wanted| (key.clone(), wanted.clone()))
        })
        .collect()
}

impl Replica<'_> {
    /// Handles all known damage once. Returns whether some was repaired or given up.
    async fn round(&mut self) -> std::io::Result<bool> {
        let store = Arc::clone(&self.store);
        let shard = Arc::clone(self.shard);
        let found = blocking(move || {
            let mut keys = store.damaged_keys().map_err(std::io::Error::other)?;
            keys.extend(shard.state.read().incomplete_events());
            let sources = shard.read(|state| state.sources(&keys)).unwrap_or_default();
            Ok::<_, std::io::Error>(keys.into_iter().zip(sources).collect::<Vec<_>>())
        });
        let found = found.await??;
        let applied = self
            .group
            .applied_state()
            .last_applied()
            .map_or(0, |id| id.index);
        let mut open = OpenRecords::new();
        let mut repaired = 0;
        for (key, source) in found {
            match source {
                Source::Memory(value) => {
                    repaired += self.store_copies(vec![(key, value)]).await?.len()
                }
                Source::Peer(wanted) => {
                    let found_at = self.found_at.get(&key).copied().unwrap_or(applied);
                    open.insert(key, Open { wanted, found_at });
                }
                Source::Unneeded => {}
            }
        }
        let asked = open.len();
        let lost = self.ask_peers(&mut open).await?;
        self.found_at = open
            .iter()
            .map(|(key, open)| (key.clone(), open.found_at))
            .collect();
        repaired += asked - open.len();
        if repaired > 0 {
            self.node
                .damage
                .repaired
                .fetch_add(repaired as u64, Ordering::Relaxed);
            tracing::info!(
                shard = self.shard.id.0,
                records = repaired,
                "repaired damaged messages from good copies"
            );
        }
        let has_given_up = !lost.is_empty() && self.give_up(lost).await?;
        Ok(repaired > 0 || has_given_up)
    }

    /// Removes from `open` what the peers' copies repair. Returns the records of which no peer has
    /// or will have a good copy.
    async fn ask_peers(&self, open: &mut OpenRecords) -> std::io::Result<Vec<Question>> {
        // A node that has not caught up may not know all members.
        let may_give_up = self.node.is_ready() || self.node.storage.is_alone();
        let members = self.node.meta.members();
        let peers: Vec<_> = members
            .iter()
            .filter(|(id, _)| *id != self.node.id)
            .collect();
        let mut answers = Vec::new();
        for (id, _) in &peers {
            answers.push(
                self.ask(*id, CopySource::State, questions(open, 1), open)
                    .await?,
            );
        }
        let mut silent = Vec::new();
        let mut undecided = BTreeSet::new();
        for ((id, member), answer) in peers.into_iter().zip(answers) {
            if let Some(misses) = answer
                && let Some(keys) = self.ask_exhaustively(*id, misses, open).await?
            {
                undecided.extend(keys);
            } else {
                silent.push(member.name.as_str());
            }
        }
        if !open.is_empty() && !silent.is_empty() {
            let shard = self.shard.id.0;
            let records = open.len();
            let nodes = silent.join(", ");
            warn_limited!(
                WAITING,
                shard,
                records,
                nodes,
                "damaged messages wait for a good copy from nodes that do not answer"
            );
        }
        let is_lost =
            |(key, _): &Question| may_give_up && silent.is_empty() && !undecided.contains(key);
        Ok(questions(open, 1).into_iter().filter(is_lost).collect())
    }

    /// Asks a peer in every way for the records that its `first` answers missed. Returns the keys
    /// that must wait for it, or `None` if it did not answer.
    async fn ask_exhaustively(
        &self,
        peer: NodeId,
        first: Vec<Miss>,
        open: &mut OpenRecords,
    ) -> std::io::Result<Option<Vec<Vec<u8>>>> {
        let unreadable = self
            .group
            .applied_state()
            .unreadable_snapshots
            .lock()
            .get(&peer)
            .copied();
        let unreadable = unreadable.filter(|_| self.group.is_leader()).unwrap_or(0);
        let is_blocked = |miss: &Miss| {
            open.get(&miss.question.0)
                .is_some_and(|open| miss.is_blocked(open.found_at, unreadable))
        };
        let blocked: BTreeSet<Vec<u8>> = first
            .into_iter()
            .filter(is_blocked)
            .map(|miss| miss.question.0)
            .collect();
        let mut searched = questions(open, usize::MAX);
        searched.retain(|(key, _)| blocked.contains(key));
        let mut skip = 0;
        while !searched.is_empty() {
            let Some(misses) = self
                .ask(peer, CopySource::Log { skip }, searched, open)
                .await?
            else {
                return Ok(None);
            };
            searched = misses
                .into_iter()
                .filter(|miss| miss.reason == Reason::Different)
                .map(|miss| miss.question)
                .collect();
            skip += 1;
        }
        // The state comes last, so that a message is not missed if the peer applies it meanwhile.
        let Some(misses) = self
            .ask(peer, CopySource::State, questions(open, usize::MAX), open)
            .await?
        else {
            return Ok(None);
        };
        let is_undecided = |miss: &Miss| {
            let key = &miss.question.0;
            !blocked.contains(key)
                && open
                    .get(key)
                    .is_some_and(|open| !miss.is_lost(open.found_at))
        };
        Ok(Some(
            misses
                .into_iter()
                .filter(is_undecided)
                .map(|miss| miss.question.0)
                .collect(),
        ))
    }

    /// Asks a peer for copies, and removes from `open` what they repair. Returns `None` if it did
    /// not answer.
    async fn ask(
        &self,
        peer: NodeId,
        from: CopySource,
        mut questions: Vec<Question>,
        open: &mut OpenRecords,
    ) -> std::io::Result<Option<Vec<Miss>>> {
        let timeout = if from == CopySource::State {
            CALL_TIMEOUT
        } else {
            SEARCH_TIMEOUT
        };
        let mut misses = Vec::new();
        while !questions.is_empty() {
            let Some(transport) = self
                .node
                .transport
                .as_ref()
                .filter(|peers| peers.has_met(peer))
            else {
                return Ok(None);
            };
            let wanted = questions
                .iter()
                .take(WANTED_MAX)
                .map(|(_, wanted)| wanted.clone())
                .collect();
            let answer = transport
                .call(
                    peer,
                    self.group.index,
                    Request::ReadCopies(CopyRequest { wanted, from }),
                    timeout,
                )
                .await;
            let Ok(Response::Copies { applied, copies }) = answer else {
                return Ok(None);
            };
            if !(1..=questions.len()).contains(&copies.len()) {
                return Ok(None);
            }
            let mut values = Vec::new();
            let mut repaired = BTreeSet::new();
            for ((key, wanted), copy) in questions.drain(..copies.len()).zip(copies) {
                let reason = match copy {
                    MessageCopy::Intact(bytes) if matches!(wanted, Wanted::Event { .. }) => {
                        repaired.extend(
                            self.complete_event(&key, Some(&bytes))
                                .await?
                                .then(|| key.clone()),
                        );
                        Reason::Different
                    }
                    MessageCopy::Intact(bytes) => {
                        let value = self
                            .shard
                            .read(|state| state.value_from_copy(&key, &bytes))
                            .flatten();
                        values.extend(value.map(|value| (key.clone(), value)));
                        Reason::Different
                    }
                    MessageCopy::Absent => Reason::Absent,
                    MessageCopy::Damaged => Reason::Damaged,
                };
                misses.push(Miss {
                    question: (key, wanted),
                    reason,
                    applied,
                });
            }
            repaired.extend(self.store_copies(values).await?);
            open.retain(|key, _| !repaired.contains(key));
            questions.retain(|(key, _)| !repaired.contains(key));
        }
        misses.retain(|miss| open.contains_key(&miss.question.0));
        Ok(Some(misses))
    }

    /// Returns the keys of the records that were repaired. A copy that does not match belongs to a
    /// later message with that key.
    async fn store_copies(
        &self,
        copies: Vec<(Vec<u8>, Vec<u8>)>,
    ) -> std::io::Result<BTreeSet<Vec<u8>>> {
        let store = Arc::clone(&self.store);
        blocking(move || {
            let matched = store.repair(&copies).map_err(std::io::Error::other)?;
            Ok(copies
                .into_iter()
                .zip(matched)
                .filter(|(_, matched)| *matched)
                .map(|((key, _), _)| key)
                .collect())
        })
        .await?
    }

    /// See `State::complete_event`.
    async fn complete_event(&self, key: &[u8], copy: Option<&Bytes>) -> std::io::Result<bool> {
        let shard = Arc::clone(self.shard);
        let group = Arc::clone(self.group);
        let key = key.to_vec();
        let copy = copy.cloned();
        let complete = move || {
            // The state must not change while it is written.
            let _paused = group.applied_state().pause(PAUSE_WAIT)?;
            Some(shard.state.write().complete_event(&key, copy.as_deref()))
        };
        let is_complete = blocking(complete).await?.unwrap_or(false);
        self.node.hooks.outbox_repaired();
        Ok(is_complete)
    }

    /// Gives up the messages in these records, of which no good copy exists. Returns whether there
    /// were any.
    async fn give_up(&self, open: Vec<Question>) -> std::io::Result<bool> {
        let mut lost = 0;
        for (key, wanted) in &open {
            // The message of a report has already been counted as expired or dropped.
            let is_move = self.shard.read(|state| state.is_move(key)).unwrap_or(false);
            if matches!(wanted, Wanted::Event { .. })
                && self.complete_event(key, None).await?
                && is_move
            {
                tracing::error!(
                    shard = self.shard.id.0,
                    "a message of a shared subscription is damaged and has no good copy; it is dropped"
                );
                lost += 1;
            }
            let Some(channel) = self
                .shard
                .read(|state| state.channel_of_record(key))
                .flatten()
            else {
                continue;
            };
            let store = Arc::clone(&self.store);
            let key = key.clone();
            if blocking(move || store.replace_damaged(&key, channel_placeholder))
                .await?
                .map_err(std::io::Error::other)?
            {
                tracing::error!(
                    channel,
                    "a message is damaged and has no good copy; an empty message takes its place"
                );
                if self.shard.leads() {
                    self.node.hooks.message_lost(&channel);
                }
                lost += 1;
            }
        }
        self.node.damage.lost.fetch_add(lost, Ordering::Relaxed);
        let keys: Vec<Vec<u8>> = open.into_iter().map(|(key, _)| key).collect();
        let keys = self.still_damaged(keys).await?;
        let discards = || {
            self.shard
                .read(|state| state.discards_of_damaged(&keys))
                .unwrap_or_default()
        };
        let commands = discards();
        // The commands name the current queues, and one that was created meanwhile can have a good
        // message with such a key.
        if self.still_damaged(keys.clone()).await? != keys {
            return Ok(lost > 0);
        }
        let mut before = 0_u64;
        let mut outcome = Ok(());
        for (command, messages) in commands {
            before += messages;
            if outcome.is_ok() {
                outcome = self.discard(command).await;
            }
        }
        // A command removes nothing if its queue's epoch has changed. The next round repeats it.
        let discarded =
            before.saturating_sub(discards().iter().map(|(_, messages)| messages).sum());
        self.node
            .damage
            .lost
            .fetch_add(discarded, Ordering::Relaxed);
        lost += discarded;
        outcome?;
        // A backup waits until the records are gone.
        let group = Arc::clone(self.group);
        blocking(move || group.applied_state().write()).await??;
        Ok(lost > 0)
    }

    async fn still_damaged(&self, keys: Vec<Vec<u8>>) -> std::io::Result<Vec<Vec<u8>>> {
        let store = Arc::clone(&self.store);
        let is_damaged =
            move |key: &Vec<u8>| store.get(key).is_err_and(|error| error.is_repairable());
        Ok(blocking(move || keys.into_iter().filter(is_damaged).collect()).await?)
    }

    async fn discard(&self, command: Command) -> std::io::Result<()> {
        let outcome = self
            .shard
            .submitter
            .submit(command, &self.group.view(), None)
            .map_err(std::io::Error::other)?;
        outcome
            .await
            .map_err(std::io::Error::other)?
            .map(drop)
            .map_err(std::io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOUND_AT: u64 = 10;

    fn miss(reason: Reason, applied: u64) -> Miss {
        Miss {
            question: (
                Vec::new(),
                Wanted::Entry {
                    key: Bytes::new(),
                    with_payload: true,
                },
            ),
            reason,
            applied,
        }
    }

    #[test]
    fn a_peer_is_blocked_only_by_a_snapshot_that_failed_since_the_damage_was_found() {
        for (applied, unreadable_snapshot, expected, case) in [
            (5, 0, false, "it catches up from the log"),
            (5, 9, false, "a good snapshot may be on its way"),
            (25, 20, false, "it has received a later snapshot"),
            (5, FOUND_AT, true, "the shard is idle"),
            (15, 20, true, "it has dropped its copy"),
        ] {
            assert_eq!(
                miss(Reason::Absent, applied).is_blocked(FOUND_AT, unreadable_snapshot),
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn no_message_waits_for_a_peer_in_quarantine_that_has_answered() {
        for reason in [Reason::Absent, Reason::Damaged, Reason::Different] {
            assert!(miss(reason, APPLIED_IN_QUARANTINE).is_lost(FOUND_AT));
        }
    }

    #[test]
    fn damage_on_a_peer_that_is_behind_may_be_that_of_an_earlier_message() {
        assert!(miss(Reason::Damaged, FOUND_AT).is_lost(FOUND_AT));
        assert!(!miss(Reason::Damaged, FOUND_AT - 1).is_lost(FOUND_AT));
        assert!(!miss(Reason::Absent, FOUND_AT).is_lost(FOUND_AT));
        assert!(!miss(Reason::Different, FOUND_AT).is_lost(FOUND_AT));
    }
}
