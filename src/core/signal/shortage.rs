//! Messages that are dropped because the cluster has no room for them.
//!
//! As in `withheld`, such a drop has the nearest released `DropReason`, and its message ends with a
//! user property that gives the true cause.

use std::sync::Arc;

use super::withheld::{detail_of, with_detail};
use super::{DropReason, Dropped};
use crate::mqtt::Message;

/// What the cluster lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Shortage {
    Memory,
    Disk,
}

impl Shortage {
    /// The message to report for such a drop.
    pub fn mark(self, message: &Arc<Message>) -> Arc<Message> {
        with_detail(Arc::clone(message), self.detail())
    }

    pub(super) fn of(dropped: &Dropped) -> Option<Self> {
        let is_at_limit = matches!(
            dropped.reason,
            DropReason::RetainedMessageLimitReached | DropReason::ClientMessageQueueFull
        );
        let detail = detail_of(&dropped.message).filter(|_| is_at_limit)?;
        [Self::Memory, Self::Disk]
            .into_iter()
            .find(|shortage| shortage.detail() == detail)
    }

    /// The value of `hmq-drop-reason`.
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Memory => "Memory Full",
            Self::Disk => "Disk Full",
        }
    }

    fn detail(self) -> &'static str {
        match self {
            Self::Memory => "the cluster's memory is full",
            Self::Disk => "a node has reached its disk reserve",
        }
    }
}
