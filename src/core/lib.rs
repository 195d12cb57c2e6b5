//! The broker's state and decisions as plain data: signals, queues, backpressure, the routing table
//! and the replicated state machine.
//!
//! This crate is pure: it has no I/O, clock or randomness.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]

use troupemq_mqtt as mqtt;

mod allocation;
pub mod backpressure;
pub mod bounded_cache;
#[cfg(any(test, feature = "fuzzing"))]
pub mod draw;
pub mod fault_injection;
pub mod forecast;
pub mod lazy_box;
pub mod queue;
pub mod replica;
pub mod routing;
pub mod signal;
pub mod tenant;
pub mod token_bucket;
