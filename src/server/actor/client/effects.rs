//! Passes each effect of the session machine to the part that carries it out.

use actix::Context;

use crate::replica::command::QueueStep;
use crate::session::Effect;

use super::inbound::PublishRequest;
use super::{Client, buffers};

impl Client {
    /// Runs all effects, then reports the progress of deliveries.
    pub(super) fn run_effects(&mut self, ctx: &mut Context<Self>) {
        self.run_pending_effects(ctx);
        self.report_progress(ctx);
    }

    /// Runs effects until none are left.
    pub(super) fn run_pending_effects(&mut self, ctx: &mut Context<Self>) {
        loop {
            if let Some(refusal) = self.machine.take_refusal() {
                self.count_refusal(refusal);
            }
            self.take_reports();
            while !self.effects.is_empty() {
                // Most packets have one effect, which needs no second list.
                if self.effects.len() == 1
                    && let Some(only) = self.effects.pop()
                {
                    self.run(only, ctx);
                    continue;
                }
                let mut running = std::mem::replace(&mut self.effects, buffers::effects());
                for effect in running.drain(..) {
                    self.run(effect, ctx);
                }
                buffers::give_back_effects(running);
            }
            self.deliver_delayed();
            if self.effects.is_empty() {
                break;
            }
        }
        self.reload_delayed(ctx);
    }

    #[inline]
    fn take_reports(&mut self) {
        if let Some(mut reports) = self.machine.take_reports() {
            if let Some(refused) = reports.refused_delivery.take() {
                self.expect_refusal(refused);
            }
            self.note_reports(reports);
        }
    }

    /// Runs the effects that have been collected so far, and neither sends nor reports deliveries.
    pub(super) fn run_collected_effects(&mut self, ctx: &mut Context<Self>) {
        for effect in std::mem::take(&mut self.effects) {
            self.run(effect, ctx);
        }
    }

    /// Submits the messages and reports the delivery progress since the last call.
    pub(super) fn report_progress(&mut self, ctx: &mut Context<Self>) {
        self.submit_run();
        self.report_deliveries(ctx);
    }

    fn run(&mut self, effect: Effect, ctx: &mut Context<Self>) {
        if self.has_grammar() {
            self.run_with_grammar(effect, ctx)
        } else {
            self.run_plain(effect, ctx)
        }
    }

    pub(super) fn run_plain(&mut self, effect: Effect, ctx: &mut Context<Self>) {
        // Other effects may submit commands, which must not overtake the client's messages.
        if !matches!(
            effect,
            Effect::Send(_)
                | Effect::Ask { .. }
                | Effect::Acknowledge { .. }
                | Effect::Publish { .. }
        ) {
            self.submit_run();
        }
        match effect {
            Effect::Send(packet) => self.write(&packet),
            Effect::Authenticate(input) => self.authenticate(*input),
            Effect::Ask { ticket, question } => self.ask(ticket, *question),
            Effect::Register(registration) => self.register_when_started(*registration),
            Effect::Publish {
                ticket,
                message,
                receive,
            } => self.publish(PublishRequest {
                ticket,
                message,
                receive,
            }),
            Effect::Release { ticket, packet_id } => self.release(ticket, packet_id),
            Effect::Subscribe {
                ticket,
                subscriptions,
            } => self.subscribe_within_limit(ticket, subscriptions),
            Effect::Unsubscribe { ticket, filters } => self.unsubscribe(ticket, filters),
            Effect::Acknowledge { source, outcome } => self.acknowledge(source, outcome),
            Effect::Dropped { delivery, reason } => {
                self.not_delivered(&delivery, QueueStep::Dropped(reason))
            }
            Effect::NotSent(packet) => self.record_not_sent(packet),
            Effect::Expired { delivery } => self.not_delivered(&delivery, QueueStep::Expired),
            Effect::End(end) => {
                // Acknowledgements received before the disconnect still count.
                self.report_progress(ctx);
                self.route_held_before(&end);
                self.end(end);
            }
            Effect::Close => {
                // An earlier effect of this run may have caused the close.
                self.take_reports();
                self.refuse_held();
                self.begin_closing();
            }
        }
    }
}
