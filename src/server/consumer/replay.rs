//! Writes a connector's dead letters again, on the node that runs it.
//!
//! A dead letter leaves its queue only once the external system has accepted it. So an interrupted
//! replay loses nothing, and a message that fails again stays where it is.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::aside::Aside;
use super::dead_letters::{dead_letter_queue, original};
use super::description::{DeadLetters, Replayed};
use super::durable;
use super::isolation::NEW_PER_RETRY;
use super::registry::Registry;
use super::runner::{RESUBMIT_PAUSE, Runner};
use super::sink::{Cause, Failure, Item, Sink, Verdict};
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::replica::Outcome;
use crate::replica::command::QueueStep;
use crate::replica::consumer::ConsumerAction;

pub(super) const SERVICE: &str = "connector-replay";
/// A request begins no further write after this time, and returns a cursor. A replay that is
/// cancelled goes on for this long.
const REQUEST_TIME: Duration = Duration::from_millis(250);
/// A write to Kafka lasts for a whole outage, so the waits for the sink and the result are bounded.
const SINK_WAIT: Duration = Duration::from_secs(30);
const RESULT_WAIT: Duration = Duration::from_secs(900);
const MOVED: &str = "the connector is starting or moving to another node";

/// A cursor, and the receiver of the result.
pub(super) type Request = (u64, oneshot::Sender<Result<Replayed, String>>);

/// Passes a replay to the node that runs the connector.
pub(super) struct QueuedLetters {
    pub(super) node: Arc<ServerContext>,
    pub(super) connector: String,
}

impl DeadLetters for QueuedLetters {
    fn replay(&self, after: Option<u64>) -> BoxFuture<'_, Result<Replayed, Failure>> {
        Box::pin(async move { self.call(after.unwrap_or(0)).await.map_err(Failure::new) })
    }
}

impl QueuedLetters {
    async fn call(&self, after: u64) -> Result<Replayed, String> {
        let cluster = self.node.cluster().ok_or(MOVED)?;
        let shard = durable::shard_of(cluster, &self.connector);
        let leader = cluster.leader(shard).ok_or(MOVED)?;
        let body = serde_json::json!([self.connector, after]).to_string();
        let link = cluster.link_epoch(leader);
        let moved = async {
            while cluster.leader(shard) == Some(leader) && cluster.link_epoch(leader) == link {
                sleep(RESUBMIT_PAUSE).await;
            }
        };
        let response = tokio::select! {
            biased;
            response = self.node.call(leader, SERVICE, body.into(), RESULT_WAIT) => response,
            () = moved => return Err(MOVED.to_owned()),
        };
        let response = response.map_err(|error| {
            format!("cannot ask the connector's node, which may need an upgrade: {error}")
        })?;
        serde_json::from_slice(&response).map_err(|error| error.to_string())?
    }
}

/// Handles a call of `SERVICE`.
pub(super) async fn serve(registry: Arc<Registry>, body: Bytes) -> Result<Bytes, String> {
    let (connector, after): (String, u64) =
        serde_json::from_slice(&body).map_err(|error| error.to_string())?;
    let replay = async {
        let requests = registry.control(&connector)?.replays.lock().clone()?;
        let (reply, result) = oneshot::channel();
        requests.send((after, reply)).await.ok()?;
        result.await.ok()
    };
    let result = replay.await.unwrap_or_else(|| Err(MOVED.to_owned()));
    Ok(serde_json::json!(result).to_string().into())
}

