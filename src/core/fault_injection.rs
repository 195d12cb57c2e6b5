//! Deliberate faults that test whether the simulator detects bugs. They exist only in builds with
//! the `sim` feature.

use crate::signal::removal::RemovalReason;

/// A broker bug that the simulator must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum InjectedFault {
    /// The log reports a flush before it has happened.
    AcknowledgeBeforeFlush,
    /// A crash loses the Raft vote.
    VoteNotPersisted,
    /// A `Take` is applied without checking its outbox position.
    TakePositionNotChecked,
    /// A QoS 2 publisher's Packet Identifier is not stored with its message.
    Qos2IdentifierNotStored,
    /// Resent commands are applied a second time.
    ResendAppliedAgain,
    /// The connections of a dead node are not ended.
    NodeDownNotProposed,
    /// A SUBACK does not wait for the other nodes.
    SubackNotVisible,
    /// The snapshot sent to a peer lacks queued messages.
    SnapshotWithoutQueues,
    /// A will stays due after it was published.
    WillStaysDue,
    /// A PUBACK is sent before the queues have the message.
    PubackBeforeStored,
    /// A message that expires in a queue is not reported.
    ExpiryNotTold,
    /// A volatile entry commits the earlier entries that still wait for their flush.
    CommitPastPendingFlush,
}

impl InjectedFault {
    pub const ALL: [Self; 12] = [
        Self::AcknowledgeBeforeFlush,
        Self::VoteNotPersisted,
        Self::TakePositionNotChecked,
        Self::Qos2IdentifierNotStored,
        Self::ResendAppliedAgain,
        Self::NodeDownNotProposed,
        Self::SubackNotVisible,
        Self::SnapshotWithoutQueues,
        Self::WillStaysDue,
        Self::PubackBeforeStored,
        Self::ExpiryNotTold,
        Self::CommitPastPendingFlush,
    ];
}

/// A bug in KubeMQ's channels that the simulator must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ChannelFault {
    /// The messages that a dead node had leased are deleted.
    DeadNodeLosesMessages,
    /// A node's death also ends the leases of the other nodes.
    LiveLeasesEnded,
    /// A message that is acknowledged at its second delivery returns to the queue.
    AcknowledgedComesAgain,
    /// A subscription skips an event after a page from disk.
    CursorSkips,
    /// A subscription repeats an event after a page from disk.
    CursorRepeats,
    /// A message is written to disk without its tags.
    TagsNotStored,
    /// A group forgets the events that it sent to a member whose connection broke.
    SentEventsForgotten,
}

impl ChannelFault {
    pub const ALL: &[Self] = &[
        Self::DeadNodeLosesMessages,
        Self::LiveLeasesEnded,
        Self::AcknowledgedComesAgain,
        Self::CursorSkips,
        Self::CursorRepeats,
        Self::TagsNotStored,
        Self::SentEventsForgotten,
    ];
}

/// A bug in serving leases that the simulator must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ServingFault {
    /// A paused node serves again after a while, although it has not caught up.
    CatchUpEndsByTimer,
    /// Acknowledgements keep waiting for a node that lags.
    LaggingNodeNotExcluded,
    /// A node whose address refuses connections is declared dead before its lease has ended.
    RefusalEndsLease,
}

impl ServingFault {
    pub const ALL: &[Self] = &[
        Self::CatchUpEndsByTimer,
        Self::LaggingNodeNotExcluded,
        Self::RefusalEndsLease,
    ];
}

/// A bug in the accounting or the limits of queues that the simulator must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum QueueFault {
    /// Messages that are removed for this reason are not counted.
    NotCounted(RemovalReason),
    /// A shared subscription does not wait for a member whose node has failed.
    MemberNotAwaited,
    /// A grace period lasts half as long as it is set.
    GraceEndsEarly,
    /// A subscriber that keeps falling behind keeps its grace period.
    GraceNeverUsedUp,
    /// The end of a connection routes the messages that backpressure holds, and keeps their QoS 2
    /// identifiers.
    HeldMessagesRouted,
}

impl QueueFault {
    pub const ALL: &[Self] = &[
        Self::NotCounted(RemovalReason::GroupEnded),
        Self::NotCounted(RemovalReason::SessionExpired),
        Self::NotCounted(RemovalReason::CleanStart),
        Self::MemberNotAwaited,
        Self::GraceEndsEarly,
        Self::GraceNeverUsedUp,
        Self::HeldMessagesRouted,
    ];
}

/// A bug in the order of keys or the separation of tenants that the simulator must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum RoutingFault {
    /// A key goes to a new member before the previous one has acknowledged its messages.
    KeyMovesEarly,
    /// Of the waiting messages of a key, the newest is sent first.
    NewestOfKeyFirst,
    /// The prefix that is added to a published topic is in lower case.
    PrefixInLowerCase,
    /// The key of a tenant's session lacks the prefix.
    SessionKeyWithoutPrefix,
}

