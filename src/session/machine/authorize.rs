//! The machine's interface for an authorization service.
//!
//! A packet without a cached answer waits in the backlog, and the client's later requests wait
//! behind it. Acknowledgements and pings pass them, so the client keeps receiving messages.

use super::backlog::Input;
use super::{Machine, Now, State};
use crate::authorization::ServiceAnswer;
use crate::interface::effect::{Effect, Ticket};
use crate::limits::switches::Switch;
use crate::mqtt::{Packet, PublishRefusal};

/// Reading stops when this much input waits for the service.
const READ_AHEAD_BYTES_MAX: usize = 1024 * 1024;
/// Half of the cache, so that a prefetched answer stays there until its packet has its turn.
const PREFETCHED_MAX: usize = 16;
/// The tickets of all later questions are higher.
pub(super) const WILL_TICKET: Ticket = Ticket(0);

impl Machine {
    /// Takes the answers in any order. An unexpected one is ignored.
    pub fn handle_answer(
        &mut self,
        ticket: Ticket,
        answer: ServiceAnswer,
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        if ticket == WILL_TICKET {
            return self.will_answered(answer, out);
        }
        let waiting = self.backlog.len();
        self.answer("PUBLISH", now, out, |connected, _| {
            if let (Some(access), Some(ttl_ms)) = (
                connected.access.existing(),
                connected.principal.answer_ttl_ms(),
            ) {
                access
                    .lookup
                    .answered(ticket.0, answer, waiting, now.mono_ms, ttl_ms);
            }
            Ok(())
        });
    }

    /// Whether a packet waits for the service.
    pub fn awaits_answer(&self) -> bool {
        match &self.state {
            State::Connected(connected) => connected.awaits_answer(),
            State::Authenticating(authentication) => authentication.will_check.is_some(),
            State::AwaitConnect { .. }
            | State::AwaitRegistration(_)
            | State::Closing(_)
            | State::Closed => false,
        }
    }

    /// Empties the cache. The answers to earlier questions are ignored, and a waiting packet is
    /// asked about again.
    pub fn clear_answers(&mut self, now: Now, out: &mut Vec<Effect>) {
        if let State::Connected(connected) = &mut self.state {
            connected.clear_answers();
            self.drain_backlog(now, out);
        }
    }

    /// Processes a further batch of the packets that were read ahead, if `held` of the pending
    /// publishes wait in the caller. Returns true if it processed any. See
    /// [`Self::wants_input_besides`].
    pub fn continue_besides(&mut self, held: usize, now: Now, out: &mut Vec<Effect>) -> bool {
        let State::Connected(connected) = &self.state else {
            return false;
        };
        let before = self.backlog.len();
        self.drain_backlog_besides(held.min(connected.inbound.awaited_len()), now, out);
        let has_advanced = self.backlog.len() < before;
        if has_advanced {
            self.restart_keep_alive(now);
        }
        has_advanced
    }

    /// Lets a DISCONNECT or the end of the stream pass the packets that wait for the service. Those
    /// are then discarded without an acknowledgement.
    pub fn stop_asking(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.switches.set(Switch::EndWithoutAnswers, true);
        self.end_without_answers(now, out);
    }

    /// Asks about the next waiting messages together, because the connection is about to end.
    pub fn prefetch_answers(&mut self, now: Now, out: &mut Vec<Effect>) {
        let State::Connected(connected) = &mut self.state else {
            return;
        };
        for input in self.backlog.iter().take(PREFETCHED_MAX) {
            if let Input::Packet(Packet::Publish(publish), _) = input {
                connected.prefetch_answer(publish, now, out);
            }
        }
    }

    /// Undoes `stop_asking`.
    pub fn resume_asking(&mut self) {
        self.switches.set(Switch::EndWithoutAnswers, false);
    }

    pub fn cached_answer_bytes(&self) -> usize {
        let State::Connected(connected) = &self.state else {
            return 0;
        };
        connected
            .access
            .get()
            .map_or(0, |access| access.lookup.cache_bytes())
    }

    /// The memory of the packets that wait.
    #[inline]
    pub fn backlog_bytes(&self) -> usize {
        self.backlog.size_bytes()
    }

    /// Whether input is read although the backlog is not empty.
    pub(super) fn reads_ahead(&self) -> bool {
        matches!(&self.state, State::Connected(connected) if connected.principal.asks_service())
            && !self.backlog.has_end()
            && self.backlog.size_bytes() < READ_AHEAD_BYTES_MAX
    }

    /// Carries out `stop_asking`, if the end of the connection waits for the service.
    pub(super) fn end_without_answers(&mut self, now: Now, out: &mut Vec<Effect>) {
        let is_waiting =
            matches!(&self.state, State::Connected(connected) if connected.awaits_answer());
        if !is_waiting || !self.switches.is_on(Switch::EndWithoutAnswers) || !self.backlog.has_end()
        {
            return;
        }
        while let Some(input) = self.backlog.pop_front() {
            if input.ends_connection() {
                return self.process(input, now, out);
            }
            if matches!(input, Input::Packet(Packet::Publish(_), _)) {
                self.note_refusal(PublishRefusal::AuthorizationUnavailable);
            }
        }
    }

    fn will_answered(&mut self, answer: ServiceAnswer, out: &mut Vec<Effect>) {
        let State::Authenticating(authentication) = &mut self.state else {
            return;
        };
        let Some(check) = authentication.will_check.take() else {
            return;
        };
        if let State::Authenticating(authentication) =
            std::mem::replace(&mut self.state, State::Closed)
        {
            self.accept(
                *authentication,
                check.principal,
                check.data,
                Some(answer),
                out,
            );
        }
    }
}
