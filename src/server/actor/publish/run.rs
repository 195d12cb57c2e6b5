//! The stored messages of one read from a publisher. Their commands are submitted together, in one
//! `CommandRun` per shard, and their results are returned in the order of the messages.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use smallvec::SmallVec;
use troupemq_core::backpressure::{FULL, fraction};

use crate::actor::context::ServerContext;
use crate::actor::memory::state::disk_budget::StoredCharge;
use crate::actor::retained::state::reservations::Reserved;
use crate::cluster::{CommandRun, PublishSequence, Refusals, RunCommand, SubmitError};
use crate::mqtt::{Message, ReasonCode};
use crate::replica::ShardId;

/// The part of a run that a queued message takes, as a fraction of `FULL`. A reading of a queue
/// misses the runs that are being collected, one on each arbiter. So those together hold at most an
/// eighth of a queue.
pub(super) fn share_of_run(node: &ServerContext, message: &Message) -> u32 {
    let parts = 8 * node.arbiter_count().max(1) as u64;
    fraction(parts, node.settings.queue.max_queue_size.into()).max(fraction(
        parts * message.size_bytes() as u64,
        node.resources().queue_max_bytes,
    ))
}

/// A routed message whose command is not submitted yet.
pub(crate) struct Joining {
    pub(super) shard: ShardId,
    pub(super) command: RunCommand,
    /// The code for its acknowledgement, unless the shard refuses it.
    pub(super) code: ReasonCode,
    /// See `share_of_run`.
    pub(super) share: u32,
    pub(super) reserved: (Option<StoredCharge>, Option<Reserved>),
}

/// `T` identifies a message to the caller.
pub(crate) struct Run<T> {
    /// `None` once the run is submitted.
    sequence: Option<Arc<PublishSequence>>,
    shards: SmallVec<(ShardId, Progress), 1>,
    messages: VecDeque<Member<T>>,
    /// The sum of the messages' shares.
    taken: u32,
}

enum Progress {
    Open(CommandRun),
    Submitted(Pin<Box<dyn Future<Output = Result<Refusals, SubmitError>>>>),
    Done(Result<Refusals, SubmitError>),
}

struct Member<T> {
    owner: T,
    /// Its index in `Run::shards`, and its position in that shard's commands.
    place: (usize, usize),
    code: ReasonCode,
    _reserved: (Option<StoredCharge>, Option<Reserved>),
}

impl<T> Run<T> {
    pub(crate) fn new(sequence: &Arc<PublishSequence>) -> Self {
        Self {
            sequence: Some(Arc::clone(sequence)),
            shards: SmallVec::new(),
            messages: VecDeque::new(),
            taken: 0,
        }
    }

    pub(crate) fn takes(&self, next: &Joining) -> bool {
        let of_shard = self.shards.iter().find(|(shard, _)| *shard == next.shard);
        self.sequence.is_some()
            && self.taken + next.share <= FULL
            && of_shard
                .is_none_or(|(_, it)| matches!(it, Progress::Open(run) if run.takes(&next.command)))
    }

    /// Appends a message that the run `takes`.
    pub(crate) fn push(
        &mut self,
        Joining {
            shard,
            command,
            code,
            share,
            reserved,
        }: Joining,
        owner: T,
    ) {
        self.taken += share;
        let index = self
            .shards
            .iter()
            .position(|(known, _)| *known == shard)
            .unwrap_or(self.shards.len());
        if index == self.shards.len() {
            self.shards
                .push((shard, Progress::Open(CommandRun::default())));
        }
        let Some((_, Progress::Open(run))) = self.shards.get_mut(index) else {
            unreachable!("a submitted run takes nothing")
        };
        self.messages.push_back(Member {
            owner,
            place: (index, run.push(command)),
            code,
            _reserved: reserved,
        });
    }

    /// Submits the commands, unless that is done.
    pub(crate) fn submit(&mut self, node: &ServerContext) {
        let Some(sequence) = self.sequence.take() else {
            return;
        };
        for (shard, progress) in &mut self.shards {
            if let Progress::Open(run) = progress {
                let run = std::mem::take(run);
                *progress = match node.cluster() {
                    Some(it) => {
                        Progress::Submitted(Box::pin(it.submit_run(*shard, run, &sequence)))
                    }
                    None => Progress::Done(Err(SubmitError::Unavailable)),
                };
            }
        }
    }

    /// The result of the oldest message, or `None` after the last. The run must be submitted.
    pub(crate) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<(T, Result<ReasonCode, SubmitError>)>> {
        let Some(&Member {
            place: (index, position),
            code,
            ..
        }) = self.messages.front()
        else {
            return Poll::Ready(None);
        };
        let Some((_, progress)) = self.shards.get_mut(index) else {
            unreachable!("a message has its shard")
        };
        if let Progress::Submitted(outcome) = progress {
            *progress = Progress::Done(ready!(outcome.as_mut().poll(cx)));
        }
        let result = match progress {
            Progress::Done(Ok(refusals)) => Ok(refusals
                .iter()
                .find(|(at, _)| *at == position)
                .map_or(code, |(_, code)| *code)),
            Progress::Done(Err(error)) => Err(*error),
            Progress::Open(_) | Progress::Submitted(_) => {
                unreachable!("a run is submitted before it is polled")
            }
        };
        Poll::Ready(
            self.messages
                .pop_front()
                .map(|member| (member.owner, result)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor::fixture::{local_with, message};
    use crate::config::ResourceSettings;

    #[actix_rt::test]
    async fn the_runs_of_all_arbiters_hold_an_eighth_of_a_queue_in_messages_and_in_bytes() {
        let resources = ResourceSettings {
            queue_max_bytes: 64 << 20,
            ..ResourceSettings::default()
        };
        // A run always takes its first message.
        for (arbiters, queue_max, bytes, per_run) in [
            (1, 1_000, 10, 125),
            (4, 1_000, 10, 31),
            (4, 1_000, 100_000, 20),
            (4, 20, 10, 1),
            (1, 1_000, 9 << 20, 1),
        ] {
            let local = local_with(&resources, |settings| {
                settings.mqtt.max_queue_size = queue_max
            });
            local
                .node()
                .connect_arbiters(vec![actix_rt::Arbiter::current(); arbiters]);
            assert_eq!(
                FULL / share_of_run(local.node(), &message(bytes)),
                per_run,
                "{arbiters}, {queue_max}, {bytes}"
            );
        }
    }
}
