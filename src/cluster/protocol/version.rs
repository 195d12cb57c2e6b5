//! The node protocol versions that this program supports.

use crate::replica::since;

/// The range of supported protocol versions. `since` lists the features of each.
pub const VERSION_MIN: u16 = since::BASELINE;
pub const VERSION_MAX: u16 = 10;

/// How long all members must run the new release before the cluster version is raised.
const RAISE_AFTER_MS: u64 = 60_000;

/// The protocol settings of this node. Only tests of mixed releases change the defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Protocol {
    /// The newest supported version.
    pub max: u16,
    pub raise_after_ms: u64,
}

impl Default for Protocol {
    fn default() -> Self {
        Self {
            max: VERSION_MAX,
            raise_after_ms: RAISE_AFTER_MS,
        }
    }
}
