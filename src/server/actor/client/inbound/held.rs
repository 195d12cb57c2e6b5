//! Holds a client's messages while their receivers have no room. They are not acknowledged
//! meanwhile, so a client with a bounded window stops sending. Reading continues up to
//! `STORING_BYTES_MAX`, so that the client can ping, acknowledge its own deliveries and publish to
//! other receivers. Messages that wait for room in the stored queues have a budget of their own
//! (`buffers::waiting`), and do not stop reading.
//!
//! Messages wait in one backlog per receiver. Those of one topic are always in the same backlog,
//! which keeps their order. So are those for one shared subscription with `hash_clientid`, whose
//! order spans topics.

mod ending;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context as TaskContext, Poll};

use actix::Context;
use ahash::AHashMap;
use bytestring::ByteString;
use tokio::sync::oneshot;

use crate::actor::client::Client;
use crate::actor::flow::receiver_window::{Delayed, ReceiverKey, Turn};
use crate::actor::memory::buffers::byte_budget::BufferCharge;
use crate::actor::memory::buffers::storing::OVERHEAD_BYTES;
use crate::actor::memory::buffers::waiting::{Holder, WaitingCharge};
use crate::actor::publish::backpressure;
use crate::mqtt::{GroupId, Message, QoS};
use crate::routing::affinity::Affinity;

use super::route::Blocked;
use super::{PublishRequest, STORING_BYTES_MAX};

/// From half of the node's budget, a client is read only while at most this much of its input waits.
const WAITING_BYTES_MIN: usize = 16 * 1024;
/// Limits on a client that has messages held: requests in progress, and acknowledgements that it is
/// owed.
const REQUESTS_MAX: usize = 256;
const OWED_ACKS_MAX: usize = 65_535;
/// Held messages are routed while less than this of the client's is being stored.
const ROUTED_BYTES_MAX: usize = 1024 * 1024;
/// The shortest time between two regroupings of a backlog, each of which visits all its messages.
const REGROUP_MS: u64 = 250;

/// The messages of a client that wait.
#[derive(Debug, Default)]
pub(super) struct Held {
    backlogs: Vec<Backlog>,
    topics: AHashMap<ByteString, HeldTopic>,
    /// The backlog of each group in `HeldTopic::groups`, and the number of its topics.
    groups: AHashMap<GroupId, (ReceiverKey, usize)>,
    bytes: usize,
    /// Has the part of `bytes` that waits for room.
    holder: Option<Arc<Holder>>,
    /// Set from a takeover flush on, in monotonic ms. None of the messages is routed meanwhile.
    paused_since_ms: Option<u64>,
}

#[derive(Debug)]
struct Backlog {
    receiver: ReceiverKey,
    /// With their sizes.
    messages: VecDeque<(PublishRequest, usize, Charge)>,
    /// One of its messages has waited for room. It stays set, because the budget for messages that
    /// are not stored yet could not take them all.
    is_for_room: bool,
    turn: Turn,
    /// `Wait::place`, until a message has been routed in that turn.
    place: Option<u64>,
    /// See `Wait::backlog_len`.
    len: Arc<AtomicUsize>,
    since_ms: u64,
}

/// A held message counts against one of two budgets.
type Charge = (Option<BufferCharge>, Option<WaitingCharge>);

#[derive(Debug)]
struct HeldTopic {
    backlog: ReceiverKey,
    messages: usize,
    /// Those of them with QoS 0.
    qos0: usize,
    /// Its shared subscriptions with `hash_clientid`.
    groups: Vec<GroupId>,
    delayed: Delayed,
}

impl Held {
    /// Assigns a topic to a backlog, and returns the memory that this takes.
    fn add_topic(
        &mut self,
        name: &ByteString,
        backlog: ReceiverKey,
        groups: Vec<GroupId>,
        delayed: Delayed,
    ) -> usize {
        for group in &groups {
            self.groups.entry(group.clone()).or_insert((backlog, 0)).1 += 1;
        }
        let bytes = size_of_val(groups.as_slice()) + size_of_val(delayed.as_slice());
        let topic = HeldTopic {
            backlog,
            messages: 0,
            qos0: 0,
            groups,
            delayed,
        };
        self.topics.insert(name.clone(), topic);
        bytes
    }

