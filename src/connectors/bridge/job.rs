//! One batch of outgoing messages, and the remote broker's answers.
//!
//! A QoS 0 message is done when a later packet is answered. A message that ends the connection
//! would otherwise take the QoS 0 messages behind it along, without a trace.

use std::collections::VecDeque;

use tokio::sync::oneshot;
use troupemq_core::signal::DropReason;
use troupemq_mqtt::packet::Publish;
use troupemq_mqtt::{QoS, ReasonCode};
use troupemq_server::consumer::{Cause, Verdict};

use super::refusal;

/// The answer to a ping may come at the very end of the first interval.
const STALLED_INTERVALS: u32 = 2;

pub(super) struct Job {
    /// The unsent packets, each with its index in the batch.
    packets: VecDeque<(usize, Publish)>,
    /// The queue position for each index. Empty if the messages are not from the queue.
    positions: Vec<u64>,
    unacknowledged: usize,
    /// The highest index that the remote broker has accepted with an acknowledgement.
    last_accepted: Option<usize>,
    /// How many jobs in a row before this one were given up without progress.
    given_up: u32,
    /// The QoS 0 messages that no answer has followed yet.
    unconfirmed: VecDeque<usize>,
    ends_with_qos_0: bool,
    has_pinged: bool,
    is_ping_answered: bool,
    outcome: Outcome,
    reply: oneshot::Sender<Outcome>,
}

pub(super) struct Outcome {
    pub verdicts: Vec<Verdict>,
    /// Why messages must be sent again.
    pub failure: Option<(Cause, String)>,
}

impl Job {
    pub(crate) fn new(
        packets: VecDeque<(usize, Publish)>,
        positions: Vec<u64>,
        verdicts: Vec<Verdict>,
        reply: oneshot::Sender<Outcome>,
    ) -> Self {
        let outcome = Outcome {
            verdicts,
            failure: None,
        };
        Self {
            packets,
            positions,
            unacknowledged: 0,
            last_accepted: None,
            given_up: 0,
            unconfirmed: VecDeque::new(),
            ends_with_qos_0: false,
            has_pinged: false,
            is_ping_answered: false,
            outcome,
            reply,
        }
    }

    pub(crate) fn after_given_up(self, given_up: u32) -> Self {
        Self { given_up, ..self }
    }

    /// Whether the remote broker has accepted a later message than this unacknowledged one.
    pub(crate) fn is_overtaken(&self, index: usize) -> bool {
        Some(index) < self.last_accepted
    }

    /// For how many intervals without an acknowledgement the job may hold up queued messages. It
    /// doubles with each attempt, because the remote broker may only be slow.
    pub(crate) fn stalled_intervals_max(&self, has_overtaken: bool) -> u32 {
        if has_overtaken || self.positions.is_empty() {
            STALLED_INTERVALS
        } else if self.packets.is_empty() {
            STALLED_INTERVALS.saturating_mul(2_u32.saturating_pow(self.given_up))
        } else {
            // This is backpressure, and a new connection could not send more messages either.
            u32::MAX
        }
    }

    pub(crate) fn reject_overtaken(&mut self, index: usize) {
        if let Some(verdict) = self.outcome.verdicts.get_mut(index) {
            *verdict = Verdict::Rejected {
                reason: DropReason::InternalError,
                detail: "the remote broker acknowledged later messages, but not this one; check the user's permissions".to_owned(),
            };
        }
    }

    /// The queue position and the QoS of the next packet.
    pub(crate) fn peek(&self) -> Option<(Option<u64>, QoS)> {
        self.packets
            .front()
            .map(|(index, publish)| (self.position(*index), publish.qos))
    }

    pub(crate) fn position(&self, index: usize) -> Option<u64> {
        self.positions.get(index).copied()
    }

    pub(crate) fn next_packet(&mut self) -> Option<(usize, Publish)> {
        self.packets.pop_front()
    }

    /// The unsent messages stay queued.
    pub(crate) fn stop_sending(&mut self) {
        self.packets.clear();
    }

    pub(crate) fn sent(&mut self, index: usize, has_packet_id: bool) {
        self.ends_with_qos_0 = !has_packet_id;
        if has_packet_id {
            self.unacknowledged += 1;
        } else {
            self.unconfirmed.push_back(index);
        }
    }

