//! `event.log`: one line per client or message event, in HiveMQ's format.
//!
//! The caller formats the line and appends it to a bounded buffer, which one thread writes in
//! batches. Callers never wait for the disk. Lines that do not fit are counted, and the log reports
//! how many are missing.

mod files;
mod line;

use std::io;
use std::mem;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use prometheus::IntCounter;

use super::RateLimited;
use crate::signal::shortage::Shortage;
use crate::signal::{DropReason, Dropped};
pub use files::Files;
pub use line::{ClientInfo, Event, IsSecret};

/// Capacity of the buffer of unwritten lines.
const PENDING_BYTES_MAX: usize = 16 * 1024 * 1024;
/// A batch is written after this delay or at `BATCH_BYTES`. One write and one wake-up per line
/// would add about a tenth to the CPU cost of a connection.
const BATCH_DELAY: Duration = Duration::from_millis(20);
const BATCH_BYTES: usize = 256 * 1024;
/// The limit of the lines about messages that slow receivers lose. A flood of them would cost as
/// much as routing the messages, and rotate all other lines out of the log within seconds.
const DROP_LINES_BURST: u32 = 10_000;
const DROP_LINE_INTERVAL: Duration = Duration::from_millis(10);
/// One line in this time counts the drops that are not listed.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(1);

static CANNOT_WRITE: RateLimited = RateLimited::new(Duration::from_secs(60));

/// Location and rotation limits of the event log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventLogFiles {
    pub folder: PathBuf,
    /// The file is rotated before it exceeds this size.
    pub file_bytes_max: u64,
    /// Number of rotated files to keep.
    pub kept_max: usize,
}

/// A cloneable handle to the event log. The default value discards all events.
#[derive(Debug, Clone, Default)]
pub struct EventLog(Option<Arc<Handle>>);

#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
    lost_total: IntCounter,
    clock: Clock,
    is_secret: IsSecret,
}

/// Wall clock, milliseconds since the epoch.
type Clock = fn() -> u64;

#[derive(Debug)]
struct Shared {
    pending: Mutex<Pending>,
    /// Notified when `pending` changes.
    changed: Condvar,
    drops: RateLimited,
}

/// Work for the writer thread.
#[derive(Debug, Default)]
struct Pending {
    text: String,
    lines: u64,
    /// Lines of a flood of drops. They do not wake the writer, which takes them with the next
    /// summary.
    flood_lines: u64,
    /// Lost lines that the log has not reported yet.
    lost: u64,
    /// Each sender is dropped once the current `text` is written.
    flushes: Vec<SyncSender<()>>,
    /// The last handle was dropped.
    closed: bool,
}

impl Pending {
    fn wakes_writer(&self) -> bool {
        self.lines > self.flood_lines
    }

    fn is_urgent(&self) -> bool {
        self.text.len() >= BATCH_BYTES || !self.flushes.is_empty() || self.closed
    }
}

