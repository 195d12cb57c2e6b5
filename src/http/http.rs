//! The HTTP server for `/metrics`, the health API and the status page at `/`.
//!
//! A listener serves all of them, only metrics, or only health. The server is read-only and exposes
//! no secrets. It has no authentication, so access depends on the configured bind address.
//! KubeMQ's list of connections names clients, so only this machine gets it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix_web::dev::{Handler, ServerHandle};
use actix_web::http::KeepAlive;
use actix_web::http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderMap, X_CONTENT_TYPE_OPTIONS,
};
use actix_web::web::{self, Data, ServiceConfig};
use actix_web::{FromRequest, HttpRequest, HttpResponse, HttpServer, Resource, Responder, guard};

use super::health::HealthSource;
use super::{console, health_api, kubemq_connections, status_page};
use crate::telemetry::metrics::CONTENT_TYPE as METRICS_CONTENT_TYPE;
use crate::telemetry::{Metrics, Sampled};

/// State shared by the handlers.
pub(super) struct App {
    pub(super) metrics: Arc<Metrics>,
    pub(super) sampled: Arc<dyn Sampled + Send + Sync>,
    pub(super) health: Arc<dyn HealthSource>,
}

/// The endpoints that a listener serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Surface {
    All,
    /// Only the health API.
    Health,
    /// Only metrics: at `path`, at `/metrics`, and at `/`, where HiveMQ's Helm charts scrape.
    Metrics {
        path: String,
    },
}

/// The HTTP server could not start.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error(
        "cannot listen for HTTP on address {} port {}, configured in <{element}>: {source}{}",
        address.ip(), address.port(), troupemq_telemetry::bind_advice(.source)
    )]
    Bind {
        /// The `config.xml` element that configures the listener.
        element: &'static str,
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
}

/// A running HTTP server. Dropping the handle does not stop it.
#[derive(Debug)]
pub struct HttpHandle {
    /// The bound address, with the actual port if port 0 was requested.
    pub local_addr: SocketAddr,
    pub surface: Surface,
    server: ServerHandle,
}

impl HttpHandle {
    /// Closes the listener, gives running requests up to a second, and ends the server's thread.
    pub async fn stop(&self) {
        self.server.stop(true).await;
    }
}

/// Longest time a client may take to send its request head.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const SHUTDOWN_TIMEOUT_S: u64 = 1;
pub(super) const BACKLOG: u32 = 1024;

/// Starts a server on its own thread, so that scrapes and MQTT clients never wait for each other.
/// Must be called inside an actix `System`. Connections beyond `connections_max` wait to be
/// accepted.
#[allow(
    clippy::unused_async,
    reason = "async prevents a call outside a runtime, which would panic"
)]
pub async fn serve(
    addr: SocketAddr,
    element: &'static str,
    surface: Surface,
    connections_max: usize,
    metrics: Arc<Metrics>,
    sampled: Arc<dyn Sampled + Send + Sync>,
    health: Arc<dyn HealthSource>,
) -> Result<HttpHandle, HttpError> {
    let failed = |source| HttpError::Bind {
        element,
        address: addr,
        source,
    };
    let app = Data::new(App {
        metrics,
        sampled,
        health,
    });
    let served = surface.clone();
    let server = HttpServer::new(move || {
        actix_web::App::new()
            .app_data(app.clone())
            .configure(|routes| configure(routes, &served))
    })
    .workers(1)
    .backlog(BACKLOG)
    .max_connections(connections_max)
    // Only the first request on a connection has a timeout. With keep-alive, clients that
    // stall in a second request could lock out probes indefinitely.
    .keep_alive(KeepAlive::Disabled)
    .client_request_timeout(REQUEST_TIMEOUT)
    .shutdown_timeout(SHUTDOWN_TIMEOUT_S)
    .disable_signals()
    .bind(addr)
    .map_err(failed)?;
    let local_addr = server.addrs().first().copied().unwrap_or(addr);
    let server = server.run();
    let handle = server.handle();
    actix_web::rt::spawn(async move {
        if let Err(error) = server.await {
            tracing::error!(%local_addr, %error, "the HTTP server failed");
        }
    });
    Ok(HttpHandle {
        local_addr,
        surface,
        server: handle,
    })
}

/// Adds the routes of a surface. Other paths get 404, and other methods 405.
pub(super) fn configure(routes: &mut ServiceConfig, surface: &Surface) {
    match surface {
        Surface::All => {
            routes
                .service(read_only("/metrics", metrics))
                .service(read_only("/", root))
                .configure(health_api::configure);
            kubemq_connections::configure(routes);
        }
        Surface::Health => health_api::configure(routes),
        Surface::Metrics { path } => {
            for path in ["/", "/metrics"]
                .into_iter()
                .chain(Some(path.as_str()).filter(|path| !["/", "/metrics"].contains(path)))
            {
                routes.service(read_only(path, metrics));
            }
            kubemq_connections::configure(routes);
        }
    }
}

/// Adds the routes of [`Surface::All`] to a listener that also serves the console. There, `/` leads
/// a browser to the console, and the status page is at `/status`.
pub(super) fn configure_with_console(routes: &mut ServiceConfig) {
    let from_browser = guard::fn_guard(|request| asks_for_html(request.head().headers()));
    routes.service(read_only("/", console::redirect).guard(from_browser));
    routes.service(read_only("/status", |app: Data<App>| {
        std::future::ready(status(&app, Some("console/")))
    }));
    configure(routes, &Surface::All);
}

/// A resource that answers GET and HEAD.
pub(super) fn read_only<F, Args>(path: &str, handler: F) -> Resource
where
    F: Handler<Args> + Clone,
    Args: FromRequest + 'static,
    F::Output: Responder + 'static,
{
    web::resource(path.to_owned())
        .route(web::get().to(handler.clone()))
        .route(web::head().to(handler))
}

async fn metrics(app: Data<App>) -> HttpResponse {
    HttpResponse::Ok()
        .insert_header((CONTENT_TYPE, METRICS_CONTENT_TYPE))
        .body(app.metrics.scrape(app.sampled.as_ref()))
}

/// Serves the status page to browsers, and metrics otherwise, because HiveMQ's Helm charts scrape
/// `/`.
async fn root(request: HttpRequest, app: Data<App>) -> HttpResponse {
    if !asks_for_html(request.headers()) {
        return metrics(app).await;
    }
    status(&app, None)
}

fn status(app: &App, console: Option<&str>) -> HttpResponse {
    app.sampled.sample(&app.metrics);
    HttpResponse::Ok()
        .insert_header((CONTENT_TYPE, "text/html; charset=utf-8"))
        .insert_header((CACHE_CONTROL, "no-store"))
        .insert_header((X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .insert_header((
            CONTENT_SECURITY_POLICY,
            "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'",
        ))
        .body(status_page::render(
            &app.metrics,
            app.health.as_ref(),
            console,
        ))
}

fn asks_for_html(headers: &HeaderMap) -> bool {
    headers.get_all(ACCEPT).any(|accept| {
        accept
            .to_str()
            .is_ok_and(|accept| accept.contains("text/html"))
    })
}

#[cfg(test)]
#[path = "http_test.rs"]
mod tests;
