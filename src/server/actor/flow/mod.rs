//! Backpressure: congestion, credits, bandwidth throttling, event-loop lag and the read budget.

pub mod congestion;
pub mod credits;
pub mod disk_budget;
pub mod load;
pub mod loop_lag;
pub(crate) mod payloads;
pub mod read_budget;
pub mod throttle;
