//! Passes the session machine's questions to the service, and limits the wait for the answers in
//! time and memory.
//!
//! The socket is still read while a packet waits, so that pings and acknowledgements are handled.
//! Otherwise the client's queue would fill, and hold back its publishers.

use std::sync::atomic::Ordering;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use actix::Context;
use futures_util::future::{LocalBoxFuture, OptionFuture, join};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use crate::actor::auth::authorizer::{Action, Question, ServiceAnswer};
use crate::actor::auth::explain::{
    AUTHORIZATION_UNAVAILABLE, WILL_DENIED_BY_SERVICE, WILL_NOT_AUTHORIZED,
};
use crate::actor::auth::refusals::Refused;
use crate::actor::client::Client;
use crate::actor::findings::{RefusalCause, cause_of_fault};
use crate::actor::memory::buffers::byte_budget::BufferCharge;
use crate::session::{FaultKind, Ticket};
use crate::telemetry::native_metrics::LoginFailure;

/// After this time of a takeover flush or a drain, a DISCONNECT passes the packets that wait. Both
/// are within the limits of those operations.
const FLUSH_WAIT_MAX: Duration = Duration::from_millis(750);
const DRAIN_WAIT_MAX: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Questions {
    asked: FuturesUnordered<LocalBoxFuture<'static, (Ticket, Question, ServiceAnswer)>>,
    flush: Deadline,
    has_drain_timer: bool,
    /// The last question got no answer, so a prefetch would only repeat it.
    has_failed: bool,
    /// The waiting packets and the cached answers, in the node's memory budget.
    backlog_charge: Option<BufferCharge>,
    cache_charge: Option<BufferCharge>,
}

/// The timer after which a takeover flush no longer waits for the service.
#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Deadline {
    #[default]
    Unset,
    Running,
    Passed,
}

impl Client {
    /// Returns true if the machine got an answer.
    pub(super) fn drive_questions(
        &mut self,
        ctx: &mut Context<Self>,
        cx: &mut TaskContext<'_>,
    ) -> bool {
        self.limit_wait(ctx);
        if (self.has_takeover_flush() || !self.lifecycle.is_open())
            && self.questions().is_some_and(|it| !it.has_failed)
        {
            self.machine.prefetch_answers(self.now, &mut self.effects);
        }
        // A question must be polled in this turn, or its answer would not wake the actor.
        if !self.effects.is_empty() {
            self.run_effects(ctx);
        }
        let charge = match self.machine.backlog_bytes() {
            0 => None,
            bytes => self.local.node().memory().storing.charge(bytes),
        };
        let Some(questions) = self.questions() else {
            return false;
        };
        questions.backlog_charge = charge;
        if questions.asked.is_empty() {
            return false;
        }
        let Poll::Ready(Some((ticket, question, answer))) = questions.asked.poll_next_unpin(cx)
        else {
            return false;
        };
        questions.has_failed = answer == ServiceAnswer::Unavailable;
        self.answered(ticket, &question, answer);
        true
    }

    pub(in crate::actor::client) fn ask(&mut self, ticket: Ticket, question: Question) {
        // The answer releases the message together with any DISCONNECT behind it, so the message
        // cannot wait afterwards.
        let wills = OptionFuture::from(
            (question.action == Action::Publish)
                .then(|| self.earlier_wills(question.qos))
                .flatten(),
        );
        let Some(authorization) = self.authorization_mut() else {
            return;
        };
        let answer = authorization
            .watch
            .authorizer()
            .ask(&authorization.subject, &question);
        authorization.questions.asked.push(
            join(answer, wills)
                .map(move |(answer, _)| (ticket, question, answer))
                .boxed_local(),
        );
    }

    fn answered(&mut self, ticket: Ticket, question: &Question, answer: ServiceAnswer) {
        if question.action == Action::Subscribe {
            self.note_grant(question, answer);
        }
        let was_open = !self.machine.is_closed();
        self.machine
            .handle_answer(ticket, answer, self.now, &mut self.effects);
        if was_open && self.identity.is_none() && self.machine.is_closed() {
            return self.record_refused_will(answer);
        }
        if answer == ServiceAnswer::Unavailable
            && (self.lifecycle.is_peer_gone() || self.transport.is_closed_by_peer())
        {
            // The client's Will must not wait for one timeout for each of its last topics.
            self.machine.stop_asking(self.now, &mut self.effects);
        }
        self.charge_cache();
    }

