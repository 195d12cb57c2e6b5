//! The retained messages that one connection has yet to receive, and their order against live
//! messages.
//!
//! A subscription has a cursor into the retained messages of all shards. The next page is read when
//! the previous one is nearly sent, so a slow subscriber holds only about one page. A page for a
//! persistent session goes through its replicated queue, and the shard stores the cursor with it.
//!
//! Live messages in memory wait for the retained ones, from the SUBSCRIBE on, until their queue is
//! a quarter full. Those in a replicated queue cannot wait, because later pages are queued behind
//! them.
//!
//! A live message must not be followed by an older retained message of its topic. So that retained
//! message is sent ahead of it, and the cursor skips the topic later.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ahash::{AHashSet, RandomState};
use bytestring::ByteString;

use super::source::RetainedSource;
use crate::actor::publish;
use crate::cluster::random;
use crate::mqtt::{Delivery, Message, QoS, topic_filter};

use crate::replica::retained_cursor::{RetainedCursor, RetainedEntry, RetainedPage};
use crate::replica::{ConnectionRef, ShardId, State};
use crate::routing::matching_filters;

/// Limits of one page. The message that reaches the byte limit is included.
const PAGE_MESSAGES: usize = 256;
const PAGE_BYTES: usize = 1024 * 1024;
/// A filter with `+` may visit many topics and match none. So a page also ends after the misses
/// of one search. Its connection then waits for a turn, in which a page may have this many.
const TURN_MISSES: usize = 16 * State::SEARCH_MISSES_MAX;
/// The next page is read when at most this many messages, and half a page's bytes, are unsent.
const REFILL_MESSAGES: usize = PAGE_MESSAGES / 2;
/// Above this many unsent messages, a SUBSCRIBE gets no page at once, and every live message waits
/// instead of being compared with them.
const UNSENT_MAX: usize = 4 * PAGE_MESSAGES;
/// Once live messages no longer wait for all retained ones, they get this many turns for each.
const LIVE_TURNS: u8 = 7;
/// After this many ticks in which no retained message was sent, a live message waits only for that
/// of its own topic. The client may need a live message before it acknowledges more.
const IDLE_TICKS_MAX: u8 = 6;
/// Approximate memory for an unsent delivery, whose message is in the retained store anyway, and
/// for a topic that a cursor skips.
const DELIVERY_BYTES: usize = 96;
const SKIPPED_BYTES: usize = 16;

/// A subscription whose retained messages are to be sent.
#[derive(Debug, Clone)]
pub(crate) struct Wanted {
    pub(crate) filter: ByteString,
    pub(crate) qos: QoS,
    pub(crate) identifier: Option<u32>,
    /// QoS 1 and 2 go through the replicated queue, and the shard stores the cursor.
    pub(crate) is_durable: bool,
}

impl Wanted {
    fn is_queued(&self, delivery: &Delivery) -> bool {
        self.is_durable && delivery.qos != QoS::AtMostOnce
    }

    fn delivery(&self, message: &Arc<Message>) -> Delivery {
        publish::delivery(
            message,
            message.qos.min(self.qos),
            true,
            self.identifier.into_iter().collect(),
        )
    }
}

/// The progress of one subscription.
#[derive(Debug)]
struct Scan {
    wanted: Wanted,
    cursor: RetainedCursor,
    /// The shard at which the scan is complete.
    end: u16,
    /// Hashes of the topics ahead of the cursor that have been handled out of turn.
    skipped: AHashSet<u64>,
    /// The shard may hold a cursor for this subscription.
    is_stored: bool,
}

impl Scan {
    fn new(wanted: Wanted, cursor: Option<RetainedCursor>, source: &impl RetainedSource) -> Self {
        let (first, end) = if wanted.filter.contains(['+', '#']) {
            (ShardId(0), source.shards())
        } else {
            let only = source.shard_of(&wanted.filter);
            (only, only.0 + 1)
        };
        let is_stored = cursor.is_some();
        Self {
            wanted,
            cursor: cursor.unwrap_or(RetainedCursor::start_of(first)),
            end,
            skipped: AHashSet::new(),
            is_stored,
        }
    }

    fn is_complete(&self) -> bool {
        self.cursor.shard.0 >= self.end
    }

