//! `lab analyze` on captures of Mosquitto's clients, Paho Python and MQTT.js.
//!
//! | File | Origin |
//! | --- | --- |
//! | `ethernet.pcap` | `tcpdump -i lo`; `EXPECTED` lists its connections |
//! | `sll`, `sll2-nanosecond`, `snap-96` | The same traffic, from `tcpdump -i any` and `tcpdump -s 96` |
//! | `two-interfaces` | The same traffic, from `dumpcap -i lo -i any`, so each frame appears twice |
//! | `mid-connection` | The same traffic, from a tcpdump that started after the handshakes |
//! | `kernel-drops` | Another run, in which the kernel dropped a fifth of the captured frames |
//! | `vlan-lossy` | `mosquitto_pub` through a switch that drops and reorders frames, on its tagged mirror port |
//!
//! Mosquitto listened on the ports 41883, 41886 (TLS) and 41887, and TroupeMQ on 41884 and 41885
//! (WebSocket).

mod firewall;
mod network;
mod rewrite;
mod tshark;
mod tunnels;

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};

use super::{analyze, assert_error, fields, json, lab};
use crate::harness::repository;

const FIELDS: &str =
    "client_id keep_alive_requested keep_alive_effective closed_by disconnect_reason_code verdict";
const EXPECTED: &str = r#"[
    ["frozen-v5", 5, 5, "broker", null, "broker_keep_alive_timeout"],
    ["js-ws", 30, 30, "client", null, "client_disconnect"],
    ["override", 30, 4, "client", 0, "client_disconnect"],
    ["paho-ws", 3, 3, "client", 0, "client_disconnect"],
    ["pub-31", 60, 60, "client", null, "client_disconnect"],
    ["pub-311", 60, 60, "client", null, "client_disconnect"],
    ["pub-5", 60, 60, "client", 0, "client_disconnect"],
    ["reset-1", 20, 20, "client", null, "client_closed"],
    ["reset-2", 20, 20, "client", null, "client_closed"],
    ["silent-v5", 4, 4, "broker", 141, "broker_keep_alive_timeout"],
    ["sub-ipv6", 60, 60, "client", 0, "client_disconnect"],
    ["unanswered", 3, 3, "client", null, "client_pingresp_timeout"],
    [null, null, null, "unknown", null, "unknown"]
]"#;

pub(crate) fn files() -> PathBuf {
    repository().join("cluster-tests/tools/lab/captures/files")
}

fn ethernet() -> Vec<u8> {
    fs::read(files().join("ethernet.pcap")).unwrap()
}

fn sorted(connections: &[Value], names: &str) -> Value {
    let mut rows: Vec<Value> = connections
        .iter()
        .map(|connection| fields(connection, names))
        .collect();
    rows.sort_by_key(Value::to_string);
    rows.into()
}

#[test]
fn each_connection_gets_its_verdict_however_it_was_captured() {
    let expected: Value = serde_json::from_str(EXPECTED).unwrap();
    for file in [
        "ethernet.pcap",
        "sll.pcap.gz",
        "sll2-nanosecond.pcap.gz",
        "two-interfaces.pcapng.gz",
    ] {
        let connections = analyze(&files(), file);
        assert_eq!(sorted(&connections, FIELDS), expected, "{file}");
        let silent = connections
            .iter()
            .find(|connection| connection["client_id"] == "silent-v5")
            .unwrap();
        assert!(
            (6.0..6.2).contains(&silent["idle_seconds"].as_f64().unwrap()),
            "{file}: {silent}"
        );
        assert!(
            connections
                .iter()
                .all(|connection| connection["missing_bytes"] == 0),
            "{file}"
        );
    }
    let text = lab(&files(), "analyze ethernet.pcap").stdout;
    assert!(
        text.contains("user=\"ann\" password=***") && !text.contains("s3cret"),
        "{text}"
    );
}

#[test]
fn byte_order_and_link_type_do_not_change_the_report() {
    let folder = tempfile::tempdir().unwrap();
    let expected = analyze(&files(), "ethernet.pcap");
    for (name, bytes) in rewrite::variants(&ethernet()) {
        fs::write(folder.path().join(name), bytes).unwrap();
        assert_eq!(analyze(folder.path(), name), expected, "{name}");
    }
}

#[test]
fn an_incomplete_capture_gives_the_true_value_or_none() {
    let whole = analyze(&files(), "ethernet.pcap");
    for (file, at_least) in [("snap-96.pcap.gz", 11), ("mid-connection.pcap", 4)] {
        let connections = analyze(&files(), file);
        assert!(connections.len() >= at_least, "{file}: {connections:?}");
        for connection in &connections {
            // Two connections share their ports, so either may be the original.
            let agrees = |original: &Value| {
                let is_true = |name: &str| {
                    connection[name] == original[name]
                        || connection[name].is_null()
                        || connection[name] == "unknown"
                };
                connection["client"] == original["client"]
                    && FIELDS
                        .split(' ')
                        .filter(|name| *name != "verdict")
                        .all(is_true)
            };
            assert!(whole.iter().any(agrees), "{file}: {connection}");
        }
    }
    let late = sorted(
        &analyze(&files(), "mid-connection.pcap"),
        "broker client_id closed_by disconnect_reason_code verdict",
    );
    let expected = json!([
        ["127.0.0.1:41883", null, "broker", null, "broker_closed"],
        [
            "127.0.0.1:41884",
            null,
            "broker",
            0x8D,
            "broker_keep_alive_timeout"
        ],
        ["127.0.0.1:41885", null, "client", null, "client_disconnect"],
        [
            "127.0.0.1:41887",
            null,
            "client",
            null,
            "client_pingresp_timeout"
        ],
    ]);
    assert_eq!(late, expected);
}

#[test]
fn lost_and_reordered_segments_are_reassembled() {
    let packets = json!({"CONNECT": 1, "PUBLISH": 3, "DISCONNECT": 1});
    let connections = analyze(&files(), "vlan-lossy.pcap.gz");
    assert_eq!(
        sorted(
            &connections,
            "client_id packets_up retransmissions missing_bytes"
        ),
        json!([["lossy", packets, 2, 0]])
    );
}

#[test]
fn a_damaged_file_is_reported_up_to_the_offset_of_the_damage() {
    let folder = tempfile::tempdir().unwrap();
    let whole = ethernet();
    let last = whole.len() - 16 - rewrite::frames(&whole).last().unwrap().data.len();
    for (bytes, offset, cause, connections) in [
        (
            [&whole[..], &[0xFF; 20]].concat(),
            whole.len(),
            "the record claims an impossible length",
            13,
        ),
        (
            whole[..whole.len() - 1].to_vec(),
            last,
            "the file is truncated",
            13,
        ),
        (b"a,b\n1,2\n".to_vec(), 0, "not a pcap file", 0),
        (Vec::new(), 0, "the file is empty", 0),
    ] {
        fs::write(folder.path().join("file"), bytes).unwrap();
        let run = lab(folder.path(), "analyze file --json");
        assert_error(&run, &format!("file: at byte offset {offset}: {cause}"));
        assert_eq!(
            (
                json(&run)["connections"].as_array().unwrap().len(),
                &json(&run)["error"]["offset"]
            ),
            (connections, &json!(offset))
        );
    }
}

#[test]
fn an_invalid_key_log_is_refused() {
    assert_error(
        &lab(&files(), "analyze ethernet.pcap --key-log absent"),
        "cannot open absent",
    );
    assert_error(
        &lab(&files(), "analyze ethernet.pcap --key-log .gitattributes"),
        "holds no TLS secrets",
    );
}
