//! The settings of a listener that [`ListenerSettings`](super::listeners::ListenerSettings) has no
//! field for.

use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use super::listeners::{ALL, WEBSOCKET, WITH_TLS};
use crate::mount_point::MountPoint;
use crate::render::Summary;
use crate::schema::{Rule, View, path};
use crate::web;

/// Further settings of one listener. See
/// [`Config::listener_options`](crate::Config::listener_options).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListenerOptions {
    pub topic_grammar: TopicGrammar,
    /// Whether a listener on `::` refuses IPv4.
    pub ipv6_only: bool,
    /// The most plaintext bytes in a TLS record that the broker sends. `None` means 16,384.
    pub tls_record_size_max: Option<usize>,
    /// The peers that may send a PROXY header or `X-Forwarded-For`. If there is none, any peer may
    /// send the former and none the latter.
    pub trusted_proxies: Vec<Network>,
    /// Whether the common name in a trusted proxy's PROXY header counts as a verified certificate.
    pub proxies_authenticate: bool,
    /// Whether a client certificate is rejected unless its issuer has a revocation list that is
    /// valid now.
    pub requires_current_crl: bool,
    /// Whether a client's chain must end at a self-signed certificate of the trust store that is
    /// valid now.
    pub requires_valid_root: bool,
    /// The time between WebSocket pings. `None` sends none.
    pub ping_interval: Option<Duration>,
    pub mount_point: Option<MountPoint>,
    /// Whether a client ID names the same session under every prefix.
    pub shares_client_ids: bool,
    /// The most connections with one prefix in the cluster.
    pub connections_per_mount_point_max: Option<usize>,
    /// If it is empty, `default_origins` applies.
    allowed_origins: Vec<String>,
    default_origins: DefaultOrigins,
}

/// The web pages that may connect to a listener without `<allowed-origins>`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum DefaultOrigins {
    /// Every client needs a password or token, which the page of another site does not have.
    #[default]
    All,
    /// Pages on loopback, and on the host that the client connects to.
    OwnHost,
    /// The same, but that host counts only with HTTPS. Another site can make its name resolve to a
    /// loopback address, but cannot show a certificate there.
    SecureOwnHost,
}

impl ListenerOptions {
    pub fn is_trusted_proxy(&self, peer: IpAddr) -> bool {
        self.trusted_proxies
            .iter()
            .any(|network| network.contains(peer))
    }

    /// Refuses the pages of other sites by default, because a client needs no password or token.
    pub(crate) fn restrict_origins(&mut self, bind_address: IpAddr) {
        self.default_origins = if bind_address.is_loopback() {
            DefaultOrigins::SecureOwnHost
        } else {
            DefaultOrigins::OwnHost
        };
    }

    /// Whether a WebSocket upgrade may have this `Origin` header, with this `Host` header.
    pub fn allows_origin(&self, header: &str, host: &str) -> bool {
        if self.allowed_origins.is_empty() {
            let is_own = || web::has_host(header, host);
            return match self.default_origins {
                DefaultOrigins::All => true,
                _ if web::is_loopback(header) => true,
                DefaultOrigins::OwnHost => is_own(),
                DefaultOrigins::SecureOwnHost => header.starts_with("https://") && is_own(),
            };
        }
        let allows = |entry: &String| match entry.as_str() {
            "*" => true,
            web::LOOPBACK => web::is_loopback(header),
            entry => web::origin(header).is_some_and(|origin| origin.eq_ignore_ascii_case(entry)),
        };
        self.allowed_origins.iter().any(allows)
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

/// An IP address, or a range of them such as `10.0.0.0/8`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Network {
    address: IpAddr,
    prefix_len: u32,
}

impl Network {
    /// The rule for `<trusted-proxies>` in the section of an HTTP service.
    pub fn trusted_proxies_rule() -> Rule {
        Rule::text(
            "trusted-proxies/proxy",
            "A proxy that may report a client's address in `X-Forwarded-For`.",
        )
        .format("an IP address, or a range such as `10.0.0.0/8`")
        .repeated()
        .if_absent("the client's address is that of the connection")
    }