    /// Returns true once, if a PINGREQ must follow the last message.
    pub(crate) fn take_ping(&mut self) -> bool {
        self.packets.is_empty()
            && self.ends_with_qos_0
            && !std::mem::replace(&mut self.has_pinged, true)
    }

    pub(crate) fn pings_answered(&mut self) {
        self.is_ping_answered = self.has_pinged;
        self.confirm_last();
    }

    pub(crate) fn acknowledged(&mut self, index: usize, code: ReasonCode) {
        self.unacknowledged = self.unacknowledged.saturating_sub(1);
        if !code.is_error() {
            self.last_accepted = self.last_accepted.max(Some(index));
        }
        self.confirm_before(index);
        self.answered(index, code);
        self.confirm_last();
    }

    /// Applies the code of a DISCONNECT, if it can only mean one message.
    pub(crate) fn reject_if_alone(&mut self, code: ReasonCode) {
        if self.outcome.verdicts == [Verdict::Retry] && self.packets.is_empty() {
            self.answered(0, code);
        }
    }

    pub(crate) fn answered(&mut self, index: usize, code: ReasonCode) {
        let detail = || {
            format!(
                "the remote broker does not take the message: {}",
                code.name()
            )
        };
        match (
            self.outcome.verdicts.get_mut(index),
            refusal::rejection(code),
        ) {
            (Some(verdict), _) if !code.is_error() => *verdict = Verdict::Done,
            (Some(verdict), Some(reason)) => {
                *verdict = Verdict::Rejected {
                    reason,
                    detail: detail(),
                }
            }
            _ => {
                // Later messages would overtake this one.
                self.packets.clear();
                self.outcome
                    .failure
                    .get_or_insert_with(|| (refusal::cause_of_code(code), detail()));
            }
        }
    }

    pub(crate) fn is_answered(&self) -> bool {
        self.packets.is_empty() && self.unacknowledged == 0 && self.unconfirmed.is_empty()
    }

    pub(crate) fn finish(self) {
        _ = self.reply.send(self.outcome);
    }

    /// The connection has ended.
    pub(crate) fn abort(mut self, cause: Cause, reason: String) {
        // These messages show that only the unacknowledged ones hang.
        if self.is_ping_answered && cause == Cause::TimedOut {
            self.confirm_before(usize::MAX);
        }
        self.outcome.failure = Some((cause, reason));
        self.finish();
    }

    /// A broker can answer the ping before it has stored the earlier messages. If the connection
    /// ended then, those would count as refused, and later ones could overtake them.
    fn confirm_last(&mut self) {
        if self.is_ping_answered && self.unacknowledged == 0 {
            self.confirm_before(usize::MAX);
        }
    }

    fn confirm_before(&mut self, end: usize) {
        while let Some(index) = self.unconfirmed.pop_front_if(|index| *index < end) {
            self.answered(index, ReasonCode::Success);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdicts of a QoS 1 and a QoS 0 message, if only the ping is answered before `end`.
    fn verdicts(end: impl FnOnce(Job)) -> Vec<Verdict> {
        let (reply, mut outcome) = oneshot::channel();
        let mut job = Job::new(VecDeque::new(), vec![1, 2], vec![Verdict::Retry; 2], reply);
        job.sent(0, true);
        job.sent(1, false);
        assert!(job.take_ping());
        job.pings_answered();
        end(job);
        outcome.try_recv().unwrap().verdicts
    }

    #[test]
    fn a_qos_0_message_does_not_overtake_one_that_a_lost_connection_leaves_unacknowledged() {
        let aborted = |cause| verdicts(|job| job.abort(cause, String::new()));
        assert_eq!(aborted(Cause::Unclear), [Verdict::Retry, Verdict::Retry]);
        assert_eq!(aborted(Cause::TimedOut), [Verdict::Retry, Verdict::Done]);
        let acknowledged = verdicts(|mut job| {
            job.acknowledged(0, ReasonCode::Success);
            assert!(job.is_answered());
            job.finish();
        });
        assert_eq!(acknowledged, [Verdict::Done, Verdict::Done]);
    }
}
