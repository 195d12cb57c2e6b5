//! Third-party clients publish a burst with their own default settings.

use std::path::PathBuf;
use std::process::Command;

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{interop_skipped, python, start};
use crate::harness::{SOON, repository};

const COUNT: usize = 200;

fn script(name: &str) -> PathBuf {
    repository().join("cluster-tests/mqtt/flow").join(name)
}

/// Runs a program that publishes the numbers below `COUNT` to `burst`, and checks that a persistent
/// subscriber gets each once and in order. The program's arguments are port, protocol level, QoS
/// and count.
async fn check(library: &str, command: impl Fn() -> Command) {
    if interop_skipped(library) {
        return;
    }
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut subscriber =
        Client::connect(node.mqtt(), &Options::v5("subscriber").persistent()).await;
    subscriber.subscribe("burst", QoS::ExactlyOnce).await;
    for (level, qos) in [("5", "1"), ("5", "2"), ("4", "1"), ("4", "2")] {
        let connects = || node.metric("com_hivemq_messages_incoming_connect_count");
        let before = connects();
        let case = format!("{library}, level {level}, QoS {qos}");
        let running = start(command().args([
            &node.mqtt().port().to_string(),
            level,
            qos,
            &COUNT.to_string(),
        ]));
        for number in 0..COUNT {
            assert_eq!(subscriber.text().await, number.to_string(), "{case}");
        }
        let finished = running.finish(SOON);
        assert_eq!(finished.code, Some(0), "{case}: {finished:?}");
        assert_eq!(connects(), before + 1.0, "{case} reconnected");
    }
    subscriber.nothing().await;
}

async fn check_python(library: &str) {
    let command = || {
        let mut command = Command::new(python());
        command.arg("-B").arg(script("burst.py")).arg(library);
        command
    };
    check(library, command).await;
}

#[tokio::test]
async fn paho() {
    check_python("paho").await;
}

#[tokio::test]
async fn gmqtt() {
    check_python("gmqtt").await;
}

#[tokio::test]
async fn aiomqtt() {
    check_python("aiomqtt").await;
}

#[tokio::test]
async fn mqtt_js() {
    let command = || {
        let mut command = Command::new("node");
        command
            .env("NODE_PATH", crate::mqtt::interop::javascript::modules())
            .arg(script("burst.js"));
        command
    };
    check("MQTT.js", command).await;
}

#[tokio::test]
async fn mosquitto_pub() {
    const PIPELINE: &str = r#"version=5; [ "$2" = 5 ] || version=311
        seq 0 $(($4 - 1)) | mosquitto_pub -h 127.0.0.1 -p "$1" -V "$version" -q "$3" -t burst -l"#;
    let command = || {
        let mut command = Command::new("sh");
        command.args(["-c", PIPELINE, "sh"]);
        command
    };
    check("mosquitto_pub", command).await;
}