    /// Adds the cursor to the page, if the shard stores it.
    fn record_progress(&mut self, page: &mut Page) {
        let cursor = (!self.is_complete()).then(|| self.cursor.clone());
        if self.wanted.is_durable && (cursor.is_some() || self.is_stored) {
            page.cursors.push((self.wanted.filter.clone(), cursor));
            self.is_stored = true;
        }
    }
}

/// A queue of scans that can be searched by filter and by topic.
#[derive(Debug, Default)]
struct Scans {
    in_order: BTreeMap<i64, Scan>,
    /// The keys of `in_order`.
    by_filter: BTreeMap<ByteString, i64>,
    /// The skipped topics of all scans.
    skipped: usize,
}

impl Scans {
    fn is_empty(&self) -> bool {
        self.in_order.is_empty()
    }

    fn front(&self) -> Option<&Scan> {
        self.in_order.values().next()
    }

    fn push_front(&mut self, scan: Scan) {
        self.insert(
            self.in_order
                .first_key_value()
                .map_or(0, |(first, _)| first - 1),
            scan,
        );
    }

    fn push_back(&mut self, scan: Scan) {
        self.insert(
            self.in_order
                .last_key_value()
                .map_or(0, |(last, _)| last + 1),
            scan,
        );
    }

    fn insert(&mut self, position: i64, scan: Scan) {
        self.skipped += scan.skipped.len();
        self.by_filter.insert(scan.wanted.filter.clone(), position);
        self.in_order.insert(position, scan);
        debug_assert_eq!(self.by_filter.len(), self.in_order.len());
    }

    fn pop_front(&mut self) -> Option<Scan> {
        let filter = self.front()?.wanted.filter.clone();
        self.remove(&filter)
    }

    fn remove(&mut self, filter: &str) -> Option<Scan> {
        let scan = self.in_order.remove(&self.by_filter.remove(filter)?)?;
        self.skipped -= scan.skipped.len();
        Some(scan)
    }

    /// Visits the scans whose filter matches a topic, in their order.
    fn for_each_matching(&mut self, topic: &str, mut visit: impl FnMut(&mut Scan)) {
        let mut positions: Vec<i64> = matching_filters(&self.by_filter, topic)
            .map(|(_, position)| *position)
            .collect();
        positions.sort_unstable();
        for position in positions {
            if let Some(scan) = self.in_order.get_mut(&position) {
                self.skipped -= scan.skipped.len();
                visit(scan);
                self.skipped += scan.skipped.len();
            }
        }
    }
}

/// The part of a page that the session's shard must store.
#[derive(Debug, Default)]
pub(crate) struct Page {
    misses: usize,
    has_turn: bool,
    entries: Vec<RetainedEntry>,
    cursors: Vec<(ByteString, Option<RetainedCursor>)>,
    /// The size of the whole page, including the messages that stay in memory.
    messages: usize,
    bytes: usize,
    /// A message for the replicated queue that would make the page larger is left to the next one.
    bytes_max: Option<usize>,
}

impl Page {
    /// The page that a SUBACK waits for. It takes only what the cluster has room for.
    pub(crate) fn within(bytes_max: usize) -> Self {
        Self {
            bytes_max: Some(bytes_max),
            ..Self::default()
        }
    }

    /// Whether this much is within the limits of one page.
    pub(crate) fn holds(messages: usize, bytes: usize) -> bool {
        messages <= PAGE_MESSAGES && bytes <= PAGE_BYTES
    }

    pub(crate) fn has_searched_long(&self) -> bool {
        self.misses >= State::SEARCH_MISSES_MAX
    }

    fn is_full(&self) -> bool {
        let misses_max = if self.has_turn {
            TURN_MISSES
        } else {
            State::SEARCH_MISSES_MAX
        };
        self.misses >= misses_max || self.messages >= PAGE_MESSAGES || self.bytes >= PAGE_BYTES
    }

    /// `None` if there is nothing to store.
    pub(crate) fn for_shard(
        self,
        client: &ByteString,
        connection: ConnectionRef,
    ) -> Option<RetainedPage> {
        let Self {
            entries, cursors, ..
        } = self;
        (!entries.is_empty() || !cursors.is_empty()).then(|| RetainedPage {
            client: client.clone(),
            connection,
            entries,
            cursors,
        })
    }
}

/// The message of a topic that was retained again during the SUBSCRIBE. Older values of the topic
/// may wait as live messages, so it follows those.
#[derive(Debug)]
struct Updated {
    delivery: Delivery,
    /// The last of those live messages.
    live: Arc<Message>,
    /// It precedes this arrival number of the in-memory queue.
    before: Option<u64>,
}

