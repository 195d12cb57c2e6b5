//! `<listeners>`: the ports that MQTT clients connect to.

mod origins;
mod rules;

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

pub use origins::AllowedOrigins;
pub(super) use rules::section;

use super::tls;
use crate::limits::NAME_LEN_MAX;
use crate::mount_point::MountPoint;
use crate::render::Summary;
use crate::schema::{View, path};
use crate::settings::{ClientAuthentication, Network, Settings, TlsSettings};

#[derive(Debug, Clone, PartialEq)]
pub struct ListenerSettings {
    pub kind: ListenerKind,
    /// Unique among the MQTT listeners, for example `tcp-listener-1883`.
    pub name: String,
    pub bind_address: IpAddr,
    /// 0 selects any free port.
    pub port: u16,
    /// `None` for a plaintext listener.
    pub tls: Option<Arc<TlsSettings>>,
    /// Whether the listener trusts a PROXY header at the start of a connection.
    pub proxy_protocol: bool,
    /// `None` if the protection is off.
    pub connect_overload: Option<ConnectOverload>,
    pub topic_grammar: TopicGrammar,
    /// Whether a listener on `::` refuses IPv4.
    pub ipv6_only: bool,
    /// The peers that may send a PROXY header or `X-Forwarded-For`. If there is none, any peer may
    /// send the former and none the latter.
    pub trusted_proxies: Vec<Network>,
    /// Whether the common name in a trusted proxy's PROXY header counts as a verified certificate.
    pub proxies_authenticate: bool,
    /// The time between WebSocket pings. `None` sends none.
    pub ping_interval: Option<Duration>,
    pub mount_point: Option<MountPoint>,
    /// Whether a client ID names the same session under every prefix.
    pub shares_client_ids: bool,
    /// The most connections with one prefix in the cluster.
    pub connections_per_mount_point_max: Option<usize>,
    pub allowed_origins: AllowedOrigins,
}

/// The listener of a file that configures none.
impl Default for ListenerSettings {
    fn default() -> Self {
        Self {
            kind: ListenerKind::Tcp,
            name: DEFAULT_NAME.to_owned(),
            bind_address: Ipv4Addr::UNSPECIFIED.into(),
            port: 1883,
            tls: None,
            proxy_protocol: false,
            connect_overload: Some(ConnectOverload::SPARE_CPU),
            topic_grammar: TopicGrammar::default(),
            ipv6_only: false,
            trusted_proxies: Vec::new(),
            proxies_authenticate: false,
            ping_interval: None,
            mount_point: None,
            shares_client_ids: false,
            connections_per_mount_point_max: None,
            allowed_origins: AllowedOrigins::default(),
        }
    }
}

impl ListenerSettings {
    pub fn is_trusted_proxy(&self, peer: IpAddr) -> bool {
        self.trusted_proxies
            .iter()
            .any(|network| network.contains(peer))
    }
}

/// How a listener interprets topics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TopicGrammar {
    #[default]
    Mqtt,
    /// The first level selects a KubeMQ pattern.
    Kubemq,
}

const GRAMMARS: &[(&str, TopicGrammar); 2] = &[
    ("mqtt", TopicGrammar::Mqtt),
    ("kubemq", TopicGrammar::Kubemq),
];

/// A listener's limit on new connections: a token bucket. Without a configured limit, the rate is
/// infinite, and the node admits connections as fast as its spare CPU allows.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ConnectOverload {
    /// Connections per second, above 0.
    pub rate: f64,
    /// The bucket size, at least 1.
    pub burst: f64,
}

impl ConnectOverload {
    /// The default.
    pub const SPARE_CPU: Self = Self {
        rate: f64::INFINITY,
        burst: 2.0 * RATE_WITH_BURST_ONLY,
    };
}

#[derive(Debug, Clone, PartialEq)]
pub enum ListenerKind {
    Tcp,
    WebSocket {
        path: String,
        subprotocols: Vec<String>,
    },
}

