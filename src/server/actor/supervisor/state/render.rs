//! The interface that turns signals into messages. The add-ons implement it, so the actors do not
//! depend on them.

use std::sync::Arc;

use bytestring::ByteString;

use crate::mqtt::{GroupId, Message};
use crate::replica::OutboxEvent;
use crate::signal::namespace::Annotation;
use crate::signal::{Lifecycle, Signal};

/// Renders signals as messages, and updates their metrics.
pub trait Renderer: Send + Sync + 'static {
    /// The add-on message for a signal, if its add-on is enabled and the nesting rule allows it.
    /// `count` is true on the one node that counts the signal.
    fn render(&self, signal: &Signal, now_ms: u64, count: bool) -> Option<Arc<Message>>;
    /// Counts a signal as `render` does. `made` is true if `render` returned a message for it.
    fn count(&self, signal: &Signal, made: bool, now_ms: u64);
    /// Counts a message without subscribers whose `$dead` message has none either. Called once in
    /// the cluster.
    fn count_unheard(&self, topic: &ByteString);
    /// Counts a local signal, and its add-on messages as dead, without building them. Returns false
    /// if it counted nothing, and the signal must be rendered.
    fn count_without_subscribers(&self, _signal: &Signal) -> bool {
        false
    }
    /// Like `count_without_subscribers`, for signals about one message that have the same reason and
    /// kind of receiver.
    fn count_all_without_subscribers(&self, _signals: &[Signal]) -> bool {
        false
    }
    /// Like `render`, for an outbox event that is not addressed to one member. The message is
    /// rendered once per node.
    fn render_outbox(&self, event: &OutboxEvent, now_ms: u64) -> Option<Arc<Message>>;
    /// The topic that `render_outbox` would give a lifecycle event, if any. Used when the event has
    /// no subscriber, so that `count_outbox` and `count_unheard` can count it without rendering.
    fn pass_over(&self, event: &Lifecycle) -> Option<ByteString>;
    /// Counts lifecycle events that bypassed the outbox. Called once in the cluster.
    fn count_unheard_lifecycle(&self, events: &mut dyn Iterator<Item = &Lifecycle>);
    /// Counts an outbox event. Called once in the cluster.
    fn count_outbox(&self, event: &OutboxEvent, now_ms: u64);
    /// What the messages of an ended shared subscription gain on `$dropped`. `None` if that add-on
    /// is off.
    fn annotate_ended(&self, _group: &GroupId, _now_ms: u64) -> Option<Annotation> {
        None
    }
    /// Records how many queues received a message on an add-on topic.
    fn enqueued(&self, message: &Message, receivers: usize);
    /// Whether lifecycle events are enabled.
    fn lifecycle_wanted(&self) -> bool;
}
