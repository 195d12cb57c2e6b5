//! Starts the admin service, and the REST API with the console if they are configured
//! or the node has no configuration file.

mod channels;
mod control;
mod oidc;
mod reload;

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::watch;

use super::Parts;
use crate::broker::reachable;
use crate::config::Config;
use crate::config::settings::{ClientAuthentication, HttpListenerKind, PersistenceMode};
use crate::service::{ServiceContext, StartError};
use troupemq_admin::rest::{self, Access, Api, LocalAccess, LocalNode};
use troupemq_admin::service::{Admin, AdminSettings};
use troupemq_http::console::{self, Sources};
use troupemq_http::rest::{ApiServer, Listener, LocalApi, Monitoring};

/// In the data directory.
const FOLDER: &str = "admin";

/// The admin service runs on every node, because other nodes and the admin socket ask it.
fn start_admin(context: &ServiceContext, parts: &Parts) -> Result<Arc<Admin>, StartError> {
    let node = &context.config().loaded.settings;
    let api = &node.rest_api;
    let data = context.data();
    let settings = AdminSettings {
        folder: data.join(FOLDER),
        is_persistent: node.persistence == PersistenceMode::File,
        is_clustered: node.cluster.enabled,
        log_folder: node.event_log.folder_in(data),
        audit_log: api.audit_log,
        trace_bytes_max: api.trace_max_bytes,
    };
    let control = Arc::new(control::Control::new(context, parts));
    let client = context.client().clone();
    Admin::start(client, control, settings, context.stopping()).map_err(StartError)
}

#[allow(
    clippy::unused_async,
    reason = "async prevents a call outside a runtime, which would panic"
)]
pub(super) async fn start(
    context: &ServiceContext,
    parts: &Parts,
    expiring: watch::Receiver<Vec<String>>,
) -> Result<(Option<ApiServer>, LocalApi), StartError> {
    let node = &context.config().loaded.settings;
    let api = node.rest_api.clone();
    let admin = start_admin(context, parts)?;

    let plain = node
        .http
        .iter()
        .filter(|http| http.kind == HttpListenerKind::RestApi);
    let plain = plain.map(|http| Listener {
        address: SocketAddr::new(http.bind_address, http.port),
        tls: None,
    });
    let secure = api.https.into_iter();
    let secure = secure.map(|https| Listener {
        address: SocketAddr::new(https.bind_address, https.port),
        tls: Some(https.tls),
    });
    let listeners: Vec<Listener> = plain.chain(secure).collect();
    let addresses = listeners.iter().map(|it| it.address).chain(parts.console);
    let access = Access::new(
        Arc::clone(&admin),
        api.access,
        LocalAccess::new(
            context.data(),
            mqtt_needs_login(context.config()),
            addresses.map(|address| address.ip().is_loopback()),
        ),
        oidc::provider_factory(context),
    );
    let settings = reload::start(context, Arc::clone(&access));
    let is_listening = !listeners.is_empty() || parts.console.is_some();
    let console = console::start(
        context,
        is_listening,
        Sources {
            expiring,
            settings,
            health: parts.health.clone(),
        },
    );
    let mut modules = vec![
        troupemq_admin::backup::start(context),
        rest::channel_routes(Arc::new(channels::KubeMq::new(context))),
    ];
    // Without a listener, the console records nothing that its routes could show.
    modules.extend(is_listening.then_some(console));
    let local = {
        let admin = Arc::clone(&admin);
        let access = Arc::clone(&access);
        let mut modules = modules.clone();
        modules.push(LocalNode::routes());
        move || Api::new(admin, access, modules)
    };
    let local = LocalApi::new(local);
    if !is_listening {
        return Ok((None, local));
    }

    admin.prepare_listing();
    let serve = |listeners| {
        let monitoring = Monitoring {
            sampled: parts.sampler.clone(),
            health: parts.health.clone(),
        };
        let admin = Arc::clone(&admin);
        let access = Arc::clone(&access);
        ApiServer::start(
            listeners,
            parts.files.http_connections_max,
            admin,
            access,
            monitoring,
            modules.clone(),
        )
    };
    let preferred = parts.console.filter(|_| listeners.is_empty());
    let server = match preferred {
        None => serve(listeners),
        Some(address) => {
            let on_port = |port| {
                serve(vec![Listener {
                    address: SocketAddr::new(address.ip(), port),
                    tls: None,
                }])
            };
            on_port(address.port()).or_else(|_| on_port(0))
        }
    };
    let server = server.map_err(StartError)?;
    announce(context, &server, &access, preferred);
    Ok((Some(server), local))
}

/// A required client certificate counts as a login, also without an authenticator.
fn mqtt_needs_login(config: &Config) -> bool {
    let mut listeners = config.loaded.settings.listeners.iter();
    config.has_authenticator()
        || listeners.all(|listener| {
            (listener.tls.as_ref())
                .is_some_and(|tls| tls.client_authentication == ClientAuthentication::Required)
        })
}

/// Announces the server's URLs, and warns if the console did not get its `preferred` port.
fn announce(
    context: &ServiceContext,
    server: &ApiServer,
    access: &Access,
    preferred: Option<SocketAddr>,
) {
    let node = &context.config().loaded.settings;
    let has_status_page = node.http.iter().any(|http| {
        matches!(
            http.kind,
            HttpListenerKind::Http | HttpListenerKind::ControlCenter
        )
    });
    for endpoint in server.endpoints() {
        let base = format!(
            "{}://{}",
            if endpoint.is_secure { "https" } else { "http" },
            reachable(endpoint.address)
        );
        context.announce("REST API", format!("{base}/api/v1/"));
        let taken = preferred
            .map(|address| address.port())
            .filter(|port| *port != endpoint.address.port());
        if let Some(port) = taken {
            tracing::warn!(
                port,
                url = base,
                "the console's port is taken; commands such as `troupemq top` need --url"
            );
        }
        let note = taken
            .map(|port| format!(" (port {port} is taken)"))
            .unwrap_or_default();
        let login = if access.has_node_token() {
            " (`troupemq console` prints a link that logs in)"
        } else {
            ""
        };
        access.local().set_console_url(format!("{base}/console/"));
        context.announce("Web console", format!("{base}/console/{note}{login}"));
        if !has_status_page {
            context.announce("Status and metrics", format!("{base}/"));
        }
    }
}
