//! Limits on configuration files, and limits that several modules share.

/// Bytes in a file, before and after placeholders are replaced.
pub(super) const FILE_SIZE_MAX: usize = 1024 * 1024;
/// Nesting depth of elements. HiveMQ's deepest element is at depth 8.
pub(super) const DEPTH_MAX: usize = 32;
pub(super) const ELEMENTS_MAX: usize = 20_000;
/// Errors, warnings or notes that are shown for one file.
pub(super) const DIAGNOSTICS_MAX: usize = 100;

/// Bytes and elements in a credentials file: enough for about 100,000 users.
pub(super) const CREDENTIALS_SIZE_MAX: usize = 64 * 1024 * 1024;
pub(super) const CREDENTIALS_ELEMENTS_MAX: usize = 1_000_000;

/// JWT keys in total. Verifying a token may have to try each of them.
pub(super) const JWT_KEYS_MAX: usize = 64;

/// Declared shared subscriptions. This many fit in one Raft command, whatever their names.
pub(super) const DECLARED_MAX: usize = 5_000;
/// More elements than fit in `FILE_SIZE_MAX`, so that the error names `DECLARED_MAX` instead.
pub(super) const DECLARED_ELEMENTS_MAX: usize = 300_000;

/// Characters in the cluster secret.
pub(super) const SECRET_LEN_MIN: usize = 16;
/// Bytes in a node name, listener name, host or URL path.
pub(super) const NAME_LEN_MAX: usize = 255;
/// Bytes in a file path: `PATH_MAX` on Linux.
pub(super) const FILE_PATH_LEN_MAX: usize = 4096;
/// Heartbeat intervals per election timeout. With fewer, one lost heartbeat starts an election.
pub(super) const HEARTBEATS_PER_ELECTION_MIN: u64 = 3;

/// Bytes in a Server Reference, which must fit in the packets of small clients.
pub(super) const REFERENCE_LEN_MAX: usize = 1024;

/// Rules in `<prevented-messages>`, per direction.
pub(super) const PREVENTED_RULES_MAX: usize = 100;
