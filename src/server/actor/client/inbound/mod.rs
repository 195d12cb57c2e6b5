//! Handles messages from the client.

pub(super) mod held;
pub(super) mod retain_claim;
pub(super) mod route;
pub(crate) mod will_order;
