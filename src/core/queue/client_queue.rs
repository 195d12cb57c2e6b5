//! The in-memory queue of one connection.
//!
//! QoS 0 and QoS 1/2 deliveries wait in separate lists, each in arrival order. Retained messages
//! sent at subscribe time have their own limits and therefore their own lists, which are merged by
//! arrival number. Only messages that can expire are also indexed by time.

use std::collections::{BTreeSet, VecDeque};

use crate::mqtt::{Delivery, QoS};
use crate::signal::DropReason;

/// Limit on waiting deliveries of retained messages. It applies to QoS 0 and to QoS 1/2 separately.
pub(crate) const RETAINED_LEN_MAX: usize = 100_000;
/// Bytes charged for a waiting QoS 0 delivery of a retained message. The message itself is already
/// in memory.
const RETAINED_QOS0_BYTES: usize = 128;

/// Limits of a connection's queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueLimits {
    /// Limit on QoS 1/2 messages. It counts those in flight, but not those of retained origin.
    pub max_queue_size: u32,
    pub discard_oldest: bool,
    /// Bytes of QoS 0 messages waiting for this client.
    pub qos0_bytes_max: usize,
}

/// The result of pushing a delivery.
#[derive(Debug, Clone, PartialEq)]
pub enum Push {
    Accepted,
    /// A delivery was dropped: the pushed one, or the oldest if `pushed_accepted` is set.
    Dropped {
        delivery: Box<Delivery>,
        reason: DropReason,
        pushed_accepted: bool,
    },
}

/// The result of popping a delivery.
#[derive(Debug, Clone, PartialEq)]
pub enum Pop {
    Deliver(Box<Delivery>),
    Expired(Box<Delivery>),
    Empty,
}

/// One end of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    Oldest,
    Newest,
}

/// QoS 0 and QoS 1/2 lists of one connection; order holds within each list.
#[derive(Debug, Default)]
pub struct ClientQueue {
    qos0: List,
    retained_qos0: List,
    normal: List,
    retained: List,
    /// Expiry times of the waiting messages that can expire.
    expiries: BTreeSet<Expiry>,
    qos0_bytes: usize,
    /// Number of the next arrival.
    next: u64,
    /// `discard-oldest` spares the counted deliveries with a lower number.
    kept_before: u64,
    /// The last delivery was QoS 1/2, so QoS 0 goes next.
    qos0_turn: bool,
}

/// (Expiry in wall clock ms, arrival number, list) of a waiting message.
type Expiry = (u64, u64, Kind);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Qos0,
    RetainedQos0,
    Normal,
    Retained,
}

impl Kind {
    fn is_qos0(self) -> bool {
        matches!(self, Self::Qos0 | Self::RetainedQos0)
    }
}

impl ClientQueue {
    pub fn new() -> Self {
        Self::default()
    }

