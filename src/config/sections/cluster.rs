//! `<cluster>`: node identity, Raft timing and transport. See also `discovery` and `node_tls`.

pub(crate) mod membership_policy;

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use super::environment::{
    BIND_ADDRESS, CLUSTER_PORT, CLUSTER_SECRET, HOSTNAME, TRANSPORT_TYPE, ZONE,
};
use super::{U16_MAX, discovery, node_tls, persistence};
use crate::Level;
use crate::diagnostic::quote;
use crate::limits::{HEARTBEATS_PER_ELECTION_MIN, NAME_LEN_MAX, SECRET_LEN_MIN};
use crate::render::MASK;
use crate::schema::{Rule, Section, View};
use crate::settings::{DnsSettings, NodeTlsSettings};

/// The default number of shards of a new cluster. More shards use more cores, but they mean
/// smaller batches and so more work per command.
pub const SHARDS: u16 = 1;

#[derive(Clone, PartialEq)]
pub struct ClusterSettings {
    pub enabled: bool,
    pub node_name: String,
    /// From `<zone>` or the environment. A single node has none.
    pub zone: Option<String>,
    pub bind_address: IpAddr,
    pub bind_port: u16,
    pub external_address: Option<String>,
    pub external_port: Option<u16>,
    /// The `host:port` of each node that bootstraps the cluster, including this one.
    pub static_nodes: Vec<String>,
    /// DNS discovery, from `<discovery><extension>`.
    pub dns: Option<DnsSettings>,
    /// The number of nodes that bootstrap the cluster. With 0, this node only joins.
    pub expected_nodes: Option<u32>,
    /// Never printed.
    pub secret: String,
    /// Certificates for the links between nodes, which are encrypted without them too.
    pub tls: Option<NodeTlsSettings>,
    /// Fixed at bootstrap. `None` means the number in the data directory, or that of the peers, or
    /// else [`SHARDS`].
    pub shards: Option<u16>,
    pub heartbeat_ms: u64,
    pub election_timeout_min_ms: u64,
    pub election_timeout_max_ms: u64,
    /// How long a node without quorum keeps its clients connected.
    pub close_without_majority_ms: u64,
}

impl ClusterSettings {
    /// Returns the number of nodes that bootstrap the cluster, or `None` if this node only joins.
    /// DNS lists the nodes that exist now, so it cannot supply this number.
    pub fn bootstrap_size(&self) -> Option<usize> {
        match self.expected_nodes {
            Some(0) => None,
            Some(count) => usize::try_from(count).ok(),
            None if self.dns.is_some() => None,
            None => Some(self.static_nodes.len().max(1)),
        }
    }

    /// Returns the `host:port` at which peers reach this node. The host is the external address, a
    /// specific bind address, or else the node name (on Kubernetes, the pod's DNS name).
    pub fn advertised(&self) -> String {
        let host = match &self.external_address {
            Some(address) => address.clone(),
            None if self.bind_address.is_unspecified() => self.node_name.clone(),
            None => self.bind_address.to_string(),
        };
        host_port(&host, self.external_port.unwrap_or(self.bind_port))
    }
}

/// Like the derived implementation, but masks the secret.
impl fmt::Debug for ClusterSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterSettings")
            .field("enabled", &self.enabled)
            .field("node_name", &self.node_name)
            .field("zone", &self.zone)
            .field("bind_address", &self.bind_address)
            .field("bind_port", &self.bind_port)
            .field("external_address", &self.external_address)
            .field("external_port", &self.external_port)
            .field("static_nodes", &self.static_nodes)
            .field("dns", &self.dns)
            .field("expected_nodes", &self.expected_nodes)
            .field("secret", &"***")
            .field("tls", &self.tls)
            .field("shards", &self.shards)
            .field("heartbeat_ms", &self.heartbeat_ms)
            .field("election_timeout_min_ms", &self.election_timeout_min_ms)
            .field("election_timeout_max_ms", &self.election_timeout_max_ms)
            .field("close_without_majority_ms", &self.close_without_majority_ms)
            .finish()
    }
}

/// Formats `host:port`, with an IPv6 address in brackets.
pub(super) fn host_port(host: &str, port: u16) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

