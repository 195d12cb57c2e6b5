//! Faults planted on purpose, to see that the simulator (`sim`) finds them. A program built without the simulator has none.

/// One fault of the broker that the simulator must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum InjectedFault {
    /// The log says that it is flushed before it is.
    AcknowledgeBeforeFlush,
    /// A vote is forgotten by a crash.
    VoteNotPersisted,
    /// A `Take` applies whatever position it was made for.
    TakePositionNotChecked,
    /// A QoS 2 publisher's Packet Identifier is not stored with its message.
    Qos2IdentifierNotStored,
    /// Commands sent again are applied again.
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
    /// A message that expires in a queue is told to nobody.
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

    /// Plants a fault in everything this thread does from now on, or none.
    pub fn inject(fault: Option<InjectedFault>) {
        INJECTED.set(fault);
    }

    pub fn is_injected(fault: InjectedFault) -> bool {
        INJECTED.get() == Some(fault)
    }
}

#[cfg(feature = "sim")]
pub use enabled::{inject, is_injected};

/// Never, in a program built without the simulator.
#[cfg(not(feature = "sim"))]
pub const fn is_injected(_: InjectedFault) -> bool {
    false
}