const ALL: &[&str] = &[
    "tcp-listener",
    "tls-tcp-listener",
    "websocket-listener",
    "tls-websocket-listener",
];
const WEBSOCKET: &[&str] = &["websocket-listener", "tls-websocket-listener"];
pub(super) const WITH_TLS: &[&str] = &["tls-tcp-listener", "tls-websocket-listener"];

const DEFAULT_SUBPROTOCOLS: [&str; 2] = ["mqttv3.1", "mqtt"];
const DEFAULT_NAME: &str = "tcp-listener-1883";
/// The connect rate of a listener that sets only a burst size. It is HiveMQ's default.
const RATE_WITH_BURST_ONLY: f64 = 500.0;

/// Returns the elements of the listeners, in the order of [`Settings::listeners`].
pub(crate) fn elements<'a>(root: &View<'a>) -> Vec<View<'a>> {
    let mut views: Vec<_> = ALL
        .iter()
        .flat_map(|element| root.at("listeners").all(element))
        .collect();
    views.sort_by_key(View::line);
    views
}

/// Whether clients can arrive under this listener name. `view` may be any view of the file.
pub(crate) fn exists(view: &View<'_>, name: &str) -> bool {
    let is_named = |listener: &View<'_>| {
        let default = format!(
            "{}-{}",
            path::name(listener.path()),
            listener.optional("port").unwrap_or(0_u16)
        );
        let suffix = name.strip_prefix(listener.at("name").content().unwrap_or(&default));
        // A duplicate name gets a number.
        suffix.is_some_and(|suffix| {
            suffix.is_empty()
                || suffix
                    .strip_prefix('-')
                    .is_some_and(|n| n.parse::<u32>().is_ok())
        })
    };
    let views = elements(&view.document());
    ["sse", "grpc"].contains(&name)
        || views.iter().any(is_named)
        || (views.is_empty() && name == DEFAULT_NAME)
}

pub(super) fn read(root: &View<'_>) -> Vec<ListenerSettings> {
    if !root.at("listeners").has_children() {
        return vec![default_listener(&root.at("listeners"))];
    }
    let views = elements(root);
    let mut names = Names::default();
    views
        .iter()
        .map(|view| listener(view, &mut names))
        .collect()
}

fn default_listener(listeners: &View<'_>) -> ListenerSettings {
    let listener = ListenerSettings::default();
    let ListenerSettings {
        bind_address, port, ..
    } = listener;
    listeners.warning(format!(
        "no listener is configured; using TCP on {bind_address}:{port}, as HiveMQ does"
    ));
    listeners.serves_clients_on(bind_address, port);
    listener
}

