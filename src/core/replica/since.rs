//! The version of the node protocol that introduced each feature.
//!
//! A command or a stored format needs that *cluster version*, because every member must be able to
//! read it. A message between two nodes needs that version only from its receiver. Released values
//! never change.

/// Everything that has no later entry. Version 1 is not supported, because it cannot apply large
/// payloads in parts.
pub const BASELINE: u16 = 2;

/// The `Control` messages from `About` to `Founded`, lease renewals, relaying and numbered peer
/// connections.
pub const EXTENDED_CONTROL: u16 = 3;
/// `Command::ConnectWithin`.
pub const CONNECT_WINDOWS: u16 = 3;
/// `TakeOver::Lost`.
pub const LOST_CONNECTIONS: u16 = 3;
/// `Command::Declare`.
pub const DECLARED_GROUPS: u16 = 3;
/// `Command::AssignSharedFrom`, `Target::Member` and `Target::Returned`.
pub const RETURNED_ASSIGNMENTS: u16 = 3;
/// `Command::LendShared`.
pub const SHARED_PREFETCH: u16 = 3;
/// `PeerMessage::DispatchRefused`.
pub const DISPATCH_REFUSALS: u16 = 3;

/// `Command::Unheard`.
pub const OUTBOX_BYPASS: u16 = 4;
/// `PeerMessage::Load`.
pub const LOAD_REPORTS: u16 = 4;

/// `Control::LeaderIds`, `Addresses` and `BootstrapApproved`.
pub const LEADER_IDS: u16 = 5;
/// `PeerMessage::Numbered` and `ReadQueue`, with their responses.
pub const NUMBERED_MESSAGES: u16 = 5;
/// `PeerMessage::DiskAllowance`.
pub const DISK_REPORTS: u16 = 5;
/// `Command::ClockSkew`.
pub const CLOCK_SKEW: u16 = 5;
/// `Command::SetLimits` and `ExpireUnheard`.
pub const BYTE_LIMITS: u16 = 5;
/// `Command::QueueRetained`.
pub const RETAINED_CURSORS: u16 = 5;

/// Durable consumers and live subscribers.
pub const CONSUMERS: u16 = 6;
/// KubeMQ's channels.
pub const CHANNELS: u16 = 6;
/// `Command::Discard`.
pub const DISCARD: u16 = 6;
/// `Command::Restore`.
pub const RESTORE: u16 = 6;
/// `PeerMessage::Call` and `Response`.
pub const CALLS: u16 = 6;

/// `Progress::LeaseRequest` and `LeaseReply`.
pub const MAJORITY_LEASES: u16 = 7;
/// Zones and `Control::NoMajority`.
pub const ZONES: u16 = 7;
/// `Control::AskShardTimes` and `ShardTimes`.
pub const SHARD_TIMES: u16 = 7;
/// `PeerMessage::Publish` and `Numbered` travel with the persistent sessions that they were routed
/// to.
pub const ROUTED_SESSIONS: u16 = 7;
/// A send window may exceed `IN_FLIGHT_MAX`. Older nodes would apply it as `IN_FLIGHT_MAX`.
pub const LARGE_WINDOWS: u16 = 7;
/// `AccessCommand`.
pub const ACCESS_TABLE: u16 = 7;
/// `Checkpoint`, and consumers that keep expired messages.
pub const CHECKPOINTS: u16 = 7;
/// `ConsumerCommand::with_drop_detail`.
pub const DROP_DETAILS: u16 = 7;
/// `DurableCommand`: stored positions in stores, and QoS 2 into channels.
pub const CHANNEL_POSITIONS: u16 = 7;
/// `ConnectionRef::OPERATOR`.
pub const OPERATOR_SUBSCRIPTIONS: u16 = 7;
/// Dispatchers keep a restored shared queue that waits for members.
pub const RESTORED_GROUP_WAIT: u16 = 7;
/// Session records in the inline format.
pub const INLINE_SESSIONS: u16 = 7;

/// `Extension`, owners of sessions, client ids of users, and the node's condition in
/// `Command::Disconnect`.
pub const EXTENSIONS: u16 = 8;
/// `AccessCommand::CommitWhole`.
pub const WHOLE_IMPORTS: u16 = 8;
/// A node can ask for a copy of a damaged message.
pub const REPAIR: u16 = 8;
/// The `Control` messages from `Damaged` to `KnownData`.
pub const REFILLS: u16 = 8;
/// Clients with a mount point. An older node would serve them without their prefix.
pub const MOUNT_POINTS: u16 = 8;

/// `Extension::Configure` and `With`, `RoutingOptions`, and the identities of sessions.
pub const IDENTITIES: u16 = 9;
/// A queue may exceed its limit in messages during the grace period, and for a burst.
pub const QUEUE_EXCESS: u16 = 9;
/// A shared subscription waits for any member that leaves without UNSUBSCRIBE or DISCONNECT.
pub const MEMBER_WAITS: u16 = 9;
/// `Extension::RestartDeadlines`.
pub const RESTARTED_DEADLINES: u16 = 9;
/// `Extension::SetWindow`.
pub const SEND_AHEAD: u16 = 9;
/// `Extension::ReturnAssigned`.
pub const RECALLED_ASSIGNMENTS: u16 = 9;
/// `Extension::SetUnconfirmed`.
pub const UNCONFIRMED_VALUES: u16 = 9;
/// A withdrawal ends logins, and a Will is checked when it is due.
pub const WITHDRAWALS: u16 = 9;
/// Cluster events and failovers are recorded in replicated state.
pub const CLUSTER_EVENTS: u16 = 9;
/// Nodes compare the history of their data.
pub const DATA_HISTORY: u16 = 9;

/// With a grace period, a shared subscription also waits for a member that sends DISCONNECT.
pub(crate) const DISCONNECT_WAITS: u16 = 10;
/// `Extension::SetShortage`, and grace periods that a subscriber can use up.
pub const GRACE_PERIODS: u16 = 10;
/// A shard records which entries are only assumed to have been sent, and lets those expire.
pub const ASSUMED_SENT: u16 = 10;
/// `Extension::EndLost`.
pub const STEPWISE_ENDS: u16 = 10;

/// A page of retained messages can refer to a payload that its shard already stores.
pub const RETAINED_REFERENCES: u16 = 11;
/// Versions of lifecycle events and presence follow the shard's time, and each event of a client
/// is later than its last.
pub const TIMED_VERSIONS: u16 = 11;
/// `Extension::DropRefused`.
pub const REFUSED_DELIVERIES: u16 = 11;
/// A dispatched entry can carry the number of its deliveries.
pub const DELIVERY_COUNTS: u16 = 11;
/// A cluster's only shard has the limits of three (`ids::limit_factor`).
pub(crate) const SINGLE_SHARD_LIMITS: u16 = 11;
/// A publisher's user property cannot change the reason of a drop.
pub const ESCAPED_DROP_DETAILS: u16 = 11;
/// A shard reports the messages that abandoned queues drop for lack of memory.
pub const ABANDONED_DROPS: u16 = 11;
/// A subscription stores its cursor into the retained messages.
pub const SUBSCRIBE_CURSORS: u16 = 11;

/// `Extension::ReviewBacklog`: a shared subscription that holds messages waits however its last
/// member has left.
pub const BACKLOG_WAITS: u16 = 12;
