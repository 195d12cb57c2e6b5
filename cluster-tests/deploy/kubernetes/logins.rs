//! Runs the commands of the chart's notes and of the guide that lead to the console and a first
//! device.

use serde_json::json;

use crate::harness::client::{Client, ConnectError};
use crate::harness::http;
use crate::harness::permit::{Weight, acquire};

use super::chart::{Api, applied};
use super::cluster::{Pods, pods};
use super::guide::blocks_of;
use super::sets::{CERT_MANAGER, ONE_NODE};
use super::tools::{succeeded, tools};

#[tokio::test]
async fn the_generated_user_can_connect_at_each_step_of_the_move_to_built_in_users() {
    let _permit = acquire(Weight::Node);
    let Some(tools) = tools("built-in users") else {
        return;
    };
    let Some(mut pods) = pods("built-in users", ONE_NODE) else {
        return;
    };
    pods.launch(1);
    pods.wait_ready(0);
    let operator = pods.user();
    let mut arguments = vec![pods.own_ports.clone()];
    let mut upgrade = |pods: &mut Pods, command: &str| {
        arguments.push(format!(
            "--set={}",
            command.split_once(" --set ").expect("values").1
        ));
        let api = Api::start(&tools, &applied(&pods.manifest, &["Secret", "StatefulSet"]));
        let rendered = api.upgrade_with(
            &tools,
            ONE_NODE,
            &arguments.iter().map(String::as_str).collect::<Vec<_>>(),
        );
        pods.upgrade(tools.objects(&[succeeded(command, rendered)]).remove(0));
    };
    let blocks = blocks_of("docs/kubernetes.md");
    let block = |words: &str| {
        blocks
            .iter()
            .find(|block| block.text.contains(words))
            .expect(words)
            .text
            .as_str()
    };

    let (turn_on, add_device) = block("user add car-7").split_once('\n').unwrap();
    upgrade(&mut pods, turn_on);
    Client::connect(pods.at(0, "mqtt"), &operator)
        .await
        .disconnect()
        .await;
    pods.shell(&[add_device, block("-u car-7")].concat());

    let mut commands = block("user import").lines();
    pods.shell(commands.next().unwrap());
    upgrade(&mut pods, commands.next().unwrap());
    Client::connect(pods.at(0, "mqtt"), &operator)
        .await
        .disconnect()
        .await;

    pods.shell("kubectl -n mqtt exec troupemq-0 -- troupemq user delete operator");
    let deleted = Client::try_connect(pods.at(0, "mqtt"), &operator).await;
    assert!(
        matches!(deleted, Err(ConnectError::Refused(_))),
        "the generated file must be out of use"
    );
}

#[test]
fn the_notes_lead_to_the_console_and_a_first_message() {
    let _permit = acquire(Weight::Node);
    let Some(tools) = tools("notes") else { return };
    let api = Api::start(&tools, &json!([]));
    for users in ["", "authentication: {builtIn: {enabled: true}}"] {
        let values = format!("{ONE_NODE}\nrestApi: {{enabled: true}}\n{users}");
        let Some(mut pods) = pods("notes", &values) else {
            return;
        };
        pods.launch(1);
        pods.wait_ready(0);
        let notes = api.notes(&tools, &values);
        let path = notes
            .split_whitespace()
            .find_map(|word| word.strip_prefix("http://localhost:8888"))
            .expect("a URL");
        assert!(
            http::get(pods.at(0, "api"), path)
                .expect("a page")
                .1
                .contains("console.css"),
            "{notes}"
        );

        let (_, after_console) = notes.split_once("in a terminal:").expect("top");
        let commands = after_console
            .lines()
            .filter(|line| line.starts_with("  ") && !line.contains("port-forward"));
        let script = commands
            .collect::<Vec<_>>()
            .join("\n")
            .replace("troupemq top", "troupemq top --once");
        // With these options, mosquitto_pub prints the Reason Code of the PUBACK.
        let printed = pods.shell(&format!("{script} -V 5 -d"));
        assert!(
            printed.contains("troupemq-0")
                && ["RC:0)", "RC:16)"]
                    .iter()
                    .any(|code| printed.contains(code)),
            "{printed}"
        );
    }
}

#[test]
fn commands_in_a_pod_log_in_when_the_api_has_tls() {
    let _permit = acquire(Weight::Node);
    let values = format!(
        "{ONE_NODE}\n{CERT_MANAGER}\nrestApi: {{enabled: true, user: ops, existingSecret: ours}}"
    );
    let Some(mut pods) = pods("commands with TLS", &values) else {
        return;
    };
    pods.launch(1);
    pods.wait_ready(0);
    let top = "kubectl -n mqtt exec troupemq-0 -- troupemq top --once";
    assert!(pods.shell(top).contains("troupemq-0"));
    assert!(
        pods.shell(&format!("unset TROUPEMQ_USER; ! {top} 2>&1"))
            .contains("Log in")
    );
}