    /// Reads the `<trusted-proxies>` inside `parent`.
    pub fn read_trusted_proxies(parent: &View<'_>) -> Vec<Self> {
        let proxies = parent.at("trusted-proxies");
        if proxies.exists() && proxies.all("proxy").is_empty() {
            proxies.error("found no <proxy>; add the address of each proxy");
        }
        let mut networks = Vec::new();
        for proxy in proxies.all("proxy") {
            match proxy.content().map(str::parse::<Self>) {
                Some(Ok(network)) => networks.push(network),
                Some(Err(())) => proxy.invalid("an IP address, or a range such as 10.0.0.0/8"),
                None => {}
            }
        }
        networks
    }

    /// The range of `prefix_len` bits that contains `address`.
    pub fn around(address: IpAddr, prefix_len: u32) -> Self {
        let address = address.to_canonical();
        let prefix_len = prefix_len.min(bits(address));
        let host_bits = bits(address) - prefix_len;
        let address = match address {
            IpAddr::V4(ip) => {
                IpAddr::V4((ip.to_bits() & u32::MAX.checked_shl(host_bits).unwrap_or(0)).into())
            }
            IpAddr::V6(ip) => {
                IpAddr::V6((ip.to_bits() & u128::MAX.checked_shl(host_bits).unwrap_or(0)).into())
            }
        };
        Self {
            address,
            prefix_len,
        }
    }

    pub fn prefix_len(&self) -> u32 {
        self.prefix_len
    }

    /// An IPv4-mapped IPv6 address counts as its IPv4 address.
    pub fn contains(&self, address: IpAddr) -> bool {
        let common = match (self.address, address.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                (own.to_bits() ^ other.to_bits()).leading_zeros()
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => {
                (own.to_bits() ^ other.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        common >= self.prefix_len
    }
}

impl FromStr for Network {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (address, prefix_len) = text
            .split_once('/')
            .map_or((text, None), |(address, len)| (address, Some(len)));
        let address = address.parse::<IpAddr>().map_err(drop)?.to_canonical();
        let bits = bits(address);
        let prefix_len = prefix_len.map_or(Ok(bits), str::parse).map_err(drop)?;
        if prefix_len <= bits {
            Ok(Self::around(address, prefix_len))
        } else {
            Err(())
        }
    }
}

impl std::fmt::Display for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            address,
            prefix_len,
        } = *self;
        if prefix_len == bits(address) {
            write!(f, "{address}")
        } else {
            write!(f, "{address}/{prefix_len}")
        }
    }
}

fn bits(address: IpAddr) -> u32 {
    if address.is_ipv4() { 32 } else { 128 }
}

