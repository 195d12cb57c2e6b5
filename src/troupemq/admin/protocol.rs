//! The wire format: one JSON line as the request, and JSON lines as the response.

use serde::{Deserialize, Serialize};

use super::report::StatusReport;

/// The protocol version. Client and node are usually the same binary, but may be different
/// releases.
pub const VERSION: u16 = 1;
/// Maximum request size in bytes.
pub const REQUEST_BYTES_MAX: u64 = 64 * 1024;
/// Maximum size of a response line in bytes.
pub const LINE_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Progress text is truncated to this many bytes.
pub const TEXT_BYTES_MAX: usize = 4 * 1024;

/// A client's request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub version: u16,
    #[serde(flatten)]
    pub command: Command,
}

/// The admin commands. Each can safely be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "kebab-case")]
pub enum Command {
    /// Returns this node's view of the cluster immediately.
    Status,
    /// Disconnects clients, refuses new ones and gives up leadership, until `Undrain` or a restart.
    Drain,
    Undrain,
    /// Makes nodes with more than their share of clients disconnect the excess.
    Rebalance,
    /// Removes this node from the cluster permanently and stops it.
    Leave,
    /// Removes a dead member by name.
    Forget {
        node: String,
    },
    /// Transfers leadership of `group` (`meta` or a shard number; by default all groups this node
    /// leads) to `to` (by default the most up-to-date voter).
    TransferLeadership {
        to: Option<String>,
        group: Option<String>,
    },
    /// Lists this node's bans.
    Bans,
    /// Removes this node's ban of a client id, an address, or both.
    Pardon {
        client_id: Option<String>,
        address: Option<String>,
    },
    /// Lists the fullest queues of sessions and shared subscriptions.
    Queues {
        top: usize,
    },
    /// Lets this node's empty replicas vote without being refilled.
    AcceptLoss,
}

/// One line of the response. The last line is `Done` or `Failed`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Line {
    Progress {
        text: String,
    },
    Done {
        #[serde(flatten)]
        answer: Answer,
    },
    /// The error says what failed and what to do.
    Failed {
        error: String,
    },
}

/// The result of a successful command.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    Text(String),
    Status(Box<StatusReport>),
}
