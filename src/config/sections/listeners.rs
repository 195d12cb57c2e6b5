//! `<listeners>`: the ports that MQTT clients connect to.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use super::{NO_EFFECT, listener_options, tls};
use crate::Level;
use crate::limits::NAME_LEN_MAX;
use crate::render::Summary;
use crate::schema::{Rule, Section, View, path};
use crate::settings::{ClientAuthentication, Settings, TlsSettings};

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
}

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
    /// The default. Its burst is that of 0.2.0, so that a program that sets only `rate` still gets
    /// a limit.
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

pub(super) const ALL: &[&str] = &[
    "tcp-listener",
    "tls-tcp-listener",
    "websocket-listener",
    "tls-websocket-listener",
];
pub(super) const WEBSOCKET: &[&str] = &["websocket-listener", "tls-websocket-listener"];
pub(super) const WITH_TLS: &[&str] = &["tls-tcp-listener", "tls-websocket-listener"];

const DEFAULT_SUBPROTOCOLS: [&str; 2] = ["mqttv3.1", "mqtt"];
/// The listener of a file that configures none.
const DEFAULT_PORT: u16 = 1883;
const DEFAULT_NAME: &str = "tcp-listener-1883";
/// The connect rate of a listener that sets only a burst size. It is HiveMQ's default.
const RATE_WITH_BURST_ONLY: f64 = 500.0;

pub(super) fn section() -> Section {
    let kinds = [
        Rule::group("tcp-listener", "MQTT over TCP."),
        Rule::group(
            "tls-tcp-listener",
            "MQTT over TLS. Needs a `<tls>` block; see [TLS](#tls).",
        ),
        Rule::group("websocket-listener", "MQTT over WebSocket."),
        Rule::group(
            "tls-websocket-listener",
            "MQTT over secure WebSocket. Needs a `<tls>` block.",
        ),
    ];
    let common = [
        Rule::port("*/port", "The port. 0 selects any free port.").if_absent("required"),
        Rule::address(
            "*/bind-address",
            "0.0.0.0",
            "The local address to listen on. `0.0.0.0` and `::` mean all interfaces.",
        ),
        Rule::text(
            "*/name",
            "The name in logs, metrics and File RBAC. A duplicate gets the suffix `-1`, with a warning.",
        )
        .if_absent("type and port, such as `tcp-listener-1883`"),
        Rule::flag(
            "*/proxy-protocol",
            false,
            "Takes the client address from a PROXY header (version 1 or 2). Use it only if nothing but the load balancer can reach the listener.",
        ),
        Rule::flag(
            "*/connect-overload-protection/enabled",
            true,
            "Delays new connections during a connect storm.",
        ),
        Rule::rate(
            "*/connect-overload-protection/connect-rate",
            "New connections per second on this listener.",
        )
        .if_absent(format!(
            "as spare CPU allows, or {RATE_WITH_BURST_ONLY} if a burst size is set"
        )),
        Rule::number(
            "*/connect-overload-protection/connect-burst-size",
            1..=i64::MAX,
            "Connections accepted in one burst.",
        )
        .if_absent("twice the rate"),
    ];
    let websocket = [
        Rule::word(
            "*/path",
            "WebSocket only: the exact path of the upgrade request, or `*` for any path.",
        )
        .format("*name* that starts with `/`, without `?` or `#`")
        .default("/mqtt"),
        Rule::text(
            "*/subprotocols/subprotocol",
            "WebSocket only: an accepted subprotocol.",
        )
        .format("an RFC 6455 token")
        .repeated()
        .if_absent(format!("`{}`", DEFAULT_SUBPROTOCOLS.join("`, `"))),
        Rule::flag("*/allow-extensions", false, "WebSocket only.")
            .notice(Level::Warning, NO_EFFECT)
            .unless("false"),
    ];
    let intro = "The ports that MQTT clients connect to. Without any, the node serves TCP on 0.0.0.0:1883, as HiveMQ does. \
                 Without an authenticator, a listener that other machines can reach requires `security/allow-anonymous`, so that a broker is never open by accident.";
    Section::new("listeners", "Listeners", intro)
        .rules(kinds.map(|rule| rule.repeated().hivemq()))
        .rules(common.map(|rule| rule.each(ALL).hivemq()))
        .rules(websocket.map(|rule| rule.each(WEBSOCKET).hivemq()))
        .rules(listener_options::rules())
        .examples(EXAMPLE, MISTAKES)
        .prints(print)
}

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
    let bind_address = IpAddr::from(Ipv4Addr::UNSPECIFIED);
    listeners.warning(format!(
        "no listener is configured; using TCP on {bind_address}:{DEFAULT_PORT}, as HiveMQ does"
    ));
    listeners.serves_clients_on(bind_address, DEFAULT_PORT);
    ListenerSettings {
        kind: ListenerKind::Tcp,
        name: DEFAULT_NAME.to_owned(),
        bind_address,
        port: DEFAULT_PORT,
        tls: None,
        proxy_protocol: false,
        connect_overload: connect_overload(
            &listeners.at("tcp-listener/connect-overload-protection"),
        ),
    }
}

fn listener(view: &View<'_>, names: &mut Names) -> ListenerSettings {
    let element = path::name(view.path());
    let kind = if WEBSOCKET.contains(&element) {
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
        tls::read(view).map(Arc::new)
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
    let connect_overload = connect_overload(&view.at("connect-overload-protection"));
    ListenerSettings {
        kind,
        name,
        bind_address,
        port,
        tls,
        proxy_protocol: view.flag("proxy-protocol"),
        connect_overload,
    }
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

const EXAMPLE: &str = "\
<listeners>
  <tcp-listener>
    <port>1883</port>
    <bind-address>127.0.0.1</bind-address>
    <name>sensors</name>
    <connect-overload-protection>
      <connect-rate>200</connect-rate>
      <connect-burst-size>1000</connect-burst-size>
    </connect-overload-protection>
  </tcp-listener>
  <websocket-listener>
    <port>8000</port>
    <bind-address>127.0.0.1</bind-address>
    <path>/mqtt</path>
    <subprotocols><subprotocol>mqtt</subprotocol></subprotocols>
  </websocket-listener>
</listeners>";

const MISTAKES: &[&str] = &[
    "<hivemq/>",
    "<hivemq><listeners><tcp-listener><bind-address>127.0.0.1</bind-address></tcp-listener></listeners></hivemq>",
    "<hivemq><listeners><tcp-listener><port>1883</port></tcp-listener></listeners></hivemq>",
    "<hivemq><listeners><tcp-listener><port>1883</port><bind-address>my-host</bind-address></tcp-listener></listeners></hivemq>",
    "<hivemq><listeners><tcp-listener><port>1883</port><bind-address>::1</bind-address></tcp-listener>\
         <websocket-listener><port>1883</port><bind-address>::1</bind-address></websocket-listener></listeners></hivemq>",
    "<hivemq><listeners><websocket-listener><port>8000</port><bind-address>::1</bind-address><path>mqtt</path></websocket-listener></listeners></hivemq>",
];
