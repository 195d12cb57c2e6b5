//! A `DropCause` is stored as a *mark*: a further user property at the end of the dropped message.
//!
//! A publisher can send such a property too. From cluster version 11, its message is *escaped* if
//! its drop has no cause: it gets one more property, with the reason.

use std::collections::HashMap;
use std::sync::Arc;

use ahash::RandomState;
use bytestring::ByteString;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::mqtt::{Message, QoS};
use crate::replica::outbox::{OutboxEvent, message_of_event};
use crate::replica::records::PayloadId;
use crate::signal::refused_delivery::DeliveryRefusal;
use crate::signal::shortage::Shortage;
use crate::signal::{DropCause, DropReason, Dropped, Receiver, RenderedOnce};

const DETAIL: &str = "troupemq-drop-detail";
const WITHHELD: &str = "the receiver may not read this topic";
/// No client can send U+0000. The value is the code in decimal, and then a space and the Reason
/// String if there is one.
const REFUSAL: &str = "\0refusal";

type Property = (ByteString, ByteString);

fn shortage_text(shortage: Shortage) -> &'static str {
    match shortage {
        Shortage::Memory => "the cluster's memory is full",
        Shortage::Disk => "a node is at or near its disk reserve",
        Shortage::StoredBytes => "the stored queues are near stored-max-bytes",
        Shortage::QueueBytes => "the queue has reached queue-max-bytes",
        Shortage::GraceEnded => "the grace period has ended, and the cluster needs the room",
        Shortage::QueueMemory => "the memory for the queue of a clean session is used up",
    }
}

/// The cause of a mark that a publisher can send too.
fn detail_cause((name, text): &Property) -> Option<DropCause> {
    if name != DETAIL {
        None
    } else if text == WITHHELD {
        Some(DropCause::Withheld)
    } else {
        let shortage = Shortage::ALL
            .into_iter()
            .find(|it| text == shortage_text(*it));
        shortage.map(DropCause::Shortage)
    }
}

fn ends_with_mark(properties: &[Property]) -> bool {
    properties.last().and_then(detail_cause).is_some()
}

/// The property that is stored after the message's own.
fn added_property(dropped: &Dropped) -> Option<Property> {
    let detail = |text| {
        (
            ByteString::from_static(DETAIL),
            ByteString::from_static(text),
        )
    };
    match &dropped.cause {
        Some(DropCause::Withheld) => Some(detail(WITHHELD)),
        Some(DropCause::Shortage(shortage)) => Some(detail(shortage_text(*shortage))),
        Some(DropCause::Refused(refusal)) => {
            let code = refusal.reason_code;
            let value = match &refusal.reason_string {
                Some(text) => format!("{code} {text}"),
                None => code.to_string(),
            };
            Some((ByteString::from_static(REFUSAL), value.into()))
        }
        Some(DropCause::NodeLost) | None => {
            ends_with_mark(&dropped.message.user_properties).then(|| detail(dropped.reason.text()))
        }
    }
}

fn with_property(message: &Arc<Message>, property: Option<Property>) -> Arc<Message> {
    let mut message = Arc::clone(message);
    if let Some(property) = property {
        Arc::make_mut(&mut message).user_properties.push(property);
    }
    message
}

fn stored_message(dropped: &Dropped) -> Arc<Message> {
    with_property(&dropped.message, added_property(dropped))
}

/// Undoes `stored_message`.
fn read_cause(dropped: &mut Dropped) {
    let Some((last @ (name, value), own)) = dropped.message.user_properties.split_last() else {
        return;
    };
    let cause = if name == REFUSAL && dropped.reason == DropReason::InternalError {
        let (code, text) = value.split_once(' ').unzip();
        code.unwrap_or(value).parse().ok().map(|code| {
            let text = text.map(|text| value.slice_ref(text));
            DropCause::Refused(Box::new(DeliveryRefusal::new(code, text)))
        })
    } else {
        detail_cause(last)
    };
    let is_escape = name == DETAIL && value == dropped.reason.text() && ends_with_mark(own);
    if cause.is_some() || is_escape {
        Arc::make_mut(&mut dropped.message).user_properties.pop();
        dropped.cause = cause;
    }
}

/// Gives a new drop the cause with which a shard before cluster version 11 reads it back. Such a
/// shard escapes no message, so a publisher's mark counts.
pub(crate) fn as_before_version_11(dropped: &mut Dropped) {
    if dropped.cause.is_none() && ends_with_mark(&dropped.message.user_properties) {
        read_cause(dropped);
    }
}

#[derive(Serialize, Deserialize)]
struct Stored<R> {
    message: Arc<Message>,
    qos: QoS,
    receiver: R,
    reason: DropReason,
    at_ms: u64,
}

impl Serialize for Dropped {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = Stored {
            message: stored_message(self),
            qos: self.qos,
            receiver: &self.receiver,
            reason: self.reason,
            at_ms: self.at_ms,
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Dropped {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = Stored::<Receiver>::deserialize(deserializer)?;
        let mut dropped = Self {
            message: stored.message,
            qos: stored.qos,
            receiver: stored.receiver,
            reason: stored.reason,
            cause: None,
            at_ms: stored.at_ms,
            rendered: RenderedOnce::default(),
        };
        read_cause(&mut dropped);
        Ok(dropped)
    }
}

/// Gives the messages of outbox events as the payload store holds them. The reports of a broadcast
/// get one copy, so that it is stored once.
#[derive(Default)]
pub(crate) struct EventMessages<'a> {
    /// By the address of the live message, which stays borrowed.
    copies: HashMap<(usize, Property), (&'a Message, Arc<Message>), RandomState>,
}

impl<'a> EventMessages<'a> {
    pub(crate) fn of(&mut self, event: &'a OutboxEvent) -> Option<Arc<Message>> {
        let message = message_of_event(event)?;
        if let OutboxEvent::Dropped(dropped) = event
            && let Some(property) = added_property(dropped)
        {
            let key = (Arc::as_ptr(message).addr(), property.clone());
            let copy = || (&**message, with_property(message, Some(property)));
            return Some(Arc::clone(&self.copies.entry(key).or_insert_with(copy).1));
        }
        Some(Arc::clone(message))
    }
}

/// The event from which a record is made that refers to `id`.
pub(crate) fn event_referring_to(event: &OutboxEvent, id: PayloadId) -> OutboxEvent {
    let mut event = event.clone();
    if id.is_message()
        && let OutboxEvent::Dropped(dropped) = &mut event
    {
        dropped.message = stored_message(dropped);
        dropped.cause = None;
    }
    event
}

/// Undoes `event_referring_to` for events that have got their messages from the payload store.
/// Those that share a stored message also share the live one.
#[derive(Debug, Default)]
pub(crate) struct EventReader(HashMap<(PayloadId, DropReason), Read, RandomState>);

#[derive(Debug)]
struct Read {
    /// While it is held, the payload store need not read it again.
    _stored: Arc<Message>,
    message: Arc<Message>,
    cause: Option<DropCause>,
}

impl EventReader {
    pub(crate) fn complete(&mut self, event: &mut OutboxEvent, id: PayloadId) {
        if id.is_message()
            && let OutboxEvent::Dropped(dropped) = event
        {
            let read = self.0.entry((id, dropped.reason)).or_insert_with(|| {
                let stored = Arc::clone(&dropped.message);
                read_cause(dropped);
                Read {
                    _stored: stored,
                    message: Arc::clone(&dropped.message),
                    cause: dropped.cause.clone(),
                }
            });
            dropped.message = Arc::clone(&read.message);
            dropped.cause.clone_from(&read.cause);
        }
    }
}
