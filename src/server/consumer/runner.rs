//! Moves a consumer's messages into its sink, on the leader of its shard.
//!
//! While one batch is written, the next is read and the previous one's acknowledgement is
//! replicated. [`Isolation`] chooses each write. After a pause the runner starts again at the head
//! of the queue. Only the retries of postponed messages run concurrently with other writes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use super::aside::Aside;
use super::dead_letters::Moves;
use super::durable::{self, ConsumerSpec, Control};
use super::finished::Finished;
use super::isolation::{Attempt, Decision, Fate, Isolation, Step, Tried, Writes};
use super::left_out::LeftOut;
use super::reader::Reader;
use super::sink::{Cause, Failure, Item, Sink, Skipped, Verdict, Written};
use super::status::Reporter;
use super::writes::{self, Concurrent, Ended};
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::cluster::{Cluster, SubmitError};
use crate::replica::Outcome;
use crate::replica::command::QueueStep;
use crate::replica::consumer::{ConsumerAction, ConsumerCommand, Declaration};
use crate::signal::DropReason;

/// An idle sink is checked this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The longest pause that an external system can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
pub(super) const RESUBMIT_PAUSE: Duration = Duration::from_millis(50);
/// The small writes of a search may have this many acknowledgements under way, for one batch in
/// all.
const ACKNOWLEDGEMENTS_MAX: usize = 16;
/// A backlog is late if its next message has waited this long beyond the linger time.
const LATE: Duration = Duration::from_secs(3);
const DEAD_LETTERS_FULL: &str =
    "the dead letters are full, so refused messages stay queued; replay or purge the dead letters";

pub(super) struct Runner<'a> {
    pub(super) node: &'a ServerContext,
    pub(super) cluster: &'a Cluster,
    pub(super) spec: &'a ConsumerSpec,
    pub(super) control: &'a Control,
    pub(super) reporter: &'a Reporter,
    pub(super) limits: &'a Declaration,
    pub(super) moves: Moves,
}

/// A command that was submitted, and is repeated if it fails. Consumer commands are idempotent.
pub(super) struct Submitted(
    ConsumerCommand,
    BoxFuture<'static, Result<Outcome, SubmitError>>,
);

/// The state of a runner between writes.
struct Progress<'a> {
    epoch: u64,
    reader: Reader<'a>,
    isolation: Isolation,
    concurrent: Concurrent,
    /// The acknowledgements that may not be applied yet, each with its number of messages.
    acknowledging: VecDeque<(Vec<Submitted>, usize)>,
}

enum Work {
    New(Vec<Item>),
    Retry(Vec<u64>),
    BeginPostponed(u64),
    EndPostponed(Option<Ended>),
    Check,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    New,
    Retry,
}

/// Why the runner stops writing.
pub(super) enum Interruption {
    Failed(Failure),
    /// The consumer is stopped, or its queue was removed.
    Ended,
}

