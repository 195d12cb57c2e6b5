//! The HTTP listeners, with metrics, health, the status page, SSE and the web console.
//!
//! The listeners also serve the REST API of `troupemq-admin`.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]

use troupemq_server::consumer;
use troupemq_telemetry as telemetry;

pub mod console;
pub mod health;
mod health_api;
pub mod http;
mod kubemq_connections;
pub mod rest;
pub mod sse;
mod status_page;

pub use health::{
    ClusterHealth, DiskHealth, DiskState, GroupHealth, HealthSource, ListenerHealth, LoadHealth,
    MqttHealth, NodeHealth, Waiting,
};
pub use http::{HttpError, HttpHandle, Surface, serve};

#[cfg(test)]
mod fixture;
