//! Delays the flushes of a broker with `slow_flush.c`, and counts them.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use tempfile::TempDir;

use super::Failure;
use super::environment::bench_directory;
use super::process::output;

const LAUNCHER: &str = "slow-flush";
const COUNTS: &str = "counts";

/// The launcher and the counters that the nodes of one cluster share.
#[derive(Debug, Clone)]
pub(crate) struct SlowFlush {
    delay_ms: usize,
    directory: Arc<TempDir>,
}

/// The totals since the nodes started.
#[derive(Clone, Copy)]
pub(crate) struct Delays {
    pub flushes: u64,
    pub total_ns: u64,
}

impl SlowFlush {
    pub(crate) fn build(delay_ms: usize) -> Result<Self, Failure> {
        let directory = TempDir::with_prefix_in("slow-flush-", bench_directory()?)?;
        let source = directory.path().join("slow_flush.c");
        fs::write(&source, include_str!("slow_flush.c"))?;
        let launcher = directory.path().join(LAUNCHER);
        output(Command::new("cc").arg(source).arg("-o").arg(launcher))?;
        Ok(Self {
            delay_ms,
            directory: Arc::new(directory),
        })
    }

    pub(crate) fn delays(&self) -> Result<Delays, Failure> {
        let bytes = fs::read(self.directory.path().join(COUNTS))?;
        let (&[flushes, total_ns], _) = bytes.as_chunks() else {
            return Err("the file of delayed flushes does not hold two counts".into());
        };
        Ok(Delays {
            flushes: u64::from_ne_bytes(flushes),
            total_ns: u64::from_ne_bytes(total_ns),
        })
    }
}

/// The command that runs `program`, with delayed flushes if `slow_flush` is given.
pub(crate) fn command(program: &Path, slow_flush: Option<&SlowFlush>) -> Command {
    let Some(SlowFlush {
        delay_ms,
        directory,
    }) = slow_flush
    else {
        return Command::new(program);
    };
    let mut command = Command::new(directory.path().join(LAUNCHER));
    command
        .arg(delay_ms.to_string())
        .arg(directory.path().join(COUNTS))
        .arg(program);
    command
}
