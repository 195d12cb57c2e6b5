//! How `lab client` ends.

use serde_json::json;

use super::{assert_error, fields, json, lab, node};
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports;

const ENDING: &str = "keep_alive_requested keep_alive_effective reason reason_code";

#[test]
fn a_client_that_never_pings_reports_the_brokers_timeout() {
    let _permit = acquire(Weight::Node);
    let node = node("<max-keep-alive>1</max-keep-alive>");
    let folder = tempfile::tempdir().unwrap();
    for (options, expected) in [
        (
            "--keep-alive 30",
            json!([30, 1, "disconnect_received", 0x8D]),
        ),
        // MQTT 3 has neither a Server Keep Alive nor a DISCONNECT from the broker.
        (
            "--keep-alive 1 --mqtt 3.1",
            json!([1, 1, "tcp_closed", null]),
        ),
    ] {
        let run = lab(
            folder.path(),
            &format!(
                "client --broker {} --ping never --json {options}",
                node.mqtt()
            ),
        );
        assert_eq!((run.code, fields(&json(&run), ENDING)), (Some(1), expected));
    }
}

#[test]
fn a_refusal_and_a_closed_port_are_explained() {
    let _permit = acquire(Weight::Node);
    let node = node("<policy>mosquitto</policy><max-keep-alive>10</max-keep-alive>");
    let folder = tempfile::tempdir().unwrap();
    let options = format!("--broker {} --mqtt 3.1.1 --keep-alive 30", node.mqtt());
    assert_eq!(
        fields(
            &json(&lab(folder.path(), &format!("client --json {options}"))),
            ENDING
        ),
        json!([30, null, "connect_refused", 2])
    );
    assert_error(
        &lab(folder.path(), &format!("keepalive {options}")),
        "a shorter --keep-alive",
    );
    assert_error(
        &lab(
            folder.path(),
            &format!("client --broker 127.0.0.1:{}", ports::reserve()),
        ),
        "that the broker is running",
    );
}