impl EventLog {
    /// Starts the writer thread. Text that matches `is_secret` is never written. If the folder is
    /// not writable, lines are lost and a warning is logged at most once a minute.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(
        files: EventLogFiles,
        lost_total: IntCounter,
        clock: Clock,
        is_secret: IsSecret,
    ) -> io::Result<Self> {
        let drops = RateLimited::with_burst(DROP_LINE_INTERVAL, DROP_LINES_BURST);
        let shared = Arc::new(Shared {
            pending: Mutex::default(),
            changed: Condvar::new(),
            drops,
        });
        let handle = Handle {
            shared: Arc::clone(&shared),
            lost_total: lost_total.clone(),
            clock,
            is_secret,
        };
        thread::Builder::new()
            .name("event-log".to_owned())
            .spawn(move || write_all(&shared, Files::new(files), &lost_total, clock))?;
        Ok(Self(Some(Arc::new(handle))))
    }

    /// Whether events are written.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Queues an event for writing. Never waits for the disk.
    pub fn record(&self, event: &Event<'_>) {
        self.push_within_limit(event, |out, now_ms, is_secret| {
            line::write(out, now_ms, is_secret, event)
        });
    }

    /// Like [`Self::record`], for a drop with its true cause.
    pub fn record_drop(&self, dropped: &Dropped) {
        let event = Event::Dropped {
            receiver: &dropped.receiver,
            topic: &dropped.message.topic,
            qos: dropped.qos as u8,
            reason: dropped.reason,
        };
        let named = (dropped.is_refused() || dropped.is_node_lost()).then(|| dropped.reason_text());
        match dropped.shortage().map(Shortage::text).or(named) {
            Some(cause) if cause != dropped.reason.text() => {
                self.push_within_limit(&event, |out, now_ms, is_secret| {
                    line::write_drop(out, now_ms, is_secret, dropped, cause)
                });
            }
            _ => self.record(&event),
        }
    }

    fn push_within_limit(&self, event: &Event<'_>, write: impl FnOnce(&mut String, u64, IsSecret)) {
        let Some(handle) = &self.0 else { return };
        let drops = &handle.shared.drops;
        let is_limited = is_for_slow_receiver(event);
        if !is_limited || drops.allows(Instant::now()) {
            self.push(is_limited && drops.has_suppressed(), write);
        }
    }

    /// Like [`Self::record`], for an event of a service: `Client ID: x, IP: y <name>, key: value`.
    pub fn record_fields(
        &self,
        name: &'static str,
        who: ClientInfo<'_>,
        fields: &[(&'static str, &str)],
    ) {
        self.push(false, |out, now_ms, is_secret| {
            line::write_fields(out, now_ms, is_secret, name, &who, fields)
        });
    }

    fn push(&self, is_of_flood: bool, write: impl FnOnce(&mut String, u64, IsSecret)) {
        let Some(handle) = &self.0 else { return };
        let mut line = String::with_capacity(192);
        write(&mut line, (handle.clock)(), handle.is_secret);
        let mut pending = handle.shared.pending.lock();
        if pending.text.len() + line.len() > PENDING_BYTES_MAX {
            pending.lost += 1;
            handle.lost_total.inc();
            return;
        }
        let before = pending.text.len();
        pending.text.push_str(&line);
        let is_first = !is_of_flood && !pending.wakes_writer();
        pending.lines += 1;
        pending.flood_lines += u64::from(is_of_flood);
        let should_wake = is_first || (before < BATCH_BYTES && pending.text.len() >= BATCH_BYTES);
        drop(pending);
        if should_wake {
            handle.shared.changed.notify_one();
        }
    }

    /// Blocks until all queued events are written, for at most `allowed`.
    pub fn flush(&self, allowed: Duration) {
        let Some(handle) = &self.0 else { return };
        let (done, wait) = sync_channel(0);
        handle.shared.pending.lock().flushes.push(done);
        handle.shared.changed.notify_one();
        _ = wait.recv_timeout(allowed);
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.pending.lock().closed = true;
        self.shared.changed.notify_one();
    }
}

fn is_for_slow_receiver(event: &Event<'_>) -> bool {
    use DropReason::{ClientMessageQueueFull, Qos0ChannelNotWritable, Qos0MemoryExceeded};
    matches!(
        event,
        Event::Dropped {
            reason: ClientMessageQueueFull | Qos0MemoryExceeded | Qos0ChannelNotWritable,
            ..
        }
    )
}

/// The writer thread. Ends when the last handle is dropped.
fn write_all(shared: &Shared, mut files: Files, lost_total: &IntCounter, clock: Clock) {
    let mut spare = String::new();
    let mut summary_at = Instant::now();
    loop {
        let mut taken = take(shared, spare, summary_at);
        let is_due = Instant::now() >= summary_at;
        if is_due {
            summary_at = Instant::now() + SUMMARY_INTERVAL;
        }
        if (is_due || taken.closed || !taken.flushes.is_empty())
            && let left_out @ 1.. = shared.drops.take_suppressed()
        {
            line::write_left_out(&mut taken.text, clock(), left_out);
            taken.lines += 1;
        }
        let unreported = mem::take(&mut taken.lost);
        if unreported > 0 {
            let mut line = String::new();
            line::write(
                &mut line,
                clock(),
                |_| false,
                &Event::LinesLost { count: unreported },
            );
            taken.text.insert_str(0, &line);
        }
        if !taken.text.is_empty()
            && let Err(error) = files.append(taken.text.as_bytes())
        {
            shared.pending.lock().lost += unreported + taken.lines;
            lost_total.inc_by(taken.lines);
            crate::warn_limited!(CANNOT_WRITE, path = %files.path().display(), %error, "cannot write the event log; dropping its lines");
        }
        if taken.closed {
            return;
        }
        taken.text.clear();
        taken.text.shrink_to(BATCH_BYTES);
        spare = taken.text;
    }
}

/// Waits for the next batch of lines, or for a summary that is due. `spare` is the empty buffer for
/// the batch after it.
fn take(shared: &Shared, spare: String, summary_at: Instant) -> Pending {
    let mut pending = shared.pending.lock();
    while !pending.wakes_writer() && !pending.is_urgent() {
        if pending.text.is_empty() && shared.drops.is_idle(Instant::now()) {
            shared.changed.wait(&mut pending);
        } else if shared
            .changed
            .wait_until(&mut pending, summary_at)
            .timed_out()
        {
            break;
        }
    }
    if !pending.is_urgent() {
        _ = shared.changed.wait_while_for(
            &mut pending,
            |pending| !pending.is_urgent(),
            BATCH_DELAY,
        );
    }
    let closed = pending.closed;
    mem::replace(
        &mut *pending,
        Pending {
            text: spare,
            closed,
            ..Pending::default()
        },
    )
}

#[cfg(test)]
#[path = "event_log_test.rs"]
mod tests;
