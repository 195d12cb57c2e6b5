//! Reads the queue of a receiver that is short of room, and names a receiver that holds publishers
//! back in the log and the metrics.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};

use super::probe::{self, Probed, Watched};
use super::releases;
use crate::actor::context::ServerContext;
use crate::actor::flow::overflow::{self, Occupancy};
use crate::actor::flow::pace::{Pace, Progress};
use crate::actor::flow::receiver_window::{FULL, Next, Sample, Status};
use crate::actor::mailbox::clock;
use crate::config::Backpressure;
use crate::telemetry::RateLimited;

/// The pause between readings doubles from the first value to the second while a receiver finishes
/// nothing.
const PAUSE_MIN_MS: u64 = 1;
const PAUSE_MAX_MS: u64 = 32;
/// The pause while no publisher waits.
const IDLE_PAUSE_MS: u64 = 100;
/// A receiver whose queue cannot be read for this long counts as stalled.
const UNREADABLE_MAX: Duration = Duration::from_secs(10);
/// Longer names of receivers are cut.
const NAME_CHARS_MAX: usize = 200;

/// Bounds the series of the metric, whose labels clients choose.
static SERIES: Semaphore = Semaphore::const_new(100);
static HOLDING: RateLimited = RateLimited::new(Duration::from_secs(1));
static RELEASED: RateLimited = RateLimited::new(Duration::from_secs(1));

/// Runs until the receiver has room again. `unit` is the weight of a small message.
///
/// Only the pauses between readings count towards its pace. A reading that is slow, for example
/// during an election, therefore does not make the receiver look stalled.
pub(super) async fn run(node: Arc<ServerContext>, receiver: Watched, wanted: Arc<Notify>, unit: u32) {
    let (windows, usage) = (&node.limits.windows, receiver.usage());
    let mut report = Report { node: &node, receiver: &receiver, last: Status::default(), is_logged: false, series: None };
    let (mut progress, mut read_at) = (Progress::default(), Instant::now());
    let (mut pause_ms, mut waited_ms, mut announce_at) = (PAUSE_MIN_MS, 0, read_at);
    let mut confirmed_ms = 0;
    releases::listen(&node);
    loop {
        let (seen, via_outbox) = usage.begin_reading();
        let (requested_ms, owner, is_replicated) = (clock::wall_ms(), receiver.state(), receiver.shard(&node).is_some());
        let (last, mut occupancy) = (report.last, None);
        let catch_up = if last.is_overflowing {
            confirmed_ms = overflow::last_confirmed_ms([confirmed_ms, probe::last_entry_ms(&node, &receiver)], requested_ms);
            seen > 0 || requested_ms - confirmed_ms >= overflow::CONFIRM_MS
        } else {
            !last.is_released && (seen > 0 || pause_ms == PAUSE_MAX_MS)
        };
        let (fill, pace, elapsed_ms) = match probe::read(&node, &receiver, catch_up, via_outbox).await {
            Probed::Gone => return windows.stop(usage),
            Probed::Reading(reading) => {
                if catch_up || !is_replicated {
                    confirmed_ms = requested_ms;
                }
                let valid_ms =
                    confirmed_ms..confirmed_ms + if is_replicated { 2 * overflow::CONFIRM_MS } else { overflow::VALID_MS };
                let limit = last.is_released.then(|| probe::discards_beyond(&node, &receiver)).flatten();
                occupancy = limit.map(|limit| Occupancy { messages: reading.messages, limit, valid_ms, owner });
                let has_moved = progress.observe(reading, waited_ms, unit);
                pause_ms = if has_moved { PAUSE_MIN_MS } else { (pause_ms * 2).min(PAUSE_MAX_MS) };
                let pace = match progress.pace {
                    pace if pace == Pace::Stalled || node.resources().backpressure != Backpressure::Auto => pace,
                    // Probably a person who watches `#`.
                    _ if progress.stays_slow && !is_replicated => Pace::Stalled,
                    _ => Pace::Normal,
                };
                (reading.fill, pace, capped_ms(std::mem::replace(&mut read_at, Instant::now())))
            }
            Probed::Failed if read_at.elapsed() >= UNREADABLE_MAX => {
                sleep(Duration::from_millis(IDLE_PAUSE_MS)).await;
                (FULL, Pace::Stalled, 0)
            }
            Probed::Failed => {
                usage.add(0, via_outbox);
                sleep(Duration::from_millis(PAUSE_MIN_MS)).await;
                continue;
            }
        };
        // At such a rate, the commits of a replicated queue set its pace, and not the client.
        let uses_grace = !progress.is_fast(elapsed_ms) || !is_replicated;
        let next = windows.record(usage, Sample { seen, fill, pace, elapsed_ms, uses_grace, occupancy }, unit);
        report.update(windows.status(usage).unwrap_or_default());
        if report.last.release_ms > 0 && read_at >= announce_at {
            announce_at = read_at + Duration::from_millis(releases::INTERVAL_MS);
            releases::announce(&node, &receiver, report.last.release_ms);
        }
        waited_ms = match next {
            Next::Stop => return,
            Next::Soon if !report.last.is_released && usage.used() > windows.limits().window / 2 => 0,
            Next::Soon => {
                sleep(Duration::from_millis(pause_ms)).await;
                pause_ms
            }
            Next::Later => {
                let since = Instant::now();
                let pause_ms = if report.last.is_overflowing { overflow::READ_INTERVAL_MS } else { IDLE_PAUSE_MS };
                let _ = timeout(Duration::from_millis(pause_ms), wanted.notified()).await;
                capped_ms(since)
            }
        };
    }
}

/// The time since an instant, rounded. Time beyond the longest pause is the node's delay, not the receiver's.
fn capped_ms(since: Instant) -> u64 {
    u64::try_from((since.elapsed().as_micros() + 500) / 1000).unwrap_or(u64::MAX).min(IDLE_PAUSE_MS)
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
        let (last, publishers) = (std::mem::replace(&mut self.last, status), status.held_publishers);
        if publishers == 0 && last.held_publishers == 0 && last.is_released == status.is_released {
            return;
        }
        let (kind, name) = match self.receiver {
            Watched::Client(route) => ("client", route.client.to_string()),
            Watched::Group(group, _) => ("shared", group.full().to_string()),
        };
        let (receiver, metrics) = (name.chars().take(NAME_CHARS_MAX).collect::<String>(), &self.node.metrics.vitals);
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
            let _absent =
                self.series.take().map(|_| metrics.backpressure_waiting_publishers.remove_label_values(&[kind, &receiver]));
            return;
        }
        self.series = self.series.take().or_else(|| SERIES.try_acquire().ok());
        if self.series.is_some() {
            metrics.backpressure_waiting_publishers.with_label_values(&[kind, &receiver]).set(publishers.into());
        }
        if !self.is_logged && HOLDING.admit(std::time::Instant::now()).is_some() {
            self.is_logged = true;
            tracing::warn!(kind, ?receiver, publishers, "a full receiver is holding publishers back");
        }
    }
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        self.update(Status::default());
    }
}
