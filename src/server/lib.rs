//! The MQTT server: listeners, the actors around the pure cores, the add-on topics, presence, and
//! the consumers that feed the connectors.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]

use troupemq_cluster as cluster;
use troupemq_config as config;
use troupemq_core::{fault_injection, queue, replica, routing, signal};
use troupemq_mqtt as mqtt;
use troupemq_session::{self as session, auth};
use troupemq_telemetry::{self as telemetry, warn_limited};

pub mod actor;
pub mod addon;
pub mod caller;
pub mod consumer;
pub mod internal_client;
pub mod listener;
pub mod presence;
pub mod refused_reloads;
pub mod reload;
pub mod service;
pub mod settings;
pub mod sys_topics;
pub mod tls_expiry;
