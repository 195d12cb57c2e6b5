//! The startup, command line and simulator of TroupeMQ, a clustered MQTT broker.
//!
//! This crate assembles the broker from the `troupemq-*` crates, and re-exports them.
//! ARCHITECTURE.md has the crate map.

#![cfg_attr(
    any(test, feature = "fuzzing", feature = "sim"),
    allow(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::panic,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]

pub use troupemq_cluster as cluster;
pub use troupemq_config as config;
pub use troupemq_connectors as connectors;
pub use troupemq_core::{fault_injection, plant, queue, replica, routing, signal};
pub use troupemq_http as edge;
pub use troupemq_kubemq as kubemq;
pub use troupemq_load as load;
pub use troupemq_mqtt as mqtt;
pub use troupemq_server::{
    actor, addon, caller, consumer, internal_client, listener, service, sys_topics,
};
pub use troupemq_session::{self as session, auth};
pub use troupemq_storage as storage;
pub use troupemq_telemetry::{self as telemetry, warn_limited};

pub mod admin;
pub mod broker;
pub mod cli;

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;

#[cfg(any(test, feature = "sim"))]
pub mod sim;

#[cfg(test)]
mod tidy;
