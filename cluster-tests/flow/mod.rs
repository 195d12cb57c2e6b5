//! Backpressure, and delivery between nodes.

mod backpressure;
mod forwarding;
mod rate_limits;
