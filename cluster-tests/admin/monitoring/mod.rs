//! Metrics, health checks and the event log.

mod cluster_prometheus;
mod event_log;
mod health;
pub(crate) mod metrics;
mod refused_reloads;
mod statistics;
