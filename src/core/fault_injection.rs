//! Deliberate faults that test whether the simulator detects bugs. They exist only in builds with
//! the `sim` feature.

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
}

impl InjectedFault {
    pub const ALL: [Self; 11] = [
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
    ];
}

#[cfg(feature = "sim")]
mod enabled {
    use std::cell::Cell;

    use super::InjectedFault;

    thread_local! {
        static INJECTED: Cell<Option<InjectedFault>> = const { Cell::new(None) };
    }

    /// Sets or clears the fault that is active on this thread.
    pub fn inject(fault: Option<InjectedFault>) {
        INJECTED.set(fault);
    }

    pub fn is_injected(fault: InjectedFault) -> bool {
        INJECTED.get() == Some(fault)
    }
}

#[cfg(feature = "sim")]
pub use enabled::{inject, is_injected};

/// Always false in a build without the simulator.
#[cfg(not(feature = "sim"))]
pub const fn is_injected(_: InjectedFault) -> bool {
    false
}
