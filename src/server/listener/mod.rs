//! MQTT listeners: TCP and WebSocket, each with optional TLS and PROXY protocol.
//!
//! Every arbiter runs an accept loop on its own `SO_REUSEPORT` socket. The kernel therefore spreads
//! a connect storm, and no connection changes threads.

mod admission;
pub mod availability;
mod backlog;
pub mod connection;
mod deadline;
mod departure;
mod described;
mod handshake_limit;
pub mod open_files;
mod pacer;
pub mod proxy;
mod refusal;
pub mod socket;
pub mod stream;
pub mod tls;
pub mod websocket;

use std::net::{SocketAddr, TcpListener as StdListener};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::ArbiterHandle;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use crate::actor::auth::refusals::{Attempt, Refused};
use crate::actor::client::Client;
use crate::actor::context::ServerContext;
use crate::actor::findings::RefusalCause;
use crate::actor::mailbox::transport::ListenerName;
use crate::actor::worker::hub::Local;
use crate::config::TopicGrammar;
use crate::config::settings::{ListenerKind, ListenerSettings};
use crate::config::tls::TlsError;
use crate::telemetry::RateLimited;
use admission::Admitter;
use availability::ClientPort;
use backlog::Backlog;
use connection::{Endpoint, HandshakeFailed, Opened, Step};
use open_files::FileBudget;
use pacer::HandshakePacer;
use refusal::Refusals;
use tls::reload::{self, Reloader};
use tls::resumption::NodeTickets;

/// The timeout of each step before MQTT if the configuration sets none.
const STEP_MAX: Duration = Duration::from_secs(60);

static HANDSHAKE: RateLimited = RateLimited::new(Duration::from_secs(5));

/// A listener could not start.
#[derive(Debug, thiserror::Error)]
pub enum ListenerError {
    #[error(
        "listener {name} cannot listen on {address}: {source}{}",
        crate::telemetry::bind_advice(.source)
    )]
    Bind {
        name: String,
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    #[error("listener {name} cannot serve TLS: {source}")]
    Tls {
        name: String,
        #[source]
        source: TlsError,
    },
}

/// A bound listener. Its accept loops run until `stop` is called.
#[derive(Debug, Clone)]
pub struct Bound {
    pub name: String,
    pub kind: &'static str,
    pub address: SocketAddr,
    stop: CancellationToken,
    port: Arc<ClientPort>,
}

impl Bound {
    /// Stops accepting. Existing connections stay open.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// False after `stop`, and while the port is closed because the node refuses all clients.
    pub fn is_running(&self) -> bool {
        !self.stop.is_cancelled() && self.port.is_open()
    }
}

/// The state that all connections of a listener share.
struct Listener {
    endpoint: Endpoint,
    settings: ListenerSettings,
    /// Whether new connections wait for the [`HandshakePacer`].
    is_paced: bool,
    refusals: Refusals,
    port: Arc<ClientPort>,
}

/// The inputs that are the same for all listeners of a node.
pub struct Shared<'a> {
    pub arbiters: &'a [ArbiterHandle],
    /// Returns the current arbiter's state.
    pub local: fn() -> Option<Rc<Local>>,
    pub no_connect_idle_timeout_ms: u64,
    pub files: FileBudget,
    pub tickets: &'a NodeTickets,
}

/// Binds one socket per arbiter and starts an accept loop on each. Must be called inside a runtime,
/// because it spawns the TLS file watcher.
///
/// # Errors
/// The port is in use, or the TLS files are unusable.
pub fn start(settings: &ListenerSettings, shared: &Shared<'_>) -> Result<Bound, ListenerError> {
    let Shared {
        arbiters,
        local,
        no_connect_idle_timeout_ms,
        files,
        tickets,
    } = *shared;
    let stop = CancellationToken::new();
    let tls = start_tls(settings, tickets, &stop)?;
    let wanted = SocketAddr::new(settings.bind_address, settings.port);
    let failed = |address| {
        move |source| ListenerError::Bind {
            name: settings.name.clone(),
            address,
            source,
        }
    };
    let mut sockets =
        socket::bind(wanted, arbiters.len().max(1), settings.ipv6_only).map_err(failed(wanted))?;
    let address = sockets
        .first()
        .map_or(Ok(wanted), |s| s.local_addr())
        .map_err(failed(wanted))?;
    let rate = settings.connect_overload.filter(|it| it.rate.is_finite());
    let shared_backlog = rate.map(Backlog::with_rate);
    let kind = match (&settings.kind, &settings.tls) {
        (ListenerKind::Tcp, None) => "TCP Listener",
        (ListenerKind::Tcp, Some(_)) => "TCP Listener with TLS",
        (ListenerKind::WebSocket { .. }, None) => "Websocket Listener",
        (ListenerKind::WebSocket { .. }, Some(_)) => "Websocket Listener with TLS",
    };
    let endpoint = Endpoint {
        listener: Arc::new(ListenerName {
            name: settings.name.as_str().into(),
            kind,
        }),
        proxy_protocol: settings.proxy_protocol,
        tls,
        web_socket: match &settings.kind {
            ListenerKind::Tcp => None,
            ListenerKind::WebSocket { path, subprotocols } => Some(websocket::Endpoint {
                path: path.clone(),
                subprotocols: subprotocols.clone(),
            }),
        },
        address: Some(address).filter(|address| !address.ip().is_unspecified()),
        idle_timeout: limit(no_connect_idle_timeout_ms),
    };
    let is_paced = settings
        .connect_overload
        .is_some_and(|limit| limit.rate.is_infinite());
    let listener = Arc::new(Listener {
        endpoint,
        settings: settings.clone(),
        is_paced,
        refusals: Refusals::new(settings.tls.is_some()),
        port: Arc::default(),
    });
    for arbiter in arbiters {
        let Some(socket) = sockets.pop() else { break };
        let listener = Arc::clone(&listener);
        let shared_backlog = shared_backlog.clone();
        let stop = stop.clone();
        arbiter.spawn_fn(move || {
            let Some(local) = local() else { return };
            handshake_limit::set_share(local.node().resources(), local.node().hubs().len());
            HandshakePacer::current().set_window(&local.connect_window);
            let own_backlog = is_paced.then(|| Backlog::paced(listener.endpoint.is_plain()));
            let admitter = Admitter {
                local,
                listener,
                backlog: shared_backlog.or(own_backlog),
                files,
                stop,
            };
            actix_rt::spawn(accept(socket, Rc::new(admitter)));
        });
    }
    Ok(Bound {
        name: settings.name.clone(),
        kind,
        address,
        stop,
        port: Arc::clone(&listener.port),
    })
}

