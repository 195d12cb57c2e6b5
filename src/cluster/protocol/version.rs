//! The node protocol versions that this program supports.

/// The range of supported protocol versions.
///
/// * 2: large payloads in pieces and commands in parts, which version 1 cannot apply.
/// * 3: more `Control` messages, and the cluster version (`membership::versions`).
/// * 4: `Command::Unheard` and `PeerMessage::Load`.
/// * 5: acknowledged peer deliveries, shared payloads and byte limits.
/// * 6: durable consumers, KubeMQ channels, calls between nodes, and short leases for shard leaders.
/// * 7: short serving leases, restores that identify each item, and stored positions of store subscribers.
/// * 8: repair of damaged data from peers, counts of undelivered messages, and checksums on frames.
pub const VERSION_MIN: u16 = 2;

pub const VERSION_MAX: u16 = 8;
/// The first cluster version whose members can all read the write-ahead log.
pub(crate) const WAL_VERSION: u16 = 7;

/// The first protocol version in which a node can ask for a copy of a damaged message.
pub const REPAIR_SINCE: u16 = 8;

/// The first protocol version whose frames have checksums.
pub(crate) const CHECKSUMS_SINCE: u16 = 8;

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
        Self { max: VERSION_MAX, raise_after_ms: RAISE_AFTER_MS }
    }
}
