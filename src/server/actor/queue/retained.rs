//! The queue actor's part in sending retained messages. See `retained`.

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::rc::Rc;
use std::time::Duration;

use actix::fut::ActorFutureExt;
use actix::{AsyncContext, Context, WrapFuture};
use bytestring::ByteString;
use tokio::sync::Semaphore;

use super::{Batch, Queue};
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::{ClientItem, Grant};
use crate::actor::retained::{Page, RetainedFeed, Wanted, store};
use crate::mqtt::{Delivery, Message, QoS, ReasonCode, SubscriptionFilter};
use crate::queue::Pop;
use crate::replica::State;
use crate::replica::session::{QueueEntry, StoredSession};

/// No page is added to a replicated queue that holds more retained messages than this, which
/// earlier connections may have left.
const STORED_RETAINED_MAX: u32 = 512;
/// A feed may always use this much memory, however low the queue's limit is.
const FEED_BYTES_MIN: usize = 1024 * 1024;
/// The time for the arbiter's other clients between two turns of long searches.
const SEARCH_PAUSE: Duration = Duration::from_millis(1);
/// Live messages wait about this long for a SUBSCRIBE, whose shard may have no leader.
const LIVE_HOLD_MS: u64 = 2_000;

/// A subscription takes effect before its retained messages are read. The live messages of that
/// period wait.
#[derive(Default)]
pub(super) struct LiveHold {
    /// The arrival number of the first of them. `None` once no SUBSCRIBE is pending.
    from: Option<u64>,
    until_ms: u64,
    /// The arrival numbers and topic hashes of the waiting QoS 0 messages with the RETAIN flag,
    /// oldest first. The limits of the queue bound them.
    values: VecDeque<(u64, u64)>,
    /// The messages before this arrival number would have been sent by now, if nothing held them.
    due_before: u64,
}

fn topic_hash(message: &Message) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(&*message.topic)
}

/// Waits until a long search may continue. The searches of an arbiter take turns, so its other
/// clients wait for one page, however many connections search.
async fn search_turn() {
    thread_local! {
        static TURN: Rc<Semaphore> = Rc::new(Semaphore::new(1));
    }
    let turn = TURN.with(Rc::clone);
    let _permit = turn.acquire().await;
    tokio::time::sleep(SEARCH_PAUSE).await;
}

/// How to go on with an entry of the replicated queue.
pub(super) enum EntryStep {
    Send,
    Skip,
    /// Try again later.
    Wait,
}

/// The QoS and identifier of a session's subscription, if it still has it.
pub(super) fn options_of(
    session: &StoredSession,
    filter: &ByteString,
) -> Option<(QoS, Option<u32>)> {
    let record = session.subscriptions.get(&SubscriptionFilter {
        share: None,
        filter: filter.clone(),
    })?;
    Some((record.options.qos, record.identifier))
}

impl Queue {
    /// Continues the scans that the session's earlier connections left incomplete.
    pub(super) fn resume_retained(&self, grant: &Grant) {
        // A session that is resumed with cursors starts this actor at once. An actor that starts
        // later could only find the cursors of this connection's own SUBSCRIBE.
        if !self.own.owes_first_window.get() {
            return;
        }
        let read = |state: &State| {
            let session = state.stored_session(grant.client())?;
            let cursors = state
                .retained_cursors(grant.client())
                .filter_map(|(filter, cursor)| {
                    let (qos, identifier) = options_of(session, filter)?;
                    Some((
                        Wanted {
                            filter: filter.clone(),
                            qos,
                            identifier,
                            is_durable: true,
                        },
                        cursor.clone(),
                    ))
                });
            Some(cursors.collect::<Vec<_>>())
        };
        let node = &**self.local.node();
        for (wanted, cursor) in node.read(grant.shard, read).flatten().unwrap_or_default() {
            self.own
                .retained
                .borrow_mut()
                .get_or_insert_with(|| Box::new(RetainedFeed::new(0)))
                .resume(wanted, cursor, node);
        }
    }

