//! The HTTP server for metrics, health and the status page.

#![cfg_attr(
    test,
    allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::type_complexity, clippy::suspicious_map)
)]

use troupemq_telemetry as telemetry;

pub mod health;
mod health_api;
pub mod http;
mod status_page;

pub use health::{
    ClusterHealth, DiskHealth, DiskState, GroupHealth, HealthSource, ListenerHealth, LoadHealth, MqttHealth, NodeHealth, Status,
    Waiting,
};
pub use http::{HttpError, HttpHandle, Surface, serve};

#[cfg(test)]
mod fixture;