    /// Queues a delivery. `in_flight` is the number of unacknowledged QoS 1/2 deliveries, which
    /// count towards the limit. `retained` marks a retained message sent at subscribe time, which
    /// counts towards [`RETAINED_LEN_MAX`] instead.
    pub fn push(
        &mut self,
        delivery: impl Into<Box<Delivery>>,
        retained: bool,
        in_flight: u32,
        limits: &QueueLimits,
    ) -> Push {
        let delivery: Box<Delivery> = delivery.into();
        let (kind, is_full) = match (delivery.qos, retained) {
            (QoS::AtMostOnce, false) => (Kind::Qos0, self.qos0_bytes >= limits.qos0_bytes_max),
            // Retained messages arrive all at once, however fast the client reads, and cost little
            // memory.
            (QoS::AtMostOnce, true) => (
                Kind::RetainedQos0,
                self.retained_qos0.len() >= RETAINED_LEN_MAX,
            ),
            (_, false) => {
                let counted = self.normal.len() as u64 + u64::from(in_flight);
                (Kind::Normal, counted >= u64::from(limits.max_queue_size))
            }
            (_, true) => (Kind::Retained, self.retained.len() >= RETAINED_LEN_MAX),
        };
        let discards_counted = is_full && limits.discard_oldest && kind == Kind::Normal;
        let unkept = discards_counted
            .then(|| self.normal.first_from(self.kept_before))
            .flatten();
        // The newest message has a place behind those that are kept.
        if !is_full || (discards_counted && unkept.is_none() && self.normal.len() > 0) {
            self.append(kind, delivery);
            return Push::Accepted;
        }
        if kind == Kind::Qos0 {
            return Push::Dropped {
                delivery,
                reason: DropReason::Qos0MemoryExceeded,
                pushed_accepted: false,
            };
        }
        let reason = DropReason::ClientMessageQueueFull;
        let oldest = if let Some(number) = unkept {
            // The next search need not pass the gap.
            self.kept_before = number + 1;
            self.normal
                .remove(number)
                .map(|taken| self.unindex(kind, (number, taken)))
        } else if limits.discard_oldest {
            self.take_first(kind)
        } else {
            None
        };
        match oldest {
            Some(oldest) => {
                self.append(kind, delivery);
                Push::Dropped {
                    delivery: oldest,
                    reason,
                    pushed_accepted: true,
                }
            }
            // The strategy is `discard`, or all counted messages are in flight.
            None => Push::Dropped {
                delivery,
                reason,
                pushed_accepted: false,
            },
        }
    }

    /// Makes `discard-oldest` spare the counted deliveries up to and including the next one.
    pub fn keep_through_next(&mut self) {
        self.kept_before = self.next + 1;
    }

    /// Takes the next delivery, alternating between QoS 1/2 and QoS 0. QoS 1/2 is taken only while
    /// `quota > 0`.
    pub fn pop(&mut self, quota: usize, now_ms: u64) -> Pop {
        self.pop_where(quota, now_ms, |_, _| true)
    }

    /// Like [`Self::pop`], but a delivery and those behind it in its list wait unless `may_go`
    /// accepts its arrival number and the delivery.
    pub fn pop_where(
        &mut self,
        quota: usize,
        now_ms: u64,
        may_go: impl Fn(u64, &Delivery) -> bool,
    ) -> Pop {
        let Some(kind) = self.next_kind(quota, may_go) else {
            return Pop::Empty;
        };
        let Some(delivery) = self.take_first(kind) else {
            return Pop::Empty;
        };
        if delivery.message.is_expired(now_ms) {
            return Pop::Expired(delivery);
        }
        self.qos0_turn = !kind.is_qos0();
        Pop::Deliver(delivery)
    }

    /// Removes a delivery from one end of the list for `qos`, to free memory. QoS 1 and 2 share a
    /// list. Retained messages stay.
    pub fn take(&mut self, qos: QoS, end: End) -> Option<Box<Delivery>> {
        let kind = if qos == QoS::AtMostOnce {
            Kind::Qos0
        } else {
            Kind::Normal
        };
        match end {
            End::Oldest => self.take_first(kind),
            End::Newest => self
                .list(kind)
                .take_last()
                .map(|taken| self.unindex(kind, taken)),
        }
    }

    /// The deliveries that `take` can remove for `qos`, oldest first.
    pub fn live(&self, qos: QoS) -> impl Iterator<Item = &Delivery> {
        let list = if qos == QoS::AtMostOnce {
            &self.qos0
        } else {
            &self.normal
        };
        list.slots.iter().filter_map(|(_, it)| it.as_deref())
    }

    /// The number of the oldest live QoS 0 delivery.
    pub fn first_qos0(&self) -> Option<u64> {
        self.qos0.first()
    }

    /// The number of the oldest live QoS 1 or 2 delivery.
    pub fn first_counted(&self) -> Option<u64> {
        self.normal.first()
    }

    /// Whether the live delivery with this number is waiting.
    pub fn has_live(&self, number: u64) -> bool {
        self.qos0.contains(number) || self.normal.contains(number)
    }

