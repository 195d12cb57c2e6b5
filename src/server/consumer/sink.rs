//! The interface between a durable consumer and an external system.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::left_out::LeftOut;
use crate::mqtt::Message;
use crate::signal::DropReason;

/// Writes batches to an external system.
///
/// One instance exists in the cluster, on the leader of the consumer's shard. It is dropped, even
/// during a call, when that node loses the leadership. The consumer retries with back-off, logs and
/// reports failures, so a sink needs no loop of its own. It should bound the time of each call.
pub trait Sink: Send + 'static {
    /// Writes messages in order. `Done` must mean that the external system has made the message
    /// durable. The batch is never empty.
    fn write(&mut self, batch: &[Item]) -> impl Future<Output = Written> + Send;

    /// Checks that the external system is usable. Called before the first write, after a failure
    /// until it succeeds, and every few seconds while there is nothing to write.
    ///
    /// A sink that can only find out by writing keeps the default, which returns `None`.
    fn check(&mut self) -> impl Future<Output = Option<Result<(), Failure>>> + Send {
        std::future::ready(None)
    }

    /// Writes dead letters. They have their former ids, whose positions may be of another queue.
    fn write_dead_letters(&mut self, batch: &[Item]) -> impl Future<Output = Written> + Send {
        self.write(batch)
    }

    /// The messages that the last write did not pass on, although their verdict is `Done`.
    fn take_skipped(&mut self) -> Vec<Skipped> {
        Vec::new()
    }

    /// How many further `Done` messages of the last write were not passed on. The sink has reported
    /// these itself.
    fn take_left_out(&mut self) -> u64 {
        0
    }

    /// Whether dead letters remain in the external system, if that is known. It is called after a
    /// successful check.
    fn has_dead_letters(&mut self) -> impl Future<Output = Option<bool>> + Send {
        std::future::ready(None)
    }

    /// Why the last write left messages unfinished. With `None`, a failure counts as an outage.
    fn take_cause(&mut self) -> Option<Cause> {
        None
    }

    /// Whether the external system answers each message in turn, so that a failure points to the
    /// first unfinished one.
    fn answers_in_order(&self) -> bool {
        false
    }

    /// A further sink for the same external system, if writes may run concurrently and may be
    /// dropped before they finish. Messages that make the system hang are then retried while the
    /// others pass.
    fn concurrent(&self) -> Option<Self>
    where
        Self: Sized,
    {
        None
    }

    /// Whether a write can remove the cause for which the last check has failed. Queued messages
    /// are then written in spite of it.
    fn is_repaired_by_write(&self) -> bool {
        false
    }

    /// A further sink for replays. Without one, their writes take turns with those of the queue.
    fn for_replays(&self) -> Option<Self>
    where
        Self: Sized,
    {
        self.concurrent()
    }

    /// How many messages from the start of a batch can share one write.
    fn fitting(&self, batch: &[Item]) -> usize {
        batch.len()
    }
}

/// What a failed write says about its messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Nothing. The same write is repeated.
    Outage,
    /// A timeout that no single message causes. Writes get smaller.
    Slow,
    /// A timeout that a message may cause. Writes get smaller. A message that times out while
    /// later ones pass is a dead letter.
    TimedOut,
    /// A message or an outage. A message that keeps failing while others pass is a dead letter.
    Unclear,
    /// Like `Unclear`, but the message is known to be one that such systems refuse in this way.
    Likely,
    /// Like `Unclear`, but the refusal can end, so the message is never dropped.
    Busy,
    /// One of several messages is refused for good. Alone, it gets `Verdict::Rejected`.
    Refused,
    /// Each unfinished message was refused by itself. It is retried aside until the sink finishes
    /// it.
    Deferred,
}

impl Cause {
    pub(super) fn is_outage(self) -> bool {
        matches!(self, Self::Outage | Self::Slow)
    }

    /// Whether only further writes can tell a refused message from an outage.
    pub(super) fn may_be_the_message(self) -> bool {
        matches!(
            self,
            Self::TimedOut | Self::Unclear | Self::Likely | Self::Busy
        )
    }
}

/// The index of a message in its batch, the reason, and a text for the log.
pub type Skipped = (usize, LeftOut, &'static str);

/// A message of a batch.
#[derive(Debug, Clone)]
pub struct Item {
    pub id: DeliveryId,
    /// It has the publisher's QoS and RETAIN flag.
    pub message: Arc<Message>,
}

/// Identifies one message of one consumer. It stays the same when the message is written again, on
/// any node, and is never reused.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DeliveryId {
    /// `<cluster id>/<consumer name>/<creation time of the queue>`.
    pub queue: Arc<str>,
    /// The position in the queue. It starts at 1, and has gaps where messages expired or were
    /// discarded.
    pub position: u64,
}

impl fmt::Display for DeliveryId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.queue, self.position)
    }
}

/// The result for one message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Done,
    /// The message stays queued and is written again.
    Retry,
    /// The message can never be written. It is reported on `$dropped` with `reason`, which is
    /// `MaximumPacketSizeExceeded` or `InternalError`, and with `detail`, which is also
    /// logged. It must contain no secret.
    Rejected {
        reason: DropReason,
        detail: String,
    },
}

/// A failure that may pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The cause and the remedy, without secrets. It is logged when it changes, so it should have
    /// no part that differs between attempts. `$dropped` has it if a message is dropped for this
    /// failure.
    pub text: String,
    /// The earliest next attempt, if the external system names one.
    pub retry_after: Option<Duration>,
}

impl Failure {
    pub fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            retry_after: None,
        }
    }
}

/// The result of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// One verdict per message, in order. Missing ones count as `Retry`.
    pub verdicts: Vec<Verdict>,
    /// Why messages must be retried. Without it, they are written again at once if others of the
    /// batch were finished.
    pub failure: Option<Failure>,
}

impl Written {
    pub fn all_done(batch: &[Item]) -> Self {
        Self {
            verdicts: vec![Verdict::Done; batch.len()],
            failure: None,
        }
    }

    /// The whole batch must be written again.
    pub fn failed(failure: Failure) -> Self {
        Self {
            verdicts: Vec::new(),
            failure: Some(failure),
        }
    }
}