    /// Merges the backlogs that have messages for these groups, and returns the result.
    fn merge_backlogs(&mut self, groups: &[GroupId]) -> Option<ReceiverKey> {
        let keys: Vec<_> = groups
            .iter()
            .filter_map(|it| Some(self.groups.get(it)?.0))
            .collect();
        let is_wanted = |it: &Backlog| keys.contains(&it.receiver);
        let first = self.backlogs.iter().position(is_wanted)?;
        let others: Vec<_> = self
            .backlogs
            .extract_if(first + 1.., |it| is_wanted(it))
            .collect();
        let merged = &mut self.backlogs[first];
        for other in others {
            let of_topics = self.topics.values_mut().map(|it| &mut it.backlog);
            of_topics
                .chain(self.groups.values_mut().map(|(backlog, _)| backlog))
                .filter(|backlog| **backlog == other.receiver)
                .for_each(|backlog| *backlog = merged.receiver);
            merged.messages.extend(other.messages);
            merged.is_for_room |= other.is_for_room;
        }
        Some(merged.receiver)
    }

    /// Stops counting a message that has left its backlog.
    fn remove(&mut self, request: &PublishRequest, bytes: usize) {
        self.bytes -= bytes;
        let Some(topic) = self.topics.get_mut(&request.message.topic) else {
            return;
        };
        topic.messages -= 1;
        topic.qos0 -= usize::from(request.message.qos == QoS::AtMostOnce);
        if topic.messages > 0 {
            return;
        }
        for group in &topic.groups {
            match self.groups.get_mut(group) {
                Some((_, topics)) if *topics > 1 => *topics -= 1,
                _ => _ = self.groups.remove(group),
            }
        }
        self.topics.remove(&request.message.topic);
    }
}

impl Client {
    /// Routes a message, or holds it.
    pub(super) fn offer(&mut self, request: PublishRequest) {
        if self.holds_messages() {
            self.with_held(|client, held| client.offer_behind(held, request));
        } else if let Some(wait) = self.route(&request, Some((false, &[]))) {
            self.with_held(|client, held| client.hold(held, request, wait));
        }
    }

    /// Lends out the held messages, and keeps the gauge of waiting publishers current.
    fn with_held(&mut self, change: impl FnOnce(&mut Self, &mut Held)) {
        let before = i64::from(self.holds_messages());
        let mut held = self
            .extras
            .get_mut()
            .inbound
            .held
            .take()
            .unwrap_or_default();
        change(self, &mut held);
        debug_assert_eq!(
            held.backlogs.is_empty(),
            held.topics.is_empty() && held.groups.is_empty() && held.bytes == 0
        );
        self.extras.get_mut().inbound.held = Some(held).filter(|held| !held.backlogs.is_empty());
        self.local
            .node()
            .metrics
            .hivemq
            .backpressure_active
            .add(i64::from(self.holds_messages()) - before);
    }

    fn offer_behind(&mut self, held: &mut Held, request: PublishRequest) {
        let message = &request.message;
        // A retained message keeps its place at any QoS, because the last one of a topic stays.
        if held
            .topics
            .get(&message.topic)
            .is_some_and(|topic| message.qos != QoS::AtMostOnce || message.retain || topic.qos0 > 0)
        {
            return self.append(held, request, 0);
        }
        if !held.groups.is_empty()
            && let groups = self.ordered_groups(message)
            && let Some(backlog) = held.merge_backlogs(&groups)
        {
            let matches = self.local.matches(self.connection.connection, message);
            let delayed = backpressure::delay(self.local.node(), backlog, &matches);
            let topic_bytes = held.add_topic(&message.topic, backlog, groups, delayed);
            return self.append(held, request, topic_bytes);
        }
        let behind: Vec<ReceiverKey> = held
            .backlogs
            .iter()
            .map(|backlog| backlog.receiver)
            .collect();
        if let Some(wait) = self.route_alone(&request, Some((false, &behind))) {
            self.hold(held, request, wait);
        }
    }

    /// The shared subscriptions that queue a message, and keep the order of its publisher.
    fn ordered_groups(&self, message: &Message) -> Vec<GroupId> {
        let matches = self.local.matches(self.connection.connection, message);
        let queued = matches
            .groups
            .iter()
            .filter(|it| it.qos.min(message.qos) != QoS::AtMostOnce);
        queued
            .filter(|it| {
                matches!(
                    self.local.node().affinity(&it.group),
                    Some(Affinity::Publisher)
                )
            })
            .map(|it| it.group.clone())
            .collect()
    }

