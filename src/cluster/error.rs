//! Errors of cluster startup and command submission.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::telemetry::{Metrics, SubmitFailure, bind_advice};

/// Why the cluster cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("cluster is stopped")]
    Stopped,
    #[error("cannot listen for peers on {address}: {source}{}", bind_advice(.source))]
    Bind {
        address: std::net::SocketAddr,
        #[source]
        source: std::io::Error,
    },
    #[error("<cluster><transport><tcp><tls>: {0}")]
    Tls(#[from] crate::config::tls::TlsError),
    #[error("{0}")]
    Storage(#[from] crate::storage::StorageError),
    #[error("raft: {0}")]
    Raft(String),
}

/// Why a command has no outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// No majority is reachable, or this node is not a member yet. Refuse the client with 0x88.
    #[error("the shard has no reachable leader")]
    Unavailable,
    /// Too many commands are pending. Refuse the client with 0x89, or stop reading from it.
    #[error("too many commands are pending for the shard")]
    Overloaded,
    /// The command may or may not be applied: it timed out, a snapshot skipped its outcome, or the
    /// incarnation ended.
    #[error("the outcome of the command is unknown")]
    Unknown,
}

/// Failed commands that are not yet in `troupemq_submit_failures_total`.
#[derive(Debug, Default)]
pub(crate) struct FailureCounts {
    unavailable: AtomicUsize,
    overloaded: AtomicUsize,
    unknown: AtomicUsize,
}

impl FailureCounts {
    /// Counts `commands` that failed with `error`, and returns the error.
    #[cold]
    pub(crate) fn count(&self, error: SubmitError, commands: usize) -> SubmitError {
        let count = match error {
            SubmitError::Unavailable => &self.unavailable,
            SubmitError::Overloaded => &self.overloaded,
            SubmitError::Unknown => &self.unknown,
        };
        count.fetch_add(commands, Ordering::Relaxed);
        error
    }

    /// Moves the counts to the metric, so that concurrent scrapes add each failure once.
    pub(crate) fn report(&self, metrics: &Metrics) {
        for (cause, count) in [
            (SubmitFailure::Unavailable, &self.unavailable),
            (SubmitFailure::Overloaded, &self.overloaded),
            (SubmitFailure::Unknown, &self.unknown),
        ] {
            metrics
                .own
                .add_submit_failures(cause, count.swap(0, Ordering::Relaxed) as u64);
        }
    }
}
