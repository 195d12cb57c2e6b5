//! The startup, command line and simulator of TroupeMQ, a clustered MQTT broker.
//!
//! This crate assembles the broker from the `troupemq-*` crates.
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

use troupemq_cluster as cluster;
use troupemq_config as config;
use troupemq_connectors as connectors;
use troupemq_core::replica;
use troupemq_kubemq as kubemq;
use troupemq_load as load;
use troupemq_mqtt as mqtt;
use troupemq_server::{actor, addon, consumer, internal_client, listener, service, sys_topics};
use troupemq_session::{self as session, auth};
use troupemq_storage as storage;
use troupemq_telemetry as telemetry;

pub mod broker;
pub mod cli;
mod socket;

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;

#[cfg(any(test, feature = "sim"))]
pub mod sim;

#[cfg(test)]
mod tidy;
