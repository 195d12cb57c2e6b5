//! A dispatcher's entries by key, and the next entries of each member.
//!
//! Only the first waiting entry of a key is listed for a member. A backlog therefore costs nothing
//! in a turn in which its member cannot take it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::MemberKey;
use crate::fault_injection::{RoutingFault, is_routing_fault};

/// How an entry travels to its member. Entries on different paths can overtake each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Path {
    Direct,
    /// The member's node reads the message from its replica.
    Replica,
    /// Through the member's own queue, at QoS 2.
    Session,
}

/// Orders entries by descending priority, then by `seq`.
type Place = (Reverse<u32>, u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The entry does not delay the others of its key.
    Skipped,
    Waiting,
    InFlight(MemberKey, Path),
    /// The entry has left the queue for its member's own, and may yet come back.
    Moved,
}

#[derive(Debug)]
struct Entry {
    key: u64,
    bytes: usize,
    priority: u32,
    stage: Stage,
}

#[derive(Debug, Default)]
struct Key {
    waiting: BTreeSet<Place>,
    waiting_bytes: usize,
    in_flight: u32,
    moved: u32,
    /// Who has the entries that are in flight or moved.
    holder: Option<(MemberKey, Path)>,
    /// The member that was chosen for the first waiting entry, and that entry.
    chosen: Option<(MemberKey, Place)>,
}

#[derive(Debug, Default)]
pub(super) struct KeyOrder {
    entries: BTreeMap<u64, Entry>,
    keys: BTreeMap<u64, Key>,
    /// Keys whose first waiting entry needs a member.
    changed: BTreeSet<u64>,
    /// The entries that each member can get next, with their keys.
    next: BTreeMap<(MemberKey, Place), u64>,
}

impl KeyOrder {
    /// Adds an entry as skipped. Returns false if it is known.
    pub(super) fn insert(&mut self, seq: u64, key: u64, bytes: usize, priority: u32) -> bool {
        let is_new = !self.entries.contains_key(&seq);
        if is_new {
            self.entries.insert(
                seq,
                Entry {
                    key,
                    bytes,
                    priority,
                    stage: Stage::Skipped,
                },
            );
        }
        is_new
    }

    pub(super) fn remove(&mut self, seq: u64) {
        self.set_stage(seq, Stage::Skipped);
        self.entries.remove(&seq);
    }

    pub(super) fn set_stage(&mut self, seq: u64, stage: Stage) {
        let Some(entry) = self.entries.get_mut(&seq) else {
            return;
        };
        let key = self.keys.entry(entry.key).or_default();
        let place = (Reverse(entry.priority), seq);
        match std::mem::replace(&mut entry.stage, stage) {
            Stage::Skipped => {}
            Stage::Waiting => {
                key.waiting.remove(&place);
                key.waiting_bytes -= entry.bytes;
            }
            Stage::InFlight(..) => key.in_flight -= 1,
            Stage::Moved => key.moved -= 1,
        }
        match stage {
            Stage::Skipped => {}
            Stage::Waiting => {
                key.waiting.insert(place);
                key.waiting_bytes += entry.bytes;
            }
            Stage::InFlight(member, path) => {
                key.in_flight += 1;
                key.holder = Some((member, path));
            }
            Stage::Moved => key.moved += 1,
        }
        if key.in_flight == 0 && key.moved == 0 {
            key.holder = None;
        }
        if let Some(chosen) = key.chosen.take() {
            self.next.remove(&chosen);
        }
        if !key.waiting.is_empty() {
            self.changed.insert(entry.key);
            return;
        }
        self.changed.remove(&entry.key);
        if key.in_flight == 0 && key.moved == 0 {
            self.keys.remove(&entry.key);
        }
    }

    pub(super) fn key_of(&self, seq: u64) -> Option<u64> {
        self.entries.get(&seq).map(|entry| entry.key)
    }

