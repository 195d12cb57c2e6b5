//! What the REST API shows of a connector's configuration, and the replay of its dead letters.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::sink::Failure;

/// It is not part of the status, because the health details need no login.
#[derive(Clone, Default)]
pub struct Description {
    /// The external system, without secrets.
    pub destination: Option<String>,
    /// The topic filters of the messages that it sends.
    pub topics: Vec<String>,
    pub dead_letters: Option<Arc<dyn DeadLetters>>,
}

/// The refused messages that a connector keeps. Any node can replay them.
pub trait DeadLetters: Send + Sync {
    /// Writes some or all dead letters again, and deletes those that are accepted. `after` is the
    /// previous [`Replayed::next`]. Cancelling it loses no message.
    fn replay(&self, after: Option<u64>) -> BoxFuture<'_, Result<Replayed, Failure>>;
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Replayed {
    pub stored: u64,
    /// These remain dead letters.
    pub refused: u64,
    pub last_error: Option<String>,
    /// `None` if all dead letters were tried.
    pub next: Option<u64>,
}
