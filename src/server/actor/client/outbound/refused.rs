//! Reports the messages that the client refuses as dropped.
//!
//! The shard reports an entry of a stored queue, exactly once. A message from the connection's own
//! queue is kept in memory until its acknowledgement, if memory allows and if the report may have a
//! subscriber.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;

use crate::actor::client::Client;
use crate::actor::mailbox::clock;
use crate::actor::memory::buffers::Share;
use crate::actor::{publish, shared};
use crate::mqtt::{Delivery, GroupId, Message, Origin, QoS, Source, SubscriptionIds};
use crate::replica::{Command, marked_without_content};
use crate::session::{AckOutcome, KeptMemory, RefusedDelivery};
use crate::signal::refused_delivery::DeliveryRefusal;
use crate::signal::{DropCause, Receiver};

/// The topic in the report of a message that was not kept.
const UNKNOWN_TOPIC: &str = "troupemq-unknown";

thread_local! {
    /// Each arbiter has its own part of the limit, so that threads share no counter.
    static KEPT: KeptMemory = KeptMemory::default();
}

#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// The details of the `Effect::Acknowledge` that is about to run.
    next: Option<RefusedDelivery>,
    /// For the session's shard, collected during this turn.
    commands: Vec<Command>,
}

impl Client {
    #[inline]
    pub(super) fn is_kept_for_refusal(&self, delivery: &Delivery) -> bool {
        delivery.qos != QoS::AtMostOnce
            && matches!(delivery.source, Source::Local)
            && self.machine.protocol().is_some_and(|it| it.is_v5())
            && self.local.node().routing.has_dollar_filters()
    }

    /// Keeps the message that was just sent, or only its topic. The memory that is left must hold it
    /// once for each message in flight, so a client that acknowledges nothing leaves some for others.
    pub(super) fn keep_last_sent(&mut self, message: &Arc<Message>) {
        let node = self.local.node();
        let bytes_max = node.resources().share(Share::SentMessages) / node.arbiter_count().max(1);
        let in_flight = usize::from(self.outbound.window).saturating_sub(self.machine.send_quota());
        let kept = KEPT.with(|memory| {
            let share_bytes = bytes_max.saturating_sub(memory.used_bytes()) / in_flight.max(1);
            within(share_bytes, message).map(|message| memory.keep(message))
        });
        if let Some(kept) = kept {
            self.machine.keep_last_sent(kept);
        }
    }

    #[cold]
    pub(in crate::actor::client) fn expect_refusal(&mut self, refused: RefusedDelivery) {
        self.extras.get_mut().outbound.refusals.get_mut().next = Some(refused);
    }

    #[inline]
    pub(super) fn take_refusal(&mut self, outcome: AckOutcome) -> Option<RefusedDelivery> {
        if !matches!(outcome, AckOutcome::Completed(code) if code.is_error()) {
            return None;
        }
        let refusals = self.extras.existing()?.outbound.refusals.existing()?;
        refusals.next.take()
    }

    /// Ends a delivery that the client has refused.
    #[cold]
    pub(super) fn drop_refused(&mut self, source: Source, refused: RefusedDelivery) {
        match source {
            Source::Local | Source::Member { .. } => {
                let message = refused.message.unwrap_or_else(unknown_message);
                let delivery =
                    publish::delivery(&message, refused.qos, false, SubscriptionIds::new());
                self.drop_unstored(&delivery, DropCause::Refused(Box::new(refused.refusal)));
            }
            Source::Queue { seq } => {
                self.outbound.completed += 1;
                let command = self.drop_command(None, seq, refused.refusal);
                let refusals = self.extras.get_mut().outbound.refusals.get_mut();
                refusals.commands.extend(command);
            }
            Source::Pattern(source) => self.pattern_refused(source),
            Source::Share { group, seq } => {
                self.extras.get_mut().outbound.shared.release(&group, seq);
                if let Some(command) = self.drop_command(Some(&group), seq, refused.refusal) {
                    shared::discard_by(command, self.local.node(), group, seq, self.connection);
                }
            }
        }
    }

    /// Like `not_delivered`, for a message of the queue in memory whose drop has a cause.
    pub(super) fn drop_unstored(&mut self, delivery: &Delivery, cause: DropCause) {
        self.outbound.completed += u32::from(delivery.qos != QoS::AtMostOnce);
        let Some(identity) = &self.identity else {
            return;
        };
        let client = identity.client().clone();
        let receiver = match &delivery.source {
            Source::Member { group } => Receiver::member(group.full(), client),
            _ => Receiver::Client(client),
        };
        let signals = &self.local.node().signals;
        signals.dropped_because(
            delivery,
            receiver,
            cause.reason(),
            Some(cause),
            clock::wall_ms(),
        );
    }

    fn drop_command(
        &self,
        group: Option<&GroupId>,
        seq: u64,
        refusal: DeliveryRefusal,
    ) -> Option<Command> {
        Some(Command::DropRefused {
            client: self.identity.as_ref()?.client().clone(),
            connection: self.connection,
            group: group.cloned().map(Box::new),
            seq,
            refusal: Box::new(refusal),
        })
    }

    /// Submits this turn's refusals of the session's entries. Returns false if that failed.
    pub(super) fn submit_refused(&mut self) -> bool {
        let refusals = self.extras.existing().map(|it| &mut it.outbound.refusals);
        let Some(Refusals { commands, .. }) = refusals.and_then(|it| it.existing()) else {
            return true;
        };
        let Some(identity) = &self.identity else {
            return true;
        };
        std::mem::take(commands).into_iter().all(|command| {
            self.local
                .node()
                .submit_nowait(identity.shard, command)
                .is_ok()
        })
    }
}

/// As much of a message as fits into `bytes_max`.
fn within(bytes_max: usize, message: &Arc<Message>) -> Option<Arc<Message>> {
    if message.memory_bytes() <= bytes_max {
        return Some(Arc::clone(message));
    }
    let header = marked_without_content(message);
    (header.memory_bytes() <= bytes_max).then(|| Arc::new(header.detached()))
}

fn unknown_message() -> Arc<Message> {
    marked_without_content(&Message {
        topic: ByteString::from_static(UNKNOWN_TOPIC),
        payload: Bytes::new(),
        qos: QoS::AtLeastOnce,
        retain: false,
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: Vec::new(),
        message_expiry_interval: None,
        received_at_ms: clock::wall_ms(),
        origin: Origin::Extension,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor::fixture::message;
    use crate::replica::CONTENT_OMITTED;

    #[test]
    fn a_message_without_room_keeps_its_topic_if_that_fits() {
        let large = message(10_000);
        assert_eq!(within(20_000, &large).as_ref(), Some(&large));
        let header = within(1_000, &large).unwrap();
        assert_eq!((&header.topic, header.payload.len()), (&large.topic, 0));
        assert_eq!(header.user_properties[0].0, CONTENT_OMITTED);
        assert_eq!(within(10, &large), None);
    }
}