    pub(super) fn has_retained(&self) -> bool {
        self.own.retained.borrow().is_some()
    }

    /// Whether ordering more live messages would take too much memory.
    pub(super) fn is_retained_feed_full(&self) -> bool {
        self.retained_bytes > self.local.node().memory().limits.queue.max(FEED_BYTES_MIN)
    }

    /// Call this before a live message is added to the in-memory queue.
    pub(super) fn hold_if_subscribing(&mut self, live: &Delivery) {
        let number = self.waiting.queue().next_number();
        if self
            .live_hold
            .as_ref()
            .is_none_or(|hold| hold.from.is_none())
            && self
                .local
                .retained_watches
                .matches(self.connection, &live.message.topic)
        {
            let hold = self.live_hold.get_or_insert_default();
            hold.from = Some(number);
            hold.until_ms = clock::now().mono_ms + LIVE_HOLD_MS;
        }
        if live.message.retain
            && live.qos == QoS::AtMostOnce
            && (self.live_hold.is_some() || self.has_retained())
        {
            let first = self.waiting.queue().first_qos0().unwrap_or(u64::MAX);
            let values = &mut self.live_hold.get_or_insert_default().values;
            values.drain(..values.partition_point(|(sent, _)| *sent < first));
            // A message that the queue refused has not used its number.
            values.pop_back_if(|(refused, _)| *refused == number);
            values.push_back((number, topic_hash(&live.message)));
        }
    }

    /// The first arrival number that waits for a pending SUBSCRIBE.
    fn held_from(&self) -> u64 {
        let hold = self.live_hold.as_ref().filter(|hold| {
            clock::now().mono_ms < hold.until_ms && !self.waiting.is_filling(&self.local)
        });
        hold.and_then(|hold| hold.from).unwrap_or(u64::MAX)
    }

    /// Notes a live message that the in-memory queue has accepted.
    pub(super) fn on_live(&self, message: &Message, identifiers: &[u32]) {
        if let Some(feed) = self.own.retained.borrow_mut().as_mut() {
            feed.on_live(message, identifiers, &**self.local.node());
            feed.place_updated(self.waiting.queue().next_number(), Some(message));
        }
    }

    /// Brings the feed up to date with the queues, counts its memory, and ends it when it is done.
    pub(super) fn sync_retained(&mut self) {
        let mut slot = self.own.retained.borrow_mut();
        if let Some(feed) = slot.as_mut() {
            let next_number = self.waiting.queue().next_number();
            feed.live_from.get_or_insert(
                self.live_hold
                    .as_ref()
                    .and_then(|hold| hold.from)
                    .unwrap_or(next_number),
            );
            feed.place_updated(next_number, None);
            self.may_have_entries = feed.may_have_entries(self.may_have_entries);
        }
        slot.take_if(|feed| feed.is_finished());
        if let Some(hold) = &mut self.live_hold
            && !self.local.retained_watches.has_filters(self.connection)
        {
            hold.from = None;
            // The values that were due still precede later entries, until they are sent.
            let first = self.waiting.queue().first_qos0().unwrap_or(u64::MAX);
            self.live_hold
                .take_if(|hold| hold.values.back().is_none_or(|(last, _)| *last < first));
        }
        let bytes = slot.as_ref().map_or(0, |feed| feed.size_bytes());
        if bytes != self.retained_bytes {
            self.local.ledger.change(
                self.local.node().memory(),
                bytes.cast_signed() - self.retained_bytes.cast_signed(),
            );
            self.retained_bytes = bytes;
        }
    }

