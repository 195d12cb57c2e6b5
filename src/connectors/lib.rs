//! The connectors for Kafka, PostgreSQL, MongoDB, MQTT brokers and webhooks, and the logins and
//! permissions that another system decides.
//!
//! The settings of Kafka, MongoDB and PostgreSQL are always compiled, so that a build without their
//! features can refuse a configuration that asks for them.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]

pub mod bridge;
mod bridging;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
pub mod http_auth;
pub(crate) mod http_client;
mod http_headers;
pub mod kafka;
#[cfg(any(feature = "mongodb", feature = "postgresql"))]
mod local_queue;
mod message_json;
pub mod mongodb;
pub mod postgresql;
mod queue_settings;
mod remote_login;
mod template;
pub mod webhook;