impl Runner<'_> {
    /// Serves one request at a time. With `is_shared`, the sink also writes the queue.
    pub(super) async fn serve_replays(&self, sink: &Mutex<impl Sink>, is_shared: bool) {
        let (sender, mut requests) = mpsc::channel(1);
        *self.control.replays.lock() = Some(sender);
        let mut size = 1;
        while let Some((after, reply)) = requests.recv().await {
            if after == 0 {
                size = 1;
            }
            _ = reply.send(Box::pin(self.replay(sink, is_shared, after, &mut size)).await);
        }
    }

    /// `size` is that of the next write. It doubles after a success, and is 1 after a failure.
    async fn replay(
        &self,
        sink: &Mutex<impl Sink>,
        is_shared: bool,
        after: u64,
        size: &mut usize,
    ) -> Result<Replayed, String> {
        let queue = dead_letter_queue(&self.spec.name);
        let mut replayed = Replayed::default();
        let Some(epoch) = durable::read(self.cluster, &queue).map(|queue| queue.epoch) else {
            return Ok(replayed);
        };
        let mut reader = self.read_dead_letters(after);
        reader.fill(&Aside::default()).await;
        let until = Instant::now() + REQUEST_TIME;
        while let Some(first) = reader.items().first().map(|first| first.id.position) {
            if Instant::now() > until {
                replayed.next = Some(first - 1);
                break;
            }
            let mut letters = reader.take(reader.head(*size, u64::MAX).len());
            reader.keep_queued(&mut letters);
            letters.retain(|it| self.spec.keep_expired || !it.message.is_expired(clock::wall_ms()));
            let (answers, hung_for) = write(sink, &letters).await?;
            let mut steps = Vec::new();
            let mut unfinished = Vec::new();
            *size = size.saturating_mul(2);
            for (letter, answer) in letters.into_iter().zip(answers) {
                match answer {
                    Some(Ok(())) => {
                        steps.push((letter.id.position, QueueStep::Completed));
                        continue;
                    }
                    // The next request would count one that follows the cursor again.
                    Some(Err(error)) if unfinished.is_empty() => {
                        replayed.refused += 1;
                        replayed.last_error = Some(error);
                    }
                    _ => unfinished.push(letter),
                }
                *size = 1;
            }
            if !steps.is_empty() {
                replayed.stored += steps.len() as u64;
                self.reporter.delivered(steps.len() as u64);
                self.reporter.accepted();
                let action = ConsumerAction::Acknowledge { epoch, steps };
                let removed = durable::submit(self.cluster, &queue, action).await;
                if !matches!(removed, Ok(Outcome::Done)) {
                    return Err("cannot remove replayed dead letters".to_owned());
                }
            }
            if let Some(took) = hung_for.filter(|_| is_shared) {
                _ = timeout(took * NEW_PER_RETRY, self.wait_for_empty_queue()).await;
            }
            reader.put_back(unfinished);
            reader.fill(&Aside::default()).await;
        }
        Ok(replayed)
    }

    async fn wait_for_empty_queue(&self) {
        while durable::read(self.cluster, &self.spec.name).is_some_and(|it| it.messages > 0) {
            sleep(RESUBMIT_PAUSE).await;
        }
    }
}

/// `None` if the dead letter must be written alone.
type Answer = Option<Result<(), String>>;

/// Returns the answer for each dead letter, and the duration of a write that timed out. Fails in an
/// outage.
async fn write(
    sink: &Mutex<impl Sink>,
    letters: &[Item],
) -> Result<(Vec<Answer>, Option<Duration>), String> {
    if letters.is_empty() {
        return Ok((Vec::new(), None));
    }
    let restored = |letter: &Item| original(&letter.message).unwrap_or_else(|| letter.clone());
    let batch: Vec<Item> = letters.iter().map(restored).collect();
    let mut sink = timeout(SINK_WAIT, sink.lock())
        .await
        .map_err(|_| "the connector is waiting for the other system")?;
    if let Some(Err(failure)) = sink.check().await {
        return Err(failure.text);
    }
    let began = Instant::now();
    let written = sink.write_dead_letters(&batch).await;
    let cause = sink.take_cause();
    let hung_for = (cause == Some(Cause::TimedOut)).then(|| began.elapsed());
    let failure = written.failure.map_or(MOVED.to_owned(), |it| it.text);
    let answer = |index: usize| match written.verdicts.get(index) {
        Some(Verdict::Done) => Some(Ok(())),
        Some(Verdict::Rejected { detail, .. }) => Some(Err(detail.clone())),
        Some(Verdict::Retry) | None => None,
    };
    let mut answers: Vec<_> = (0..batch.len()).map(answer).collect();
    for (index, _, detail) in sink.take_skipped() {
        answers[index] = Some(Err(detail.to_owned()));
    }
    match answers[..] {
        [None] if cause.is_none_or(Cause::is_outage) => Err(failure),
        [None] => Ok((vec![Some(Err(failure))], hung_for)),
        _ => Ok((answers, hung_for)),
    }
}
