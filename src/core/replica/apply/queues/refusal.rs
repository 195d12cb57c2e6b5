//! Drops and reports a queued message that its subscriber has refused.

use std::sync::Arc;

use bytestring::ByteString;

use crate::mqtt::GroupId;
use crate::replica::apply::scope::Scope;
use crate::replica::ids::ConnectionRef;
use crate::replica::message::without_content;
use crate::replica::outbox::OutboxEvent;
use crate::replica::queues::QueueStep;
use crate::replica::records::QueueOwner;
use crate::replica::state::State;
use crate::signal::namespace::{Namespace, is_in_namespace};
use crate::signal::refused_delivery::DeliveryRefusal;
use crate::signal::{DropCause, Dropped, Receiver, RenderedOnce};

impl State {
    /// See `Command::DropRefused`. For its queue, the entry counts as completed, because the
    /// subscriber has made progress.
    pub(in crate::replica::apply) fn drop_refused(
        &mut self,
        scope: &mut Scope,
        (client, connection): (&ByteString, ConnectionRef),
        group: Option<&GroupId>,
        seq: u64,
        refusal: &DeliveryRefusal,
    ) {
        let owner = match group {
            Some(group) => QueueOwner::Group(group.clone()),
            None if self.sessions.get(client).and_then(|it| it.connection) == Some(connection) => {
                QueueOwner::Session(client.clone())
            }
            None => return,
        };
        let queue = self.queue_of(&owner);
        let Some(slot) = queue.and_then(|it| Some(it.entries.by_seq(seq)?.into_owned())) else {
            return;
        };
        let receiver = match self.sessions.receiver_of(&owner, seq) {
            Receiver::SharedSubscription(name) => Receiver::member(name, client.clone()),
            other @ (Receiver::Client(_)
            | Receiver::SharedSubscriptionMember { .. }
            | Receiver::Consumer(_)) => other,
        };
        let steps = [(seq, QueueStep::Completed)];
        match group {
            Some(group) => self.acknowledge_shared(scope, group, &steps),
            None => self.acknowledge(scope, client, connection, &steps),
        }
        let qos = slot.qos();
        let Some(mut message) = self.message_to_report(scope, &owner, slot) else {
            return;
        };
        // Such a drop is only counted.
        if is_in_namespace(&message.topic, Namespace::Dropped) {
            message = Arc::new(without_content(&message));
        }
        let cause = DropCause::Refused(Box::new(refusal.clone()));
        let dropped = Dropped {
            message,
            qos,
            receiver,
            reason: cause.reason(),
            cause: Some(cause),
            at_ms: scope.now_ms,
            rendered: RenderedOnce::default(),
        };
        self.append_outbox(scope, OutboxEvent::Dropped(dropped));
    }
}

#[cfg(test)]
#[path = "refusal_test.rs"]
mod tests;
