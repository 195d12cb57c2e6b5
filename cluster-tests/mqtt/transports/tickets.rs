//! TLS session tickets in a cluster, with OpenSSL as the client.

use std::fs;
use std::process::Command;

use super::pki::Pki;
use crate::cluster::upgrade::unpack;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::script::run;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const VERSIONS: [&str; 2] = ["tls1_2", "tls1_3"];
const CONNECT_AND_DISCONNECT: &[u8] = b"\x10\x0D\0\x04MQTT\x04\x02\0\0\0\x01m\xE0\0";

/// Three nodes that require client certificates, with no settings for the links between them.
fn trio(pki: &Pki) -> Trio {
    fs::write(pki.path().join("packets"), CONNECT_AND_DISCONNECT).unwrap();
    pki.client_files("car");
    Trio::new(Weight::Cluster, |config| {
        config.listeners = super::config(pki, "REQUIRED", SOON).listeners;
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
    let mut trio = trio(&pki);
    trio.start_all();
    save_tickets(&pki, &trio.nodes[0]);
    wait_until_resumed(&pki, &trio.nodes[1]);
    trio.nodes[0].kill();
    wait_until_resumed(&pki, &trio.nodes[2]);
    trio.nodes[0].launch();
    trio.wait_ready_one(0);
    wait_until_resumed(&pki, &trio.nodes[0]);
}

/// The first node is away, so the upgrade stays unfinished, and its links could be plaintext.
#[test]
fn ticket_keys_stay_on_their_node_while_a_member_may_run_the_previous_release() {
    let pki = Pki::new();
    let mut trio = trio(&pki);
    for node in &mut trio.nodes[1..] {
        unpack("protocol-11", node);
        node.launch();
    }
    trio.nodes[1..].iter_mut().for_each(Node::wait_ready);
    save_tickets(&pki, &trio.nodes[1]);
    wait_until_resumed(&pki, &trio.nodes[1]);
    for version in VERSIONS {
        let is_resumed = wait::until("another node answers", SOON, || {
            connect(&pki, &trio.nodes[2], version, "-sess_in")
        });
        assert!(!is_resumed, "{version}");
    }
}