impl Runner<'_> {
    /// Returns when the consumer is stopped, or its queue was removed.
    pub(super) async fn run(&self, sink: impl Sink) {
        let Some(epoch) = durable::read(self.cluster, &self.spec.name).map(|queue| queue.epoch)
        else {
            return sleep(Duration::from_millis(500)).await;
        };
        let second_sink = sink.for_replays().map(Mutex::new);
        let writes = match sink.concurrent() {
            _ if sink.answers_in_order() => Writes::AnsweredInOrder,
            Some(_) => Writes::Concurrent,
            None => Writes::OneAtATime,
        };
        let mut progress = Progress {
            epoch,
            reader: Reader::new(self.node, self.cluster, self.spec, epoch),
            isolation: Isolation::new(self.spec.batch_messages_max, self.spec.retry_pause, writes),
            concurrent: Concurrent::default(),
            acknowledging: VecDeque::new(),
        };
        let sink = Mutex::new(sink);
        tokio::select! {
            biased;
            () = self.serve_replays(second_sink.as_ref().unwrap_or(&sink), second_sink.is_none()) => {}
            _ = Box::pin(self.move_dead_letters(epoch)) => {}
            _ = self.write_with_pauses(&sink, &mut progress) => {}
            () = self.watch_backlog() => {}
        }
    }

    async fn write_with_pauses(
        &self,
        sink: &Mutex<impl Sink>,
        progress: &mut Progress<'_>,
    ) -> Result<(), Interruption> {
        loop {
            let result = self.write_all(sink, progress).await;
            progress.isolation.hangs.interrupt(Instant::now());
            progress.concurrent = Concurrent::default();
            self.rewind(progress).await?;
            let Err(Interruption::Failed(failure)) = result else {
                return result;
            };
            self.reporter.failing(&failure.text);
            // The queue may discard and expire its oldest messages during the pause.
            drop(self.end_reservation(progress));
            let wait = progress
                .isolation
                .back_off()
                .max(failure.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX));
            self.unless_stopped(sleep(wait)).await?;
        }
    }

    async fn watch_backlog(&self) {
        loop {
            if let Some(queue) = durable::read(self.cluster, &self.spec.name) {
                let messages = queue.messages as u64;
                let limits = &queue.declaration;
                let is_near = |used: u64, max: u64| used >= max - max / 10;
                let is_full = is_near(messages, limits.messages_max.into())
                    || is_near(queue.bytes, limits.bytes_max);
                self.reporter.sample_backlog(
                    messages,
                    self.reporter.is_late(self.spec.linger + LATE),
                    is_full,
                );
            }
            self.reporter.sample_aside(Instant::now());
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn check(
        &self,
        sink: &Mutex<impl Sink>,
        progress: &mut Progress<'_>,
    ) -> Result<(), Interruption> {
        let mut sink = self.unless_stopped(sink.lock()).await?;
        let checked = self.unless_stopped(sink.check()).await?;
        if let Some(Err(failure)) = checked {
            if sink.is_repaired_by_write() && !self.is_queue_empty() {
                return Ok(());
            }
            progress.isolation.outage();
            return Err(Interruption::Failed(failure));
        }
        // Any node or another program can replay, so only the external system knows of it.
        if self.reporter.awaits_replay()
            && self.unless_stopped(sink.has_dead_letters()).await? == Some(false)
        {
            self.reporter.replayed();
        }
        self.note_check(checked.is_some());
        Ok(())
    }

    /// A successful check ends a failure only if no message waits, because a write may still fail.
    fn note_check(&self, is_known: bool) {
        if self.is_queue_empty() && (is_known || !self.reporter.is_failing()) {
            self.reporter.running();
        }
    }

    fn is_queue_empty(&self) -> bool {
        durable::read(self.cluster, &self.spec.name).is_none_or(|queue| queue.messages == 0)
    }

    /// Writes until it is interrupted.
    async fn write_all(
        &self,
        sink: &Mutex<impl Sink>,
        progress: &mut Progress<'_>,
    ) -> Result<(), Interruption> {
        // This also follows all acknowledgements of a former leader.
        self.applied(self.end_reservation(progress)).await?;
        self.fill(progress).await;
        progress.reader.rewind();
        self.check(sink, progress).await?;
        loop {
            match self.unless_stopped(self.next_work(sink, progress)).await? {
                Work::Check => {
                    self.await_acknowledgements(progress).await?;
                    self.check(sink, progress).await?;
                }
                Work::New(batch) => self.write(sink, progress, batch, Kind::New).await?,
                Work::Retry(positions) => {
                    let batch = self.read_aside(progress, positions).await?;
                    self.write(sink, progress, batch, Kind::Retry).await?;
                }
                Work::BeginPostponed(position) => {
                    self.begin_postponed(sink, progress, position).await?
                }
                Work::EndPostponed(ended) => {
                    self.conclude(
                        progress,
                        ended.ok_or(Interruption::Ended)?,
                        Kind::Retry,
                        Finished::default(),
                    )
                    .await?;
                }
            }
        }
    }

    async fn fill(
        &self,
        Progress {
            reader, isolation, ..
        }: &mut Progress<'_>,
    ) {
        reader.fill(isolation.aside()).await;
        self.reporter.set_oldest(
            reader
                .items()
                .first()
                .map(|item| item.message.received_at_ms),
            isolation.aside().oldest_ms(),
        );
        self.reporter.set_aside_since(isolation.aside().since());
    }

    /// Waits until there is something to write, or for `CHECK_INTERVAL`.
    async fn next_work(&self, sink: &Mutex<impl Sink>, progress: &mut Progress<'_>) -> Work {
        let check_at = Instant::now() + CHECK_INTERVAL;
        let mut linger_until = None;
        loop {
            self.fill(progress).await;
            let now = Instant::now();
            let Progress {
                reader,
                isolation,
                concurrent,
                ..
            } = &mut *progress;
            if let Some(ended) = concurrent.ended().now_or_never() {
                return Work::EndPostponed(ended);
            }
            if let Some(position) = isolation
                .hangs
                .next(now)
                .filter(|_| concurrent.bytes() <= reader.bytes_max())
            {
                return Work::BeginPostponed(position);
            }
            let ready = reader.items().first().filter(|first| {
                let waited = Duration::from_millis(
                    clock::wall_ms().saturating_sub(first.message.received_at_ms),
                );
                let until =
                    *linger_until.get_or_insert(now + self.spec.linger.saturating_sub(waited));
                now >= until || reader.is_full() || isolation.is_enough(reader.items().len())
            });
            match isolation.next(ready.map(|first| first.id.position), now) {
                Step::Write { messages, through } => {
                    let sink = sink.lock().await;
                    let head = reader.head(messages, through);
                    let messages = sink.fitting(head).clamp(1, head.len());
                    return Work::New(reader.take(messages));
                }
                Step::Retry(positions) => return Work::Retry(positions),
                Step::Wait(retry_at) => {
                    let until = linger_until.filter(|_| ready.is_none()).unwrap_or(check_at);
                    if now >= until {
                        return Work::Check;
                    }
                    tokio::select! {
                        biased;
                        ended = concurrent.ended() => return Work::EndPostponed(ended),
                        _ = timeout_at(retry_at.map_or(until, |at| at.min(until)), self.control.queued.notified()) => {}
                    }
                }
            }
        }
    }

    async fn read_aside(
        &self,
        progress: &mut Progress<'_>,
        mut positions: Vec<u64>,
    ) -> Result<Vec<Item>, Interruption> {
        let gone = positions.extract_if(.., |position| !progress.reader.is_queued(*position));
        gone.for_each(|position| progress.isolation.forget(position));
        loop {
            if let Some(batch) = progress.reader.read_at(&positions).await {
                if batch.is_empty() && !positions.is_empty() {
                    sleep(RESUBMIT_PAUSE).await;
                }
                return Ok(batch);
            }
            self.rewind(progress).await?;
        }
    }

    async fn write(
        &self,
        sink: &Mutex<impl Sink>,
        progress: &mut Progress<'_>,
        mut batch: Vec<Item>,
        kind: Kind,
    ) -> Result<(), Interruption> {
        let steps = self.prepare(progress, &mut batch).await?;
        let Some(first) = batch.first().map(|item| item.id.position) else {
            return self.acknowledge(progress, steps).await;
        };
        let deadline = progress.isolation.deadline(first, Instant::now());
        let (ended, ()) = tokio::join!(
            async { writes::write(&mut *sink.lock().await, batch, deadline).await },
            progress.reader.fill(progress.isolation.aside())
        );
        self.conclude(progress, ended, kind, steps).await
    }

    async fn begin_postponed(
        &self,
        sink: &Mutex<impl Sink>,
        progress: &mut Progress<'_>,
        position: u64,
    ) -> Result<(), Interruption> {
        let mut batch = self.read_aside(progress, vec![position]).await?;
        let steps = self.prepare(progress, &mut batch).await?;
        if let Some(item) = batch.pop() {
            let deadline = progress.isolation.begin_postponed(position);
            let sink = sink.lock().await.concurrent().ok_or(Interruption::Ended)?;
            progress.concurrent.begin(sink, item, deadline);
        }
        self.acknowledge(progress, steps).await
    }

    /// Acts on the result of a write, and acknowledges its finished messages together with `steps`.
    async fn conclude(
        &self,
        progress: &mut Progress<'_>,
        Ended {
            batch,
            written,
            skipped,
            left_out,
            cause,
            took,
            is_abandoned,
        }: Ended,
        kind: Kind,
        mut steps: Finished,
    ) -> Result<(), Interruption> {
        let is_retry = kind == Kind::Retry;
        let aside = progress.isolation.aside();
        let messages = self.record(&batch, &written, &skipped, aside, &mut steps);
        let was_kept = batch
            .first()
            .is_some_and(|item| aside.is_kept(item.id.position));
        let passed = messages
            .iter()
            .filter(|tried| tried.fate == Fate::Passed)
            .count() as u64;
        self.reporter.delivered(passed.saturating_sub(left_out));
        let unfinished = messages
            .iter()
            .filter(|tried| tried.fate == Fate::Unfinished)
            .count();
        let attempt = Attempt {
            messages,
            cause,
            took,
            is_abandoned,
        };
        let decision = if attempt.cause.is_none()
            && (unfinished == batch.len() || (unfinished > 0 && written.failure.is_some()))
        {
            progress.isolation.outage()
        } else {
            match kind {
                Kind::New => progress.isolation.written(&attempt, Instant::now()),
                Kind::Retry => progress.isolation.retried(&attempt, Instant::now()),
            }
        };
        if !progress.isolation.hangs.is_running() {
            progress.concurrent = Concurrent::default();
        }
        if let Some(failure) =
            (written.failure.as_ref()).filter(|_| !is_abandoned && unfinished > 0)
        {
            self.reporter.note_error(&failure.text);
        }
        let has_progress =
            unfinished == 0 || (attempt.cause == Some(Cause::Deferred) && unfinished < batch.len());
        match (decision, &written.failure, batch.first()) {
            (Decision::Drop, failure, Some(item)) => {
                let cause = failure.as_ref().map_or("no reason given", |it| &it.text);
                if self.refuse(item, DropReason::InternalError, cause, was_kept, &mut steps) {
                    progress.isolation.forget(item.id.position);
                }
                if progress.isolation.aside().oldest_ms().is_none() {
                    self.reporter.running();
                }
            }
            (Decision::Report, Some(failure), _) => self.reporter.failing(&failure.text),
            _ if has_progress => self.reporter.running(),
            _ => {}
        }
        let is_next = |tried: &Tried| {
            !is_retry
                && tried.fate == Fate::Unfinished
                && !progress.isolation.aside().contains(tried.position)
        };
        let rest = batch
            .into_iter()
            .zip(&attempt.messages)
            .filter(|(_, tried)| is_next(tried))
            .map(|(item, _)| item)
            .collect();
        progress.reader.put_back(rest);
        self.acknowledge(progress, steps).await?;
        match decision {
            Decision::Pause => {
                Err(Interruption::Failed(written.failure.unwrap_or_else(|| {
                    Failure::new("the connector wrote none of a batch")
                })))
            }
            Decision::Rewind => self.rewind(progress).await,
            // The queue may discard and expire messages until the next round.
            Decision::Report if !has_progress => {
                self.await_acknowledgements(progress).await?;
                drop(self.end_reservation(progress));
                Ok(())
            }
            Decision::Continue | Decision::Report | Decision::Drop => Ok(()),
        }
    }

    /// Reports a refused message, and returns whether it leaves the queue. It stays if the dead
    /// letters are full, which is counted unless it `was_kept` before.
    fn refuse(
        &self,
        item: &Item,
        reason: DropReason,
        detail: &str,
        was_kept: bool,
        steps: &mut Finished,
    ) -> bool {
        if !self.spec.keeps_dead_letters {
            steps.refuse(item.id.position, reason, detail);
        } else if !self.begin_move(item, reason, detail) {
            self.reporter.note_error(DEAD_LETTERS_FULL);
            if !was_kept {
                self.left_out(item, LeftOut::DeadLettersFull, DEAD_LETTERS_FULL);
            }
            return false;
        }
        self.left_out(item, LeftOut::of_rejection(reason), detail);
        true
    }

    fn left_out(&self, item: &Item, reason: LeftOut, detail: &str) {
        let topic = &item.message.topic;
        self.reporter
            .left_out(reason, 1, format_args!("{detail} (topic {topic:?})"));
    }

    pub(super) fn submit_steps(&self, epoch: u64, steps: Finished) -> Vec<Submitted> {
        let commands = steps.into_commands(&self.spec.name, epoch);
        commands.map(|command| self.submit(command)).collect()
    }

    /// Submits the steps, and waits for earlier ones, which limits what a failover repeats.
    async fn acknowledge(
        &self,
        progress: &mut Progress<'_>,
        steps: Finished,
    ) -> Result<(), Interruption> {
        let pending = &mut progress.acknowledging;
        let messages = steps.len();
        if messages > 0 {
            pending.push_back((self.submit_steps(progress.epoch, steps), messages));
        }
        self.moves.wait_for_room().await;
        let max = if progress.isolation.expects_refusals(Instant::now()) {
            ACKNOWLEDGEMENTS_MAX
        } else {
            1
        };
        while (pending.len() > max
            || pending.iter().map(|(_, messages)| messages).sum::<usize>()
                > self.spec.batch_messages_max)
            && let Some((oldest, _)) = pending.pop_front()
        {
            self.all_applied(oldest).await?;
        }
        Ok(())
    }

    async fn await_acknowledgements(
        &self,
        progress: &mut Progress<'_>,
    ) -> Result<(), Interruption> {
        self.moves.wait_for_all().await;
        while let Some((oldest, _)) = progress.acknowledging.pop_front() {
            self.all_applied(oldest).await?;
        }
        Ok(())
    }

    async fn rewind(&self, progress: &mut Progress<'_>) -> Result<(), Interruption> {
        progress.reader.rewind();
        self.await_acknowledgements(progress).await
    }

    /// Only the postponed messages that are being written stay reserved.
    fn end_reservation(&self, progress: &Progress<'_>) -> Submitted {
        self.reserve(progress.epoch, progress.concurrent.through())
    }

    fn reserve(&self, epoch: u64, through: u64) -> Submitted {
        self.submit(ConsumerCommand {
            name: self.spec.name.as_str().into(),
            action: ConsumerAction::Reserve { epoch, through },
            drop_detail: None,
        })
    }

    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Result<T, Interruption> {
        self.control
            .stop
            .run_until_cancelled(work)
            .await
            .ok_or(Interruption::Ended)
    }

    /// Keeps the shard from discarding or expiring messages while they are written, which would
    /// report a loss that did not happen. Takes expired messages out, and returns their steps.
    async fn prepare(
        &self,
        progress: &mut Progress<'_>,
        batch: &mut Vec<Item>,
    ) -> Result<Finished, Interruption> {
        if self.spec.discard_oldest
            || batch
                .iter()
                .any(|item| item.message.message_expiry_interval.is_some())
        {
            let through = batch
                .last()
                .map_or(0, |item| item.id.position)
                .max(progress.concurrent.through());
            self.applied(self.reserve(progress.epoch, through)).await?;
        }
        progress.reader.keep_queued(batch);
        let now_ms = clock::wall_ms();
        let mut steps = Finished::default();
        for item in batch.extract_if(.., |item| {
            !self.spec.keep_expired && item.message.is_expired(now_ms)
        }) {
            steps.push(item.id.position, QueueStep::Expired);
            progress.isolation.forget(item.id.position);
        }
        Ok(steps)
    }

    /// Adds the steps for the finished messages, and returns the result of each message.
    fn record(
        &self,
        batch: &[Item],
        written: &Written,
        skipped: &[Skipped],
        aside: &Aside,
        steps: &mut Finished,
    ) -> Vec<Tried> {
        let mut messages = Vec::with_capacity(batch.len());
        let skipped: BTreeMap<_, _> = skipped
            .iter()
            .rev()
            .map(|&(index, reason, detail)| (index, (reason, detail)))
            .collect();
        for (index, item) in batch.iter().enumerate() {
            let position = item.id.position;
            let fate = match written.verdicts.get(index) {
                Some(Verdict::Done) => {
                    steps.push(position, QueueStep::Completed);
                    skipped
                        .get(&index)
                        .map_or(Fate::Passed, |&(reason, detail)| {
                            self.left_out(item, reason, detail);
                            Fate::LeftOut
                        })
                }
                Some(Verdict::Rejected { reason, detail }) => {
                    if self.refuse(item, *reason, detail, aside.is_kept(position), steps) {
                        Fate::LeftOut
                    } else {
                        Fate::Kept
                    }
                }
                Some(Verdict::Retry) | None => Fate::Unfinished,
            };
            messages.push(Tried {
                position,
                received_at_ms: item.message.received_at_ms,
                fate,
            });
        }
        // The retries of a few kept messages do not mean that every message is refused.
        if messages.iter().any(|tried| tried.fate != Fate::Kept) {
            self.reporter.sample_refusals(&written.verdicts);
        }
        messages
    }

    fn submit(&self, command: ConsumerCommand) -> Submitted {
        let outcome = durable::submit_to(
            self.cluster,
            durable::shard_of(self.cluster, &self.spec.name),
            command.clone(),
        );
        Submitted(command, outcome)
    }

    pub(super) async fn all_applied(&self, commands: Vec<Submitted>) -> Result<(), Interruption> {
        for submitted in commands {
            self.applied(submitted).await?;
        }
        Ok(())
    }

    /// Waits until a command is applied. Fails if the queue is not the one that was read.
    async fn applied(&self, mut submitted: Submitted) -> Result<(), Interruption> {
        loop {
            match submitted.1.await {
                Ok(outcome) => {
                    return matches!(outcome, Outcome::Done)
                        .then_some(())
                        .ok_or(Interruption::Ended);
                }
                Err(_) => sleep(RESUBMIT_PAUSE).await,
            }
            submitted = self.submit(submitted.0);
        }
    }
}
