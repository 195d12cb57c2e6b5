//! Reports of dropped and expired messages, and the bound on the messages that one log entry may
//! load for them.

use std::collections::HashMap;
use std::sync::Arc;

use ahash::RandomState;
use bytes::Bytes;
use bytestring::ByteString;

use super::apply::Scope;
use super::event::OutboxEvent;
use super::large_payload::with_payload;
use super::payload_store::place;
use super::record_key::QueueOwner;
use super::slot::Slot;
use super::state::State;
use crate::fault_injection::{InjectedFault, is_injected};
use crate::mqtt::{Message, QoS, UserProperties};
use crate::signal::namespace::{Namespace, is_in_namespace};
use crate::signal::{DropReason, Dropped, Expired, Receiver, RenderedOnce};

/// Once one log entry has reported this many bytes of distinct queued messages, further reports
/// have no content. Changing this or `COUNTED_BYTES_MIN` needs a new cluster version.
pub(super) const REPORTED_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Smaller messages are bounded by their number.
const COUNTED_BYTES_MIN: u64 = 1024;
/// The user property that marks a report without content.
pub const CONTENT_OMITTED: &str = "troupemq-content-omitted";

/// The queued messages that one log entry has reported.
#[derive(Debug, Default)]
pub(super) struct Reported {
    /// By topic, arrival time and size.
    messages: HashMap<(ByteString, u64, u64), Arc<Message>, RandomState>,
    bytes: u64,
}

impl State {
    /// The message to report for an entry that was taken out of its queue. Equal messages share
    /// their memory and count once. The result depends only on their content, not on how this
    /// replica stores them.
    pub(super) fn message_to_report(&mut self, scope: &mut Scope, owner: &QueueOwner, slot: Slot) -> Option<Arc<Message>> {
        let bytes = slot.bytes();
        if bytes < COUNTED_BYTES_MIN {
            return self.message_of_taken(owner, slot);
        }
        let (header, payload) = self.header_of_taken(owner, slot)?;
        let reported = &mut scope.reported;
        let key = (header.topic.clone(), header.received_at_ms, bytes);
        let known = reported.messages.get(&key);
        let is_over = reported.bytes >= REPORTED_BYTES_MAX && self.limits.is_some();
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
        let message =
            if is_in_namespace(&message.topic, Namespace::Dropped) { Arc::new(without_content(&message)) } else { message };
        let receiver = super::consumer::reported(receiver);
        let dropped = Dropped { message, qos, receiver, reason, at_ms: scope.now_ms, rendered: RenderedOnce::default() };
        self.append_outbox(scope, OutboxEvent::Dropped(dropped));
    }

    pub(super) fn report_expired(&mut self, scope: &mut Scope, message: Arc<Message>, qos: QoS, receiver: Receiver) {
        let message =
            if is_in_namespace(&message.topic, Namespace::Expired) { Arc::new(without_content(&message)) } else { message };
        self.append_expired(scope, OutboxEvent::Expired, message, qos, receiver);
    }

    /// Reports an expired message only so that it is counted.
    pub(super) fn count_expired(&mut self, scope: &mut Scope, message: &Message, qos: QoS, receiver: Receiver) {
        self.append_expired(scope, OutboxEvent::ExpiredUnheard, Arc::new(without_content(message)), qos, receiver);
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
            let receiver = super::consumer::reported(receiver);
            let expired = Expired { message, qos, receiver, at_ms: scope.now_ms, rendered: RenderedOnce::default() };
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

/// Strips the payload and properties from a message whose loss is only counted, not republished.
///
/// Outboxes are held in memory and on disk, and a slow subscriber to `$dropped` or `$expired`
/// causes one such event per loss. Older releases keep the whole message here, which is harmless
/// because the content is never read.
pub(super) fn without_content(message: &Message) -> Message {
    Message {
        topic: message.topic.clone(),
        payload: Bytes::new(),
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: UserProperties::default(),
        origin: message.origin.clone(),
        ..*message
    }
}

fn marked_without_content(message: &Message) -> Arc<Message> {
    let user_properties = vec![(ByteString::from_static(CONTENT_OMITTED), ByteString::from_static("true"))];
    Arc::new(Message { user_properties, ..without_content(message) })
}