    /// Takes the next message from memory, retained or live. QoS 1 and 2 need `quota` if they are
    /// retained, and `live_quota` otherwise.
    pub(super) fn pop_with_retained(
        &mut self,
        quota: usize,
        live_quota: usize,
        now_ms: u64,
        ctx: &mut Context<Self>,
    ) -> Pop {
        if let Some(hold) = &mut self.live_hold {
            hold.due_before = self.waiting.queue().next_number();
        }
        let order = self.waiting_for_will();
        let held_from = self.held_from();
        let may_go = |number: u64, _: &Delivery| number < held_from && order.allows(number);
        let mut slot = self.own.retained.borrow_mut();
        let Some(feed) = slot.as_mut() else {
            return self.waiting.pop(&self.local, live_quota, now_ms, may_go);
        };
        self.read_page(feed, ctx);
        let first_numbers = [
            self.waiting.queue().first_qos0(),
            self.waiting.queue().first_counted(),
        ];
        feed.release_updated(
            first_numbers
                .into_iter()
                .flatten()
                .min()
                .unwrap_or(u64::MAX),
        );
        let live_from = feed.live_from.unwrap_or(0);
        let is_filling = self.waiting.is_filling(&self.local);
        let is_live_turn = feed.take_live_turn(is_filling);
        let keeps_topic_order = |feed: &RetainedFeed, number: u64, live: &Delivery| {
            !feed.holds_back(&live.message.topic)
                && !feed.follows_updated(number, &live.message.topic)
        };
        let goes_first = |number: u64, live: &Delivery| {
            may_go(number, live)
                && (number < live_from || (is_live_turn && keeps_topic_order(feed, number, live)))
        };
        let live = self
            .waiting
            .pop(&self.local, live_quota, now_ms, goes_first);
        if !matches!(live, Pop::Empty) {
            return live;
        }
        if let Some(retained) = feed.pop(quota) {
            self.waiting.handed_out(&self.local, &retained.message);
            self.is_next_scanned = true;
            return Pop::Deliver(Box::new(retained));
        }
        if feed.holds_back_all(is_filling) {
            return Pop::Empty;
        }
        self.waiting
            .pop(&self.local, live_quota, now_ms, |number, live| {
                may_go(number, live) && keeps_topic_order(feed, number, live)
            })
    }

    /// Reads the next page if it is due, and submits the part for the replicated queue.
    fn read_page(&self, feed: &mut RetainedFeed, ctx: &mut Context<Self>) {
        let node = self.local.node();
        let Some(grant) = &self.grant else {
            return;
        };
        let mut page = Page::default();
        while let Some(filter) = feed.due().cloned() {
            let read = |state: &State| {
                let session = state
                    .stored_session(grant.client())
                    .filter(|session| session.connection == Some(grant.connection))?;
                (session.queue.retained_count <= STORED_RETAINED_MAX)
                    .then(|| options_of(session, &filter))
            };
            let goes_on = match node.read(grant.shard, read).flatten() {
                Some(Some(options)) => feed.fill(&mut page, options, &**node),
                // The client has unsubscribed.
                Some(None) => feed.cancel(&filter),
                None => false,
            };
            if !goes_on {
                break;
            }
        }
        if page.has_searched_long() {
            feed.is_yielding = true;
            ctx.spawn(search_turn().into_actor(self).map(|(), queue, _| {
                queue
                    .own
                    .retained
                    .borrow_mut()
                    .iter_mut()
                    .for_each(|feed| feed.begin_turn());
                queue.own.post(super::QueueItem::Queued);
            }));
        }
        let Some(page) = page.for_shard(grant.client(), grant.connection) else {
            return;
        };
        feed.begin_storing(false);
        let stored = store(Rc::clone(&self.local), grant.shard, page, true);
        ctx.spawn(stored.into_actor(self).map(|is_stored, queue, _| {
            if !is_stored {
                // The page stays marked as pending, so that no later page moves the cursor past it.
                return queue.close_unless_taken_over();
            }
            if let Some(feed) = queue.own.retained.borrow_mut().as_mut() {
                feed.end_storing(false);
            }
            queue.own.post(super::QueueItem::Queued);
        }));
    }