fn listener(view: &View<'_>, names: &mut Names) -> ListenerSettings {
    let element = path::name(view.path());
    let is_websocket = WEBSOCKET.contains(&element);
    let kind = if is_websocket {
        websocket(view)
    } else {
        ListenerKind::Tcp
    };
    let bind_address = view.address("bind-address");
    if !view.at("port").exists() {
        view.error("the element <port> is missing; add <port>1883</port>, or 0 for any free port");
    }
    // A missing or invalid port has been reported. 0 conflicts with no other port.
    let port = view.optional("port").unwrap_or(0);
    let name = names.unique(view, format!("{element}-{port}"));
    let tls = if WITH_TLS.contains(&element) {
        with_tls(view).map(Arc::new)
    } else {
        None
    };
    let needs_certificate = tls
        .as_ref()
        .is_some_and(|tls| tls.client_authentication == ClientAuthentication::Required);
    let ipv6_only = view.flag("ipv6-only");
    if ipv6_only && bind_address.to_canonical().is_ipv4() {
        view.at("ipv6-only")
            .error("needs an IPv6 <bind-address>, such as ::; set one, or remove this element");
    }
    view.add_endpoint(bind_address, port, !needs_certificate, ipv6_only);
    let mut listener = ListenerSettings {
        kind,
        name,
        bind_address,
        port,
        tls,
        proxy_protocol: view.flag("proxy-protocol"),
        connect_overload: connect_overload(&view.at("connect-overload-protection")),
        topic_grammar: view.choice("topic-grammar", GRAMMARS),
        ipv6_only,
        mount_point: MountPoint::read(&view.at("mount-point")),
        shares_client_ids: view.flag("share-client-ids"),
        connections_per_mount_point_max: view.optional("max-connections-per-mount-point"),
        trusted_proxies: Network::read_trusted_proxies(view),
        proxies_authenticate: view.flag("trusted-proxies/authenticate-clients"),
        ping_interval: None,
        allowed_origins: AllowedOrigins::All,
    };
    if is_websocket {
        listener.allowed_origins = AllowedOrigins::read(&view.at("allowed-origins"));
        listener.ping_interval = view
            .optional("ping-interval")
            .filter(|seconds| *seconds > 0)
            .map(Duration::from_secs);
    }
    if listener.connections_per_mount_point_max.is_some() && !view.at("mount-point").exists() {
        view.at("max-connections-per-mount-point")
            .error("has no effect; add <mount-point> to the listener, or remove this element");
    }
    let proxies = view.at("trusted-proxies");
    let needs_header = listener.proxies_authenticate || !is_websocket;
    if !proxies.all("proxy").is_empty() && needs_header && !listener.proxy_protocol {
        proxies.error(
            "has no effect without the PROXY protocol; add <proxy-protocol>true</proxy-protocol> to the listener",
        );
    }
    listener
}

/// Reads a `<tls>` block, with the elements that only MQTT listeners have.
fn with_tls(listener: &View<'_>) -> Option<TlsSettings> {
    let truststore = listener.at("tls/truststore");
    let requires_current_crl = truststore.flag("require-current-crl");
    if requires_current_crl && !truststore.at("crl").exists() {
        truststore
            .at("require-current-crl")
            .error("there is no revocation list; add <crl>..</crl>, or remove this element");
    }
    let has_record_size = listener.at("tls/max-record-size").exists();
    Some(TlsSettings {
        record_size_max: has_record_size.then(|| listener.get("tls/max-record-size")),
        requires_current_crl,
        requires_valid_root: truststore.flag("require-valid-root"),
        ..tls::read(listener)?
    })
}

/// As in HiveMQ, the protection is on even if the element is absent.
fn connect_overload(view: &View<'_>) -> Option<ConnectOverload> {
    view.flag("enabled").then(|| {
        let rate: Option<f64> = view.optional("connect-rate");
        let burst: Option<f64> = view.optional("connect-burst-size");
        if rate.is_none() && burst.is_none() {
            return ConnectOverload::SPARE_CPU;
        }
        let rate = rate.unwrap_or(RATE_WITH_BURST_ONLY);
        ConnectOverload {
            rate,
            burst: burst.unwrap_or(2.0 * rate).max(1.0),
        }
    })
}

fn websocket(view: &View<'_>) -> ListenerKind {
    let path = view.word("path").unwrap_or_default();
    if path != "*" && (!path.starts_with('/') || path.contains(['?', '#'])) {
        view.at("path")
            .invalid("a path that starts with / and contains no ? or #, such as /mqtt");
    }
    let list = view.at("subprotocols");
    let mut subprotocols = Vec::new();
    for item in list.all("subprotocol") {
        // RFC 6455 4.1: a token of printable ASCII without separators.
        match item.content() {
            Some(text)
                if text
                    .bytes()
                    .all(|b| b.is_ascii_graphic() && !b"()<>@,;:\\\"/[]?={}".contains(&b)) =>
            {
                subprotocols.push(text.to_owned());
            }
            _ => item.invalid("a subprotocol name such as mqtt"),
        }
    }
    if subprotocols.is_empty() {
        if list.exists() && !list.has_children() {
            list.warning(format!(
                "found no <subprotocol>; using {}",
                DEFAULT_SUBPROTOCOLS.join(" and ")
            ));
        }
        subprotocols = DEFAULT_SUBPROTOCOLS.map(str::to_owned).to_vec();
    }
    ListenerKind::WebSocket {
        path: path.to_owned(),
        subprotocols,
    }
}

