//! Keeps any number of entries that only offline members may read, in constant memory.
//!
//! The dispatcher *parks* such an entry: it forgets the entry and leaves it in the queue. A member
//! that joins later *scans* that part of the queue in steps, while the others go on with new entries.
//!
//! An entry is *released* if a connected member may read it whose scan has passed it, or that needs
//! no scan. Permissions depend on the topic, so no earlier entry of its topic is parked then. Only
//! released entries are dispatched, which keeps each topic in order.
//!
//! A scan without a member follows a change of the ACL or of the offline members. It finds the
//! entries that a connected member may now read, and those that no member may.

use std::collections::VecDeque;
use std::sync::Arc;

use actix::fut::ActorFutureExt;
use actix::{AsyncContext, Context, WrapFuture};
use ahash::AHashMap;

use super::SharedSubscription;
use crate::actor::context::ServerContext;
use crate::actor::publish::Readers;
use crate::actor::worker::fetch;
use crate::mqtt::{GroupId, Message};
use crate::queue::dispatch::MemberKey;
use crate::replica::session::QueueEntry;
use crate::replica::{Command, QueueRead, State};
use crate::routing::Member;

/// The entries of one step.
const STEP_ENTRIES: usize = 256;

/// The member of a scan, if it has one.
type Owner = Option<MemberKey>;

#[derive(Debug, Default)]
pub(super) struct Parked {
    /// No later entry is parked. It is 0 if none is.
    last: u64,
    scans: AHashMap<Owner, Scan>,
    /// The owners of the scans, in the order of their next steps.
    turns: VecDeque<Owner>,
    /// The step that is being read, and the entry at which it ends.
    step: Option<(Owner, u64)>,
    /// A read or the pause after it is running, even if its step was cancelled.
    is_reading: bool,
    /// The reloads of the ACL and the number of offline members, when the first entry was parked or
    /// the last scan without a member began.
    reviewed: (u64, usize),
}

#[derive(Debug, Default)]
struct Scan {
    /// It has passed the entries up to this one.
    through: u64,
    /// What its last step has offered. The next step waits until members have taken those.
    offered: Vec<u64>,
}

impl Parked {
    pub(super) fn is_empty(&self) -> bool {
        self.last == 0
    }

    /// Starts a scan, if it is needed.
    pub(super) fn begin_scan(&mut self, owner: Owner) {
        if !self.is_empty() && self.scans.insert(owner, Scan::default()).is_none() {
            self.turns.push_back(owner);
        }
    }

    pub(super) fn end_scan(&mut self, owner: Owner) {
        if self.scans.remove(&owner).is_some() {
            self.turns.retain(|other| *other != owner);
            self.step.take_if(|(of, _)| *of == owner);
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self {
            is_reading: self.is_reading,
            ..Self::default()
        };
    }

    fn add(&mut self, seq: u64) {
        self.last = self.last.max(seq);
        // The running step has chosen its entries without this one.
        if let Some((owner, end)) = &mut self.step
            && self.scans.get(owner).is_some_and(|scan| scan.through < seq)
        {
            *end = (*end).min(seq - 1);
        }
    }

    /// Whether the member may read no parked entry up to `seq`.
    fn has_passed(&self, member: MemberKey, seq: u64) -> bool {
        let scan = self.scans.get(&Some(member));
        scan.is_none_or(|scan| seq <= scan.through)
    }

    pub(super) fn is_released(
        &self,
        members: &AHashMap<MemberKey, Member>,
        readers: &mut Readers<'_>,
        seq: u64,
        message: &Message,
    ) -> bool {
        let mut members = members.iter();
        members.any(|(key, member)| self.has_passed(*key, seq) && readers.may_read(member, message))
    }

    /// Whether an entry may go to this member now.
    pub(super) fn may_take(
        &self,
        members: &AHashMap<MemberKey, Member>,
        readers: &mut Readers<'_>,
        key: MemberKey,
        seq: u64,
        message: &Message,
    ) -> bool {
        let member = members.get(&key);
        member.is_some_and(|member| readers.may_read(member, message))
            && (self.has_passed(key, seq) || self.is_released(members, readers, seq, message))
    }
}

impl SharedSubscription {
    /// The entry must not be released.
    pub(super) fn park(&mut self, seq: u64) {
        if self.parked.is_empty() {
            self.parked.reviewed = self.permissions();
        }
        self.forget(seq);
        self.parked.add(seq);
    }

