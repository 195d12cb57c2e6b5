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
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use prometheus::IntCounter;

use super::RateLimited;
use files::Files;
pub use line::{ClientInfo, Event, IsSecret};

#[doc(hidden)]
pub use crate::compat::Who;

/// Capacity of the buffer of unwritten lines.
const WAITING_BYTES_MAX: usize = 16 * 1024 * 1024;
/// A batch is written after this delay or at `BATCH_BYTES`. One write and one wake-up per line
/// would add about a tenth to the CPU cost of a connection.
const GATHER: Duration = Duration::from_millis(20);
const GATHER_BYTES: usize = 256 * 1024;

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
pub struct EventLog(Option<Arc<Way>>);

#[derive(Debug)]
struct Way {
    shared: Arc<Shared>,
    lost_total: IntCounter,
    clock: Clock,
    is_secret: IsSecret,
}

/// Wall clock, milliseconds since the epoch.
type Clock = fn() -> u64;

#[derive(Debug, Default)]
struct Shared {
    waiting: Mutex<Waiting>,
    /// Notified when `pending` changes.
    changed: Condvar,
}

/// Work for the writer thread.
#[derive(Debug, Default)]
struct Waiting {
    text: String,
    lines: u64,
    /// Lost lines that the log has not reported yet.
    lost: u64,
    /// Each sender is dropped once the current `text` is written.
    flushes: Vec<SyncSender<()>>,
    /// The last handle was dropped.
    closed: bool,
}

impl Waiting {
    fn is_urgent(&self) -> bool {
        self.text.len() >= GATHER_BYTES || !self.flushes.is_empty() || self.closed
    }
}

impl EventLog {
    /// Starts the writer thread. Text that matches `is_secret` is never written. If the folder is
    /// not writable, lines are lost and a warning is logged at most once a minute.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(files: EventLogFiles, lost_total: IntCounter, clock: Clock, is_secret: IsSecret) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let way = Way { shared: Arc::clone(&shared), lost_total: lost_total.clone(), clock, is_secret };
        thread::Builder::new()
            .name("event-log".to_owned())
            .spawn(move || write_all(&shared, Files::new(files), &lost_total, clock))?;
        Ok(Self(Some(Arc::new(way))))
    }

    /// Whether events are written.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Queues an event for writing. Never waits for the disk.
    pub fn record(&self, event: &Event<'_>) {
        let Some(way) = &self.0 else { return };
        let mut line = String::with_capacity(192);
        line::write(&mut line, (way.clock)(), way.is_secret, event);
        let mut waiting = way.shared.waiting.lock();
        if waiting.text.len() + line.len() > WAITING_BYTES_MAX {
            waiting.lost += 1;
            way.lost_total.inc();
            return;
        }
        let before = waiting.text.len();
        waiting.text.push_str(&line);
        waiting.lines += 1;
        let is_first = before == 0 || (before < GATHER_BYTES && waiting.text.len() >= GATHER_BYTES);
        drop(waiting);
        if is_first {
            way.shared.changed.notify_one();
        }
    }

    /// Blocks until all queued events are written, for at most `allowed`.
    pub fn flush(&self, allowed: Duration) {
        let Some(way) = &self.0 else { return };
        let (done, wait) = sync_channel(0);
        way.shared.waiting.lock().flushes.push(done);
        way.shared.changed.notify_one();
        _ = wait.recv_timeout(allowed);
    }
}

impl Drop for Way {
    fn drop(&mut self) {
        self.shared.waiting.lock().closed = true;
        self.shared.changed.notify_one();
    }
}

/// The writer thread. Ends when the last handle is dropped.
fn write_all(shared: &Shared, mut files: Files, lost_total: &IntCounter, clock: Clock) {
    let mut spare = String::new();
    loop {
        let mut taken = take(shared, spare);
        let told = mem::take(&mut taken.lost);
        if told > 0 {
            let mut line = String::new();
            line::write(&mut line, clock(), |_| false, &Event::LinesLost { count: told });
            taken.text.insert_str(0, &line);
        }
        if let Err(error) = files.append(taken.text.as_bytes()) {
            shared.waiting.lock().lost += told + taken.lines;
            lost_total.inc_by(taken.lines);
            crate::warn_limited!(CANNOT_WRITE, path = %files.path().display(), %error, "the event log cannot be written; its lines are lost");
        }
        if taken.closed {
            return;
        }
        taken.text.clear();
        taken.text.shrink_to(GATHER_BYTES);
        spare = taken.text;
    }
}

/// Waits for the next batch of lines. `spare` is the empty buffer for the batch after it.
fn take(shared: &Shared, spare: String) -> Waiting {
    let mut waiting = shared.waiting.lock();
    while waiting.text.is_empty() && !waiting.is_urgent() {
        shared.changed.wait(&mut waiting);
    }
    if !waiting.is_urgent() {
        _ = shared.changed.wait_while_for(&mut waiting, |waiting| !waiting.is_urgent(), GATHER);
    }
    let closed = waiting.closed;
    mem::replace(&mut *waiting, Waiting { text: spare, closed, ..Waiting::default() })
}

#[cfg(test)]
#[path = "event_log_test.rs"]
mod tests;