pub(super) fn rules() -> [Rule; 12] {
    [
        Rule::flag(
            "*/ipv6-only",
            false,
            "A listener on `::` then accepts no IPv4, so that an IPv4 listener can have the same port.",
        )
        .each(ALL),
        Rule::choice(
            "*/topic-grammar",
            GRAMMARS,
            "With `kubemq`, the first level of a topic selects a KubeMQ pattern. See [kubemq.md](kubemq.md).",
        )
        .each(ALL),
        MountPoint::rule("*/mount-point").each(ALL),
        Rule::flag(
            "*/share-client-ids",
            false,
            "Keeps one set of client IDs for all prefixes, as Mosquitto does. A client can then disconnect one of another tenant \
             and end its session.",
        )
        .each(ALL),
        Rule::number(
            "*/max-connections-per-mount-point",
            1..=1_000_000_000,
            "The connections with one prefix in the cluster. Further clients are refused with Quota exceeded (0x97).",
        )
        .if_absent("no limit")
        .each(ALL),
        Rule::text(
            "*/trusted-proxies/proxy",
            "A proxy that may report a client's address. A WebSocket listener ignores `X-Forwarded-For` from any other peer. With `proxy-protocol`, \
             a PROXY header from any other peer closes the connection.",
        )
        .format("an IP address, or a range such as `10.0.0.0/8`")
        .repeated()
        .if_absent("no `X-Forwarded-For`; a PROXY header from any peer")
        .each(ALL),
        Rule::flag(
            "*/trusted-proxies/authenticate-clients",
            false,
            "Treats the common name in a trusted proxy's PROXY header as that of a verified client certificate. See \
             [load-balancers.md](load-balancers.md#end-tls-in-the-proxy).",
        )
        .each(ALL),
        Rule::number(
            "*/tls/max-record-size",
            64..=16_384,
            "TLS only: the most plaintext in a record that the broker sends, for devices with small buffers. Framing adds up to 29 bytes.",
        )
        .default(16_384)
        .unit("bytes")
        .each(WITH_TLS),
        Rule::flag(
            "*/tls/truststore/require-current-crl",
            false,
            "TLS only: rejects all certificates of a CA whose revocation list has expired, as Mosquitto does. Otherwise the list stays in \
             use, with a warning.",
        )
        .each(WITH_TLS),
        Rule::flag(
            "*/tls/truststore/require-valid-root",
            false,
            "TLS only: a client's chain must end at a self-signed certificate in the trust store that has not expired, as in Mosquitto. \
             Otherwise each certificate in the store is trusted.",
        )
        .each(WITH_TLS),
        Rule::text(
            "*/allowed-origins/origin",
            "WebSocket only: an origin whose web pages may connect. Clients that send no `Origin` header may always connect.",
        )
        .format(
            "an origin such as `https://app.example.com`, `loopback` for all pages on `localhost` or a loopback address, or `*`",
        )
        .repeated()
        .if_absent("all, if clients need a password or token; otherwise loopback and the listener's own host")
        .each(WEBSOCKET),
        Rule::number(
            "*/ping-interval",
            0..=86_400,
            "WebSocket only: the time between pings from the broker, which keep a proxy from closing an idle connection. 0 sends none. \
             A client's pong does not count for its Keep Alive.",
        )
        .default(0)
        .unit("s")
        .each(WEBSOCKET),
    ]
}

/// Reads a listener's options, and prints those that the file sets.
pub(crate) fn read(listener: &View<'_>, name: &str, out: &mut Summary) -> ListenerOptions {
    let mut print = |element: &View<'_>| {
        if let Some(value) = element.effective().filter(|_| element.exists()) {
            out.heading(&format!("listener {name}"));
            out.line(
                element
                    .path()
                    .strip_prefix(listener.path())
                    .unwrap_or_default()
                    .trim_start_matches('/'),
                value,
            );
        }
    };
    let kind = path::name(listener.path());
    let mut options = ListenerOptions {
        topic_grammar: listener.choice("topic-grammar", GRAMMARS),
        ..ListenerOptions::default()
    };
    print(&listener.at("topic-grammar"));
    read_mount_point(listener, &mut options);
    for element in [
        "mount-point",
        "share-client-ids",
        "max-connections-per-mount-point",
    ] {
        print(&listener.at(element));
    }
    options.ipv6_only = listener.flag("ipv6-only");
    print(&listener.at("ipv6-only"));
    if WITH_TLS.contains(&kind) && listener.at("tls/max-record-size").exists() {
        options.tls_record_size_max = listener.optional("tls/max-record-size");
        print(&listener.at("tls/max-record-size"));
    }
    if WITH_TLS.contains(&kind) {
        options.requires_valid_root = listener.flag("tls/truststore/require-valid-root");
        print(&listener.at("tls/truststore/require-valid-root"));
        let required = listener.at("tls/truststore/require-current-crl");
        options.requires_current_crl = listener.flag("tls/truststore/require-current-crl");
        print(&required);
        if options.requires_current_crl && !listener.at("tls/truststore/crl").exists() {
            required
                .error("there is no revocation list; add <crl>..</crl>, or remove this element");
        }
    }
    if WEBSOCKET.contains(&kind) {
        let origins = listener.at("allowed-origins");
        options.allowed_origins = read_origins(&origins);
        origins.all("origin").iter().for_each(&mut print);
        options.ping_interval = listener
            .optional("ping-interval")
            .filter(|seconds| *seconds > 0)
            .map(Duration::from_secs);
        print(&listener.at("ping-interval"));
    }
    let proxies = listener.at("trusted-proxies");
    options.trusted_proxies = Network::read_trusted_proxies(listener);
    for proxy in proxies.all("proxy") {
        print(&proxy);
    }
    options.proxies_authenticate = proxies.flag("authenticate-clients");
    print(&proxies.at("authenticate-clients"));
    let needs_header = options.proxies_authenticate || !WEBSOCKET.contains(&kind);
    if !proxies.all("proxy").is_empty() && needs_header && !listener.flag("proxy-protocol") {
        proxies.error(
            "has no effect without the PROXY protocol; add <proxy-protocol>true</proxy-protocol> to the listener",
        );
    }
    options
}