    /// A connection that was taken over is closed by its shard instead.
    fn close_unless_taken_over(&self) {
        let Some(grant) = &self.grant else {
            return;
        };
        let owner = |state: &State| {
            state
                .stored_session(grant.client())
                .and_then(|session| session.connection)
        };
        if self
            .local
            .node()
            .read(grant.shard, owner)
            .is_none_or(|owner| owner == Some(grant.connection))
        {
            self.client.post(ClientItem::Close {
                reason_code: ReasonCode::ServerBusy,
                tell_shard: true,
            });
        }
    }

    /// Orders an entry of the replicated queue against the retained messages. It may first hand
    /// some of those to the client actor.
    pub(super) fn order_entry(
        &mut self,
        grant: &Grant,
        entry: &QueueEntry,
        batch: &mut Batch,
    ) -> EntryStep {
        let Some(message) = &entry.message else {
            return EntryStep::Send;
        };
        if self.follows_qos0(entry.seq, message) {
            return EntryStep::Wait;
        }
        if !entry.retained_origin {
            if message.retain && !self.send_held_values(message, batch) {
                return EntryStep::Wait;
            }
            self.local.note_live(self.connection, message);
        }
        let mut slot = self.own.retained.borrow_mut();
        let Some(feed) = slot.as_mut() else {
            return EntryStep::Send;
        };
        let node = &**self.local.node();
        if !entry.retained_origin {
            let ahead = feed.on_live_entry(entry.seq, message, &entry.subscription_ids, node);
            drop(slot);
            self.send_ahead(ahead, batch);
            return EntryStep::Send;
        }
        let is_skipped = entry.seq > self.sent_seq && feed.is_superseded(&message.topic);
        if is_skipped && !self.complete_unsent(grant, entry.seq) {
            return EntryStep::Wait;
        }
        self.is_next_scanned = !is_skipped && feed.has_stored(message);
        feed.on_retained_entry(&message.topic);
        if is_skipped {
            EntryStep::Skip
        } else {
            EntryStep::Send
        }
    }

    /// Sends the held QoS 0 messages up to the last older value of `newer`'s topic, which would
    /// otherwise replace `newer` at the client. Returns false if the rest must wait for the next
    /// batch.
    fn send_held_values(&mut self, newer: &Message, batch: &mut Batch) -> bool {
        let Some(hold) = &self.live_hold else {
            return true;
        };
        let topic = topic_hash(newer);
        let older = hold
            .values
            .iter()
            .rfind(|(number, hash)| *number < hold.due_before && *hash == topic);
        let Some(&(last, _)) = older else { return true };
        let now_ms = clock::wall_ms();
        while let Some(number) = self
            .waiting
            .queue()
            .first_qos0()
            .filter(|first| *first <= last)
        {
            if batch.is_full() || self.holds_expired(self.waiting.queue().next_expiry_ms()) {
                return false;
            }
            let order = self.waiting_for_will();
            match self
                .waiting
                .pop(&self.local, 0, now_ms, |number, _| order.allows(number))
            {
                Pop::Deliver(live) => {
                    let ahead = self.own.retained.borrow_mut().as_mut().map(|feed| {
                        feed.take_ahead_of(number, &live.message, &live.subscription_ids)
                    });
                    self.send_ahead(ahead.unwrap_or_default(), batch);
                    batch.add(Some(&live.message));
                    self.hand_over(ClientItem::Deliver(live));
                }
                Pop::Expired(live) => self.raise_expired(&live, now_ms),
                Pop::Empty => break,
            }
        }
        true
    }

    /// Sends retained messages from memory, ahead of both queues.
    pub(super) fn send_ahead(
        &mut self,
        retained: impl IntoIterator<Item = Delivery>,
        batch: &mut Batch,
    ) {
        for delivery in retained {
            if delivery.qos != QoS::AtMostOnce {
                self.own.fast_path.handed_out();
            }
            batch.add(Some(&delivery.message));
            self.waiting.handed_out(&self.local, &delivery.message);
            self.hand_over(ClientItem::Deliver(Box::new(delivery)));
        }
    }
}

#[cfg(test)]
#[path = "retained_test.rs"]
mod tests;