    /// Forgets all choices, because the members have changed.
    pub(super) fn forget_choices(&mut self) {
        self.next.clear();
        for (id, key) in &mut self.keys {
            if key.chosen.take().is_some() {
                self.changed.insert(*id);
            }
        }
    }

    /// Takes an entry that needs a member, with its key.
    pub(super) fn pop_changed(&mut self) -> Option<(u64, u64)> {
        let key = self.changed.pop_first()?;
        Some((self.first_of(key)?, key))
    }

    /// The entries that need a member.
    pub(super) fn changed(&self) -> impl Iterator<Item = u64> {
        self.changed.iter().filter_map(|key| self.first_of(*key))
    }

    fn first_of(&self, key: u64) -> Option<u64> {
        self.keys.get(&key)?.waiting.first().map(|(_, seq)| *seq)
    }

    /// Sets the member of a key's first waiting entry. That entry waits while earlier ones are
    /// moved, or are in flight with another member.
    pub(super) fn choose(&mut self, id: u64, member: MemberKey) {
        let Some(key) = self.keys.get_mut(&id) else {
            return;
        };
        let next = if is_routing_fault(RoutingFault::NewestOfKeyFirst) {
            key.waiting.last()
        } else {
            key.waiting.first()
        };
        let Some(&place) = next else {
            return;
        };
        key.chosen = Some((member, place));
        let is_free = key.holder.is_none_or(|(holder, _)| holder == member)
            || is_routing_fault(RoutingFault::KeyMovesEarly);
        if key.moved == 0 && is_free {
            self.next.insert((member, place), id);
        }
    }

    /// The entry that a member gets next, with its key.
    pub(super) fn next_of(&self, member: MemberKey) -> Option<(u64, u64)> {
        let ((of, (_, seq)), key) = self.next.range((member, (Reverse(u32::MAX), 0))..).next()?;
        (*of == member).then_some((*seq, *key))
    }

    /// Makes a key wait if it has entries in flight on another path. Returns whether it does.
    pub(super) fn wait_for_other_path(&mut self, id: u64, path: Path) -> bool {
        let differs = |key: &&Key| key.holder.is_some_and(|(_, used)| used != path);
        self.keys
            .get(&id)
            .filter(differs)
            .and_then(|key| self.next.remove(&key.chosen?))
            .is_some()
    }

    /// Whether a key's first waiting entry has a member, but must wait for earlier entries.
    pub(super) fn is_blocked(&self, id: u64) -> bool {
        let chosen = self.keys.get(&id).and_then(|key| key.chosen);
        chosen.is_some_and(|chosen| !self.next.contains_key(&chosen))
    }

    /// Whether a key has entries in flight with `member`, and its next entry is for another.
    pub(super) fn leaves(&self, id: u64, member: MemberKey) -> bool {
        self.keys.get(&id).is_some_and(|key| {
            key.moved == 0
                && key.holder.is_some_and(|(holder, _)| holder == member)
                && key.chosen.is_some_and(|(chosen, _)| chosen != member)
        })
    }

    /// A key's waiting entries and their total size.
    pub(super) fn waiting(&self, id: u64) -> Option<(&BTreeSet<Place>, usize)> {
        self.keys
            .get(&id)
            .map(|key| (&key.waiting, key.waiting_bytes))
    }

    /// The keys that wait for `member`.
    pub(super) fn keys_of(
        &self,
        member: MemberKey,
        is_member: impl Fn(MemberKey) -> bool,
    ) -> impl Iterator<Item = u64> {
        let waits = move |(_, key): &(&u64, &Key)| {
            let holder = key
                .holder
                .map(|(holder, _)| holder)
                .filter(|holder| is_member(*holder));
            holder.or(key.chosen.map(|(chosen, _)| chosen)) == Some(member)
        };
        self.keys.iter().filter(waits).map(|(id, _)| *id)
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
            && self.keys.is_empty()
            && self.changed.is_empty()
            && self.next.is_empty()
    }
}