    /// The first `max` waiting deliveries, in order of arrival.
    pub fn oldest(&self, max: usize) -> impl Iterator<Item = &Delivery> {
        let mut first: Vec<(u64, &Delivery)> = Vec::new();
        for list in [
            &self.qos0,
            &self.retained_qos0,
            &self.normal,
            &self.retained,
        ] {
            first.extend(
                list.slots
                    .iter()
                    .filter_map(|(number, delivery)| Some((*number, delivery.as_deref()?)))
                    .take(max),
            );
        }
        first.sort_unstable_by_key(|(number, _)| *number);
        first.into_iter().take(max).map(|(_, delivery)| delivery)
    }

    /// All waiting deliveries, in no particular order.
    pub fn into_deliveries(self) -> impl Iterator<Item = Box<Delivery>> {
        let lists = [self.qos0, self.retained_qos0, self.normal, self.retained];
        lists
            .into_iter()
            .flat_map(|list| list.slots)
            .filter_map(|(_, delivery)| delivery)
    }

    /// The arrival number of the next delivery that is accepted.
    pub fn next_number(&self) -> u64 {
        self.next
    }

    /// Bytes of waiting QoS 0 messages.
    ///
    /// A caller can keep a node-wide budget from the difference around each call that adds or
    /// removes a delivery. The caller releases the remainder when it drops the queue.
    pub fn qos0_bytes(&self) -> usize {
        self.qos0_bytes + self.retained_qos0.len() * RETAINED_QOS0_BYTES
    }

    /// Waiting deliveries of any QoS.
    pub fn len(&self) -> usize {
        self.qos0.len() + self.retained_qos0.len() + self.normal.len() + self.retained.len()
    }

    /// Waiting deliveries that count against `max_queue_size`.
    pub fn counted_len(&self) -> usize {
        self.normal.len()
    }

    /// The deliveries of `counted_len`.
    pub fn counted(&self) -> impl Iterator<Item = &Delivery> {
        self.normal
            .slots
            .iter()
            .filter_map(|(_, delivery)| delivery.as_deref())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// When the first waiting message expires, wall clock ms.
    pub fn next_expiry_ms(&self) -> Option<u64> {
        self.expiries.first().map(|(at_ms, ..)| *at_ms)
    }

    /// Removes all expired messages, earliest first.
    pub fn take_expired(&mut self, now_ms: u64) -> Vec<Delivery> {
        let mut expired = Vec::new();
        while let Some(&(at_ms, number, kind)) = self.expiries.first()
            && at_ms <= now_ms
        {
            self.expiries.pop_first();
            if let Some(delivery) = self.list(kind).remove(number) {
                self.note_taken(kind, &delivery);
                expired.push(*delivery);
            }
        }
        expired
    }

    fn next_kind(&self, quota: usize, may_go: impl Fn(u64, &Delivery) -> bool) -> Option<Kind> {
        let allowed = |(kind, list): (Kind, &List)| match list.slots.front()? {
            (number, Some(delivery)) if may_go(*number, delivery) => Some(kind),
            _ => None,
        };
        let qos0 = || {
            first(
                (Kind::Qos0, &self.qos0),
                (Kind::RetainedQos0, &self.retained_qos0),
            )
            .and_then(allowed)
        };
        let qos12 = || {
            first(
                (Kind::Normal, &self.normal),
                (Kind::Retained, &self.retained),
            )
            .filter(|_| quota > 0)
            .and_then(allowed)
        };
        if self.qos0_turn {
            qos0().or_else(qos12)
        } else {
            qos12().or_else(qos0)
        }
    }

    fn append(&mut self, kind: Kind, delivery: Box<Delivery>) {
        let number = self.next;
        self.next += 1;
        if kind == Kind::Qos0 {
            self.qos0_bytes += delivery.message.memory_bytes();
        }
        if let Some(at_ms) = delivery.message.expires_at_ms() {
            self.expiries.insert((at_ms, number, kind));
        }
        self.list(kind).append(number, delivery);
    }

    fn take_first(&mut self, kind: Kind) -> Option<Box<Delivery>> {
        self.list(kind)
            .take_first()
            .map(|taken| self.unindex(kind, taken))
    }

    /// Updates the expiry index and the byte count for a delivery that has left its list.
    fn unindex(&mut self, kind: Kind, (number, delivery): (u64, Box<Delivery>)) -> Box<Delivery> {
        if let Some(at_ms) = delivery.message.expires_at_ms() {
            self.expiries.remove(&(at_ms, number, kind));
        }
        self.note_taken(kind, &delivery);
        delivery
    }

    fn note_taken(&mut self, kind: Kind, delivery: &Delivery) {
        if kind == Kind::Qos0 {
            // Equals the amount that `append` added, because a shared message is immutable.
            self.qos0_bytes -= delivery.message.memory_bytes();
        }
    }

    fn list(&mut self, kind: Kind) -> &mut List {
        match kind {
            Kind::Qos0 => &mut self.qos0,
            Kind::RetainedQos0 => &mut self.retained_qos0,
            Kind::Normal => &mut self.normal,
            Kind::Retained => &mut self.retained,
        }
    }
}

/// Returns the list whose first delivery is older.
fn first<'a>(one: (Kind, &'a List), other: (Kind, &'a List)) -> Option<(Kind, &'a List)> {
    match (one.1.first(), other.1.first()) {
        (Some(of_one), Some(of_other)) if of_other < of_one => Some(other),
        (Some(_), _) => Some(one),
        (None, of_other) => of_other.map(|_| other),
    }
}

