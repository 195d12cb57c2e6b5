//! Server-sent events: `/mqtt-sse` streams topics, `/mqtt` returns a topic's last value, and
//! `/mqtt/stats` has counters.
//!
//! `feed` subscribes to the cluster, and `router` passes its messages to the `cache` and to each
//! stream's `queue`. `server` reads requests and `routes` answers them. A `stream` sends its
//! `replay`, and then its live messages through its `pipeline`.

mod cache;
mod connection;
mod event;
mod feed;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod metrics;
mod pipeline;
mod queue;
mod replay;
mod request;
mod response;
mod router;
mod routes;
mod server;
mod settings;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use troupemq_config::settings::TlsSettings;
use troupemq_server::actor::context::ServerContext;
use troupemq_server::actor::memory::buffers::Share;
use troupemq_server::caller::Callers;
use troupemq_server::listener::open_files::FileBudget;
use troupemq_server::listener::socket::bind_shared;
use troupemq_server::listener::tls::Acceptor;
use troupemq_server::listener::tls::reload::{self, Reloader};
use troupemq_server::service::{ServiceContext, StartError};

use metrics::SseMetrics;
use router::Router;
pub use settings::SseSettings;

/// The service's name in health details, and in File RBAC's `listener-names`.
const NAME: &str = "sse";
/// Applies if `handshake-timeout` is 0.
const HANDSHAKE_MAX: Duration = Duration::from_secs(60);

/// The state that all connections share.
struct Service {
    settings: SseSettings,
    node: Arc<ServerContext>,
    callers: Callers,
    router: Arc<Router>,
    tls: Option<Arc<Acceptor>>,
    stop: CancellationToken,
}

/// Opens the port, and serves it until the node stops.
///
/// # Errors
/// The port is in use, or the TLS files are unusable.
pub fn start(
    context: &ServiceContext,
    settings: &SseSettings,
    files: FileBudget,
) -> Result<(), StartError> {
    let node = context.node();
    let stop = context.stopping();
    let wanted = settings.address;
    let bound = bind_shared(wanted, 1).and_then(|mut sockets| {
        let socket = sockets.pop().ok_or(std::io::ErrorKind::AddrNotAvailable)?;
        Ok((socket.local_addr()?, socket))
    });
    let (address, socket) = bound.map_err(|error| {
        StartError(format!(
            "<sse> cannot listen on {wanted}: {error}{}",
            troupemq_telemetry::bind_advice(&error)
        ))
    })?;
    let tls = settings
        .tls
        .as_ref()
        .map(|tls| start_tls(context, tls))
        .transpose()?;
    let metrics = SseMetrics::new().map_err(|error| StartError(error.to_string()))?;
    for collector in metrics.collectors() {
        node.metrics
            .register(collector)
            .map_err(|error| StartError(error.to_string()))?;
    }
    let router = Arc::new(Router::new(
        settings,
        metrics,
        node.resources().share(Share::SseStreams),
        Arc::clone(&node.memory().buffers),
    ));
    let feed = feed::run(
        context.client().clone(),
        Arc::clone(&router),
        context.client().reporter(NAME, NAME),
    );
    context.spawn(stop.clone().run_until_cancelled_owned(feed));
    context.announce(
        "SSE",
        format!(
            "{}://{address}/mqtt-sse",
            if tls.is_some() { "https" } else { "http" }
        ),
    );
    let callers =
        Callers::new(Arc::clone(node), NAME).with_mount_point(settings.mount_point.clone());
    let service = Service {
        settings: settings.clone(),
        node: Arc::clone(node),
        callers,
        router,
        tls,
        stop,
    };
    context.spawn(server::accept(Arc::new(service), socket, files));
    Ok(())
}

fn start_tls(
    context: &ServiceContext,
    settings: &Arc<TlsSettings>,
) -> Result<Arc<Acceptor>, StartError> {
    let (reloader, config) = Reloader::start(Arc::clone(settings))
        .map_err(|error| StartError(format!("<sse> cannot serve TLS: {error}")))?;
    let timeout = if settings.handshake_timeout_ms == 0 {
        HANDSHAKE_MAX
    } else {
        Duration::from_millis(settings.handshake_timeout_ms)
    };
    let acceptor = Arc::new(Acceptor::new(config, timeout));
    context.spawn(reload::watch(
        NAME.to_owned(),
        reloader,
        Arc::clone(&acceptor),
        reload::PERIOD,
        context.stopping(),
    ));
    Ok(acceptor)
}
