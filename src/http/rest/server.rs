//! The API's HTTP server. Its listeners also serve metrics, health and the status page.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpServer;
use actix_web::dev::ServerHandle;
use actix_web::http::KeepAlive;
use actix_web::web::Data;
use tokio_util::sync::CancellationToken;
use troupemq_config::settings::TlsSettings;
use troupemq_telemetry::Sampled;

use super::tls;
use crate::http::{self, BACKLOG, REQUEST_TIMEOUT, SHUTDOWN_TIMEOUT_S};
use crate::{HealthSource, HttpError};
use troupemq_admin::rest::{Access, Api, Module};
use troupemq_admin::service::Admin;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// An address to listen on.
#[derive(Debug, Clone)]
pub struct Listener {
    pub address: SocketAddr,
    pub tls: Option<TlsSettings>,
}

/// A bound listener.
#[derive(Debug, Clone, Copy)]
pub struct Endpoint {
    pub address: SocketAddr,
    pub is_secure: bool,
}

/// The sources of the routes that need no login.
pub struct Monitoring {
    pub sampled: Arc<dyn Sampled + Send + Sync>,
    pub health: Arc<dyn HealthSource>,
}

/// A running server. Dropping it does not stop it.
#[derive(Debug)]
pub struct ApiServer {
    endpoints: Vec<Endpoint>,
    server: ServerHandle,
    /// Ends the tasks that watch the certificates.
    stop: CancellationToken,
}

impl ApiServer {
    /// Starts the server on its own thread. Must be called inside an actix `System`.
    ///
    /// # Errors
    /// A listener cannot be opened. The text says what to do.
    pub fn start(
        listeners: Vec<Listener>,
        connections_max: usize,
        admin: Arc<Admin>,
        access: Arc<Access>,
        Monitoring { sampled, health }: Monitoring,
        modules: Vec<Module>,
    ) -> Result<Self, String> {
        let monitoring = Data::new(http::App {
            metrics: Arc::clone(&admin.node().metrics),
            sampled,
            health,
        });
        let users = admin
            .node()
            .auth_service()
            .and_then(|service| service.built_in())
            .cloned();
        let api = Api::new(admin, access, modules);
        let app = move || {
            api.app(http::configure_with_console)
                .app_data(monitoring.clone())
        };
        let mut server = HttpServer::new(app)
            .workers(1)
            .backlog(BACKLOG)
            .max_connections(connections_max)
            // As in `http::serve`: idle connections must not lock out health probes.
            .keep_alive(KeepAlive::Disabled)
            .client_request_timeout(REQUEST_TIMEOUT)
            .shutdown_timeout(SHUTDOWN_TIMEOUT_S)
            .disable_signals();
        let stop = CancellationToken::new();
        for Listener { address, tls } in listeners {
            let failed = |element| {
                move |source| {
                    HttpError::Bind {
                        element,
                        address,
                        source,
                    }
                    .to_string()
                }
            };
            server = match tls {
                None => server
                    .bind(address)
                    .map_err(failed("rest-api/listeners/http"))?,
                Some(tls) => {
                    let timeout = Some(Duration::from_millis(tls.handshake_timeout_ms))
                        .filter(|timeout| !timeout.is_zero());
                    let config = tls::server_config(tls, users.clone(), stop.clone())
                        .map_err(|error| format!("<rest-api/listeners/https>: {error}"))?;
                    let server = server.tls_handshake_timeout(timeout.unwrap_or(HANDSHAKE_TIMEOUT));
                    server
                        .bind_rustls_0_23(address, config)
                        .map_err(failed("rest-api/listeners/https"))?
                }
            };
        }
        let bound = server.addrs_with_scheme().into_iter();
        let endpoints = bound
            .map(|(address, scheme)| Endpoint {
                address,
                is_secure: scheme == "https",
            })
            .collect();
        let server = server.run();
        let handle = server.handle();
        actix_web::rt::spawn(async move {
            if let Err(error) = server.await {
                tracing::error!(%error, "the REST API's server failed");
            }
        });
        Ok(Self {
            endpoints,
            server: handle,
            stop,
        })
    }

    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// Closes the listeners, and gives running requests up to a second.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.server.stop(true).await;
    }
}
