//! Appends events to this shard's outbox, and consumes those of any outbox. The events include
//! reports of dropped and expired messages, for which one log entry may load a bounded number of
//! bytes.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;

use super::scope::Scope;
use crate::fault_injection::{InjectedFault, is_injected};
use crate::mqtt::{Message, QoS};
use crate::replica::command::TakeCommand;
use crate::replica::event::{Event, Outcome};
use crate::replica::format::damaged::is_awaited;
use crate::replica::ids::PartKey;
use crate::replica::message::{marked_without_content, place, with_payload, without_content};
use crate::replica::outbox::OutboxEvent;
use crate::replica::presence::Stamp;
use crate::replica::queues::Slot;
use crate::replica::records::{Position, QueueOwner, RecordKey};
use crate::replica::sessions::reported;
use crate::replica::state::State;
use crate::replica::{format, since};
use crate::signal::namespace::{Namespace, is_in_namespace};
use crate::signal::{
    ConnectionFacts, DropReason, Dropped, EndedOn, Expired, Lifecycle, LifecycleEvent, Receiver,
    RenderedOnce,
};

/// Once one log entry has reported this many bytes of distinct queued messages, further reports
/// have no content. Changing this or `COUNTED_BYTES_MIN` needs a new cluster version.
pub(crate) const REPORTED_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Smaller messages are bounded by their number.
const COUNTED_BYTES_MIN: u64 = 1024;

impl State {
    /// Appends a new event and emits it.
    pub(super) fn append_outbox(&mut self, scope: &mut Scope, event: OutboxEvent) {
        scope.ordinal += 1;
        let position = Position {
            index: scope.index,
            ordinal: scope.ordinal,
        };
        let event = Arc::new(event);
        self.head.outbox_last = position;
        self.outbox.push(position, event.clone());
        self.dirty.created(RecordKey::Outbox(position));
        scope.emit(Event::Outbox {
            position,
            event: event.readable_part(),
        });
    }

    pub(super) fn raise_lifecycle(
        &mut self,
        scope: &mut Scope,
        event: LifecycleEvent,
        facts: Arc<ConnectionFacts>,
        stamp: Stamp,
        ended_on: Option<EndedOn>,
    ) {
        let lifecycle = Lifecycle {
            event,
            at_ms: stamp.at_ms,
            facts,
            version: stamp.version,
            ended_on,
            rendered: RenderedOnce::default(),
        };
        if scope.bypass_outbox {
            let (node, incarnation, _) = scope.origin;
            scope.emit(Event::Unheard {
                lifecycle,
                node,
                incarnation,
            });
        } else {
            self.append_outbox(scope, OutboxEvent::Lifecycle(lifecycle));
        }
    }

    /// Queues, retains and republishes the matches from a range of an outbox, unless any of that
    /// range was consumed before.
    pub(super) fn take(&mut self, scope: &mut Scope, take: &TakeCommand) -> Outcome {
        if (take.from != self.taken(take.source)
            && !is_injected(InjectedFault::TakePositionNotChecked))
            || take.to < take.from
        {
            return Outcome::Stale;
        }
        let (first, last) = scope.take_part.unwrap_or((PartKey(0), PartKey::MAX));
        let (to, next) = (self.partly_taken(take.source)).unwrap_or((take.to, PartKey(0)));
        if to != take.to || first > next {
            return Outcome::Stale;
        }
        for (message, targets) in &take.enqueue {
            let mut targets = Cow::Borrowed(targets);
            if first < next {
                // A former leader has queued the message for the others.
                targets.to_mut().retain(|it| it.part_key() >= next);
            }
            let bounds = self.queues.bounds_after_outbox(message);
            self.enqueue(scope, message, &targets, bounds);
        }
        if let Some(after) = last.0.checked_add(1) {
            self.partly_taken
                .insert(take.source, (to, next.max(PartKey(after))));
            self.dirty.mark(RecordKey::PartlyTaken(take.source));
            return Outcome::Done;
        }
        if self.partly_taken.remove(&take.source).is_some() {
            self.dirty.mark(RecordKey::PartlyTaken(take.source));
        }
        for message in &take.retain {
            self.store_retained(scope, message);
        }
        for message in &take.republish {
            self.append_outbox(
                scope,
                OutboxEvent::Publish {
                    message: message.clone(),
                    dead_known: false,
                },
            );
        }
        self.head.taken.insert(take.source, take.to);
        Outcome::Done
    }

