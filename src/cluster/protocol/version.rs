//! The node protocol versions that this program supports.

/// Protocol versions this program speaks. 2: large payloads in pieces, and commands in parts; a node of version 1 could not apply them.
/// 3: more `Control` messages, see there; the cluster's level (`versions`). 4: `Command::Unheard`, `PeerMessage::Load`.
pub const VERSION_MIN: u16 = 2;

pub const VERSION_MAX: u16 = 4;

/// How long all members must have been of the new release before the cluster uses what only that has.
const RAISE_AFTER_MS: u64 = 60_000;

/// Versions this node speaks. Others than the default are for tests of mixed releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Protocol {
    /// The newest.
    pub max: u16,
    pub raise_after_ms: u64,
}

impl Default for Protocol {
    fn default() -> Self {
        Self { max: VERSION_MAX, raise_after_ms: RAISE_AFTER_MS }
    }
}
