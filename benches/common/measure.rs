//! Readings of the nodes' memory, disk space and writes. Each is the largest among the nodes.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use crate::common::nodes::{Node, Trio};
use crate::common::{Failure, proc};

pub(crate) const MIB: u64 = 1024 * 1024;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);
const WAIT_MAX: Duration = Duration::from_secs(180);

fn largest(trio: &Trio, read: impl Fn(&Node) -> Option<u64>) -> u64 {
    trio.nodes.iter().filter_map(read).max().unwrap_or(0)
}

/// Anonymous resident memory, which is what a memory limit cannot reclaim.
pub(crate) fn memory(trio: &Trio) -> u64 {
    largest(trio, |node| proc::user_bytes(node.pid()?).ok())
}

/// Runs `work`, and returns its result and the peak memory meanwhile.
pub(crate) fn peak<T: Send>(
    trio: &Trio,
    work: impl FnOnce() -> Result<T, Failure> + Send,
) -> Result<(T, u64), Failure> {
    thread::scope(|scope| {
        let work = scope.spawn(work);
        let mut peak = 0;
        while !work.is_finished() {
            peak = peak.max(memory(trio));
            thread::sleep(SAMPLE_INTERVAL);
        }
        Ok((
            work.join().map_err(|_| "a client failed")??,
            peak.max(memory(trio)),
        ))
    })
}

/// The allocated size of a data directory.
pub(crate) fn disk(trio: &Trio) -> u64 {
    fn size(path: &Path) -> u64 {
        let inside = fs::read_dir(path)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| size(&entry.path()));
        fs::symlink_metadata(path).map_or(0, |file| file.blocks() * 512) + inside.sum::<u64>()
    }
    largest(trio, |node| Some(size(&node.data())))
}

/// Bytes written to storage since the process started.
pub(crate) fn written(trio: &Trio) -> u64 {
    largest(trio, |node| proc::written_bytes(node.pid()?).ok())
}

/// Waits until the nodes have written less than 1 MiB in two seconds.
pub(crate) fn settle(trio: &Trio) {
    let mut before = written(trio);
    loop {
        thread::sleep(Duration::from_secs(2));
        let now = written(trio);
        if now.saturating_sub(std::mem::replace(&mut before, now)) < MIB {
            return;
        }
    }
}

pub(crate) fn until(what: &str, is_true: impl FnMut() -> bool) -> Result<(), Failure> {
    poll(what, WAIT_MAX, Duration::from_millis(200), is_true)
}

pub(crate) fn poll(
    what: &str,
    within: Duration,
    interval: Duration,
    mut is_true: impl FnMut() -> bool,
) -> Result<(), Failure> {
    let began = Instant::now();
    while !is_true() {
        if began.elapsed() > within {
            return Err(format!("not within {within:?}: {what}").into());
        }
        thread::sleep(interval);
    }
    Ok(())
}

/// Whether every node is still running and ready.
pub(crate) fn all_serve(trio: &Trio) -> bool {
    trio.nodes
        .iter()
        .all(|node| node.samples().get("troupemq_ready") == Some(&1.0))
}
