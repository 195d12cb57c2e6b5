//! The callers that wait for the outcome of a command, or of a run of commands.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::error::SubmitError;
use crate::mqtt::{QoS, ReasonCode};
use crate::replica::Command;
use crate::replica::event::Outcome;

use super::PublishSequence;
use super::run::Refusals;

/// A command's outcome and the index of its log entry. The index is 0 if the command was refused
/// without an entry.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Completed {
    pub outcome: Outcome,
    pub index: u64,
}

/// A run's refusals and the index of its log entry.
pub(crate) type RunResult = Result<(Refusals, u64), SubmitError>;

/// A caller that waits for an outcome.
pub(crate) struct Waiter {
    answer: Answer,
    /// The sequence to break if this command fails.
    pub(super) sequence: Option<Arc<PublishSequence>>,
    /// A crash may undo the command, so it need not be durable.
    pub(super) is_volatile: bool,
    /// The command stays pending until it is applied or the incarnation ends. No time limit, full
    /// queue, missing leader or broken sequence fails it.
    pub(super) never_gives_up: bool,
}

enum Answer {
    One(oneshot::Sender<Result<Completed, SubmitError>>),
    /// The waiter belongs to the run's last command, which has `earlier` commands before it.
    Run {
        sender: oneshot::Sender<RunResult>,
        earlier: usize,
        refusals: Refusals,
    },
    /// The waiter belongs to one part of a broadcast.
    Part(Arc<Mutex<Parts>>),
}

/// The caller of a broadcast. It gets the first failure, or an outcome once all parts have one.
struct Parts {
    sender: Option<oneshot::Sender<Result<Completed, SubmitError>>>,
    left: usize,
    /// The first outcome that is not `Done`.
    outcome: Outcome,
}

impl Parts {
    fn add(&mut self, mut result: Result<Completed, SubmitError>) {
        self.left -= 1;
        if let Ok(Completed { outcome, .. }) = &mut result {
            if self.outcome == Outcome::Done {
                self.outcome = outcome.clone();
            }
            if self.left > 0 {
                return;
            }
            *outcome = self.outcome.clone();
        }
        if let Some(sender) = self.sender.take() {
            _ = sender.send(result);
        }
    }
}

impl Waiter {
    pub(crate) fn new(
        answer: oneshot::Sender<Result<Completed, SubmitError>>,
        sequence: Option<Arc<PublishSequence>>,
    ) -> Self {
        Self {
            answer: Answer::One(answer),
            sequence,
            is_volatile: false,
            never_gives_up: false,
        }
    }

    pub(super) fn of_run(
        sender: oneshot::Sender<RunResult>,
        earlier: usize,
        sequence: &Arc<PublishSequence>,
    ) -> Self {
        let answer = Answer::Run {
            sender,
            earlier,
            refusals: Refusals::new(),
        };
        Self {
            answer,
            sequence: Some(Arc::clone(sequence)),
            is_volatile: false,
            never_gives_up: false,
        }
    }

    /// One waiter for each of `count` parts.
    pub(super) fn of_parts(
        sender: oneshot::Sender<Result<Completed, SubmitError>>,
        count: usize,
        sequence: Option<&Arc<PublishSequence>>,
    ) -> impl Iterator<Item = Self> {
        let parts = Arc::new(Mutex::new(Parts {
            sender: Some(sender),
            left: count,
            outcome: Outcome::Done,
        }));
        std::iter::repeat_n(parts, count).map(move |parts| Self {
            answer: Answer::Part(parts),
            sequence: sequence.cloned(),
            is_volatile: false,
            never_gives_up: false,
        })
    }

    /// Accepts an outcome that a crash of this node would undo.
    #[must_use]
    pub(crate) fn of_volatile(self) -> Self {
        Self {
            is_volatile: true,
            ..self
        }
    }

    /// Adds what follows from the kind of command. Nobody repeats a retained QoS 0 message, so its
    /// topic would keep an outdated value if the command, or the claim ahead of it, were given up.
    /// Nor is it acknowledged, so it can share a later flush.
    pub(super) fn for_command(self, command: &Command) -> Self {
        Self {
            is_volatile: self.is_volatile || retains_qos0(command),
            never_gives_up: retains_qos0(command)
                || matches!(command, Command::ClaimRetained { .. }),
            ..self
        }
    }

    /// The number of commands that this waiter waits for.
    pub(super) fn commands(&self) -> usize {
        match self.answer {
            Answer::One(_) | Answer::Part(_) => 1,
            Answer::Run { earlier, .. } => earlier + 1,
        }
    }

    pub(super) fn follows_failure(&self) -> bool {
        let sequence = self.sequence.as_ref();
        !self.never_gives_up && sequence.is_some_and(|sequence| sequence.is_broken())
    }

    /// Whether an unsent command is withdrawn.
    pub(super) fn gives_up(&self, is_late: bool) -> bool {
        (is_late && !self.never_gives_up) || self.follows_failure()
    }

    /// Records the refusal of the command that is `distance` before this waiter's, if both are in
    /// one run.
    pub(super) fn record_refusal(&mut self, distance: usize, code: ReasonCode) {
        if let Answer::Run {
            earlier, refusals, ..
        } = &mut self.answer
        {
            refusals.extend(
                earlier
                    .checked_sub(distance)
                    .map(|position| (position, code)),
            );
        }
    }

    /// Builds a failure reply. The sequence breaks at once, under the lock that guards submission.
    pub(super) fn failed(self, error: SubmitError) -> (Self, Result<Completed, SubmitError>) {
        if let Some(sequence) = &self.sequence {
            sequence.mark_broken();
        }
        (self, Err(error))
    }
}

pub(super) fn retains_qos0(command: &Command) -> bool {
    match command {
        Command::Retain { message } => message.qos == QoS::AtMostOnce,
        Command::Whole { command, .. } => retains_qos0(command),
        _ => false,
    }
}

/// Waiters and their results, to be sent outside of any lock.
pub(crate) type Replies = Vec<(Waiter, Result<Completed, SubmitError>)>;

/// Sends the results. Waiters that are gone are ignored.
pub(crate) fn send_replies(replies: Replies) {
    for (waiter, result) in replies {
        match waiter.answer {
            Answer::One(sender) => _ = sender.send(result),
            Answer::Part(parts) => parts.lock().add(result),
            Answer::Run {
                sender, refusals, ..
            } => _ = sender.send(result.map(|completed| (refusals, completed.index))),
        }
    }
}