fn read_mount_point(listener: &View<'_>, options: &mut ListenerOptions) {
    let mount_point = listener.at("mount-point");
    options.mount_point = MountPoint::read(&mount_point);
    options.shares_client_ids = listener.flag("share-client-ids");
    options.connections_per_mount_point_max = listener.optional("max-connections-per-mount-point");
    if options.connections_per_mount_point_max.is_some() && !mount_point.exists() {
        listener
            .at("max-connections-per-mount-point")
            .error("has no effect; add <mount-point> to the listener, or remove this element");
    }
}

fn read_origins(list: &View<'_>) -> Vec<String> {
    let elements = list.all("origin");
    if list.exists() && elements.is_empty() {
        list.error(
            "found no <origin>; add one such as <origin>https://app.example.com</origin>, or remove the element",
        );
    }
    let read = |element: &View<'_>| {
        let text = element.content().unwrap_or_default();
        let origin = if text == "*" || text == web::LOOPBACK {
            Some(text.to_owned())
        } else {
            web::origin(text)
        };
        if origin.is_none() {
            element.invalid(
                "a scheme, a host and an optional port, such as https://app.example.com, or loopback, or *",
            );
        }
        origin
    };
    elements.iter().filter_map(read).collect()
}

/// Whether a proxy passes on client certificates to any listener. `view` may be any view of the
/// file.
pub(super) fn any_proxy_authenticates(view: &View<'_>) -> bool {
    super::listeners::elements(&view.document())
        .iter()
        .any(|listener| listener.flag("trusted-proxies/authenticate-clients"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_contains_the_addresses_with_its_prefix() {
        for (network, address, contained) in [
            ("10.0.0.0/8", "10.200.1.1", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("10.0.0.0/8", "::ffff:10.0.0.1", true),
            ("192.0.2.7", "192.0.2.7", true),
            ("192.0.2.7", "192.0.2.6", false),
            ("0.0.0.0/0", "203.0.113.1", true),
            ("0.0.0.0/0", "::1", false),
            ("2001:db8::/32", "2001:db8:1::1", true),
            ("2001:db8::/32", "2001:db9::1", false),
        ] {
            assert_eq!(
                network
                    .parse::<Network>()
                    .unwrap()
                    .contains(address.parse().unwrap()),
                contained,
                "{network} {address}"
            );
        }
        for invalid in [
            "",
            "proxy.example",
            "10.0.0.0/33",
            "10.0.0.0/",
            "::/129",
            "10.0.0.1:80",
        ] {
            assert!(invalid.parse::<Network>().is_err(), "{invalid}");
        }
    }
}
