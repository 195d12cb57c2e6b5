//! Lets nodes in network namespaces reach the test's servers on loopback.
//!
//! Kafka's mock cluster advertises 127.0.0.1, so each node must find the servers on its own
//! loopback. HAProxy listens there, and connects through the switch to the clients' endpoint, where
//! it listens again and connects to the server. So link faults also hit the connectors.

use std::fmt::Write;
use std::fs;
use std::net::TcpStream;
use std::process::Command;

use tempfile::TempDir;

use crate::cluster::faults::net::{CLIENTS, NODES, Net};
use crate::harness::script::{Running, start};
use crate::harness::{SOON, wait};

/// Forwards until it is dropped.
pub(crate) struct Forwarder {
    _process: Running,
    _home: TempDir,
}

impl Forwarder {
    pub(crate) fn start(net: &Net, ports: &[u16]) -> Self {
        let outside = net.address(CLIENTS);
        let mut text = "global\n nbthread 1\n maxconn 500\n".to_owned();
        text +=
            "defaults\n mode tcp\n timeout connect 5s\n timeout client 10m\n timeout server 10m\n";
        for port in ports {
            for namespace in (0..NODES).map(|node| net.namespace(node)) {
                _ = writeln!(
                    text,
                    "listen {namespace}-{port}\n bind 127.0.0.1:{port} namespace {namespace}"
                );
                _ = writeln!(
                    text,
                    " server outside {outside}:{port} namespace {namespace}"
                );
            }
            _ = writeln!(
                text,
                "listen outside-{port}\n bind {outside}:{port}\n server target 127.0.0.1:{port}"
            );
        }
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("haproxy.cfg");
        fs::write(&file, text).unwrap();
        let process = start(Command::new("haproxy").args(["-db", "-f"]).arg(&file));
        let last = *ports.last().expect("a port");
        wait::until("HAProxy listens", SOON, || {
            TcpStream::connect((outside, last)).ok()
        });
        Self {
            _process: process,
            _home: home,
        }
    }
}