/// The unsent retained messages of one connection.
#[derive(Debug)]
pub(crate) struct RetainedFeed {
    /// No page is read until other tasks have run.
    pub(crate) is_yielding: bool,
    /// The feed has yielded since its last page.
    has_turn: bool,
    /// Incomplete scans, in the order of their subscriptions.
    scans: Scans,
    /// Messages that are sent from memory.
    ready: VecDeque<Delivery>,
    /// Messages that are not ready until some live ones are sent.
    updated: Vec<Updated>,
    /// Messages that were submitted to the replicated queue and not handed out yet.
    stored: VecDeque<Delivery>,
    /// Topics whose message in the replicated queue must not be sent, because a live one came
    /// first.
    superseded: Vec<ByteString>,
    hasher: RandomState,
    /// Pages that are being stored, and SUBACKs that wait for one.
    storing: usize,
    subacks: usize,
    /// A page was stored since the replicated queue was last read.
    has_new_entries: bool,
    /// The first arrival number of the in-memory queue that is newer than the feed.
    pub(crate) live_from: Option<u64>,
    /// Likewise for positions in the replicated queue.
    live_from_seq: u64,
    /// The turns that live messages have left. `None` while they wait for all retained messages.
    live_turns: Option<u8>,
    /// The queue actor's ticks since a retained message was last sent.
    idle_ticks: u8,
}

impl RetainedFeed {
    pub(crate) fn new(live_from_seq: u64) -> Self {
        Self {
            scans: Scans::default(),
            ready: VecDeque::new(),
            updated: Vec::new(),
            stored: VecDeque::new(),
            superseded: Vec::new(),
            hasher: random::hasher(),
            storing: 0,
            subacks: 0,
            has_new_entries: false,
            live_from: None,
            live_from_seq,
            live_turns: None,
            idle_ticks: 0,
            is_yielding: false,
            has_turn: false,
        }
    }

    pub(crate) fn is_finished(&self) -> bool {
        !self.precedes_live()
            && self.updated.is_empty()
            && self.superseded.is_empty()
            && self.storing == 0
    }

    /// Whether a SUBACK or a message is left that live messages should follow.
    fn precedes_live(&self) -> bool {
        !self.scans.is_empty()
            || !self.ready.is_empty()
            || !self.stored.is_empty()
            || self.subacks > 0
    }

    /// Approximate bytes in memory.
    pub(crate) fn size_bytes(&self) -> usize {
        (self.scans.in_order.len() + self.ready.len() + self.updated.len() + self.stored.len())
            * DELIVERY_BYTES
            + self.scans.skipped * SKIPPED_BYTES
    }

    /// Starts a subscription, and adds its first messages to `page` if there is room. `seen` has
    /// the retained messages that the connection received live meanwhile, newest first.
    pub(crate) fn subscribe(
        &mut self,
        wanted: Wanted,
        seen: &[Arc<Message>],
        page: &mut Page,
        source: &impl RetainedSource,
    ) {
        let restarted = self.cancel(&wanted.filter);
        let mut scan = Scan {
            is_stored: restarted,
            ..Scan::new(wanted, None, source)
        };
        for live in seen
            .iter()
            .filter(|live| topic_filter::matches(&scan.wanted.filter, &live.topic))
        {
            if scan.skipped.insert(self.hasher.hash_one(&*live.topic))
                && let Some(stored) = source.get(&live.topic)
            {
                // A lagging node delivers a Will late, and its time comes from another clock.
                let newest = if stored.received_at_ms > live.received_at_ms || source.is_will(live)
                {
                    &stored
                } else {
                    live
                };
                if !newest.payload.is_empty() {
                    let delivery = scan.wanted.delivery(newest);
                    if scan.wanted.is_queued(&delivery) || self.updated.len() >= PAGE_MESSAGES {
                        self.add(&scan.wanted, newest, page);
                    } else {
                        self.updated.push(Updated {
                            delivery,
                            live: Arc::clone(live),
                            before: None,
                        });
                    }
                }
            }
        }
        if self.ready.len() + self.stored.len() <= UNSENT_MAX {
            self.advance(&mut scan, page, source);
        }
        scan.record_progress(page);
        if !scan.is_complete() {
            self.scans.push_back(scan);
        }
    }

