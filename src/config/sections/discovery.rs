//! `<cluster><discovery>` and `<cluster><expected-nodes>`: how nodes find each other and bootstrap.
//!
//! HiveMQ's DNS discovery extension reads its settings from its own file or from the environment.
//! Here the children of `<extension>` come first, then that file, then the same variables.

use std::collections::HashSet;
use std::net::{Ipv6Addr, SocketAddr};

use super::U16_MAX;
use super::cluster::{ENABLED, host_port, is_host_name};
use super::environment::{
    DNS_ADDRESS, DNS_DISCOVERY_INTERVAL, DNS_RELOAD_INTERVAL, DNS_TIMEOUT, EXPECTED_NODES, Variable,
};
use crate::Level;
use crate::diagnostic::quote;
use crate::extensions;
use crate::schema::{Rule, View};
use crate::settings::ClusterSettings;

/// DNS discovery: each address of the name is a node, on the same cluster port as this one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsSettings {
    pub address: String,
    pub resolution_timeout_s: u64,
    pub reload_interval_s: u64,
}

pub(crate) const RESOLUTION_TIMEOUT_MAX_S: u32 = 3_600;
pub(crate) const RELOAD_INTERVAL_MAX_S: u32 = 86_400;
const EXPECTED_NODES_MAX: u32 = 1_000;
/// The value of `TROUPEMQ_EXPECTED_NODES` in the container image.
const IMAGE_EXPECTED_NODES: u32 = 3;

const UNSUPPORTED: &str = "not supported by this version; list the nodes in <discovery><static><node><host>..</host><port>..</port>\
                           </node></static></discovery>, or use DNS discovery with <extension>";

pub(super) fn rules() -> Vec<Rule> {
    vec![
        Rule::group(
            "discovery/static/node",
            "A node that bootstraps the cluster. List all of them, including this one. A node that joins later needs only one running member.",
        )
        .repeated()
        .if_absent("at least one, or `discovery/extension`")
        .hivemq()
        .prints_with(|s, out| {
            s.cluster
                .static_nodes
                .iter()
                .filter(|_| s.cluster.enabled)
                .for_each(|node| out.value(node))
        }),
        Rule::word(
            "discovery/static/node/host",
            "The node's host name or IP address.",
        )
        .if_absent("required")
        .hivemq(),
        Rule::number(
            "discovery/static/node/port",
            1..=U16_MAX,
            "The node's cluster port.",
        )
        .if_absent("required")
        .hivemq(),
        Rule::group(
            "discovery/extension",
            "DNS discovery: each address of a name is a node, on the same cluster port as this one.",
        )
        .if_absent("none")
        .hivemq(),
        Rule::word(
            "discovery/extension/address",
            "The DNS name to resolve, such as that of a headless service.",
        )
        .if_absent(format!(
            "the file of the extension `hivemq-dns-cluster-discovery`, or `{}`",
            DNS_ADDRESS.name
        ))
        .prints_if(|s| Some(s.cluster.dns.as_ref()?.address.clone())),
        Rule::number(
            "discovery/extension/resolution-timeout",
            1..=RESOLUTION_TIMEOUT_MAX_S.into(),
            "The timeout of a DNS lookup.",
        )
        .default(30)
        .unit("s")
        .prints_if(|s| Some(s.cluster.dns.as_ref()?.resolution_timeout_s)),
        Rule::number(
            "discovery/extension/reload-interval",
            1..=RELOAD_INTERVAL_MAX_S.into(),
            "The time between DNS lookups.",
        )
        .default(30)
        .unit("s")
        .prints_if(|s| Some(s.cluster.dns.as_ref()?.reload_interval_s)),
        Rule::any("discovery/multicast", "Multicast discovery.")
            .hivemq()
            .notice(Level::Error, UNSUPPORTED)
            .when(ENABLED),
        Rule::any("discovery/broadcast", "Broadcast discovery.")
            .hivemq()
            .notice(Level::Error, UNSUPPORTED)
            .when(ENABLED),
        Rule::number(
            "expected-nodes",
            0..=EXPECTED_NODES_MAX.into(),
            "The number of nodes that bootstrap the cluster. With 0, this node only joins. A new cluster with DNS discovery requires it.",
        )
        .if_absent(format!(
            "`{}`, or the number of nodes in `discovery/static`",
            EXPECTED_NODES.name
        ))
        .prints_if(|s| {
            s.cluster.enabled.then(|| {
                match (s.cluster.bootstrap_size(), s.cluster.expected_nodes) {
                    (None, _) => "not set: joins a cluster, never bootstraps one".to_owned(),
                    (Some(_), None) => "the number of listed nodes".to_owned(),
                    (Some(count), _) => count.to_string(),
                }
            })
        }),
    ]
}