pub(super) const TRANSPORTS: &[&str] = &["tcp", "udp"];
pub(super) const ENABLED: &str = "cluster/enabled";

/// The name of a single node. The data directory belongs to a name, and a container's host name
/// changes with every start, so the host name is not used.
const SINGLE_NODE_NAME: &str = "node1";

pub(super) fn section() -> Section {
    let intro = "Nodes replicate sessions and messages to each other. Give all nodes the same `secret`, and the same `mqtt`, `security`, \
                 `restrictions` and `mqtt-addons` sections; the logs and `troupemq cluster status` report differences. `config/cluster/` has three \
                 nodes for one machine, and [kubernetes.md](kubernetes.md) covers pods.";
    Section::new("cluster", "Cluster", intro)
        .rules(node_rules())
        .rules(transport_rules())
        .rules(discovery::rules())
        .rules(ignored_rules().into_iter().map(Rule::hivemq))
        .examples(EXAMPLE, MISTAKES)
}

fn node_rules() -> Vec<Rule> {
    vec![
        Rule::flag("enabled", false, "Runs the node as a member of a cluster.")
            .hivemq()
            .prints(|s| s.cluster.enabled),
        Rule::text(
            "node-name",
            "Unique in the cluster. It must not change, because the data directory belongs to it.",
        )
        .format(format!(
            "up to {NAME_LEN_MAX} letters, digits, `.`, `_`, `-`"
        ))
        .if_absent(format!(
            "`{}` in a cluster, otherwise `{SINGLE_NODE_NAME}`",
            HOSTNAME.name
        ))
        .prints(|s| s.cluster.node_name.clone()),
        Rule::text(
            "zone",
            "The failure domain of this node, such as an availability zone or a rack. The voters of each shard are spread over the zones. Nodes \
             without a zone count as one zone. See [operations.md](operations.md#zones).",
        )
        .format(format!(
            "up to {NAME_LEN_MAX} letters, digits, `.`, `_`, `-`"
        ))
        .if_absent(format!("`{}`, otherwise none", ZONE.name))
        .prints_if(|s| s.cluster.zone.clone()),
        Rule::number(
            "shards",
            1..=64,
            "The number of Raft groups that sessions are spread over. It is fixed at bootstrap, and a node with a different number is refused. If \
             the element is absent, a node keeps the number in its data, and a node without data adopts that of its peers.",
        )
        .default(SHARDS)
        .prints(|s| {
            s.cluster.shards.map_or_else(
                || format!("{SHARDS}, or the count stored in the data directory or on the peers"),
                |shards| shards.to_string(),
            )
        }),
        Rule::number(
            "raft/heartbeat-interval",
            10..=60_000,
            "The time between a leader's heartbeats.",
        )
        .default(200)
        .unit("ms")
        .prints(|s| s.cluster.heartbeat_ms),
        Rule::number(
            "raft/election-timeout-min",
            30..=600_000,
            "The shortest time without a leader before a node starts an election.",
        )
        .format(format!(
            "at least {HEARTBEATS_PER_ELECTION_MIN} heartbeat intervals"
        ))
        .default(600)
        .unit("ms")
        .prints(|s| s.cluster.election_timeout_min_ms),
        Rule::number(
            "raft/election-timeout-max",
            31..=600_000,
            "The longest such time. The timeout is random between the two.",
        )
        .format("above the minimum")
        .default(1200)
        .unit("ms")
        .prints(|s| s.cluster.election_timeout_max_ms),
        Rule::number(
            "close-clients-without-majority-after",
            0..=3_600_000,
            "Disconnects clients with Server busy (0x89) after this time without a majority.",
        )
        .default(10_000)
        .unit("ms")
        .prints(|s| s.cluster.close_without_majority_ms),
    ]
}

