//! Frees the large payload of a delayed delivery from a stored queue, and reads it again when the
//! delivery can be sent. A slow client would otherwise hold a whole window of them.

use std::collections::VecDeque;
use std::sync::Arc;

use actix::fut::ActorFutureExt;
use actix::{AsyncContext, Context, WrapFuture};
use bytes::Bytes;

use crate::actor::client::Client;
use crate::actor::mailbox::clock;
use crate::actor::worker::fetch::{self, Lookup, RELOADED_BYTES_MIN};
use crate::mqtt::{Delivery, QoS, ReasonCode, Source};
use crate::replica::large_payload::with_payload;
use crate::replica::{QueueOwner, QueueRead, State};
use crate::session::AckOutcome;

/// The payload of an unloaded delivery. Its address tells it from any real one.
static UNLOADED: [u8; 1] = [0];

pub(super) fn is_unloaded(delivery: &Delivery) -> bool {
    delivery.message.payload.as_ptr() == UNLOADED.as_ptr()
}

impl Client {
    /// Returns a delivery that has to wait, without its payload if that may not stay in memory.
    pub(super) fn unload_if_large(&self, delivery: Delivery) -> Delivery {
        let bytes = delivery.message.payload.len();
        // KubeMQ's grammar sends other messages than the stored ones.
        let stays = bytes < RELOADED_BYTES_MIN
            || delivery.qos == QoS::AtMostOnce
            || self.has_grammar()
            || self.stored_entry(&delivery.source).is_none()
            || self.may_hold(
                &delivery.source,
                bytes.saturating_mul(1 + self.outbound.delayed.len()),
            );
        if stays {
            return delivery;
        }
        Delivery {
            message: with_payload(&delivery.message, Bytes::from_static(&UNLOADED)),
            ..delivery
        }
    }

    fn can_send_delayed(&self) -> bool {
        self.writer.is_writable() && self.outbound.subscribing == 0 && self.machine.send_quota() > 0
    }

    /// Starts to read the first delayed delivery, if it waits only for its payload.
    pub(in crate::actor::client) fn reload_delayed(&mut self, ctx: &mut Context<Self>) {
        let first = self.outbound.delayed.get().and_then(VecDeque::front);
        let Some(first) = first.filter(|it| is_unloaded(it) && self.can_send_delayed()) else {
            return;
        };
        let source = first.source.clone();
        let Some((shard, owner, seq)) = self.stored_entry(&source) else {
            return;
        };
        if std::mem::replace(&mut self.extras.get_mut().outbound.is_reloading, true) {
            return;
        }
        let connection = self.connection;
        let after = seq.saturating_sub(1);
        let read = move |state: &State| {
            let read = match &owner {
                QueueOwner::Group(group) => state.read_group_queue(group, after, 1),
                QueueOwner::Backlog(_) => return None,
                // A later session with this Client ID numbers its entries anew.
                QueueOwner::Session(client) => state
                    .stored_session(client)
                    .filter(|session| session.connection == Some(connection))
                    .map(|_| state.read_queue(client, after, 1))?,
            };
            let fetch = state.fetch_after(owner.clone(), (after, 1), 0);
            Some(QueueRead { fetch, ..read })
        };
        let node = Arc::clone(self.local.node());
        let reading = async move { fetch::read_message(&node, (shard, seq), read).await };
        ctx.spawn(reading.into_actor(self).map(move |lookup, client, ctx| {
            if matches!(lookup, Lookup::Abandoned) {
                return;
            }
            client.now = clock::now();
            client.extras.get_mut().outbound.is_reloading = false;
            client.reloaded(&source, lookup);
            client.run_effects(ctx);
            if let Some(waker) = &client.waker {
                waker.wake_by_ref();
            }
        }));
    }

    /// Discards the result if the delivery can no longer be sent first. It is then read again.
    fn reloaded(&mut self, source: &Source, lookup: Lookup) {
        if !self.can_send_delayed() {
            return;
        }
        let delayed = self.outbound.delayed.get_mut();
        let Some(first) = delayed.pop_front_if(|first| first.source == *source) else {
            return;
        };
        match (lookup, source) {
            (Lookup::Found(message), _) => delayed.push_front(Delivery { message, ..first }),
            // The client may be in the middle of this exchange.
            (_, Source::Queue { seq }) if first.dup && first.qos == QoS::ExactlyOnce => {
                self.resume_release(*seq)
            }
            _ => self.acknowledge(first.source, AckOutcome::Completed(ReasonCode::Success)),
        }
    }
}