pub(super) fn static_nodes(cluster: &View<'_>, enabled: bool) -> Vec<String> {
    let list = cluster.at("discovery/static");
    let mut nodes = Vec::new();
    let mut seen = HashSet::new();
    for node in list.all("node") {
        let host = node.word("host");
        let host_view = node.at("host");
        let port_view = node.at("port");
        if !host_view.exists() {
            node.error(
                "the element <host> is missing; add <host>name or IP address of the node</host>",
            );
        }
        if host.is_some_and(|host| host.contains('/') || (host.contains(':') && !is_ipv6(host))) {
            host_view.invalid("a host name or an IP address, with the port in <port>");
        }
        if !port_view.exists() {
            node.error(
                "the element <port> is missing; add the cluster port of that node, for example <port>7000</port>",
            );
        }
        let (Some(host), Some(port)) = (host, node.optional("port")) else {
            continue;
        };
        let address = host_port(host, port);
        if seen.insert(address.clone()) {
            nodes.push(address);
        } else {
            let found = if host_view.is_substituted() || port_view.is_substituted() {
                host_view.quote(&address)
            } else {
                address
            };
            node.warning(format!(
                "found {found} a second time; ignoring the duplicate"
            ));
        }
    }
    if enabled && list.all("node").is_empty() && !cluster.at("discovery/extension").exists() {
        list.error(
            "found no node; allowed: one or more; add <discovery><static><node><host>..</host><port>7000</port></node></static></discovery> \
             to <cluster>, listing every node including this one",
        );
    }
    nodes
}

/// Reads the element, or else the environment variable.
pub(super) fn expected_nodes(cluster: &View<'_>, enabled: bool) -> Option<u32> {
    let variable = EXPECTED_NODES
        .value(cluster)
        .filter(|_| enabled && !cluster.at("expected-nodes").exists());
    let Some(text) = variable else {
        return cluster.optional("expected-nodes");
    };
    let count = text
        .parse()
        .ok()
        .filter(|count| *count <= EXPECTED_NODES_MAX);
    if count.is_none() {
        EXPECTED_NODES.invalid(cluster, &text, &format!("0 to {EXPECTED_NODES_MAX}"));
    }
    // The image's default must not change the bootstrap of a static list of another length.
    count.filter(|count| {
        *count != IMAGE_EXPECTED_NODES || cluster.at("discovery/extension").exists()
    })
}