    /// Continues from a cursor that an earlier connection left.
    pub(crate) fn resume(
        &mut self,
        wanted: Wanted,
        cursor: RetainedCursor,
        source: &impl RetainedSource,
    ) {
        if !self.scans.by_filter.contains_key(&wanted.filter) {
            self.scans
                .push_back(Scan::new(wanted, Some(cursor), source));
            self.live_from_seq = 0;
        }
    }

    /// Ends the scan of a subscription. Returns whether there was one.
    pub(crate) fn cancel(&mut self, filter: &str) -> bool {
        self.scans.remove(filter).is_some()
    }

    /// Ends a scan that an earlier subscription has left. A page in the same burst as its
    /// UNSUBSCRIBE can have stored its cursor again, so `page` deletes that.
    pub(crate) fn discard(&mut self, filter: &ByteString, page: &mut Page) {
        if self.scans.remove(filter).is_some_and(|scan| scan.is_stored) {
            page.cursors.push((filter.clone(), None));
        }
    }

    /// Ends the wait after a long search.
    pub(crate) fn begin_turn(&mut self) {
        self.is_yielding = false;
        self.has_turn = true;
    }

    /// The filter whose scan would fill the next page, if it is time for one.
    pub(crate) fn due(&self) -> Option<&ByteString> {
        let unsent = || {
            self.ready
                .iter()
                .chain(&self.stored)
                .map(|delivery| delivery.message.memory_bytes())
        };
        let scan = self.scans.front().filter(|_| {
            self.storing == 0 && self.ready.len() + self.stored.len() <= REFILL_MESSAGES
        })?;
        (!self.is_yielding && unsent().sum::<usize>() <= PAGE_BYTES / 2)
            .then_some(&scan.wanted.filter)
    }

    /// Adds to `page` from the scan that is due, with its subscription's current QoS and
    /// identifier. Returns whether the scan is complete and the page has room for another.
    pub(crate) fn fill(
        &mut self,
        page: &mut Page,
        (qos, identifier): (QoS, Option<u32>),
        source: &impl RetainedSource,
    ) -> bool {
        let Some(mut scan) = self.scans.pop_front() else {
            return false;
        };
        page.has_turn |= std::mem::take(&mut self.has_turn);
        scan.wanted.qos = qos;
        scan.wanted.identifier = identifier;
        self.advance(&mut scan, page, source);
        let is_complete = scan.is_complete();
        scan.record_progress(page);
        if !is_complete {
            self.scans.push_front(scan);
        }
        is_complete && !page.is_full()
    }

    fn advance(&mut self, scan: &mut Scan, page: &mut Page, source: &impl RetainedSource) {
        while !scan.is_complete()
            && !page.is_full()
            && let Some((range, misses)) = source.read(
                &scan.wanted.filter,
                &scan.cursor,
                PAGE_MESSAGES - page.messages,
            )
        {
            let mut through = range.through;
            let mut messages = range.messages.iter().peekable();
            let mut last: Option<&Arc<Message>> = None;
            while let Some(message) = messages.next() {
                if (page.bytes_max).is_some_and(|max| page.bytes + message.size_bytes() > max)
                    && scan.wanted.is_queued(&scan.wanted.delivery(message))
                {
                    if let Some(last) = last {
                        scan.cursor.after = Some(ByteString::from(&*last.topic));
                    }
                    return;
                }
                last = Some(message);
                if scan.skipped.is_empty()
                    || !scan.skipped.remove(&self.hasher.hash_one(&*message.topic))
                {
                    self.add(&scan.wanted, message, page);
                }
                if page.is_full() && messages.peek().is_some() {
                    through = Some(ByteString::from(&*message.topic));
                    break;
                }
            }
            page.misses += misses;
            scan.cursor = match through {
                Some(after) => RetainedCursor {
                    shard: scan.cursor.shard,
                    after: Some(after),
                },
                None => RetainedCursor::start_of(ShardId(scan.cursor.shard.0 + 1)),
            };
        }
    }

    fn add(&mut self, wanted: &Wanted, message: &Arc<Message>, page: &mut Page) {
        let delivery = wanted.delivery(message);
        page.messages += 1;
        page.bytes += message.memory_bytes();
        if wanted.is_queued(&delivery) {
            let message = Arc::clone(message);
            let qos = delivery.qos;
            let subscription_ids = delivery.subscription_ids.clone();
            page.entries.push(RetainedEntry {
                message,
                qos,
                subscription_ids,
            });
            self.stored.push_back(delivery);
        } else {
            self.ready.push_back(delivery);
        }
    }

