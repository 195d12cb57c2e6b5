//! Tests of the load tool over TLS, WebSocket, and both.

use super::{SHORT, figure, fine, play};
use crate::harness::SOON;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::mqtt::transports::pki::Pki;
use crate::mqtt::transports::{KINDS, address, config};

#[test]
fn every_transport_carries_the_load() {
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let node = Node::ready(config(&pki, "REQUIRED", SOON));
    let (certificate, key) = pki.client_files("load");
    let ca = pki.path().join("ca.pem");
    for kind in KINDS {
        let server = address(&node, kind);
        let websocket = if kind.starts_with("Websocket") {
            "--ws /mqtt"
        } else {
            ""
        };
        let is_tls = kind.ends_with("TLS");
        let identity = format!("--cert {} --key {}", certificate.display(), key.display());
        let trusted = format!(
            "--tls --server-name localhost --ca-file {} {identity}",
            ca.display()
        );
        let tls = if is_tls { trusted.as_str() } else { "" };
        // Large payloads get their own frames and TLS records.
        for (version, payload) in [("3.1.1", "24"), ("5", "100000")] {
            let scene = format!(
                "pubsub --pairs 2 --qos 2 --in-flight 2 --until-received --payload {payload} {SHORT} --mqtt {version} {websocket} {tls}"
            );
            let json = fine(server, &scene);
            assert!(
                figure(&json, "received") > 0.0,
                "{kind} {version} {payload}"
            );
        }
        let json = fine(
            server,
            &format!(
                "connect --clients 10 --hold 0 {websocket} {tls} {}",
                if is_tls { "--tls-resume" } else { "" }
            ),
        );
        assert_eq!(figure(&json, "connected"), 10.0, "{kind}");
        if !is_tls {
            continue;
        }
        // Connect more clients at once than rustls keeps tickets for. Those reported as resumed
        // must really be.
        for (resume, resumed) in [("--tls-resume", 40.0), ("--no-post-quantum", 0.0)] {
            let json = fine(
                server,
                &format!("connect --clients 40 --burst --hold 0 {websocket} {tls} {resume}"),
            );
            assert_eq!(
                (figure(&json, "connected"), figure(&json, "resumed")),
                (40.0, resumed),
                "{kind} {resume}"
            );
        }
        fine(
            server,
            &format!("connect --clients 2 --hold 0 {websocket} --tls --insecure {identity}"),
        );
        // An untrusted server is rejected, and so is a client without a certificate.
        for (options, says) in [
            (
                format!("--tls {identity} --ca-file {}", ca.display()),
                "certificate",
            ),
            ("--tls --insecure".to_owned(), ""),
        ] {
            let (code, json) = play(
                server,
                &format!("connect --clients 1 --hold 0 {websocket} {options}"),
            );
            let told = json["faults"].to_string();
            assert!(
                code == Some(1) && told.contains(says),
                "{kind} {options}: {told}"
            );
        }
    }
    let (code, json) = play(
        address(&node, "Websocket Listener"),
        "connect --clients 1 --hold 0 --ws /elsewhere",
    );
    let told = json["faults"].to_string();
    assert!(
        code == Some(1) && told.contains("404") && told.contains("path"),
        "{told}"
    );
}

#[test]
fn tickets_of_another_server_resume_only_if_it_has_the_same_keys() {
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let nodes = [(); 2].map(|()| Node::ready(config(&pki, "OPTIONAL", SOON)));
    let [first, second] = nodes
        .each_ref()
        .map(|node| address(node, "TCP Listener with TLS"));
    for (other, resumed) in [(first, 21.0), (second, 0.0)] {
        let storm = format!(
            "connect --clients 21 --hold 0 --tls --insecure --tls-resume --tls-other-server {other}"
        );
        let json = fine(first, &storm);
        assert_eq!(figure(&json, "connected"), 21.0);
        assert_eq!(figure(&json, "resumed"), resumed);
    }
}

#[test]
fn a_storm_without_a_configured_rate_is_paced_and_nobody_is_refused() {
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let node = Node::ready(config(&pki, "OPTIONAL", SOON));
    let server = address(&node, "Websocket Listener with TLS");
    let _silent: Vec<_> = (0..200)
        .map(|_| std::net::TcpStream::connect(server).expect("a socket"))
        .collect();
    let json = fine(
        server,
        "connect --clients 300 --burst --hold 0 --ws /mqtt --tls --insecure",
    );
    assert_eq!(figure(&json, "connected"), 300.0);
    assert!(node.metric("troupemq_connects_held_total") > 0.0);
    assert_eq!(node.metric("troupemq_connects_refused_total"), 0.0);
}
