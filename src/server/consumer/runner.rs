//! Moves a consumer's messages into its sink, on the leader of its shard.
//!
//! While one batch is written, the next is read and the previous one's acknowledgement is
//! replicated. After a failure the runner starts again at the head of the queue.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout_at};

use super::durable::{self, ConsumerSpec, Control, submit};
use super::left_out::LeftOut;
use super::reader::Reader;
use super::sink::{Failure, Item, Sink, Skipped, Verdict, Written};
use super::status::Reporter;
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::cluster::{Cluster, SubmitError};
use crate::replica::Outcome;
use crate::replica::command::QueueStep;
use crate::replica::consumer::ConsumerAction;

/// An idle sink is checked this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The longest pause that an external system can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
const RESUBMIT_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Runner<'a> {
    pub(super) node: &'a ServerContext,
    pub(super) cluster: &'a Cluster,
    pub(super) spec: &'a ConsumerSpec,
    pub(super) control: &'a Control,
    pub(super) reporter: &'a Reporter,
}

/// A command that was submitted, and is repeated if it fails. Consumer commands are idempotent.
struct Submitted(ConsumerAction, BoxFuture<'static, Result<Outcome, SubmitError>>);

impl Runner<'_> {
    /// Returns when the consumer is stopped, or its queue was removed.
    pub(super) async fn run(&self, mut sink: impl Sink) {
        let Some(epoch) = durable::read(self.cluster, &self.spec.name).map(|queue| queue.epoch) else {
            return sleep(Duration::from_millis(500)).await;
        };
        let mut reader = Reader::new(self.node, self.cluster, self.spec, epoch);
        let mut pause = self.spec.retry_pause.0;
        loop {
            // This ends an earlier reservation, and follows all acknowledgements of a former leader.
            if self.applied(self.submit(ConsumerAction::Reserve { epoch, through: 0 })).await.is_none() {
                return;
            }
            reader.rewind();
            reader.fill().await;
            self.reporter.set_oldest(reader.first().map(|item| item.message.received_at_ms));
            reader.rewind();
            let failure = match self.control.stop.run_until_cancelled(sink.check()).await {
                None => return,
                Some(Some(Err(failure))) => Some(failure),
                Some(checked) => {
                    self.note_check(checked.is_some());
                    match self.write_all(&mut sink, &mut reader, epoch, &mut pause).await {
                        Some(failure) => failure,
                        None => return,
                    }
                }
            };
            let Some(failure) = failure else { continue };
            self.reporter.failing(&failure.text);
            // The queue may discard and expire its oldest messages during the pause.
            drop(self.submit(ConsumerAction::Reserve { epoch, through: 0 }));
            let wait = pause.max(failure.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX));
            if self.control.stop.run_until_cancelled(sleep(wait)).await.is_none() {
                return;
            }
            pause = (pause * 2).min(self.spec.retry_pause.1);
        }
    }

    /// A successful check ends a failure only if no message waits, because a write may still fail.
    fn note_check(&self, is_known: bool) {
        let is_empty = durable::read(self.cluster, &self.spec.name).is_none_or(|queue| queue.messages == 0);
        if is_empty && (is_known || !self.reporter.is_failing()) {
            self.reporter.running();
        }
    }

    /// Writes batches until messages must be retried, and returns the sink's reason if it gave
    /// one. Returns `None` if the runner must end.
    async fn write_all(
        &self,
        sink: &mut impl Sink,
        reader: &mut Reader<'_>,
        epoch: u64,
        pause: &mut Duration,
    ) -> Option<Option<Failure>> {
        let mut acknowledging = None;
        let result = loop {
            let Some(has_batch) = self.control.stop.run_until_cancelled(self.collect(reader)).await else { break None };
            if !has_batch {
                match self.control.stop.run_until_cancelled(sink.check()).await {
                    Some(Some(Err(failure))) => break Some(Some(failure)),
                    checked => self.note_check(checked.flatten().is_some()),
                }
                continue;
            }
            let mut batch = reader.take();
            self.reporter.set_oldest(batch.first().map(|item| item.message.received_at_ms));
            let mut steps = self.prepare(reader, &mut batch, epoch).await?;
            let (written, ()) = tokio::join!(write(sink, &batch), reader.fill());
            let finished = self.record(&batch, &written, &sink.take_skipped(), &mut steps);
            let next = (!steps.is_empty()).then(|| self.submit(ConsumerAction::Acknowledge { epoch, steps }));
            if let Some(previous) = std::mem::replace(&mut acknowledging, next) {
                self.applied(previous).await?;
            }
            if finished < batch.len() {
                let no_progress = || (finished == 0).then(|| Failure::new("the connector wrote none of a batch"));
                break Some(written.failure.or_else(no_progress));
            }
            if !batch.is_empty() {
                self.reporter.running();
                *pause = self.spec.retry_pause.0;
            }
        };
        if let Some(last) = acknowledging {
            self.applied(last).await?;
        }
        result
    }

    /// Waits for a batch. Returns false if there was no message for `CHECK_INTERVAL`.
    async fn collect(&self, reader: &mut Reader<'_>) -> bool {
        let mut until = Instant::now() + CHECK_INTERVAL;
        let mut has_message = false;
        loop {
            reader.fill().await;
            if reader.is_full() || (reader.first().is_some() && self.spec.linger.is_zero()) {
                return true;
            }
            if let Some(first) = reader.first().filter(|_| !has_message) {
                let waited = Duration::from_millis(clock::wall_ms().saturating_sub(first.message.received_at_ms));
                (has_message, until) = (true, Instant::now() + self.spec.linger.saturating_sub(waited));
            }
            if Instant::now() >= until || timeout_at(until, self.control.queued.notified()).await.is_err() {
                return has_message;
            }
        }
    }

    /// Keeps the shard from discarding or expiring messages while they are written, which would
    /// report a loss that did not happen. Takes expired messages out, and returns their steps.
    async fn prepare(&self, reader: &Reader<'_>, batch: &mut Vec<Item>, epoch: u64) -> Option<Vec<(u64, QueueStep)>> {
        if self.spec.discard_oldest || batch.iter().any(|item| item.message.message_expiry_interval.is_some()) {
            let through = batch.last().map_or(0, |item| item.id.position);
            self.applied(self.submit(ConsumerAction::Reserve { epoch, through })).await?;
        }
        reader.keep_queued(batch);
        let now_ms = clock::wall_ms();
        Some(
            batch
                .extract_if(.., |item| item.message.is_expired(now_ms))
                .map(|item| (item.id.position, QueueStep::Expired))
                .collect(),
        )
    }

    /// Adds the steps for the finished messages, and returns their number.
    fn record(&self, batch: &[Item], written: &Written, skipped: &[Skipped], steps: &mut Vec<(u64, QueueStep)>) -> usize {
        let (before, mut done) = (steps.len(), 0);
        for (index, (item, verdict)) in batch.iter().zip(&written.verdicts).enumerate() {
            let left_out = |reason, detail: &str| {
                self.reporter.left_out(reason, 1, format_args!("{detail} (topic {:?})", item.message.topic));
            };
            match verdict {
                Verdict::Done => {
                    match skipped.iter().find(|(at, ..)| *at == index) {
                        Some(&(_, reason, detail)) => left_out(reason, detail),
                        None => done += 1,
                    }
                    steps.push((item.id.position, QueueStep::Completed));
                }
                Verdict::Rejected { reason, detail } => {
                    left_out(LeftOut::of_rejection(*reason), detail);
                    steps.push((item.id.position, QueueStep::Dropped(*reason)));
                }
                Verdict::Retry => {}
            }
        }
        self.reporter.delivered(done);
        steps.len() - before
    }

    fn submit(&self, action: ConsumerAction) -> Submitted {
        let outcome = submit(self.cluster, &self.spec.name, action.clone());
        Submitted(action, outcome)
    }

    /// Waits until a command is applied. Returns `None` if the queue is not the one that was read.
    async fn applied(&self, mut submitted: Submitted) -> Option<()> {
        loop {
            match submitted.1.await {
                Ok(outcome) => return matches!(outcome, Outcome::Done).then_some(()),
                Err(_) => sleep(RESUBMIT_PAUSE).await,
            }
            submitted = self.submit(submitted.0);
        }
    }
}

async fn write(sink: &mut impl Sink, batch: &[Item]) -> Written {
    if batch.is_empty() { Written::all_done(batch) } else { sink.write(batch).await }
}
