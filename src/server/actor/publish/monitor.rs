//! Reads the queue of a receiver that is short of room, and names a receiver that holds publishers
//! back in the log and the metrics.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};
use troupemq_core::backpressure::{Failure, Next, Reading, Request, Sample, Silence, Status};

use super::probe::{self, Probed, Watched};
use super::releases;
use crate::actor::context::ServerContext;
use crate::actor::flow::receiver_window::NAME_CHARS_MAX;
use crate::actor::mailbox::clock;
use crate::cluster::QueueReading;
use crate::telemetry::RateLimited;

/// Bounds the series of the metric, whose labels clients choose.
static SERIES: Semaphore = Semaphore::const_new(100);
static HOLDING: RateLimited = RateLimited::new(Duration::from_secs(1));
static RELEASED: RateLimited = RateLimited::new(Duration::from_secs(1));

/// Reads the queue for the receiver's `Monitor` and carries out its decisions, until it stops or
/// the receiver is gone.
pub(super) async fn run(node: Arc<ServerContext>, receiver: Watched, wanted: Arc<Notify>) {
    let windows = &node.limits.windows;
    let usage = receiver.usage();
    let started = Instant::now();
    let mut report = Report {
        node: &node,
        receiver: &receiver,
        last: Status::default(),
        is_logged: false,
        series: None,
    };
    let mut paused = Duration::ZERO;
    let mut silence = Silence::default();
    releases::listen(&node);
    loop {
        let (seen, via_outbox) = usage.begin_reading();
        let request = Request {
            seen,
            wall_ms: clock::wall_ms(),
            owner: receiver.state(),
            is_replicated: receiver.shard(&node).is_some(),
            last_entry_ms: if report.last.drops_early {
                probe::last_entry_ms(&node, &receiver)
            } else {
                0
            },
            paused,
        };
        let Some(plan) = windows.plan(usage, request) else {
            return;
        };
        let paces_by_commits = receiver.paces_by_commits(&node);
        let mut is_unpaced = paces_by_commits;
        let reading = match probe::read(&node, &receiver, plan, via_outbox).await {
            Probed::Gone => return windows.stop(usage),
            Probed::Reading(QueueReading {
                mut fill,
                messages,
                position,
            }) => {
                if silence.observe(position, started.elapsed())
                    && !paces_by_commits
                    && fill > windows.window().monitored()
                    && let Some(reading) = probe::stored_for_silent(&node, &receiver)
                {
                    is_unpaced = reading.fill < fill;
                    fill = reading.fill;
                }
                let discards_beyond = if plan.needs_limit {
                    probe::discards_beyond(&node, &receiver)
                } else {
                    None
                };
                Some(Reading {
                    fill,
                    messages,
                    position,
                    discards_beyond,
                })
            }
            Probed::Failed => match windows.failure(usage, started.elapsed()) {
                Some(Failure::Retry(pause)) => {
                    usage.add(0, via_outbox);
                    sleep(pause).await;
                    continue;
                }
                Some(Failure::GiveUp(pause)) => {
                    sleep(pause).await;
                    None
                }
                None => return,
            },
        };
        let Some(decision) = windows.record(
            usage,
            Sample {
                plan,
                reading,
                now: started.elapsed(),
            },
        ) else {
            return;
        };
        report.update(if paces_by_commits {
            Status::default()
        } else {
            decision.status
        });
        if let Some(left_ms) = decision.announce_ms {
            releases::announce(&node, &receiver, left_ms);
        }
        paused = match decision.next {
            Next::Stop => return,
            Next::Sleep(pause) if !is_unpaced => {
                sleep(pause).await;
                pause
            }
            Next::Sleep(pause) | Next::Idle(pause) => {
                let since = Instant::now();
                let _ = timeout(pause, wanted.notified()).await;
                since.elapsed()
            }
        };
    }
}

/// What has been reported about a receiver.
struct Report<'a> {
    node: &'a ServerContext,
    receiver: &'a Watched,
    last: Status,
    is_logged: bool,
    series: Option<SemaphorePermit<'static>>,
}

impl Report<'_> {
    fn update(&mut self, status: Status) {
        let last = std::mem::replace(&mut self.last, status);
        let publishers = status.held_publishers;
        if publishers == 0 && last.held_publishers == 0 && last.is_released == status.is_released {
            return;
        }
        let (kind, name) = match self.receiver {
            Watched::Client(route) => ("client", route.client.to_string()),
            Watched::Group(group, _) => ("shared", group.full().to_string()),
        };
        let receiver: String = name.chars().take(NAME_CHARS_MAX).collect();
        let metrics = &self.node.metrics.vitals;
        if status.is_released && !last.is_released {
            metrics.backpressure_releases_total.inc();
            self.is_logged = false;
            if last.held_publishers > 0 {
                crate::warn_limited!(
                    RELEASED,
                    kind,
                    ?receiver,
                    "publishers no longer wait for a slow receiver; its queue may overflow"
                );
            }
        }
        if publishers == 0 {
            let _absent = self.series.take().map(|_| {
                metrics
                    .backpressure_waiting_publishers
                    .remove_label_values(&[kind, &receiver])
            });
            return;
        }
        self.series = self.series.take().or_else(|| SERIES.try_acquire().ok());
        if self.series.is_some() {
            metrics
                .backpressure_waiting_publishers
                .with_label_values(&[kind, &receiver])
                .set(publishers.into());
        }
        if !self.is_logged && HOLDING.admit(std::time::Instant::now()).is_some() {
            self.is_logged = true;
            tracing::warn!(
                kind,
                ?receiver,
                publishers,
                "a full receiver is holding publishers back"
            );
        }
    }
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        self.update(Status::default());
    }
}
