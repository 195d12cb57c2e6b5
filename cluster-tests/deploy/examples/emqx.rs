//! Runs `config/examples/emqx` with its backend.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::NotAuthorized;

use crate::harness::client::{Client, ConnectError, Options};
use crate::harness::config::{Config, Files};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, ports, repository, script, wait};

const TOKEN: &str = "only-for-this-test";

fn device(team: &str) -> Options {
    let name = format!("sensor@{team}");
    Options::v5(&name)
        .username(&name)
        .password(&format!("{team}-password"))
}

#[tokio::test]
async fn the_backend_decides_logins_topics_and_teams() {
    let _permit = acquire(Weight::Node);
    let folder = repository().join("config/examples/emqx");
    let port = ports::reserve();
    let _backend = script::start(
        Command::new("python3")
            .arg(folder.join("backend.py"))
            .arg(port.to_string())
            .env("BACKEND_TOKEN", TOKEN),
    );
    wait::until("the backend listens", SOON, || {
        TcpStream::connect(("127.0.0.1", port)).ok()
    });
    let config = fs::read_to_string(folder.join("config.xml"))
        .unwrap()
        .replace("<port>1883<", "<port>0<")
        .replace("<port>8080<", "<port>0<")
        .replace(":3000/", &format!(":{port}/"))
        .replace("${BACKEND_TOKEN}", TOKEN)
        .replace(
            "</listeners>",
            "<websocket-listener><port>0</port><bind-address>127.0.0.1</bind-address></websocket-listener></listeners>",
        );
    let node = Node::ready(Config {
        files: Some(Files {
            config,
            declared: None,
        }),
        ..Config::default()
    });

    for refused in [
        device("red").password("wrong"),
        device("red").named("another-id"),
    ] {
        assert!(matches!(
            Client::try_connect(node.mqtt(), &refused).await,
            Err(ConnectError::Refused(_))
        ));
    }
    let platform = Options::v5("worker")
        .username("platform")
        .password("platform-password");
    let mut worker =
        Client::subscribed(node.mqtt(), &platform, &["$queue/ff/v1/+/c/readings/#"]).await;
    let mut red = Client::subscribed(node.mqtt(), &device("red"), &["commands/#"]).await;
    let mut blue = Client::subscribed(node.mqtt(), &device("blue"), &["commands/#"]).await;
    assert_eq!(red.subscribe("#", AtLeastOnce).await, NotAuthorized);
    assert_eq!(
        red.publish("commands/reset", b"denied", AtLeastOnce).await,
        NotAuthorized
    );

    red.publish("readings/hall", b"21.5", AtLeastOnce).await;
    blue.publish("readings/hall", b"18.0", AtLeastOnce).await;
    let output = format!(
        "```text\n{}\n{}\n```",
        worker.line().await,
        worker.line().await
    );
    assert!(
        fs::read_to_string(folder.join("README.md"))
            .unwrap()
            .contains(&output),
        "{output}"
    );

    for team in ["red", "blue"] {
        worker
            .publish(
                &format!("ff/v1/{team}/c/commands/reset"),
                team.as_bytes(),
                AtLeastOnce,
            )
            .await;
    }
    assert_eq!(
        [red.line().await, blue.line().await],
        ["commands/reset red", "commands/reset blue"]
    );
}
