//! Performs a write within its deadline, and holds the concurrent writes of postponed messages.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::sink::{Cause, Failure, Item, Sink, Skipped, Written};

/// A write that has ended.
pub(super) struct Ended {
    pub(super) batch: Vec<Item>,
    pub(super) written: Written,
    pub(super) skipped: Vec<Skipped>,
    pub(super) left_out: u64,
    pub(super) cause: Option<Cause>,
    pub(super) took: Duration,
    pub(super) is_abandoned: bool,
}

pub(super) async fn write(
    sink: &mut impl Sink,
    batch: Vec<Item>,
    deadline: Option<Duration>,
) -> Ended {
    let began = Instant::now();
    let written = timeout(deadline.unwrap_or(Duration::MAX), sink.write(&batch)).await;
    let took = began.elapsed();
    let is_abandoned = written.is_err();
    let written = written
        .unwrap_or_else(|_| Written::failed(Failure::new("a write took much longer than usual")));
    let cause = if is_abandoned {
        Some(Cause::TimedOut)
    } else {
        sink.take_cause()
    };
    Ended {
        batch,
        written,
        skipped: sink.take_skipped(),
        left_out: sink.take_left_out(),
        cause,
        took,
        is_abandoned,
    }
}

/// Dropping this abandons the writes.
#[derive(Default)]
pub(super) struct Concurrent {
    tasks: JoinSet<(u64, Ended)>,
    /// The size of each message, by position.
    bytes: BTreeMap<u64, usize>,
}

impl Concurrent {
    pub(super) fn bytes(&self) -> usize {
        self.bytes.values().sum()
    }

    /// The highest position that is being written, or 0.
    pub(super) fn through(&self) -> u64 {
        self.bytes
            .last_key_value()
            .map_or(0, |(position, _)| *position)
    }

    pub(super) fn begin(&mut self, mut sink: impl Sink, item: Item, deadline: Option<Duration>) {
        let position = item.id.position;
        self.bytes.insert(position, item.message.memory_bytes());
        self.tasks
            .spawn(async move { (position, write(&mut sink, vec![item], deadline).await) });
    }

    /// Waits until a write ends. Returns `None` if its task has failed. Cancelling this loses no
    /// result.
    pub(super) async fn ended(&mut self) -> Option<Ended> {
        let Some(joined) = self.tasks.join_next().await else {
            return std::future::pending().await;
        };
        let (position, ended) = joined.ok()?;
        self.bytes.remove(&position);
        Some(ended)
    }
}