impl RoutingFault {
    pub const ALL: &[Self] = &[
        Self::KeyMovesEarly,
        Self::NewestOfKeyFirst,
        Self::PrefixInLowerCase,
        Self::SessionKeyWithoutPrefix,
    ];
}

#[cfg(feature = "sim")]
mod enabled_in_queues {
    use std::cell::Cell;

    use super::{QueueFault, RoutingFault};

    thread_local! {
        static IN_QUEUES: Cell<Option<QueueFault>> = const { Cell::new(None) };
        static IN_ROUTING: Cell<Option<RoutingFault>> = const { Cell::new(None) };
        static UNLIMITED: Cell<&'static [&'static str]> = const { Cell::new(&[]) };
    }

    /// Sets or clears the routing fault that is active on this thread.
    pub fn inject_routing_fault(fault: Option<RoutingFault>) {
        IN_ROUTING.set(fault);
    }

    pub fn is_routing_fault(fault: RoutingFault) -> bool {
        IN_ROUTING.get() == Some(fault)
    }

    /// Exempts the stored queues of these clients from `max-queue-size` and from low memory on this
    /// thread. The simulator learns of dropped messages through a client, which must not lose the
    /// reports.
    pub fn exempt_from_queue_limit(clients: &'static [&'static str]) {
        UNLIMITED.set(clients);
    }

    /// The limit of a client's stored queue.
    pub fn queue_limit(client: &str, configured: u32) -> u32 {
        if UNLIMITED.get().contains(&client) {
            1_000_000
        } else {
            configured
        }
    }

    /// Sets or clears the queue fault that is active on this thread.
    pub fn inject_queue_fault(fault: Option<QueueFault>) {
        IN_QUEUES.set(fault);
    }

    pub fn is_queue_fault(fault: QueueFault) -> bool {
        IN_QUEUES.get() == Some(fault)
    }
}

#[cfg(feature = "sim")]
pub use enabled_in_queues::{
    exempt_from_queue_limit, inject_queue_fault, inject_routing_fault, is_queue_fault,
    is_routing_fault,
};

#[cfg(feature = "sim")]
pub use enabled_in_queues::queue_limit;

/// Always the configured limit in a build without the simulator.
#[cfg(not(feature = "sim"))]
pub const fn queue_limit(_: &str, configured: u32) -> u32 {
    configured
}

/// Always false in a build without the simulator.
#[cfg(not(feature = "sim"))]
#[inline]
pub const fn is_routing_fault(_: RoutingFault) -> bool {
    false
}

/// Always false in a build without the simulator.
#[cfg(not(feature = "sim"))]
#[inline]
pub const fn is_queue_fault(_: QueueFault) -> bool {
    false
}

#[cfg(feature = "sim")]
mod enabled {
    use std::cell::Cell;

    use super::{ChannelFault, InjectedFault, ServingFault};

    thread_local! {
        static INJECTED: Cell<Option<InjectedFault>> = const { Cell::new(None) };
        static IN_CHANNELS: Cell<Option<ChannelFault>> = const { Cell::new(None) };
        static IN_SERVING: Cell<Option<ServingFault>> = const { Cell::new(None) };
    }

    /// Sets or clears the fault that is active on this thread.
    pub fn inject(fault: Option<InjectedFault>) {
        INJECTED.set(fault);
    }

    pub fn is_injected(fault: InjectedFault) -> bool {
        INJECTED.get() == Some(fault)
    }

    /// Sets or clears the channel fault that is active on this thread.
    pub fn inject_channel_fault(fault: Option<ChannelFault>) {
        IN_CHANNELS.set(fault);
    }

    pub fn is_channel_fault(fault: ChannelFault) -> bool {
        IN_CHANNELS.get() == Some(fault)
    }

    /// Sets or clears the serving fault that is active on this thread.
    pub fn inject_serving_fault(fault: Option<ServingFault>) {
        IN_SERVING.set(fault);
    }

    pub fn is_serving_fault(fault: ServingFault) -> bool {
        IN_SERVING.get() == Some(fault)
    }
}

#[cfg(feature = "sim")]
pub use enabled::{
    inject, inject_channel_fault, inject_serving_fault, is_channel_fault, is_injected,
    is_serving_fault,
};

/// Always false in a build without the simulator.
#[cfg(not(feature = "sim"))]
pub const fn is_injected(_: InjectedFault) -> bool {
    false
}

/// Always false in a build without the simulator.
#[cfg(not(feature = "sim"))]
pub const fn is_channel_fault(_: ChannelFault) -> bool {
    false
}

/// Always false in a build without the simulator.
#[cfg(not(feature = "sim"))]
pub const fn is_serving_fault(_: ServingFault) -> bool {
    false
}
