//! The simulated clients and the external system, and what they send.

pub(super) mod client;
#[cfg(test)]
pub(super) mod device;
pub(super) mod external;
pub(super) mod fleet;
pub(super) mod payload;
pub(super) mod workload;
