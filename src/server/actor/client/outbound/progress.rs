//! Reports acknowledged, dropped and expired deliveries to the queues that they came from.

use actix::Context;

use crate::actor::client::Client;
use crate::actor::client::write::is_dispatched;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::Identity;
use crate::actor::queue::ack_delay;
use crate::actor::shared;
use crate::mqtt::{Delivery, QoS, Source};
use crate::replica::command::QueueStep;
use crate::replica::{Command, IN_FLIGHT_MAX, State};
use crate::session::AckOutcome;
use crate::signal::{DropReason, Receiver};

impl Client {
    /// Reports the finished entries of shared subscriptions to their dispatchers.
    pub(in crate::actor::client) fn report_shared(&mut self) {
        if let Some(extras) = self.extras.existing() {
            extras
                .outbound
                .shared
                .report(|group, seqs| shared::report(self.local.node(), group, seqs));
        }
    }

    /// Reports delivery progress since the last call to the shard, the dispatchers and the queue
    /// actor, in one batch each.
    pub(in crate::actor::client) fn report_deliveries(&mut self, ctx: &mut Context<Self>) {
        self.report_shared();
        self.report_to_patterns();
        self.submit_steps(ctx);
        if !(self.submit_withheld() && self.submit_refused()) {
            self.unavailable();
            self.run_collected_effects(ctx);
        }
        if usize::from(self.outbound.window) > IN_FLIGHT_MAX {
            self.local.set_delaying(
                self.connection.connection,
                !self.outbound.delayed.is_empty(),
            );
        }
        if self.outbound.completed > 0 {
            let completed = std::mem::take(&mut self.outbound.completed);
            self.local
                .completed(self.connection.connection, completed as usize);
        }
    }

    pub(in crate::actor::client) fn acknowledge(&mut self, source: Source, outcome: AckOutcome) {
        if let Some(refused) = self.take_refusal(outcome) {
            return self.drop_refused(source, refused);
        }
        match (source, outcome) {
            (Source::Pattern(source), _) => self.pattern_acknowledged(source, outcome),
            (Source::Queue { seq }, AckOutcome::Received) => self
                .outbound
                .steps
                .get_mut()
                .push((seq, QueueStep::Received)),
            (Source::Queue { seq }, AckOutcome::Completed(_) | AckOutcome::Sent) => {
                self.outbound
                    .steps
                    .get_mut()
                    .push((seq, QueueStep::Completed));
                self.outbound.completed += 1;
            }
            (Source::Local, AckOutcome::Completed(_)) => self.outbound.completed += 1,
            (Source::Share { group, seq }, AckOutcome::Completed(_) | AckOutcome::Sent) => {
                self.extras.get_mut().outbound.shared.finish(&group, seq)
            }
            (Source::Local, AckOutcome::Sent | AckOutcome::Received)
            | (Source::Share { .. }, AckOutcome::Received)
            | (Source::Member { .. }, _) => {}
        }
    }

    pub(in crate::actor::client) fn not_delivered(&mut self, delivery: &Delivery, step: QueueStep) {
        if delivery.qos != QoS::AtMostOnce && !is_dispatched(delivery) {
            self.outbound.completed += 1;
        }
        match &delivery.source {
            Source::Pattern(source) => self.pattern_not_delivered(source),
            // The shard raises the signal, exactly once.
            Source::Queue { seq } => self.outbound.steps.get_mut().push((*seq, step)),
            Source::Local => self.raise(delivery, step, |identity| {
                Receiver::Client(identity.client().clone())
            }),
            Source::Member { group } => {
                let full = group.full();
                self.raise(delivery, step, |identity| {
                    Receiver::member(full.clone(), identity.client().clone())
                });
            }
            // The shard raises this signal too, because a dispatcher that moved between nodes may
            // have given the entry to several members.
            Source::Share { group, seq } => {
                if let Some(extras) = self.extras.existing() {
                    extras.outbound.shared.release(group, *seq);
                }
                shared::discard(
                    self.local.node(),
                    group.clone(),
                    *seq,
                    step,
                    self.connection,
                );
            }
        }
    }