    /// Holds the first message of a topic.
    fn hold(&self, held: &mut Held, request: PublishRequest, blocked: Blocked) {
        let Blocked { wait, is_for_room } = blocked;
        let receiver = wait.receiver;
        let groups = self.ordered_groups(&request.message);
        let topic_bytes = held.add_topic(&request.message.topic, receiver, groups, wait.delayed);
        if let Some(backlog) = held.backlogs.iter_mut().find(|it| it.receiver == receiver) {
            if is_for_room {
                self.charge_as_waiting(&mut held.holder, backlog);
            }
        } else {
            held.backlogs.push(Backlog {
                receiver,
                messages: VecDeque::with_capacity(1),
                is_for_room,
                turn: wait.turn,
                place: Some(wait.place),
                len: wait.backlog_len,
                since_ms: self.now.mono_ms,
            });
        }
        self.append(held, request, topic_bytes);
    }

    /// Appends a message to the backlog of its topic.
    fn append(&self, held: &mut Held, request: PublishRequest, topic_bytes: usize) {
        let content_bytes = request.message.memory_bytes() + topic_bytes;
        let bytes = content_bytes + OVERHEAD_BYTES;
        let topic = held.topics.get_mut(&request.message.topic);
        let found = topic.and_then(|topic| {
            Some((
                held.backlogs
                    .iter_mut()
                    .find(|it| it.receiver == topic.backlog)?,
                topic,
            ))
        });
        let Some((backlog, topic)) = found else {
            unreachable!("a held topic has a backlog")
        };
        topic.messages += 1;
        held.bytes += bytes;
        topic.qos0 += usize::from(request.message.qos == QoS::AtMostOnce);
        let charge = if backlog.is_for_room {
            self.waiting_charge(&mut held.holder, bytes)
        } else {
            (
                self.local.node().memory().storing.charge(content_bytes),
                None,
            )
        };
        backlog.messages.push_back((request, bytes, charge));
        backlog.len.store(backlog.messages.len(), Ordering::Relaxed);
    }

    fn waiting_charge(&self, holder: &mut Option<Arc<Holder>>, bytes: usize) -> Charge {
        let budget = &self.local.node().memory().waiting;
        let holder = holder.get_or_insert_with(|| budget.add_holder(self.waker.clone()));
        (None, Some(holder.charge(bytes)))
    }

    /// Moves a backlog to the budget for messages that wait for room.
    fn charge_as_waiting(&self, holder: &mut Option<Arc<Holder>>, backlog: &mut Backlog) {
        if !std::mem::replace(&mut backlog.is_for_room, true) {
            for (_, bytes, charge) in &mut backlog.messages {
                *charge = self.waiting_charge(holder, *bytes);
            }
        }
    }

    fn holder(&self) -> Option<&Holder> {
        self.extras.get()?.inbound.held.as_ref()?.holder.as_deref()
    }

    /// Routes the held messages whose turn it is.
    pub(in crate::actor::client) fn poll_held(
        &mut self,
        ctx: &mut Context<Self>,
        cx: &mut TaskContext<'_>,
    ) {
        if self.holder().is_some_and(Holder::must_close) {
            self.close_as_largest_holder(ctx);
        }
        // After a takeover, the messages would follow those of the next connection.
        while self.holds_messages()
            && !self.has_ended()
            && !self.is_busy_storing()
            && let Some(extras) = self.extras.existing()
            && let Some(held) = extras.inbound.held.as_mut()
            && held.paused_since_ms.is_none()
        {
            let mut turns = held
                .backlogs
                .iter_mut()
                .map(|backlog| Pin::new(&mut backlog.turn).poll(cx))
                .enumerate();
            let Some((index, Poll::Ready(turn))) = turns.find(|(_, turn)| turn.is_ready()) else {
                return;
            };
            self.with_held(|client, held| client.take_turn(held, index, turn.unwrap_or(0)));
            self.run_effects(ctx);
        }
    }

