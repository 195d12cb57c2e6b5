//! Errors of cluster startup and command submission.

/// Why the cluster part cannot start.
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
    /// No majority in reach, or not a member yet: refuse with 0x88.
    #[error("the shard has no leader in reach")]
    Unavailable,
    /// Too much is waiting already: refuse with 0x89, or stop reading the client.
    #[error("too many commands wait for the shard")]
    Overloaded,
    /// Applied for sure or not at all, unknown which (a snapshot skipped the answer, or the incarnation was lost).
    #[error("the outcome of the command is unknown")]
    Unknown,
}
