//! Public items of `troupemq::plant` at commit 5cd2421.

items! { troupemq: plant }
items! { troupemq::plant: Plant is_planted }

variants! {
    troupemq::plant::Plant: AcknowledgeBeforeFlush, VoteNotPersisted, TakePositionNotChecked, Qos2IdentifierNotStored,
    ResendAppliedAgain, NodeDownNotProposed, SubackNotVisible, SnapshotWithoutQueues, WillStaysDue, PubackBeforeStored,
    ExpiryNotTold
}
associated! { troupemq::plant::Plant: ALL }
