//! Errors of cluster startup and command submission.

/// Why the cluster cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("cluster is stopped")]
    Stopped,
    #[error("cannot listen for peers on {address}: {source}")]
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