/// Loads the keys and certificates, and watches their files until the listener stops.
fn start_tls(
    settings: &ListenerSettings,
    tickets: &NodeTickets,
    stop: &CancellationToken,
) -> Result<Option<Arc<tls::Acceptor>>, ListenerError> {
    let Some(tls) = &settings.tls else {
        return Ok(None);
    };
    let name = settings.name.clone();
    let keys = Arc::clone(&tickets.keys);
    let (reloader, config) =
        Reloader::start_with(Arc::clone(tls), keys).map_err(|source| ListenerError::Tls {
            name: name.clone(),
            source,
        })?;
    let acceptor = tls::Acceptor::new(config, limit(tls.handshake_timeout_ms));
    let current = Arc::new(acceptor.counting(Some(tickets.clone())));
    actix_rt::spawn(reload::watch(
        name,
        reloader,
        Arc::clone(&current),
        reload::PERIOD,
        stop.clone(),
    ));
    Ok(Some(current))
}

/// A configured timeout of 0 means off, but every step must end eventually.
fn limit(ms: u64) -> Duration {
    if ms == 0 {
        STEP_MAX
    } else {
        Duration::from_millis(ms)
    }
}

/// Accepts connections and starts their actors.
async fn accept(socket: StdListener, admitter: Rc<Admitter>) {
    let Admitter {
        local,
        listener,
        stop,
        ..
    } = &*admitter;
    let run = |socket| {
        socket::accept_loop(socket, stop.clone(), |stream, peer| {
            admitter.admit(stream, peer);
            admitter.wait_for_place()
        })
    };
    let node = local.node();
    if node.settings.session.redirects_connects() {
        run(socket).await;
    } else {
        stop.run_until_cancelled(listener.port.serve(node, socket, run))
            .await;
    }
}

fn open(local: Rc<Local>, listener: Arc<Listener>, stream: TcpStream, peer: SocketAddr) {
    if listener.endpoint.is_plain() {
        let opened = listener.endpoint.open_plain(stream, peer);
        return begin(local, opened, &listener.settings);
    }
    let mut ticket = listener
        .is_paced
        .then(|| HandshakePacer::current().ticket());
    // The peer controls how long the steps take, so they must not block the accept loop.
    actix_rt::spawn(async move {
        let Listener {
            endpoint, settings, ..
        } = &*listener;
        let handshake = pin!(endpoint.open(stream, peer, settings));
        let memory = local.node().memory_admission();
        memory.connection_opened(false);
        let outcome = match &mut ticket {
            Some(ticket) => ticket.pace(handshake).await,
            None => handshake.await,
        };
        memory.connection_closed(false);
        if ticket.is_some_and(|ticket| ticket.has_waited()) {
            local.node().metrics.own.connects_held_total.inc();
        }
        match outcome {
            Ok(Some(opened)) => begin(local, opened, settings),
            Ok(None) => {}
            Err(error) => match error
                .get_ref()
                .and_then(|inner| inner.downcast_ref::<HandshakeFailed>())
            {
                Some(failed) => {
                    if failed.step == Step::Tls {
                        local.node().metrics.own.tls_handshakes_failed_total.inc();
                    }
                    let listener = &endpoint.listener.name;
                    let address = failed.peer.unwrap_or(peer);
                    crate::warn_limited!(HANDSHAKE, %listener, %address, %error, "refused a client");
                    let reason = error.to_string();
                    record_refusal(local.node(), address, failed.cause(), &reason);
                }
                None => tracing::debug!(%peer, %error, "a connection ended before MQTT began"),
            },
        }
    });
}

/// Records a connection that is refused before its CONNECT is read.
fn record_refusal(node: &ServerContext, peer: SocketAddr, cause: RefusalCause, reason: &str) {
    let ip = peer.ip().to_canonical().to_string();
    let attempt = Attempt {
        client_id: None,
        is_id_assigned: false,
        ip: Some(&ip),
        user_name: None,
        is_connect: true,
    };
    node.refusals().record(attempt, Refused::new(cause, reason));
}

fn begin(local: Rc<Local>, opened: Opened, settings: &ListenerSettings) {
    match settings.topic_grammar {
        TopicGrammar::Mqtt => Client::start_for(local, opened.transport, opened.accepted),
        TopicGrammar::Kubemq => {
            Client::start_with_kubemq_grammar(local, opened.transport, opened.accepted)
        }
    }
}