    /// See `Parked::reviewed`.
    fn permissions(&self) -> (u64, usize) {
        let service = self.node.auth_service();
        let reloads = service.map_or(0, |service| *service.reloads().borrow());
        let all = self.node.routing.members(&self.group);
        let offline = all
            .iter()
            .filter(|it| it.route.state().connection.is_none());
        (reloads, offline.count())
    }

    /// Starts the scan without a member, if it is due.
    pub(super) fn review_parked(&mut self) {
        if self.parked.is_empty() || self.parked.scans.contains_key(&None) {
            return;
        }
        let permissions = self.permissions();
        if std::mem::replace(&mut self.parked.reviewed, permissions) != permissions {
            self.parked.begin_scan(None);
        }
    }

    /// Starts the next step of a scan.
    pub(super) fn scan_parked(&mut self, ctx: &mut Context<Self>) {
        if self.parked.is_empty() {
            return;
        }
        let first = |state: &State| Some(state.group(&self.group)?.queue.entries.front()?.seq());
        let first = self.node.read(self.shard, first);
        if first.is_some_and(|first| first.is_none_or(|seq| seq > self.parked.last)) {
            self.parked.clear();
            self.dispatcher.choose_again();
            return self.schedule_turn();
        }
        if self.parked.is_reading
            || self.members.is_empty()
            || !self.postponed.is_empty()
            || self.entries.bytes() >= self.offered_bytes_max()
        {
            return;
        }
        let Some((owner, after)) = self.next_scan() else {
            return;
        };
        let read = |state: &State| state.read_group_queue(&self.group, after, STEP_ENTRIES);
        let Some(QueueRead { found, .. }) = self.node.read(self.shard, read) else {
            return;
        };
        let end = found.last().map_or(u64::MAX, |last| last.seq);
        let end = end.min(self.parked.last);
        let mut seqs = Vec::from_iter(found.iter().map(|found| found.seq));
        seqs.retain(|seq| *seq <= end && !self.is_offered(*seq));
        let Some(&first) = seqs.first() else {
            self.pass(owner, end);
            return self.schedule_turn();
        };
        self.parked.step = Some((owner, end));
        self.parked.is_reading = true;
        let reading = read_from(Arc::clone(&self.node), self.group.clone(), first);
        ctx.spawn(reading.into_actor(self).map(move |entries, actor, ctx| {
            let resume = |actor: &mut Self, ctx: &mut Context<Self>| {
                actor.parked.is_reading = false;
                actor.advance(ctx);
            };
            let step = actor.parked.step.take();
            let has_advanced = (step.zip(entries))
                .is_some_and(|(step, entries)| actor.end_step(step, seqs, entries));
            if has_advanced {
                resume(actor, ctx);
            } else {
                ctx.run_later(fetch::RETRY, resume);
            }
        }));
    }

    /// The scan whose turn it is, and its position.
    fn next_scan(&mut self) -> Option<(Owner, u64)> {
        let is_waiting = |seq: &u64| self.is_offered(*seq) && !self.is_handed_out(*seq);
        let is_due = |(at, owner): (usize, &Owner)| {
            let scan = self.parked.scans.get(owner)?;
            (!scan.offered.iter().rev().any(is_waiting)).then_some((at, *owner, scan.through))
        };
        let (at, owner, through) = self.parked.turns.iter().enumerate().find_map(is_due)?;
        self.parked.turns.rotate_left(at + 1);
        Some((owner, through))
    }

    fn is_handed_out(&self, seq: u64) -> bool {
        self.dispatcher.holder(seq).is_some() || self.moving.contains_key(&seq)
    }

    fn is_offered(&self, seq: u64) -> bool {
        self.entries.contains(seq)
            || self.entries.unloaded(seq).is_some()
            || self.is_handed_out(seq)
    }