    /// Records that a page is being stored. Nothing is sent from memory while a SUBACK waits.
    pub(crate) fn begin_storing(&mut self, delays_suback: bool) {
        self.storing += 1;
        self.subacks += usize::from(delays_suback);
    }

    pub(crate) fn end_storing(&mut self, delayed_suback: bool) {
        self.storing -= 1;
        self.subacks -= usize::from(delayed_suback);
        self.has_new_entries = true;
    }

    /// Takes whether the replicated queue may have unread entries, and returns it updated.
    pub(crate) fn may_have_entries(&mut self, may_have_entries: bool) -> bool {
        let may_have_entries = std::mem::take(&mut self.has_new_entries) || may_have_entries;
        if !may_have_entries && self.storing == 0 {
            // The shard has expired the rest.
            self.stored.clear();
            self.superseded.clear();
        }
        may_have_entries
    }

    /// Takes the next message that is sent from memory. QoS 1 and 2 need `quota`.
    pub(crate) fn pop(&mut self, quota: usize) -> Option<Delivery> {
        let next = self
            .ready
            .pop_front_if(|next| self.subacks == 0 && (quota > 0 || next.qos == QoS::AtMostOnce))?;
        self.live_turns = self.live_turns.map(|_| LIVE_TURNS);
        self.idle_ticks = 0;
        Some(next)
    }

    /// Whether a live message goes before the next retained one. Live messages wait for all
    /// retained ones, unless their queue `is_filling` before the scans are complete.
    pub(crate) fn take_live_turn(&mut self, is_filling: bool) -> bool {
        if is_filling && !self.scans.is_empty() {
            self.live_turns.get_or_insert(LIVE_TURNS);
        }
        let Some(turns) = self.live_turns.as_mut().filter(|turns| **turns > 0) else {
            return false;
        };
        *turns -= 1;
        true
    }

    /// Whether live messages wait although no retained message can be sent now.
    pub(crate) fn holds_back_all(&self, is_filling: bool) -> bool {
        !is_filling
            && self.live_turns.is_none()
            && self.idle_ticks < IDLE_TICKS_MAX
            && self.precedes_live()
    }

    pub(crate) fn tick(&mut self) {
        self.idle_ticks = self.idle_ticks.saturating_add(1);
    }

    /// Whether the live message with this arrival number must wait for an updated message of its
    /// topic.
    pub(crate) fn follows_updated(&self, number: u64, topic: &str) -> bool {
        self.updated.iter().any(|updated| {
            updated.before <= Some(number) && updated.delivery.message.topic == topic
        })
    }

    /// Places new updated messages at the end of the in-memory queue, and those that follow the
    /// message `just_queued`.
    pub(crate) fn place_updated(&mut self, next_number: u64, just_queued: Option<&Message>) {
        for updated in &mut self.updated {
            if updated.before.is_none()
                || just_queued.is_some_and(|live| std::ptr::eq(live, &*updated.live))
            {
                updated.before = Some(next_number);
            }
        }
    }

    /// Makes the updated messages ready that precede the first waiting live message.
    pub(crate) fn release_updated(&mut self, first_number: u64) {
        for updated in self
            .updated
            .extract_if(.., |updated| updated.before <= Some(first_number))
        {
            self.ready.push_back(updated.delivery);
        }
    }

    /// Whether a live message in memory must wait for a retained message of its topic.
    pub(crate) fn holds_back(&self, topic: &str) -> bool {
        self.ready.len() > UNSENT_MAX
            || self
                .ready
                .iter()
                .chain(&self.stored)
                .any(|unsent| unsent.message.topic == topic)
    }

