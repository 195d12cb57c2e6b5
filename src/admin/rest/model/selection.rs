//! What a destructive request is about to remove.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The items that a request would act on now.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Selection {
    pub count: usize,
    /// Give it to the request as `upTo`, so that it spares the items that arrive until then.
    #[schema(value_type = String)]
    pub up_to: UpTo,
}

/// The end of a selection. It holds all its state, so it is valid on every node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct UpTo {
    /// The time of the latest item, for items that have no sequence number.
    pub(crate) at_ms: u64,
    /// Tells a stored queue from a later one of the same owner.
    pub(crate) queue: u64,
    /// The first sequence number of that queue that is not selected.
    pub(crate) next_seq: u64,
    /// Likewise, the first position of the backlogs.
    pub(crate) position: u64,
}

impl UpTo {
    pub(crate) fn time(at_ms: u64) -> Self {
        Self {
            at_ms,
            ..Self::default()
        }
    }
}

impl fmt::Display for UpTo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            at_ms,
            queue,
            next_seq,
            position,
        } = self;
        write!(f, "{at_ms}-{queue}-{next_seq}-{position}")
    }
}

impl From<UpTo> for String {
    fn from(up_to: UpTo) -> Self {
        up_to.to_string()
    }
}

impl TryFrom<String> for UpTo {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let numbers: Result<Vec<u64>, _> = text.split('-').map(u64::from_str).collect();
        match numbers.as_deref() {
            Ok(&[at_ms, queue, next_seq, position]) => Ok(Self {
                at_ms,
                queue,
                next_seq,
                position,
            }),
            _ => Err("use the value of 'upTo' from the count unchanged"),
        }
    }
}