/// Makes listener names unique: a second `x` becomes `x-1`, a third `x-2`.
#[derive(Default)]
pub(super) struct Names {
    used: HashSet<String>,
    /// The last suffix of each name, which keeps many equal names from taking quadratic time.
    count: HashMap<String, u32>,
}

impl Names {
    pub(super) fn unique(&mut self, view: &View<'_>, default_name: String) -> String {
        let element = view.at("name");
        let written = element
            .content()
            .filter(|name| name.len() <= NAME_LEN_MAX && !name.contains(char::is_control));
        if written.is_none() && element.content().is_some() {
            element.invalid(&format!("up to {NAME_LEN_MAX} bytes on one line"));
        }
        let wanted = written.map_or(default_name, str::to_owned);
        let count = self.count.entry(wanted.clone()).or_insert(0);
        let mut name = wanted.clone();
        while !self.used.insert(name.clone()) {
            *count += 1;
            name = format!("{wanted}-{count}");
        }
        if name != wanted {
            view.warning(if view.at("name").is_substituted() {
                format!("duplicate listener name; appending -{count}")
            } else {
                format!("duplicate listener name {wanted}; using {name} instead")
            });
        }
        name
    }
}

fn print(settings: &Settings, out: &mut Summary) {
    out.heading("listeners");
    for listener in &settings.listeners {
        let address = SocketAddr::new(listener.bind_address, listener.port);
        let (tls, secure) = if listener.tls.is_some() {
            (" and TLS", "secure ")
        } else {
            ("", "")
        };
        let transport = match &listener.kind {
            ListenerKind::Tcp => format!("TCP{tls} on {address}"),
            ListenerKind::WebSocket { path, subprotocols } => {
                format!(
                    "{secure}WebSocket on {address}, path {path}, subprotocols {}",
                    subprotocols.join(", ")
                )
            }
        };
        let certificate = match listener.tls.as_ref().map(|tls| tls.client_authentication) {
            None | Some(ClientAuthentication::None) => "",
            Some(ClientAuthentication::Optional) => ", client certificate optional",
            Some(ClientAuthentication::Required) => ", client certificate required",
        };
        let proxy = if listener.proxy_protocol {
            ", PROXY protocol"
        } else {
            ""
        };
        let rate = match listener.connect_overload {
            Some(limit) if limit.rate.is_infinite() => "connects as spare CPU allows".to_owned(),
            Some(ConnectOverload { rate, burst }) => format!("{rate} connects/s (burst {burst})"),
            None => "any number of connects/s".to_owned(),
        };
        out.line(
            &listener.name,
            format_args!("MQTT over {transport}{certificate}{proxy}, {rate}"),
        );
    }
}

/// Prints the further elements of a listener, as far as the file has them.
pub(crate) fn print_written(listener: &View<'_>, name: &str, out: &mut Summary) {
    for relative in [
        "topic-grammar",
        "mount-point",
        "share-client-ids",
        "max-connections-per-mount-point",
        "ipv6-only",
        "tls/max-record-size",
        "tls/truststore/require-valid-root",
        "tls/truststore/require-current-crl",
        "allowed-origins/origin",
        "ping-interval",
        "trusted-proxies/proxy",
        "trusted-proxies/authenticate-clients",
    ] {
        // Some elements belong to only some kinds of listener.
        if listener
            .schema()
            .find(&path::join(listener.path(), relative))
            .is_none()
        {
            continue;
        }
        let parent = match path::parent(relative) {
            "" => listener.clone(),
            parent => listener.at(parent),
        };
        for value in parent
            .all(path::name(relative))
            .iter()
            .filter_map(View::effective)
        {
            out.heading(&format!("listener {name}"));
            out.line(relative, value);
        }
    }
}
