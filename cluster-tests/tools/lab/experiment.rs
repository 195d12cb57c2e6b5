//! `lab keepalive` against each policy. Its probes also test how each policy counts activity.

use std::ops::Range;

use serde_json::{Value, json};

use super::{fields, lab, mosquitto, node};
use crate::harness::permit::{Weight, acquire};
use crate::harness::script;

/// With a Keep Alive of 4 s, a loaded machine can be 2 s late before a heartbeat fails.
fn check(broker: &str, policy: &str, code: &Value, idle_s: Range<f64>) {
    let folder = tempfile::tempdir().unwrap();
    let run = lab(
        folder.path(),
        &format!(
            "keepalive --broker {broker} --keep-alive 4 --client-id <i> --user u --password s3cret"
        ),
    );
    let [text, html] = ["json", "html"].map(|kind| {
        std::fs::read_to_string(folder.path().join(format!("keepalive-report.{kind}"))).unwrap()
    });
    let report: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (run.code, &report["policy"]),
        (Some(0), &json!(policy)),
        "{}",
        run.stdout
    );
    assert!(
        run.stderr.contains("s] Baseline: 2 heartbeats"),
        "{}",
        run.stderr
    );
    let behaviour = fields(
        &report["behaviour"],
        "small_partial_packet_counts large_partial_packet_counts",
    );
    assert_eq!(
        behaviour,
        json!([policy == "hivemq", policy != "emqx"]),
        "{policy}"
    );

    let scenario = |name: &str| {
        report["scenarios"]
            .as_array()
            .unwrap()
            .iter()
            .find(|it| it["name"] == name)
            .unwrap()
    };
    let upstream = &scenario("upstream_loss")["connection"];
    assert_eq!(
        fields(upstream, "closed_by disconnect_reason_code"),
        json!(["broker", code]),
        "{policy}"
    );
    assert!(
        idle_s.contains(&upstream["idle_seconds"].as_f64().unwrap()),
        "{}",
        run.stdout
    );
    let downstream = scenario("downstream_loss");
    assert_eq!(
        fields(
            &downstream["connection"],
            "closed_by disconnect_reason_code"
        ),
        json!(["client", null])
    );
    assert_eq!(downstream["client_ending"]["reason"], "pingresp_timeout");
    assert_eq!(scenario("recovery")["connection"]["heartbeats"], 2);

    assert!(html.contains("&lt;i&gt;") && !html.contains("<i>"));
    assert_eq!(html.matches("<svg").count(), 6);
    assert!(
        ["<script", "src=", "href=", "url("]
            .iter()
            .all(|external| !html.contains(external))
    );
    assert!(
        [html, text, run.stdout, run.stderr]
            .iter()
            .all(|output| !output.contains("s3cret"))
    );
}

#[test]
fn each_policy_is_recognised_and_times_out_as_its_broker_does() {
    let _permit = acquire(Weight::Cluster);
    std::thread::scope(|scope| {
        for (policy, code) in [
            ("hivemq", json!(0x8D)),
            ("emqx", json!(0x8D)),
            ("mosquitto", Value::Null),
        ] {
            scope.spawn(move || {
                let node = node(&format!("<policy>{policy}</policy>"));
                let broker = if policy == "emqx" {
                    format!("ws://{}/mqtt", node.addresses().websocket)
                } else {
                    node.mqtt().to_string()
                };
                // The proxy takes the time after its write, so it can measure a little less than 6
                // s.
                check(&broker, policy, &code, 5.0..8.0);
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
    // Mosquitto counts whole seconds, and version 2.0 checks only every five seconds.
    check(
        &format!("127.0.0.1:{port}"),
        "mosquitto",
        &Value::Null,
        5.0..13.0,
    );
}