    /// Handles a live copy's topic now in every scan that has not reached it.
    pub(crate) fn on_live(
        &mut self,
        live: &Message,
        identifiers: &[u32],
        source: &impl RetainedSource,
    ) {
        let mut stored = None;
        self.scans.for_each_matching(&live.topic, |scan| {
            let hash = self.hasher.hash_one(&*live.topic);
            if !scan
                .cursor
                .is_before(source.shard_of(&live.topic), &live.topic)
                || scan.skipped.contains(&hash)
                || is_for_another(live, identifiers, scan.wanted.identifier)
            {
                return;
            }
            let stored = stored.get_or_insert_with(|| source.get(&live.topic));
            if stored.is_some() || live.retain {
                scan.skipped.insert(hash);
            }
            let delivery = stored.as_ref().map(|stored| scan.wanted.delivery(stored));
            self.ready.extend(
                delivery.and_then(|delivery| ahead_of(live, delivery, scan.wanted.is_durable)),
            );
        });
    }

    /// Like `on_live`, for the entry at `seq` of the replicated queue, which cannot wait. Returns
    /// the messages to send before it.
    pub(crate) fn on_live_entry(
        &mut self,
        seq: u64,
        live: &Message,
        identifiers: &[u32],
        source: &impl RetainedSource,
    ) -> Vec<Delivery> {
        if seq < self.live_from_seq {
            return Vec::new();
        }
        self.on_live(live, identifiers, source);
        self.take_ahead_of(u64::MAX, live, identifiers)
    }

    /// Takes the messages to send before the live message with this arrival number, if it cannot
    /// wait any longer.
    pub(crate) fn take_ahead_of(
        &mut self,
        number: u64,
        live: &Message,
        identifiers: &[u32],
    ) -> Vec<Delivery> {
        let mut ahead = take_all(&mut self.ready, |it| it.message.topic == live.topic);
        let updated = self.updated.extract_if(.., |it| {
            it.before <= Some(number) && it.delivery.message.topic == live.topic
        });
        ahead.extend(updated.map(|updated| updated.delivery));
        let is_replaced = |it: &Delivery| {
            it.message.topic == live.topic
                && !is_for_another(live, identifiers, it.subscription_ids.first().copied())
        };
        for behind in take_all(&mut self.stored, is_replaced) {
            self.superseded.push(behind.message.topic.clone());
            ahead.extend(ahead_of(live, behind, true));
        }
        ahead
    }

    /// Whether the next retained message of this topic in the replicated queue must be skipped.
    pub(crate) fn is_superseded(&self, topic: &str) -> bool {
        self.superseded.iter().any(|superseded| superseded == topic)
    }

    /// Whether this feed has put the next retained message into the replicated queue.
    pub(crate) fn has_stored(&self, message: &Message) -> bool {
        self.stored.front().is_some_and(|next| {
            next.message.topic == message.topic
                && next.message.received_at_ms == message.received_at_ms
        })
    }

    /// Records that a retained message has left the replicated queue, or was dropped before it.
    pub(crate) fn on_retained_entry(&mut self, topic: &str) {
        self.idle_ticks = 0;
        if let Some(at) = self
            .superseded
            .iter()
            .position(|superseded| superseded == topic)
        {
            self.superseded.swap_remove(at);
        } else if let Some(at) = self
            .stored
            .iter()
            .position(|stored| stored.message.topic == topic)
        {
            self.stored.remove(at);
        }
    }
}

/// The delivery to send from memory before `live`, if any.
fn ahead_of(live: &Message, delivery: Delivery, is_durable: bool) -> Option<Delivery> {
    // A retained message that is no older than `live` arrives as a live message itself.
    if live.retain && delivery.message.received_at_ms >= live.received_at_ms {
        return None;
    }
    // A QoS 2 exchange from memory could not be completed on the session's next connection.
    if is_durable && delivery.qos == QoS::ExactlyOnce {
        return (!live.retain).then_some(Delivery {
            qos: QoS::AtLeastOnce,
            ..delivery
        });
    }
    Some(delivery)
}

/// Whether a live copy with the RETAIN flag is for another subscription. It then cannot stand for the
/// retained message of this one, which may have begun too late for a live copy of its own.
fn is_for_another(live: &Message, identifiers: &[u32], identifier: Option<u32>) -> bool {
    live.retain && !identifier.map_or(identifiers.is_empty(), |it| identifiers.contains(&it))
}

fn take_all(
    deliveries: &mut VecDeque<Delivery>,
    is_taken: impl Fn(&Delivery) -> bool,
) -> Vec<Delivery> {
    let mut taken = Vec::new();
    while let Some(at) = deliveries.iter().position(&is_taken) {
        taken.extend(deliveries.remove(at));
    }
    taken
}

#[cfg(test)]
#[path = "feed_test.rs"]
mod tests;
