//! Drives the console in headless Chromium. The scripts in `browser/` make the assertions, and
//! ask the test to kill and to start a node.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

use super::{OPERATOR_TOKEN, accounts, add_api, failing_webhook, trio_with_api};
use crate::harness::config::Config;
use crate::harness::kit::queue_full_at;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{interop_skipped, run};
use crate::harness::{SOON, ports, program, repository};
use crate::integrations::webhook::receiver::Receiver;
use crate::mqtt::interop::javascript::modules;

/// The longest time between two lines of the script.
const STEP: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_manages_clients_and_watches_a_failover_in_chromium() {
    if interop_skipped("the console in Chromium") {
        return;
    }
    let erp = Receiver::start(|_| (503, ""));
    let (mut trio, apis) = trio_with_api(3, &accounts(), |config| {
        config.mqtt = queue_full_at(50);
        config.more += &failing_webhook(&erp);
    });
    passes("console_checks.mjs", apis[0], &mut trio.nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_adds_the_first_device_and_diagnoses_it_in_chromium() {
    if interop_skipped("the console in Chromium") {
        return;
    }
    let _permit = acquire(Weight::Cluster);
    let mut config = Config {
        more: "<security><authentication><built-in/></authentication></security>".to_owned(),
        ..Config::default()
    };
    let api = add_api(&mut config, &accounts());
    passes("access_checks.mjs", api, &mut [Node::ready(config)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_link_with_the_token_of_a_node_opens_the_console_in_chromium() {
    if interop_skipped("the console in Chromium") {
        return;
    }
    let _permit = acquire(Weight::Cluster);
    let mut config = Config {
        more: "<security><authentication><built-in/></authentication></security>".to_owned(),
        ..Config::default()
    };
    let api = add_api(&mut config, "");
    let node = Node::ready(config);
    let mut console = std::process::Command::new(program());
    let link = run(console.args(["console", "--data"]).arg(node.data()), SOON).stdout;
    let mut script = script_command("token_checks.mjs", api);
    drive(script.env("CONSOLE_LINK", link.trim()), &mut [node]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_dialog_does_what_it_says_beside_a_second_operator_in_chromium() {
    if interop_skipped("the console in Chromium") {
        return;
    }
    let _permit = acquire(Weight::Cluster);
    let [kubemq, webhook] = [ports::reserve(), ports::reserve()];
    let mut config = Config {
        listeners: format!(
            "<tcp-listener><port>{kubemq}</port><bind-address>127.0.0.1</bind-address><topic-grammar>kubemq</topic-grammar></tcp-listener>"
        ),
        more: format!(
            "<security><authentication><built-in/></authentication></security><webhooks><webhook><name>erp</name>\
             <url>http://127.0.0.1:{webhook}/</url><topic>ok/orders</topic></webhook></webhooks>"
        ),
        ..Config::default()
    };
    let api = add_api(&mut config, &accounts());
    let node = Node::ready(config);
    let mut script = script_command("confirmation_checks.mjs", api);
    script.arg(format!("mqtt://{}", node.mqtt()));
    script.arg(format!("mqtt://127.0.0.1:{kubemq}"));
    script.env("WEBHOOK_PORT", webhook.to_string());
    drive(script.env("OPERATOR_TOKEN", OPERATOR_TOKEN), &mut [node]).await;
}

fn script_command(script: &str, api: SocketAddr) -> Command {
    let mut command = Command::new("node");
    command.env("NODE_PATH", modules()).arg(
        repository()
            .join("cluster-tests/admin/console/browser")
            .join(script),
    );
    command.arg(format!("http://{api}"));
    command
}

async fn passes(script: &str, api: SocketAddr, nodes: &mut [Node]) {
    let mut command = script_command(script, api);
    command.args(nodes.iter().map(|node| format!("mqtt://{}", node.mqtt())));
    drive(&mut command, nodes).await;
}

/// Runs a script to its successful end, and does to the nodes what it asks for.
pub(crate) async fn drive(command: &mut Command, nodes: &mut [Node]) {
    let mut script = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut input = script.stdin.take().unwrap();
    let mut lines = BufReader::new(script.stdout.take().unwrap()).lines();
    let mut said = Vec::new();
    while let Some(line) = tokio::time::timeout(STEP, lines.next_line())
        .await
        .unwrap_or_else(|_| panic!("{said:#?}"))
        .unwrap()
    {
        match line.as_str() {
            "kill node3" => nodes[2].kill(),
            "start node3" => nodes[2].start(),
            "kill node1" => nodes[0].kill(),
            "start node1" => nodes[0].start(),
            "pause node1" => nodes[0].signal(Signal::STOP),
            "resume node1" => nodes[0].signal(Signal::CONT),
            "reload node1" => {
                nodes[0].signal(Signal::HUP);
                continue;
            }
            _ => {
                said.push(line);
                continue;
            }
        }
        input.write_all(b"done\n").await.unwrap();
    }
    let finished = script.wait_with_output().await.unwrap();
    assert!(
        finished.status.success(),
        "{said:#?}\n{}",
        String::from_utf8_lossy(&finished.stderr)
    );
    assert_eq!(said.last().map(String::as_str), Some("all checks passed"));
}
