//! Starts the optional services. Each does nothing unless the configuration asks for it.

mod bridge;
mod client_rules;
mod kafka;
mod kubemq;
mod mongodb;
mod postgresql;
mod presence;
mod rate_limits;
mod rest;
mod sse;
mod sys;
mod webhook;

use std::net::SocketAddr;
use std::sync::Arc;

use super::commands::NodeCommands;
use super::health::NodeHealth;
use super::sample::Sampler;
use crate::listener::open_files::FileBudget;
use crate::service::{ServiceContext, StartError};
use troupemq_http::rest::{ApiServer, LocalApi};

/// The parts of the broker that the REST API uses.
pub(super) struct Parts {
    pub(super) commands: Arc<NodeCommands>,
    pub(super) health: Arc<NodeHealth>,
    pub(super) sampler: Arc<Sampler>,
    pub(super) files: FileBudget,
    /// The preferred address of the API on a node that has no configuration file.
    pub(super) console: Option<SocketAddr>,
}

/// Runs on the main thread, inside the actix `System`. The API's server also answers health probes,
/// so the broker stops it last.
pub(super) async fn start(
    context: &ServiceContext,
    parts: &Parts,
) -> Result<(Option<ApiServer>, LocalApi), StartError> {
    kafka::start(context)?;
    mongodb::start(context)?;
    postgresql::start(context)?;
    presence::start(context);
    bridge::start(context)?;
    webhook::start(context)?;
    kubemq::start(context)?;
    sse::start(context, parts.files)?;
    sys::start(context);
    client_rules::start(context);
    rate_limits::start(context)?;
    troupemq_server::refused_reloads::start(context)?;
    let expiring = troupemq_server::tls_expiry::start(context)?;
    rest::start(context, parts, expiring).await
}
