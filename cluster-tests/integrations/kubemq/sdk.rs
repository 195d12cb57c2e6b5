//! Starts nodes for the scripts in `clients/`, which make the assertions.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use super::{enable, grpc_address, passes, single, with_addresses};
use crate::harness::config::{Config, Files};
use crate::harness::jwt::{hs256, in_s};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{interop_skipped, python, run};
use crate::harness::trio::Trio;
use crate::harness::{ports, repository};
use crate::mqtt::interop::javascript::modules;
use crate::mqtt::transports::pki::Pki;

const WITHIN: Duration = Duration::from_secs(240);
const SECRET: &str = "a secret that the issuer shares with the broker";

#[test]
fn every_pattern_works_between_the_sdks_and_mqtt_on_three_nodes() {
    if interop_skipped("kubemq") {
        return;
    }
    let trio = Trio::ready_with(Weight::Cluster, |config| enable(config, "", ""));
    for tests in ["sync_sdk_test", "async_sdk_test", "paho_test"] {
        passes(tests, &trio.nodes, &[]);
    }
    let mut command = Command::new("node");
    command
        .env("NODE_PATH", modules())
        .arg(repository().join("cluster-tests/integrations/kubemq/clients/old_sdk.cjs"));
    let finished = run(with_addresses(&mut command, &trio.nodes), WITHIN);
    assert_eq!(
        finished.code,
        Some(0),
        "{}\n{}",
        finished.stdout,
        finished.stderr
    );
}

#[test]
fn bad_input_floods_and_stalled_subscribers_meet_their_limits() {
    if interop_skipped("kubemq") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let mut config = Config::default();
    let limits = "<rpc-max-pending>8</rpc-max-pending><max-channels>60</max-channels>";
    enable(
        &mut config,
        limits,
        "<subscriber-max-bytes>1MiB</subscriber-max-bytes>",
    );
    passes("wire_test", &[Node::ready(config)], &[]);
}

#[test]
fn tokens_permissions_and_client_certificates_are_checked() {
    if interop_skipped("kubemq") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let folder = pki.path().display();
    let (certificate, key) = pki.client_files("service");
    let more = format!(
        "<security><authentication><jwt><secret>{SECRET}</secret><leeway>0</leeway><allow-any-audience>true</allow-any-audience></jwt></authentication></security>"
    );
    let mut config = Config {
        more,
        ..Config::default()
    };
    let tls = format!(
        "<tls><keystore><path>{folder}/server.pem</path></keystore><truststore><path>{folder}/ca.pem</path></truststore>\
         <client-authentication-mode>REQUIRED</client-authentication-mode></tls>"
    );
    enable(&mut config, "", &tls);
    let forged = hs256(
        "another secret that is just as long as that",
        &json!({"sub": "eve", "exp": in_s(600)}),
    );
    let variables = [
        ("KUBEMQ_SECRET", SECRET.to_owned()),
        ("KUBEMQ_FORGED", forged),
        ("KUBEMQ_CA", format!("{folder}/ca.pem")),
        ("KUBEMQ_CERTIFICATE", certificate.display().to_string()),
        ("KUBEMQ_KEY", key.display().to_string()),
    ];
    passes("access_test", &[Node::ready(config)], &variables);
}

/// `TROUPEMQ_GRPCURL`, the one that `make test-needs` installs, or the one on the `PATH`.
fn grpcurl() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let named = std::env::var_os("TROUPEMQ_GRPCURL").map(PathBuf::from);
    let installed = [repository().join(".peers/grpcurl/bin")]
        .into_iter()
        .chain(std::env::split_paths(&path));
    named
        .into_iter()
        .chain(installed.map(|folder| folder.join("grpcurl")))
        .find(|program| program.exists())
}

#[test]
fn grpcurl_finds_the_service_through_reflection() {
    let Some(program) = grpcurl() else {
        assert!(
            interop_skipped("grpcurl") || std::env::var_os("CI").is_none(),
            "no grpcurl: run `make test-needs`"
        );
        return eprintln!("left out, because grpcurl is not installed");
    };
    let _permit = acquire(Weight::Node);
    let node = single("");
    let call = |data: &str, arguments: &[&str]| {
        let mut command = Command::new(&program);
        command.arg("-plaintext").args(
            (!data.is_empty())
                .then_some(["-d", data])
                .into_iter()
                .flatten(),
        );
        let finished = run(
            command.arg(grpc_address(&node).to_string()).args(arguments),
            WITHIN,
        );
        assert_eq!(finished.code, Some(0), "{}", finished.stderr);
        finished.stdout
    };
    let json = |text: String| serde_json::from_str::<serde_json::Value>(&text).expect("JSON");
    assert_eq!(call("", &["list", "kubemq.kubemq"]).lines().count(), 15);
    assert_eq!(json(call("", &["kubemq.kubemq/Ping"]))["Version"], "2.6.0");
    for channel in ["jobs.a", "jobs.b", "other"] {
        call(
            &json!({"ClientID": "curl", "Channel": channel, "Body": "aGk="}).to_string(),
            &["kubemq.kubemq/SendQueueMessage"],
        );
    }
    let info = json(call(
        r#"{"RequestID": "r", "QueueName": "jobs"}"#,
        &["kubemq.kubemq/QueuesInfo"],
    ));
    assert_eq!(
        (
            &info["RefRequestID"],
            &info["Info"]["TotalQueue"],
            &info["Info"]["Waiting"]
        ),
        (&json!("r"), &json!(2), &json!("2"))
    );
}

#[test]
fn the_example_runs_as_its_readme_says() {
    if interop_skipped("kubemq") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let folder = repository().join("config/examples/kubemq");
    let read =
        |name: &str| std::fs::read_to_string(folder.join(name)).expect("a file of the example");
    let [mqtt, grpc, http] = [(); 3].map(|()| ports::reserve().to_string());
    let config = read("config.xml")
        .replace(">1883<", &format!(">{mqtt}<"))
        .replace(">50000<", &format!(">{grpc}<"));
    let config = config.replace(">8080<", &format!(">{http}<"));
    let _node = Node::ready(Config {
        files: Some(Files {
            config,
            declared: None,
        }),
        ..Config::default()
    });
    let finished = run(
        Command::new(python())
            .arg("-B")
            .arg(folder.join("demo.py"))
            .args([mqtt, grpc]),
        WITHIN,
    );
    assert_eq!(
        finished.code,
        Some(0),
        "{}\n{}",
        finished.stdout,
        finished.stderr
    );
    assert!(
        finished.stdout.lines().count() >= 4 && read("README.md").contains(&finished.stdout),
        "{}",
        finished.stdout
    );
}