    /// Moves a scan to `end`, and ends it at the last parked entry.
    fn pass(&mut self, owner: Owner, end: u64) {
        if end >= self.parked.last {
            self.parked.end_scan(owner);
            self.dispatcher.choose_again();
        } else if let Some(scan) = self.parked.scans.get_mut(&owner) {
            scan.through = scan.through.max(end);
            scan.offered.clear();
        }
    }

    /// Offers those of `seqs` that are released now, or that no member may read. `entries` were read
    /// for them. Returns false if the scan has not advanced.
    fn end_step(
        &mut self,
        (owner, mut end): (Owner, u64),
        mut seqs: Vec<u64>,
        entries: Vec<QueueEntry>,
    ) -> bool {
        let node = Arc::clone(&self.node);
        let missing = |state: &State| state.missing_in_group(&self.group, seqs.iter().copied());
        let Some((missing, mut readers)) = node.read(self.shard, missing).zip(Readers::of(&node))
        else {
            return false;
        };
        let first = seqs.first().copied();
        seqs.retain(|seq| {
            *seq <= end && missing.binary_search(seq).is_err() && !self.is_offered(*seq)
        });
        let mut entries = entries.into_iter();
        let mut parked = Vec::new();
        for seq in seqs {
            let Some(entry) = entries.find(|entry| entry.seq == seq) else {
                end = seq - 1;
                break;
            };
            parked.push(entry);
        }
        self.pass(owner, end);
        let all = node.routing.members(&self.group);
        for QueueEntry { seq, message, .. } in parked {
            let stays = message.as_deref().is_some_and(|message| {
                !(self.parked).is_released(&self.members, &mut readers, seq, message)
                    && all.iter().any(|member| readers.may_read(member, message))
            });
            if stays {
                continue;
            }
            if self.keyed.is_some() {
                self.offer_keyed(seq, message, false);
            } else {
                let bytes = self.entries.insert(seq, message);
                self.dispatcher.offer_again(seq, bytes);
            }
            if let Some(scan) = self.parked.scans.get_mut(&owner) {
                scan.offered.push(seq);
            }
        }
        first.is_some_and(|first| first <= end)
    }
}

/// Reads some entries from `first` on. `None` if the shard takes no command.
async fn read_from(
    node: Arc<ServerContext>,
    group: GroupId,
    first: u64,
) -> Option<Vec<QueueEntry>> {
    let shard = node.shard_of_group(&group);
    // The dispatcher has also forgotten the finished entries. They leave the queue before this.
    node.submit(shard, Command::no_op()).await.ok()?;
    let read = |state: &State| state.read_group_queue(&group, first - 1, STEP_ENTRIES);
    let QueueRead { found, fetch, .. } = node.read(shard, read)?;
    let mut entries = Vec::from_iter(found.into_iter().filter_map(|found| found.entry));
    if let Some(fetch) = fetch {
        // The step ends before an entry that cannot be read, and the next one tries it again.
        let fetched = fetch::run(Arc::clone(&node.limits.fetches), fetch).await;
        entries.extend(fetched.unwrap_or_default());
        entries.sort_by_key(|entry| entry.seq);
    }
    Some(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: MemberKey = (1, 1, 1);

    #[test]
    fn a_member_scans_only_if_it_joins_after_an_entry_was_parked() {
        let mut parked = Parked::default();
        parked.begin_scan(Some(MEMBER));
        parked.add(7);
        assert!(parked.has_passed(MEMBER, 9));
        parked.begin_scan(Some(MEMBER));
        assert!(!parked.has_passed(MEMBER, 9));
        parked.step = Some((Some(MEMBER), 7));
        parked.end_scan(Some(MEMBER));
        assert_eq!((parked.step, parked.turns.len()), (None, 0));
    }

    #[test]
    fn a_step_ends_before_an_entry_that_is_parked_while_it_runs() {
        let mut parked = Parked::default();
        parked.add(20);
        parked.begin_scan(None);
        parked.scans.get_mut(&None).unwrap().through = 5;
        parked.step = Some((None, 20));
        for (seq, end) in [(30, 20), (5, 20), (9, 8)] {
            parked.add(seq);
            assert_eq!(parked.step, Some((None, end)), "{seq}");
        }
    }
}