fn transport_rules() -> Vec<Rule> {
    let addresses = [
        Rule::address(
            "transport/*/bind-address",
            "0.0.0.0",
            "The local address for connections from other nodes.",
        ),
        // HiveMQ documents no default. Its Helm charts use 7000.
        Rule::number(
            "transport/*/bind-port",
            1..=U16_MAX,
            "The local port for connections from other nodes.",
        )
        .default(7000),
        Rule::word(
            "transport/*/external-address",
            "The host name or address that this node advertises to its peers.",
        )
        .if_absent("the bind address, or the node name if bound to all interfaces"),
        Rule::number(
            "transport/*/external-port",
            1..=U16_MAX,
            "The port that this node advertises.",
        )
        .if_absent("the bind port"),
    ];
    let mut rules = vec![
        Rule::group("transport/tcp", "The connection between nodes.")
            .hivemq()
            .prints_with(|s, out| {
                if s.cluster.enabled {
                    out.value(SocketAddr::new(s.cluster.bind_address, s.cluster.bind_port));
                    out.line("reached by other nodes at", s.cluster.advertised());
                }
            }),
    ];
    rules.extend(addresses.map(|rule| rule.each(TRANSPORTS).hivemq()));
    rules.extend([
        Rule::secret(
            "secret",
            "Authenticates nodes and their encrypted links. It must be random, and the same on all nodes.",
        )
        .format(format!("{SECRET_LEN_MIN} characters or more"))
        .if_absent(format!("`{}`; required in a cluster", CLUSTER_SECRET.name))
        .prints_if(|s| s.cluster.enabled.then_some(MASK)),
        Rule::group(
            "transport/tcp/tls",
            "See [TLS between nodes](#tls-between-nodes).",
        )
        .hivemq()
        .prints_if(|s| {
            s.cluster.enabled.then(|| {
                s.cluster.tls.as_ref().map_or(
                    "on, without certificates",
                    NodeTlsSettings::summary,
                )
            })
        }),
    ]);
    rules
}

/// Elements that are accepted only so that HiveMQ files load.
fn ignored_rules() -> Vec<Rule> {
    vec![
        Rule::group(
            "transport/udp",
            "An alternative to `tcp` with the same elements.",
        )
        .notice(
            Level::Warning,
            "treated as <tcp>: nodes use TCP on the same address and port",
        )
        .when(ENABLED),
        Rule::flag("transport/udp/multicast-enabled", true, ""),
        Rule::text("transport/udp/multicast-address", "").if_absent("none"),
        Rule::number("transport/udp/multicast-port", 1..=U16_MAX, "").if_absent("none"),
        Rule::number(
            "replication/replica-count",
            1..=i64::MAX,
            "HiveMQ's replication factor.",
        )
        .default(2)
        .notice(
            Level::Info,
            "has no effect: every node holds a copy of all data",
        )
        .when(ENABLED),
        Rule::group("failure-detection", "HiveMQ's failure detectors.")
            .notice(
                Level::Warning,
                "has no effect: Raft detects failures; see <heartbeat-interval> and <election-timeout-min> in <cluster><raft>",
            )
            .when(ENABLED),
        Rule::flag("failure-detection/heartbeat/enabled", true, ""),
        Rule::number("failure-detection/heartbeat/interval", 0..=i64::MAX, "")
            .default(3000)
            .unit("ms"),
        Rule::number("failure-detection/heartbeat/timeout", 0..=i64::MAX, "")
            .default(9000)
            .unit("ms"),
        Rule::flag("failure-detection/tcp-health-check/enabled", true, ""),
        Rule::text("failure-detection/tcp-health-check/bind-address", "").if_absent("none"),
        Rule::port("failure-detection/tcp-health-check/bind-port", "").if_absent("none"),
        Rule::number(
            "failure-detection/tcp-health-check/port-range",
            0..=U16_MAX,
            "",
        )
        .default(50),
        Rule::text("failure-detection/tcp-health-check/external-address", "").if_absent("none"),
        Rule::port("failure-detection/tcp-health-check/external-port", "").if_absent("none"),
        persistence::overload_protection(
            "The older place of the top-level `overload-protection`.",
        )
        .when(ENABLED),
    ]
}