    /// Drops a QoS 0 message because the socket is unwritable and the buffer limit is reached.
    pub(super) fn not_writable(&mut self, delivery: &Delivery) {
        let step = QueueStep::Dropped(DropReason::Qos0ChannelNotWritable);
        match &delivery.source {
            Source::Share { group, seq } => {
                // The member was already chosen, so the signal names it.
                let full = group.full();
                self.raise(delivery, step, |identity| {
                    Receiver::member(full.clone(), identity.client().clone())
                });
                self.extras.get_mut().outbound.shared.finish(group, *seq);
            }
            Source::Local | Source::Queue { .. } | Source::Member { .. } | Source::Pattern(_) => {
                self.not_delivered(delivery, step)
            }
        }
    }

    fn raise(
        &self,
        delivery: &Delivery,
        step: QueueStep,
        receiver: impl Fn(&Identity) -> Receiver,
    ) {
        let Some(identity) = &self.identity else {
            return;
        };
        let signals = &self.local.node().signals;
        match step {
            QueueStep::Dropped(reason) => {
                signals.dropped(delivery, receiver(identity), reason, clock::wall_ms())
            }
            QueueStep::Expired => signals.expired(delivery, receiver(identity), clock::wall_ms()),
            QueueStep::Completed | QueueStep::Received => {}
        }
    }

    /// Submits this turn's steps as one command. PUBREL waits until its step is stored, and so does
    /// the successor of an expired entry.
    fn submit_steps(&mut self, ctx: &mut Context<Self>) {
        // Keep the box for the next turn.
        let steps = self
            .outbound
            .steps
            .existing()
            .map(std::mem::take)
            .unwrap_or_default();
        if steps.is_empty() {
            return;
        }
        let Some(identity) = &self.identity else {
            return;
        };
        let node = self.local.node();
        let received: Vec<u64> = steps
            .iter()
            .filter(|(_, s)| *s == QueueStep::Received)
            .map(|(seq, _)| *seq)
            .collect();
        let expired = steps
            .iter()
            .rfind(|(_, step)| *step == QueueStep::Expired)
            .map(|(seq, _)| *seq);
        let delay = |state: &State| {
            ack_delay::of_session(
                state,
                state.stored_session(identity.client())?,
                self.outbound.window,
                &steps,
            )
        };
        let may_wait = node.read(identity.shard, delay).flatten();
        let delay_ms = if may_wait.is_some() {
            ack_delay::SESSION_MS
        } else {
            0
        };
        if may_wait == Some(ack_delay::MayWait::Backlog) {
            // The window is full, so nothing is written until the client's next acknowledgements
            // have arrived.
            self.transport.send_tcp_ack();
        }
        let command = Command::Acknowledge {
            client: identity.client().clone(),
            connection: self.connection,
            steps,
        };
        if received.is_empty() && expired.is_none() {
            if node
                .submit_with_next(identity.shard, command, delay_ms)
                .is_err()
            {
                // Not stored, so the messages count as unacknowledged and are sent again on the
                // next connection.
                self.unavailable();
                self.run_collected_effects(ctx);
            }
            return;
        }
        let submitted = node.submit(identity.shard, command);
        self.defer(submitted, move |outcome, client, ctx| {
            match outcome {
                Ok(_) => {
                    if let Some(extras) = client.extras.existing() {
                        extras
                            .outbound
                            .expired_seq
                            .take_if(|seq| Some(*seq) <= expired);
                    }
                    for seq in received {
                        client.machine.handle_acknowledged(
                            &Source::Queue { seq },
                            client.now,
                            &mut client.effects,
                        );
                    }
                }
                Err(_) => client.unavailable(),
            }
            client.run_effects(ctx);
        });
    }
}
