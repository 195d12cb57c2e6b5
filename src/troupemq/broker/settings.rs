//! Converts the configuration into the settings of each component.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

pub(crate) use troupemq_server::settings::node;

use crate::actor::auth::state::flapping::{FlappingDetector, FlappingSettings};
use crate::actor::mailbox::clock;
use crate::auth::jwt::is_token;
use crate::auth::unstable::Limits;
use crate::cluster::{ClusterSettings, Dns};
use crate::config::Settings;
use crate::config::settings as config;
use crate::session::mount::split_key;
use crate::telemetry::{EventLog, EventLogFiles, Metrics};
use troupemq_http::Surface;

/// Returns the `config.xml` element of an HTTP listener and the routes it serves.
pub(super) fn surface(http: &config::HttpListenerSettings) -> (&'static str, Surface) {
    match http.kind {
        config::HttpListenerKind::Http => ("http", Surface::All),
        config::HttpListenerKind::RestApi => ("rest-api/listeners/http", Surface::All),
        config::HttpListenerKind::HealthApi => ("health-api/listeners/http", Surface::Health),
        config::HttpListenerKind::ControlCenter => ("control-center/listeners/http", Surface::All),
        config::HttpListenerKind::Metrics => (
            "prometheus",
            Surface::Metrics {
                path: http.metric_path.clone(),
            },
        ),
    }
}

pub(super) fn event_log(
    log: &config::EventLogSettings,
    data: &Path,
    metrics: &Metrics,
) -> io::Result<EventLog> {
    if !log.enabled {
        return Ok(EventLog::default());
    }
    let folder = log.folder_in(data);
    let files = EventLogFiles {
        folder,
        file_bytes_max: log.file_bytes_max,
        kept_max: log.files_max,
    };
    EventLog::start(
        files,
        metrics.own.event_log_lines_lost_total.clone(),
        clock::wall_ms,
        |key| is_token(split_key(key).1),
    )
}

pub(super) fn flapping_detector(security: &config::SecuritySettings) -> FlappingDetector {
    let Some(clients) = security.unstable_clients else {
        return FlappingDetector::default();
    };
    FlappingDetector::new(FlappingSettings {
        limits: Limits {
            window_ms: clients.window_s.saturating_mul(1000),
            connects: clients.connects,
            takeovers: clients.takeovers,
        },
        ban_ms: clients.ban.map(|ban| ban.duration_s.saturating_mul(1000)),
        ban_addresses: clients.ban.is_some_and(|ban| ban.addresses),
    })
}

/// Shutdown timing.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shutdown {
    pub(super) delay: Duration,
    pub(super) timeout: Duration,
}

pub(super) fn shutdown(shutdown: &config::ShutdownSettings) -> Shutdown {
    Shutdown {
        delay: Duration::from_secs(shutdown.delay_s),
        timeout: Duration::from_secs(shutdown.timeout_s),
    }
}

pub(crate) fn cluster(settings: &Settings, shards: u16) -> ClusterSettings {
    let cluster = &settings.cluster;
    let bind = SocketAddr::new(cluster.bind_address, cluster.bind_port);
    ClusterSettings {
        enabled: cluster.enabled,
        node_name: cluster.node_name.clone(),
        bind: cluster.enabled.then_some(bind),
        advertised: cluster.advertised(),
        seeds: cluster.static_nodes.clone(),
        dns: cluster.dns.as_ref().map(|dns| Dns {
            name: dns.address.clone(),
            port: cluster.bind_port,
            timeout: Duration::from_secs(dns.resolution_timeout_s),
            interval: Duration::from_secs(dns.reload_interval_s),
        }),
        expected_nodes: if cluster.enabled {
            cluster.bootstrap_size()
        } else {
            Some(1)
        },
        secret: cluster.secret.clone(),
        tls: cluster.tls.clone(),
        shards,
        heartbeat_ms: cluster.heartbeat_ms,
        election_min_ms: cluster.election_timeout_min_ms,
        election_max_ms: cluster.election_timeout_max_ms,
        close_without_majority_ms: cluster.close_without_majority_ms,
        protocol: crate::cluster::Protocol::default(),
        must_agree: crate::config::must_agree(settings),
    }
}