pub(super) fn read(cluster: &View<'_>) -> ClusterSettings {
    let enabled = cluster.flag("enabled");
    let transport = transport(cluster);
    // A single node ignores the cluster variables, even invalid ones.
    let (env_address, env_port) = if enabled {
        (env_address(&transport), env_port(&transport))
    } else {
        (None, None)
    };
    let mut settings = ClusterSettings {
        enabled,
        bind_address: env_address.unwrap_or_else(|| transport.address("bind-address")),
        bind_port: env_port.unwrap_or_else(|| transport.get("bind-port")),
        node_name: node_name(&cluster.at("node-name"), enabled),
        external_address: transport.word("external-address").map(str::to_owned),
        external_port: transport.optional("external-port"),
        static_nodes: discovery::static_nodes(cluster, enabled),
        dns: if enabled {
            discovery::dns(&cluster.at("discovery/extension"))
        } else {
            None
        },
        expected_nodes: discovery::expected_nodes(cluster, enabled),
        secret: secret(&cluster.at("secret"), enabled),
        zone: None,
        tls: None,
        shards: cluster.at("shards").exists().then(|| cluster.get("shards")),
        heartbeat_ms: cluster.get("raft/heartbeat-interval"),
        election_timeout_min_ms: cluster.get("raft/election-timeout-min"),
        election_timeout_max_ms: cluster.get("raft/election-timeout-max"),
        close_without_majority_ms: cluster.get("close-clients-without-majority-after"),
    };
    settings.zone = membership_policy::zone(cluster, &settings.node_name);
    check_raft(&cluster.at("raft"), &settings);
    if enabled {
        check_env_transport(cluster);
        membership_policy::check(cluster);
        discovery::check_bootstrap(cluster, &settings);
        discovery::check_reachable(cluster, &transport, &settings);
        settings.tls = node_tls::read(&transport.at("tls"), &settings);
        transport.listens_on(settings.bind_address, settings.bind_port);
    }
    settings
}

/// Returns `<tcp>`, or `<udp>` if only that is present.
fn transport<'a>(cluster: &View<'a>) -> View<'a> {
    let transport = cluster.at("transport");
    let tcp = transport.at("tcp");
    let udp = transport.at("udp");
    if transport.exists() && tcp.exists() == udp.exists() {
        let found = if tcp.exists() {
            "both <tcp> and <udp>"
        } else {
            "no known transport"
        };
        transport.error(format!(
            "found {found}; allowed: <tcp> (<udp> is treated as <tcp>); configure exactly one"
        ));
    }
    if udp.exists() && !tcp.exists() {
        udp
    } else {
        tcp
    }
}

fn node_name(view: &View<'_>, enabled: bool) -> String {
    let fallback = if enabled {
        HOSTNAME.raw(view).filter(|name| !name.is_empty())
    } else {
        Some(SINGLE_NODE_NAME.to_owned())
    };
    let Some(name) = view.content().map(str::to_owned).or(fallback) else {
        view.error(
            "the node has no name: <node-name> is missing and the environment variable HOSTNAME is not set; add <node-name>node1</node-name> to \
             <cluster>, with a unique and permanent name on each node",
        );
        return String::new();
    };
    if !is_host_name(&name) {
        let source = if view.content().is_some() {
            ""
        } else {
            " in the environment variable HOSTNAME"
        };
        let found = view.quote(&name);
        view.error(format!(
            "found {found}{source}; allowed: {}; set a valid <node-name>",
            name_format()
        ));
    }
    name
}

/// Describes the names that [`is_host_name`] accepts.
fn name_format() -> String {
    format!("up to {NAME_LEN_MAX} letters, digits, dots, hyphens and underscores")
}

pub(crate) fn is_host_name(name: &str) -> bool {
    name.len() <= NAME_LEN_MAX
        && name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
}

fn secret(view: &View<'_>, enabled: bool) -> String {
    let variable = CLUSTER_SECRET
        .value(view)
        .filter(|_| enabled && !view.exists());
    let secret = variable.as_deref().or(view.content()).unwrap_or_default();
    let len = secret.chars().count();
    let name = CLUSTER_SECRET.name;
    if enabled && len < SECRET_LEN_MIN {
        let found = match (&variable, view.exists()) {
            (Some(_), _) => format!("found {len} characters in {name}"),
            (None, true) => format!("found {len} characters"),
            (None, false) => "there is no cluster secret".to_owned(),
        };
        view.error(format!(
            "{found}; allowed: {SECRET_LEN_MIN} characters or more, the same on every node; set <secret> in <cluster>, or without it the \
             environment variable {name}, for example to the output of `openssl rand -hex 32`"
        ));
    }
    secret.to_owned()
}

