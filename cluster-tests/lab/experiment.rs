//! `lab keepalive` against each policy. Its probes also test how each policy counts activity.

use std::path::Path;

use serde_json::{Value, json};

use super::{lab, mosquitto, node};
use crate::harness::permit::{Weight, acquire};
use crate::harness::script;

fn check(folder: &Path, broker: &str, policy: &str, code: &Value, earliest_s: f64) {
    let run =
        lab(folder, &format!("keepalive --broker {broker} --keep-alive 2 --client-id <i> --user u --password s3cret --json"));
    let report = super::json(&run);
    assert_eq!((run.code, &report["policy"]), (Some(0), &json!(policy)), "{}{}", run.stderr, report["candidates"]);
    let of = |name: &str| &report["scenarios"].as_array().unwrap().iter().find(|it| it["name"] == name).unwrap()["connection"];
    let upstream = of("upstream_loss");
    assert_eq!((&upstream["closed_by"], &upstream["disconnect_reason_code"]), (&json!("broker"), code), "{policy}");
    assert!(upstream["idle_seconds"].as_f64().unwrap() >= earliest_s, "{upstream}");
    assert_eq!(of("downstream_loss")["verdict"], "client_pingresp_timeout");
    assert_eq!(of("recovery")["heartbeats"], 2);
    let html = std::fs::read_to_string(folder.join("keepalive-report.html")).unwrap();
    assert!(html.contains("&lt;i&gt;") && !html.contains("<i>"));
    assert!(!html.contains("s3cret") && !run.stdout.contains("s3cret"));
}

#[test]
fn each_policy_is_recognised_and_times_out_as_its_broker_does() {
    let _permit = acquire(Weight::Cluster);
    std::thread::scope(|scope| {
        for (policy, code) in [("hivemq", json!(0x8D)), ("emqx", json!(0x8D)), ("mosquitto", Value::Null)] {
            scope.spawn(move || {
                let (node, folder) = (node(&format!("<policy>{policy}</policy>")), tempfile::tempdir().unwrap());
                let broker =
                    if policy == "emqx" { format!("ws://{}/mqtt", node.addresses().websocket) } else { node.mqtt().to_string() };
                check(folder.path(), &broker, policy, &code, 2.7);
            });
        }
    });
}

#[test]
fn mosquitto_closes_without_disconnect() {
    if script::interop_skipped("mosquitto_closes_without_disconnect") {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let (_broker, port) = mosquitto(folder.path());
    check(folder.path(), &format!("127.0.0.1:{port}"), "mosquitto", &Value::Null, 2.0);
}
