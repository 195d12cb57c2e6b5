//! `<cluster><transport><tcp><tls>`: mutual TLS between nodes.

use std::collections::BTreeSet;

use tokio_rustls::rustls::pki_types::UnixTime;

use super::cluster::TRANSPORTS;
use super::tls::{announce, block, common_rules, report};
use crate::schema::{Rule, Section, View};
use crate::settings::{ClientAuthentication, ClusterSettings, TlsSettings};
use crate::tls::node_loader::{Loaded, rejection};
use crate::tls::{Fault, NodeLoader};

/// Mutual TLS between nodes.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeTlsSettings {
    pub files: TlsSettings,
    /// Whether a peer's certificate must name that peer.
    pub hostname_verification: bool,
    /// Whether a peer may have no certificate, while a cluster adds or removes certificates.
    pub optional: bool,
    /// The domains in which certificates may name nodes: the suffix of this node's name in its
    /// external address and in the node list, and the DNS discovery name. They come only from the
    /// local configuration, never from a peer.
    pub domains: Vec<String>,
}

impl NodeTlsSettings {
    /// Returns the names accepted in a node's certificate: its name, alone or in one of the
    /// domains.
    pub fn names_of(&self, node_name: &str) -> Vec<String> {
        let within = self
            .domains
            .iter()
            .map(|domain| format!("{node_name}.{domain}"));
        std::iter::once(node_name.to_owned())
            .chain(within)
            .collect()
    }

    /// Returns the value that `config check` prints.
    pub(super) fn summary(&self) -> &'static str {
        match (self.hostname_verification, self.optional) {
            (true, false) => "on",
            (false, false) => "on, a certificate of the trust store may be any node's",
            (true, true) => "on, a peer may have no certificate",
            (false, true) => {
                "on, a peer may have no certificate, and one of the trust store may be any node's"
            }
        }
    }
}

const NO_TRUSTSTORE: &str = "a trust store is required to verify the other nodes; add <truststore><path>..</path></truststore> with a PKCS12 or \
                             PEM file of the CA that signs the node certificates";

pub(super) fn section() -> Section {
    let specific = [
        Rule::flag(
            "*/tls/enabled",
            true,
            "Uses the certificates of this block. Without them, links are encrypted all the same.",
        ),
        Rule::flag(
            "*/tls/hostname-verification",
            true,
            "Requires a peer's certificate to contain its node name. With `false`, any certificate from a trusted CA is accepted.",
        ),
        Rule::flag(
            "*/tls/optional",
            false,
            "Also accepts a peer without a certificate, while you add or remove certificates.",
        ),
        Rule::choice(
            "*/tls/client-authentication-mode",
            &[("REQUIRED", ())],
            "Nodes require a certificate, unless `optional` is set.",
        )
        .hivemq(),
        // The default matches the limit for the rest of the connection setup. A peer that is silent
        // for 3 s may be dead.
        Rule::number(
            "*/tls/handshake-timeout",
            100..=60_000,
            "The time limit for a handshake.",
        )
        .default(2_000)
        .unit("ms")
        .hivemq(),
    ];
    let rules = specific.into_iter().chain(common_rules("required"));
    Section::new(
        "cluster/transport",
        "TLS between nodes",
        "Links between nodes are always encrypted. This block adds certificates from your own CA. See [node-tls.md](node-tls.md).",
    )
    .rules(rules.map(|rule| rule.each(TRANSPORTS)))
}

/// Returns `None` if the node has no certificate, or after reporting an error.
pub(super) fn read(tls: &View<'_>, cluster: &ClusterSettings) -> Option<NodeTlsSettings> {
    if !tls.exists() || !tls.flag("enabled") {
        return None;
    }
    let before = tls.report().errors();
    let settings = NodeTlsSettings {
        files: block(tls, ClientAuthentication::Required, NO_TRUSTSTORE)?,
        hostname_verification: tls.flag("hostname-verification"),
        optional: tls.flag("optional"),
        domains: domains(cluster),
    };
    if tls.report().errors() == before {
        match NodeLoader::start(&settings, &cluster.node_name, UnixTime::now()) {
            Ok(loader) => {
                report_rejections(&tls.at("keystore/path"), &loader.in_use);
                if cluster.enabled {
                    announce(tls, &settings.files, &loader.in_use.material);
                }
            }
            Err(error) => report(tls, &error),
        }
        if settings.optional {
            tls.at("optional")
                .warning(
                    "nodes without a certificate are accepted; remove this element once all nodes have one",
                );
        }
    }
    Some(settings)
}

/// Peers use their own trust stores and clocks, so only a wrong key usage is an error.
fn report_rejections(path: &View<'_>, loaded: &Loaded) {
    match &loaded.fault {
        Some(fault @ Fault::Use) => path.error(rejection(fault)),
        Some(fault) => path.warning(rejection(fault)),
        None => {}
    }
    if let Some(message) = loaded.wrong_name.clone() {
        path.warning(message);
    }
}

fn domains(settings: &ClusterSettings) -> Vec<String> {
    let listed = settings
        .static_nodes
        .iter()
        .filter_map(|node| node.rsplit_once(':'))
        .map(|(host, _)| host);
    let own = settings
        .external_address
        .as_deref()
        .into_iter()
        .chain(listed);
    let own = own.filter_map(|host| host.strip_prefix(&settings.node_name)?.strip_prefix('.'));
    let domains: BTreeSet<&str> = own
        .chain(settings.dns.as_ref().map(|dns| dns.address.as_str()))
        .collect();
    domains
        .into_iter()
        .filter(|domain| !domain.is_empty())
        .map(str::to_owned)
        .collect()
}