fn check_raft(raft: &View<'_>, settings: &ClusterSettings) {
    let heartbeat = settings.heartbeat_ms;
    let min = settings.election_timeout_min_ms;
    let max = settings.election_timeout_max_ms;
    if min >= max {
        raft.error(format!(
            "found election-timeout-min {min} and election-timeout-max {max} ms; allowed: min below max; raise <election-timeout-max>"
        ));
    }
    if heartbeat.saturating_mul(HEARTBEATS_PER_ELECTION_MIN) > min {
        raft.error(format!(
            "found heartbeat-interval {heartbeat} and election-timeout-min {min} ms; allowed: an election timeout of at least \
             {HEARTBEATS_PER_ELECTION_MIN} heartbeat intervals; lower <heartbeat-interval> or raise <election-timeout-min>"
        ));
    }
}

fn env_port(transport: &View<'_>) -> Option<u16> {
    let text = CLUSTER_PORT.unless_overridden(&transport.at("bind-port"))?;
    let port = text.parse::<u16>().ok().filter(|port| *port > 0);
    if port.is_none() {
        let advice = if text.contains("://") {
            "Kubernetes sets this variable if there is a Service named hivemq-cluster: set enableServiceLinks: false in the pod spec, or rename \
             the Service"
        } else {
            "correct the value"
        };
        CLUSTER_PORT.report(
            transport,
            Level::Error,
            &format!("found {}; allowed: 1 to 65535; {advice}", quote(&text)),
        );
    }
    port
}

fn env_address(transport: &View<'_>) -> Option<IpAddr> {
    let text = BIND_ADDRESS.unless_overridden(&transport.at("bind-address"))?;
    let address = text
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse()
        .ok();
    if address.is_none() {
        BIND_ADDRESS.invalid(
            transport,
            &text,
            "an IP address of this machine, or 0.0.0.0 for all interfaces",
        );
    }
    address
}

/// Only validates the variable: nodes always use TCP.
fn check_env_transport(cluster: &View<'_>) {
    let Some(text) = TRANSPORT_TYPE.value(cluster) else {
        return;
    };
    match text.to_ascii_uppercase().as_str() {
        "TCP" => {}
        "UDP" => TRANSPORT_TYPE.report(
            cluster,
            Level::Warning,
            "UDP is treated as TCP: nodes use TCP on the same address and port",
        ),
        _ => TRANSPORT_TYPE.invalid(cluster, &text, "TCP (UDP is treated as TCP)"),
    }
}

const EXAMPLE: &str = "\
<cluster>
  <enabled>true</enabled>
  <node-name>mqtt-a</node-name>
  <secret>${TROUPEMQ_CLUSTER_SECRET}</secret>
  <transport>
    <tcp>
      <bind-address>10.0.0.1</bind-address>
      <bind-port>7000</bind-port>
    </tcp>
  </transport>
  <discovery>
    <static>
      <node><host>10.0.0.1</host><port>7000</port></node>
      <node><host>10.0.0.2</host><port>7000</port></node>
      <node><host>10.0.0.3</host><port>7000</port></node>
    </static>
  </discovery>
</cluster>
<mqtt><queued-messages><grace-period>300</grace-period></queued-messages></mqtt>";

const MISTAKES: &[&str] = &[
    "<cluster><enabled>true</enabled><node-name>a</node-name><secret>0123456789abcdef</secret></cluster>",
    "<cluster><enabled>true</enabled><node-name>a</node-name><secret>hunter2</secret><discovery><extension><address>nodes</address></extension></discovery></cluster>",
    "<cluster><enabled>true</enabled><secret>0123456789abcdef</secret><discovery><extension><address>nodes</address></extension></discovery></cluster>",
    "<cluster><enabled>true</enabled><node-name>a</node-name><secret>0123456789abcdef</secret><discovery><extension/></discovery></cluster>",
    "<cluster><discovery><static><node><host>10.0.0.1:7000</host><port>7000</port></node></static></discovery></cluster>",
    "<cluster><transport><tcp/><udp/></transport></cluster>",
    "<cluster><raft><heartbeat-interval>500</heartbeat-interval></raft></cluster>",
    "<cluster><raft><election-timeout-max>600</election-timeout-max></raft></cluster>",
];