    pub(super) fn trim_outbox(&mut self, through: Position) {
        if let Some(last) = self.outbox.trim(through, &mut self.dirty) {
            self.head.outbox_trimmed = last;
        }
    }

    /// The message to report for an entry that was taken out of its queue. Equal messages share
    /// their memory and count once. The result depends only on their content, not on how this
    /// replica stores them.
    pub(super) fn message_to_report(
        &mut self,
        scope: &mut Scope,
        owner: &QueueOwner,
        slot: Slot,
    ) -> Option<Arc<Message>> {
        let bytes = slot.bytes();
        if bytes < COUNTED_BYTES_MIN {
            return self.message_of_taken(owner, slot);
        }
        let (header, payload) = self.header_of_taken(owner, slot)?;
        if is_awaited(&header) {
            return Some(header);
        }
        let reported = &mut scope.reported;
        let key = (header.topic.clone(), header.received_at_ms, bytes);
        let known = reported.messages.get(&key);
        let is_over = reported.bytes >= REPORTED_BYTES_MAX && self.queues.limits.is_some();
        if is_over && known.is_none() {
            return Some(marked_without_content(&header));
        }
        let message = self.with_stored_payload(header, payload)?;
        if let Some(known) = known.filter(|known| is_equal(known, &message)) {
            return Some(Arc::clone(known));
        }
        if is_over {
            return Some(marked_without_content(&message));
        }
        reported.bytes += bytes;
        reported.messages.insert(key, Arc::clone(&message));
        Some(message)
    }

    pub(super) fn report_dropped(
        &mut self,
        scope: &mut Scope,
        message: Arc<Message>,
        qos: QoS,
        receiver: Receiver,
        reason: DropReason,
    ) {
        let message = if is_in_namespace(&message.topic, Namespace::Dropped) {
            Arc::new(without_content(&message))
        } else {
            message
        };
        let receiver = reported(receiver);
        let mut dropped = Dropped {
            message,
            qos,
            receiver,
            reason,
            cause: scope.drop_cause(),
            at_ms: scope.now_ms,
            rendered: RenderedOnce::default(),
        };
        if !self.rules.has(since::ESCAPED_DROP_DETAILS) {
            format::as_before_version_11(&mut dropped);
        }
        self.append_outbox(scope, OutboxEvent::Dropped(dropped));
    }

    pub(super) fn report_expired(
        &mut self,
        scope: &mut Scope,
        message: Arc<Message>,
        qos: QoS,
        receiver: Receiver,
    ) {
        let message = if is_in_namespace(&message.topic, Namespace::Expired) {
            Arc::new(without_content(&message))
        } else {
            message
        };
        self.append_expired(scope, OutboxEvent::Expired, message, qos, receiver);
    }

    /// Reports an expired message only so that it is counted.
    pub(super) fn count_expired(
        &mut self,
        scope: &mut Scope,
        message: &Message,
        qos: QoS,
        receiver: Receiver,
    ) {
        self.append_expired(
            scope,
            OutboxEvent::ExpiredUnheard,
            Arc::new(without_content(message)),
            qos,
            receiver,
        );
    }

    fn append_expired(
        &mut self,
        scope: &mut Scope,
        kind: fn(Expired) -> OutboxEvent,
        message: Arc<Message>,
        qos: QoS,
        receiver: Receiver,
    ) {
        if !is_injected(InjectedFault::ExpiryNotTold) {
            let receiver = reported(receiver);
            let expired = Expired {
                message,
                qos,
                receiver,
                at_ms: scope.now_ms,
                rendered: RenderedOnce::default(),
            };
            self.append_outbox(scope, kind(expired));
        }
    }
}

/// Like `==`, but does not compare a shared payload with itself.
fn is_equal(one: &Message, other: &Message) -> bool {
    if place(&one.payload) == place(&other.payload) {
        with_payload(one, Bytes::new()) == with_payload(other, Bytes::new())
    } else {
        one == other
    }
}
