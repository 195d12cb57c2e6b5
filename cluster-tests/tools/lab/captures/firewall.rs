//! `lab analyze` on captures of Linux's TCP and Mosquitto, while nftables drops or rejects their
//! packets.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::network::{BROKER, BROKER_ADDRESS, CLIENT, Network, ROUTER};
use super::sorted;
use crate::cluster::faults::net::permitted;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, program, script, skipped, wait};
use crate::mqtt::transports::pki::Pki;
use crate::tools::lab::{analyze, json, lab, mosquitto_program};

/// The client id, the scheme, and the port that selects the fault.
const FAULTS: [(&str, &str, u16); 5] = [
    ("both", "tcp", 1001),
    ("down", "tcp", 1002),
    ("reset", "tcp", 1003),
    ("tls", "tls", 8883),
    ("up", "tcp", 1004),
];
const RULES: &str = "table inet lab {
    chain faults {
        type filter hook forward priority 0
        tcp dport { 1001, 1004, 8883 } drop
        tcp sport { 1001, 1002 } drop
        tcp dport 1003 reject with tcp reset
    }
}
";
const CAPTURES: [(&str, usize, &str); 4] = [
    ("at-client", CLIENT, "tcp"),
    ("at-broker", BROKER, "tcp"),
    ("to-broker", BROKER, "tcp dst port 1883"),
    ("to-client", CLIENT, "tcp src port 1883"),
];

fn start_broker(network: &mut Network, folder: &Path) {
    let mut config = "user root\nallow_anonymous true\nlistener 1883\n".to_owned();
    for (_, scheme, port) in FAULTS {
        config += &format!(
            "listener {port}\n{}",
            if scheme == "tls" {
                "certfile server.pem\nkeyfile server.pem\n"
            } else {
                ""
            }
        );
    }
    fs::write(folder.join("mosquitto.conf"), config).unwrap();
    network.start(
        "broker.log",
        network
            .command(BROKER, mosquitto_program())
            .args(["-c", "mosquitto.conf"]),
    );
    network.wait_for("broker.log", " running");
}

fn start_client(network: &mut Network, (id, scheme, port): (&str, &str, u16), options: &str) {
    let trust = if scheme == "tls" {
        "--ca-file ca.pem --server-name localhost"
    } else {
        ""
    };
    let arguments = format!(
        "lab client --broker {scheme}://{BROKER_ADDRESS}:{port} --client-id {id} --keep-alive 5 {trust} {options}"
    );
    network.start(
        id,
        network
            .command(CLIENT, program())
            .args(arguments.split_whitespace())
            .env("SSLKEYLOGFILE", "keys"),
    );
}

/// Applies the faults after a heartbeat, and captures until the broker has timed out each client.
fn capture(folder: &Path) -> Network {
    let mut network = Network::new(folder);
    start_broker(&mut network, folder);
    for (file, host, filter) in CAPTURES {
        let log = format!("{file}.log");
        network.start(
            &log,
            network
                .command(host, "dumpcap")
                .args(["-q", "-i", "eth0", "-f", filter, "-w", file]),
        );
        network.wait_for(&log, "File: ");
    }
    start_client(
        &mut network,
        ("healthy", "tcp", 1883),
        "--mqtt 3.1.1 --duration 11s",
    );
    FAULTS
        .into_iter()
        .for_each(|fault| start_client(&mut network, fault, "--pingresp-timeout never"));
    FAULTS
        .into_iter()
        .for_each(|(id, ..)| network.wait_for(id, "PINGRESP"));
    // `ss` lists the unacknowledged segments of each socket.
    wait::until("the clients have acknowledged the PINGRESP", SOON, || {
        (!script::run(network.command(BROKER, "ss").arg("-tni"), SOON)
            .stdout
            .contains("unacked"))
        .then_some(())
    });
    network.shell(ROUTER, &format!("nft '{RULES}'"));
    FAULTS
        .into_iter()
        .for_each(|(id, ..)| network.wait_for("broker.log", &format!("Client {id} ")));
    network.wait_for("healthy", "ended with completed");
    network
}

/// dumpcap writes with a delay, so this waits until the file has `count` closed connections.
fn connections(folder: &Path, arguments: &str, count: usize) -> Vec<Value> {
    wait::until(&format!("{arguments} has {count} closes"), SOON, || {
        let run = lab(folder, &format!("analyze {arguments} --json"));
        let connections = json(&run)["connections"].as_array()?.clone();
        let closed = connections.iter().filter(|connection| {
            connection["answers"]["closed_first"] != "unknown: no close was observed"
        });
        (run.code == Some(0) && closed.count() >= count).then_some(connections)
    })
}

fn of<'a>(connections: &'a [Value], id: &str) -> &'a Value {
    connections
        .iter()
        .find(|connection| connection["client_id"] == id)
        .unwrap()
}

#[test]
fn each_network_fault_gets_a_true_verdict_or_a_reason_at_both_ends() {
    if let Err(reason) = permitted() {
        return skipped::leave_out(&format!(
            "network namespaces are not permitted here: {reason}"
        ));
    }
    if script::interop_skipped("the capture of network faults") {
        return;
    }
    let _permit = acquire(Weight::Cluster);
    let pki = Pki::new();
    let folder = pki.path();
    let network = capture(folder);
    let at_client = connections(folder, "at-client --key-log keys", 4);
    let at_broker = connections(folder, "at-broker --key-log keys", 5);
    let verdicts = |connections: &[Value]| sorted(connections, "client_id closed_by verdict");
    let unknown = |id| json!([id, "unknown", "unknown"]);
    let timeout = |id| json!([id, "broker", "broker_keep_alive_timeout"]);
    let healthy = json!(["healthy", "client", "client_disconnect"]);
    assert_eq!(
        verdicts(&at_client),
        json!([
            unknown("both"),
            unknown("down"),
            healthy,
            unknown("reset"),
            timeout("tls"),
            timeout("up")
        ])
    );
    assert_eq!(
        verdicts(&at_broker),
        json!([
            timeout("both"),
            unknown("down"),
            healthy,
            timeout("reset"),
            timeout("tls"),
            timeout("up")
        ])
    );
    let dead = "has been dead";
    for (end, id, reason) in [
        (&at_client, "both", dead),
        (&at_client, "down", dead),
        (&at_broker, "down", dead),
        (&at_client, "reset", "TTL 64"),
    ] {
        assert!(
            of(end, id)["summary"].as_str().unwrap().contains(reason),
            "{}",
            of(end, id)
        );
    }
    for id in ["up", "tls"] {
        let idle =
            [&at_client, &at_broker].map(|end| of(end, id)["idle_seconds"].as_f64().unwrap());
        assert!((idle[0] - idle[1]).abs() < 1.0, "{id}: {idle:?}");
    }
    assert_eq!(
        verdicts(&connections(folder, "to-broker", 1)),
        json!([healthy])
    );
    assert_eq!(
        verdicts(&connections(folder, "to-client", 1)),
        json!([[null, "unknown", "unknown"]])
    );
    network.shell(
        CLIENT,
        "editcap --inject-secrets tls,keys at-client with-secrets",
    );
    assert_eq!(
        verdicts(&analyze(folder, "with-secrets")),
        verdicts(&at_client)
    );
}