    fn record_refused_will(&mut self, answer: ServiceAnswer) {
        let fault = self.take_fault();
        let refused = match (answer, &fault) {
            (ServiceAnswer::Unavailable, _) => Refused::new(
                RefusalCause::AuthorizationUnavailable,
                AUTHORIZATION_UNAVAILABLE,
            )
            .counted_as(LoginFailure::Busy),
            (ServiceAnswer::Deny | ServiceAnswer::Rejected, _) => {
                Refused::new(RefusalCause::WillDeniedByService, WILL_DENIED_BY_SERVICE)
                    .counted_as(LoginFailure::Will)
            }
            (_, Some(fault)) if fault.kind != FaultKind::Permission => {
                Refused::new(cause_of_fault(fault), &fault.text).counted_as(LoginFailure::Will)
            }
            (ServiceAnswer::Allow | ServiceAnswer::Ignore, _) => {
                Refused::new(RefusalCause::WillDenied, WILL_NOT_AUTHORIZED)
                    .counted_as(LoginFailure::Will)
            }
        };
        self.record_own_refusal(refused);
    }

    /// While the node's budget for answers is exceeded, a connection that has more than an equal
    /// share empties its cache.
    fn charge_cache(&mut self) {
        let node = self.local.node();
        let bytes = self.machine.cached_answer_bytes();
        let budget = &node.memory().answers;
        let connections = node.connections.load(Ordering::Relaxed);
        let is_above_share = (bytes as u64).saturating_mul(connections) > budget.max() as u64;
        if budget.is_exceeded() && is_above_share && !self.machine.awaits_answer() {
            return self.discard_answers();
        }
        let charge = budget.charge(bytes);
        if let Some(questions) = self.questions() {
            questions.cache_charge = charge;
        }
    }

    /// Empties the cache, and abandons the requests in flight. The machine repeats the question of
    /// a waiting packet.
    pub(super) fn discard_answers(&mut self) {
        if self.identity.is_none() {
            return; // nothing is cached yet, and the CONNECT still needs the answer about its Will
        }
        if let Some(questions) = self.questions() {
            questions.asked.clear();
            questions.cache_charge = None;
        }
        self.machine.clear_answers(self.now, &mut self.effects);
    }

    /// Keeps a slow service from delaying a takeover or a drain, or from hiding a DISCONNECT from
    /// them.
    fn limit_wait(&mut self, ctx: &mut Context<Self>) {
        let is_flushing = self.has_takeover_flush();
        let is_draining = !self.lifecycle.is_open();
        let Some(questions) = self.questions() else {
            return;
        };
        if is_draining && !questions.has_drain_timer {
            questions.has_drain_timer = true;
            Self::after(DRAIN_WAIT_MAX, ctx, Self::stop_waiting);
        }
        if is_flushing && questions.flush == Deadline::Unset {
            questions.flush = Deadline::Running;
            Self::after(FLUSH_WAIT_MAX, ctx, |client, ctx| {
                client
                    .questions()
                    .into_iter()
                    .for_each(|questions| questions.flush = Deadline::Passed);
                if client.has_takeover_flush() {
                    client.stop_waiting(ctx);
                }
            });
        } else if !is_flushing && !is_draining && questions.flush == Deadline::Passed {
            // The shard may refuse the new connection, and this one then continues.
            questions.flush = Deadline::Unset;
            self.machine.resume_asking();
        }
    }

    fn stop_waiting(&mut self, ctx: &mut Context<Self>) {
        self.machine.stop_asking(self.now, &mut self.effects);
        self.run_effects(ctx);
    }

    fn questions(&mut self) -> Option<&mut Questions> {
        self.authorization_mut().map(|it| &mut it.questions)
    }

    /// Whether packets wait for an answer, or behind a packet that has waited for one.
    #[inline]
    pub(in crate::actor::client) fn has_unanswered(&self) -> bool {
        self.authorization().is_some() && self.machine.backlog_bytes() > 0
    }

    /// Whether a takeover flush would still wait for those packets.
    #[inline]
    pub(in crate::actor::client) fn flush_awaits_answers(&self) -> bool {
        self.authorization().is_some_and(|it| {
            it.questions.flush != Deadline::Passed && self.machine.backlog_bytes() > 0
        })
    }

    /// Whether reading must wait until those packets are handled.
    #[inline]
    pub(in crate::actor::client) fn has_too_much_unanswered(&self) -> bool {
        self.authorization().is_some() && self.exceeds_waiting_bytes(self.machine.backlog_bytes())
    }
}
