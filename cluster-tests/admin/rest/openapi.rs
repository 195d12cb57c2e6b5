//! Checks the served OpenAPI document against the handlers with schemathesis.

use std::process::Command;
use std::time::Duration;

use serde_json::json;
use troupemq_mqtt::QoS;

use super::api::{self, Api, OPERATOR_TOKEN};
use crate::harness::client::{Client, Options};
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{interop_skipped, python, run};

/// `positive_data_acceptance` is left out, because a schema cannot describe valid topics or
/// cursors.
const CHECKS: &str = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance,\
                      negative_data_rejection,unsupported_method";
/// As in HiveMQ, a backup gets 503 while another one runs.
const SETTINGS: &str = "[checks.not_a_server_error]\nexpected-statuses = [\"2xx\", \"4xx\", 503]\n";
/// These would end the node or its service, or never end.
const LEFT_OUT: &str = "/cluster/(leave|drain)$|/mqtt/subscribe$";

async fn check(phases: &str, examples: usize, within: Duration) {
    if interop_skipped("schemathesis") {
        return;
    }
    let _permit = acquire(Weight::Cluster);
    let node = api::node(&api::auth("anns-password"));
    let api = Api::of(&node).with_token(OPERATOR_TOKEN);
    // Generated ids are often "0", so these make responses other than 404.
    let mut client =
        Client::connect(node.mqtt(), &Options::v5("0").persistent().manual_ack()).await;
    for filter in ["0", "$share/g/#"] {
        client.subscribe(filter, QoS::AtLeastOnce).await;
    }
    assert_eq!(
        api.post(
            "mqtt/publish",
            &json!({"topic": "0", "payload": "x", "qos": 1, "retain": true})
        )
        .await
        .0,
        200
    );
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("schemathesis.toml"), SETTINGS).unwrap();
    let mut command = Command::new(python());
    command.current_dir(&folder).args([
        "-m",
        "schemathesis.cli",
        "run",
        &format!("{}/api/v1/openapi.json", api.base),
    ]);
    command.args([
        "--header",
        &format!("Authorization: Bearer {OPERATOR_TOKEN}"),
        "--checks",
        CHECKS,
        "--phases",
        phases,
    ]);
    command.args([
        "--exclude-path-regex",
        LEFT_OUT,
        "--max-examples",
        &examples.to_string(),
        "--seed",
        "1",
        "--no-color",
    ]);
    let finished = run(command.args(["--suppress-health-check", "all"]), within);
    assert_eq!(
        finished.code,
        Some(0),
        "{}\n{}",
        finished.stdout,
        finished.stderr
    );
    assert!(node.is_up());
}

#[tokio::test]
async fn schemathesis_finds_no_difference_from_the_document() {
    check("fuzzing", 5, Duration::from_secs(300)).await;
}

mod slow {
    /// The phase `coverage` tries the boundary values of every parameter.
    #[tokio::test]
    async fn schemathesis_finds_no_difference_at_the_boundaries() {
        super::check("coverage,fuzzing", 15, std::time::Duration::from_secs(600)).await;
    }
}
