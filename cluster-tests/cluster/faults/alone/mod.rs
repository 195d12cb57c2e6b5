//! Fault tests that assert a latency.

mod failover;
mod isolation;
mod overload;