    /// Routes a backlog until a message must wait. The first `ahead` messages go before those of
    /// other waiting publishers.
    fn take_turn(&mut self, held: &mut Held, index: usize, mut ahead: u32) {
        let mut backlog = held.backlogs.remove(index);
        let (blocked, topic) = loop {
            let Some((request, bytes, _)) = backlog.messages.front() else {
                return;
            };
            if self.is_busy_storing() {
                let (resume, turn) = oneshot::channel();
                let _ = resume.send(ahead);
                return held.backlogs.push(Backlog { turn, ..backlog });
            }
            if let Some(wait) = self.route_alone(request, Some((ahead > 0, &[]))) {
                break (wait, held.topics.get_mut(&request.message.topic));
            }
            held.remove(request, *bytes);
            backlog.messages.pop_front();
            backlog.place = None;
            ahead = ahead.saturating_sub(1);
        };
        let mut wait = blocked.wait;
        if wait.receiver == backlog.receiver || self.now.mono_ms < backlog.since_ms + REGROUP_MS {
            if let Some(place) = backlog.place {
                let windows = &self.local.node().limits.windows;
                windows.keep_place(&mut wait, place);
            }
            if let Some(topic) = topic {
                topic.delayed = wait.delayed;
            }
            if blocked.is_for_room {
                self.charge_as_waiting(&mut held.holder, &mut backlog);
            }
            wait.backlog_len
                .store(backlog.messages.len(), Ordering::Relaxed);
            return held.backlogs.push(Backlog {
                turn: wait.turn,
                place: Some(wait.place),
                len: wait.backlog_len,
                ..backlog
            });
        }
        // The first message now waits for another receiver, which the later ones may not have.
        backlog
            .messages
            .iter()
            .for_each(|(request, bytes, _)| held.remove(request, *bytes));
        backlog
            .messages
            .into_iter()
            .for_each(|(request, ..)| self.offer_behind(held, request));
    }

    /// Whether held messages must wait for the client's earlier requests. After a release, all
    /// backlogs at once would overload a shard.
    pub(in crate::actor::client) fn is_busy_storing(&self) -> bool {
        self.deferred.len() >= REQUESTS_MAX || self.inbound.storing_bytes > ROUTED_BYTES_MAX
    }

    /// Whether the session machine takes another packet. Held messages, and those that have passed
    /// them, do not count towards its limit on pending requests: the acknowledgements that make
    /// room may be behind them in the socket.
    pub(in crate::actor::client) fn wants_input(&self) -> bool {
        if self.counts_subscriptions() {
            return false;
        }
        if !self.holds_messages() {
            return self.machine.wants_input();
        }
        !self.is_busy_storing() && self.machine.wants_input_besides(OWED_ACKS_MAX)
    }

    /// Applies the limits of `wants_input` to packets that were read during a wait for the
    /// authorization service. Returns true if the machine has handled any.
    pub(in crate::actor::client) fn continue_behind_held(&mut self) -> bool {
        self.holds_messages()
            && !self.holds_too_much()
            && self
                .machine
                .continue_besides(OWED_ACKS_MAX, self.now, &mut self.effects)
    }

    pub(in crate::actor::client) fn holds_messages(&self) -> bool {
        self.extras
            .get()
            .is_some_and(|extras| extras.inbound.held.is_some())
    }

    /// Whether reading must wait until held messages are routed.
    pub(in crate::actor::client) fn holds_too_much(&self) -> bool {
        let held = self
            .extras
            .get()
            .and_then(|extras| extras.inbound.held.as_ref());
        held.is_some_and(|held| {
            let holder = held.holder.as_deref();
            let for_room_bytes = holder.map_or(0, Holder::bytes);
            self.exceeds_waiting_bytes(held.bytes.saturating_sub(for_room_bytes))
                || self.is_busy_storing()
                || holder.is_some_and(Holder::must_pause)
        })
    }

    /// Whether a client is not read while this much of its input waits. Half of the node's budget
    /// stays for the publishers that do not wait.
    pub(in crate::actor::client) fn exceeds_waiting_bytes(&self, bytes: usize) -> bool {
        let budget = &self.local.node().memory().storing;
        bytes > STORING_BYTES_MAX
            || (bytes > WAITING_BYTES_MIN && budget.used() > budget.max() / 2)
            || (bytes > 0 && budget.is_exceeded())
    }

    #[cfg(test)]
    pub(in crate::actor::client) fn set_held_bytes(&mut self, bytes: usize) {
        self.extras.get_mut().inbound.held = Some(Box::new(Held {
            bytes,
            ..Held::default()
        }));
    }
}