/// Reads `<extension>`.
pub(super) fn dns(extension: &View<'_>) -> Option<DnsSettings> {
    if !extension.exists() {
        return None;
    }
    let file = extensions::dns::read(extension);
    let written = extension.word("address").map(str::to_owned);
    let address = written
        .or(file.address)
        .or_else(|| DNS_ADDRESS.raw(extension))
        .filter(|address| !address.is_empty());
    let already_reported = address.is_none() && extension.at("address").exists();
    if !already_reported && !address.as_deref().is_some_and(is_host_name) {
        let found = address.as_ref().map_or_else(
            || "no name to resolve".to_owned(),
            |address| extension.at("address").quote(address),
        );
        extension.error(format!(
            "found {found}; allowed: a DNS name that resolves to the nodes, such as that of a headless service; set <address> or the environment \
             variable {}",
            DNS_ADDRESS.name
        ));
    }
    Some(DnsSettings {
        resolution_timeout_s: seconds(
            extension,
            "resolution-timeout",
            file.resolution_timeout_s,
            &[DNS_TIMEOUT],
            RESOLUTION_TIMEOUT_MAX_S,
        ),
        reload_interval_s: seconds(
            extension,
            "reload-interval",
            file.reload_interval_s,
            &[DNS_RELOAD_INTERVAL, DNS_DISCOVERY_INTERVAL],
            RELOAD_INTERVAL_MAX_S,
        ),
        address: address.unwrap_or_default(),
    })
}

/// Reads a duration from the element, or else from the extension's file or the first of `variables`
/// that is set.
fn seconds(
    extension: &View<'_>,
    element: &str,
    in_file: Option<u64>,
    variables: &[Variable],
    max: u32,
) -> u64 {
    let written = extension.at(element).exists();
    if let Some(seconds) = in_file.filter(|_| !written) {
        return seconds;
    }
    let variable = variables
        .iter()
        .filter(|_| !written)
        .find_map(|variable| Some((variable.name, variable.raw(extension)?)));
    let Some((name, text)) = variable else {
        return extension.get(element);
    };
    text.trim()
        .parse()
        .ok()
        .filter(|seconds| (1..=u64::from(max)).contains(seconds))
        .unwrap_or_else(|| {
            let found = quote(&text);
            extension.error(format!(
                "found {found} in the environment variable {name}; allowed: 1 to {max} seconds; correct the value"
            ));
            1
        })
}

/// Without the expected number of nodes, a node cannot tell whether those it sees are a majority.
pub(super) fn check_bootstrap(cluster: &View<'_>, settings: &ClusterSettings) {
    let listed = settings.static_nodes.len();
    match (&settings.dns, settings.expected_nodes) {
        (Some(_), None) => cluster
            .at("discovery/extension")
            .warning(
                "<expected-nodes> is not set, so this node only joins an existing cluster; to bootstrap a new one, add \
                 <expected-nodes>3</expected-nodes> to <cluster>, with the same initial node count on all nodes",
            ),
        (None, Some(expected)) if expected as usize > listed.max(1) => {
            cluster.at("expected-nodes").warning(format!(
                "found {expected}, but discovery/static lists {listed} nodes; a new cluster waits for {expected} nodes, so list them all or \
                 correct the number"
            ))
        }
        _ if settings.bootstrap_size() == Some(2) => cluster.warning(
            "a cluster of two nodes tolerates no failure, because it needs both for a majority; add a third node",
        ),
        _ => {}
    }
}

/// Warns if peers may be unable to reach this node at its advertised address.
pub(super) fn check_reachable(
    cluster: &View<'_>,
    transport: &View<'_>,
    settings: &ClusterSettings,
) {
    let advertised = settings.advertised();
    if settings.static_nodes.is_empty() || settings.static_nodes.contains(&advertised) {
        return;
    }
    if settings.external_address.is_none() && settings.bind_address.is_unspecified() {
        transport.warning(format!(
            "is bound to {}, so this node advertises its node name, {advertised}; if peers cannot resolve that name, add <external-address>",
            settings.bind_address
        ));
    } else if settings
        .static_nodes
        .iter()
        .all(|node| node.parse::<SocketAddr>().is_ok())
    {
        // A host name in the list might be this node, so only a list of IP addresses is conclusive.
        cluster.at("discovery/static").warning(format!(
            "this node, {advertised}, is not listed; use the same list of all initial nodes on every node"
        ));
    }
}

fn is_ipv6(host: &str) -> bool {
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host);
    bare.parse::<Ipv6Addr>().is_ok()
}
