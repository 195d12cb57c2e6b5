//! The cluster version that introduced each feature.
//!
//! Every peer can read all that the previous release has. So an older feature is listed only if the
//! replay of an old log, or a write before the version is raised, depends on it. These values never
//! change.

/// The version of a cluster that has stored none. Version 1 is not supported, because it cannot
/// apply large payloads in parts.
pub const BASELINE: u16 = 2;

/// Session records in the inline format.
pub const INLINE_SESSIONS: u16 = 7;

/// A node with damaged data can clear a group, and get it again from its peers.
pub const REFILLS: u16 = 8;

/// Each new session, connection and shared queue gets a higher number.
pub(crate) const IDENTITIES: u16 = 9;
/// A queue may exceed its limit in messages during the grace period, and for a burst.
pub(crate) const QUEUE_EXCESS: u16 = 9;
/// A shared subscription waits for any member that leaves without UNSUBSCRIBE or DISCONNECT.
pub(crate) const MEMBER_WAITS: u16 = 9;
/// A shard records the sessions whose deadlines start again after an outage.
pub(crate) const RESTARTED_DEADLINES: u16 = 9;
/// Cluster events and failovers are recorded in replicated state.
pub(crate) const CLUSTER_EVENTS: u16 = 9;

/// With a grace period, a shared subscription also waits for a member that sends DISCONNECT.
pub(crate) const DISCONNECT_WAITS: u16 = 10;
/// A subscriber can use up its grace period.
pub(crate) const GRACE_PERIODS: u16 = 10;
/// A shard records which entries are only assumed to have been sent, and lets those expire.
pub(crate) const ASSUMED_SENT: u16 = 10;

/// Versions of lifecycle events and presence follow the shard's time, and each event of a client
/// is later than its last.
pub(crate) const TIMED_VERSIONS: u16 = 11;
/// A cluster's only shard has the limits of three (`ids::limit_factor`).
pub(crate) const SINGLE_SHARD_LIMITS: u16 = 11;
/// A publisher's user property cannot change the reason of a drop.
pub(crate) const ESCAPED_DROP_DETAILS: u16 = 11;

/// A message of a KubeMQ queue that returns again and again is delayed.
pub const RETRY_DELAYS: u16 = 12;
/// `Command::SetUnlimited`: stored queues can be without limits of their own.
pub const UNLIMITED_QUEUES: u16 = 12;
/// A cut-off awaits no clean session whose client id the broker has assigned.
pub(crate) const UNAWAITED_IDS: u16 = 12;
/// `Command::DeleteRemoved`: a long queue is deleted in steps.
pub(crate) const REMOVAL_STEPS: u16 = 12;
/// `CommandOption::TakePart`, `CommandOption::KeepUpload` and the peer message `Settling`.
pub const BROADCAST_PARTS: u16 = 12;
/// Offline sessions with unlimited queues share backlogs (`queues::backlog`).
pub(crate) const BACKLOGS: u16 = 12;
/// `Command::ReviewBacklog`: a shared subscription that holds messages waits however its last
/// member has left.
pub(crate) const BACKLOG_WAITS: u16 = 12;
/// A shard records the topics whose latest message was not retained (`retained::unretained`).
pub(crate) const UNRETAINED_TOPICS: u16 = 12;
