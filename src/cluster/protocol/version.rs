//! The node protocol versions that this program supports.

/// The version of the previous release, and that of this one. `since` lists the features of each.
/// At a release, raise the minimum and delete the checks that it makes true.
pub(crate) const VERSION_MIN: u16 = 11;
pub(crate) const VERSION_MAX: u16 = 12;

/// From this version on, every link has TLS, and the proofs of the cluster secret cover its session.
pub const ENCRYPTED_LINKS: u16 = 12;

/// Whether this program works at a protocol version or a cluster version. Data of an older cluster
/// version is only read and converted.
pub(crate) fn is_supported(version: u16) -> bool {
    version >= VERSION_MIN
}

/// How long all members must run the new release before the cluster version is raised.
const RAISE_AFTER_MS: u64 = 60_000;

/// The protocol settings of this node. Only tests of mixed releases change the defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Protocol {
    /// The newest supported version. A value below that of the previous release counts as that.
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
