//! TLS session tickets in a cluster, with OpenSSL as the client.

use std::fs;
use std::process::Command;

use super::pki::Pki;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::script::run;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const VERSIONS: [&str; 2] = ["tls1_2", "tls1_3"];
const CONNECT_AND_DISCONNECT: &[u8] = b"\x10\x0D\0\x04MQTT\x04\x02\0\0\0\x01m\xE0\0";

/// Three nodes that require client certificates. `is_optional` is for TLS between the nodes, which
/// `None` turns off.
fn trio(pki: &Pki, is_optional: Option<bool>) -> Trio {
    let (certificate, key) = pki.node(&["node1", "node2", "node3"].map(str::to_owned));
    fs::write(pki.path().join("node.pem"), certificate + &key).unwrap();
    fs::write(pki.path().join("packets"), CONNECT_AND_DISCONNECT).unwrap();
    pki.client_files("car");
    let files = pki.path().display();
    Trio::ready_with(Weight::Cluster, |config| {
        config.listeners = super::config(pki, "REQUIRED", SOON).listeners;
        if let Some(is_optional) = is_optional {
            config.cluster.as_mut().unwrap().transport = format!(
                "<tls><keystore><path>{files}/node.pem</path></keystore>\
                 <truststore><path>{files}/ca.pem</path></truststore><optional>{is_optional}</optional></tls>"
            );
        }
    })
}

/// Connects once, and returns whether the session was resumed. `option` saves or loads the session.
/// `None` if no ticket was involved, as when the port is closed during a failover.
fn connect(pki: &Pki, node: &Node, version: &str, option: &str) -> Option<bool> {
    let address = super::address(node, "TCP Listener with TLS");
    let script = format!(
        "openssl s_client -connect {address} -{version} {option} {version}.session \
         -cert client.crt -key client.key -ign_eof <packets"
    );
    let mut command = Command::new("sh");
    let output = run(command.args(["-c", &script]).current_dir(pki.path()), SOON).stdout;
    output
        .contains("TLS session ticket:")
        .then(|| output.contains("Reused, TLS"))
}

fn save_tickets(pki: &Pki, node: &Node) {
    for version in VERSIONS {
        wait::until("a ticket is issued", SOON, || {
            connect(pki, node, version, "-sess_out")
        });
    }
}

fn wait_until_resumed(pki: &Pki, node: &Node) {
    for version in VERSIONS {
        wait::until(&format!("{} resumes {version}", node.name), SOON, || {
            connect(pki, node, version, "-sess_in").filter(|is_resumed| *is_resumed)
        });
    }
    wait::until("the resumptions are counted", SOON, || {
        (node.metric("troupemq_tls_handshakes_total{kind=\"resumed\"}") >= 2.0).then_some(())
    });
}

#[test]
fn every_node_accepts_a_ticket_after_its_issuer_has_died_or_restarted() {
    let pki = Pki::new();
    let mut trio = trio(&pki, Some(false));
    save_tickets(&pki, &trio.nodes[0]);
    wait_until_resumed(&pki, &trio.nodes[1]);
    trio.nodes[0].kill();
    wait_until_resumed(&pki, &trio.nodes[2]);
    trio.nodes[0].launch();
    trio.wait_ready_one(0);
    wait_until_resumed(&pki, &trio.nodes[0]);
}

#[test]
fn ticket_keys_stay_on_their_node_unless_links_require_tls() {
    for is_optional in [None, Some(true)] {
        let pki = Pki::new();
        let trio = trio(&pki, is_optional);
        save_tickets(&pki, &trio.nodes[0]);
        wait_until_resumed(&pki, &trio.nodes[0]);
        for version in VERSIONS {
            let is_resumed = wait::until("another node answers", SOON, || {
                connect(&pki, &trio.nodes[1], version, "-sess_in")
            });
            assert!(!is_resumed, "{version}, optional: {is_optional:?}");
        }
    }
}