/// Deliveries by ascending number. A removal from the middle leaves a gap, so it costs only a
/// search. Gaps are compacted once they outnumber the deliveries. The first slot is never a gap.
#[derive(Debug, Default)]
struct List {
    slots: VecDeque<(u64, Option<Box<Delivery>>)>,
    gaps: usize,
}

impl List {
    /// Slots an empty list may keep allocated.
    const KEPT_SLOTS: usize = 64;

    fn len(&self) -> usize {
        self.slots.len() - self.gaps
    }

    fn first(&self) -> Option<u64> {
        self.slots.front().map(|(number, _)| *number)
    }

    fn contains(&self, number: u64) -> bool {
        let at = self.slots.partition_point(|(other, _)| *other < number);
        matches!(self.slots.get(at), Some((found, Some(_))) if *found == number)
    }

    fn first_from(&self, from: u64) -> Option<u64> {
        let start = self.slots.partition_point(|(number, _)| *number < from);
        let (number, _) = self.slots.range(start..).find(|(_, slot)| slot.is_some())?;
        Some(*number)
    }

    fn append(&mut self, number: u64, delivery: Box<Delivery>) {
        self.slots.push_back((number, Some(delivery)));
    }

    fn take_first(&mut self) -> Option<(u64, Box<Delivery>)> {
        let (number, delivery) = self.slots.pop_front()?;
        self.tidy();
        delivery.map(|delivery| (number, delivery))
    }

    fn take_last(&mut self) -> Option<(u64, Box<Delivery>)> {
        loop {
            let (number, Some(delivery)) = self.slots.pop_back()? else {
                self.gaps -= 1;
                continue;
            };
            self.tidy();
            return Some((number, delivery));
        }
    }

    fn remove(&mut self, number: u64) -> Option<Box<Delivery>> {
        let at = self
            .slots
            .binary_search_by_key(&number, |(number, _)| *number)
            .ok()?;
        let delivery = self.slots.get_mut(at)?.1.take()?;
        self.gaps += 1;
        self.tidy();
        Some(delivery)
    }

    fn tidy(&mut self) {
        while let Some((_, None)) = self.slots.front() {
            self.slots.pop_front();
            self.gaps -= 1;
        }
        if self.gaps > self.len() {
            self.slots.retain(|(_, delivery)| delivery.is_some());
            self.gaps = 0;
        }
        if self.slots.is_empty() && self.slots.capacity() > Self::KEPT_SLOTS {
            self.slots = VecDeque::new();
        }
    }
}

#[cfg(test)]
#[path = "client_queue_test.rs"]
mod tests;
