//! What the commands say about the clients and the drops of a failover.

use std::process::Command;

use serde_json::{Value, json};
use troupemq_mqtt::QoS;

use crate::admin::backup::api::port_of;
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::script::run;
use crate::harness::trio::Trio;
use crate::harness::{SOON, ports, program, wait};

/// `None` if the command fails, as it may while a node starts.
fn text(node: &Node, arguments: &str) -> Option<String> {
    let mut command = Command::new(program());
    let url = format!("http://127.0.0.1:{}", port_of(node));
    command.args(arguments.split(' ')).args(["--url", &url]);
    let finished = run(&mut command, SOON);
    (finished.code == Some(0)).then_some(finished.stdout)
}

fn json_of(node: &Node, arguments: &str) -> Option<Value> {
    serde_json::from_str(&text(node, &format!("{arguments} --json"))?).ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clients_and_drops_of_a_stop_are_explained_after_a_rolling_restart() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.more += &format!(
            "<rest-api><enabled>true</enabled><listeners><http><port>{}</port>\
             <bind-address>127.0.0.1</bind-address></http></listeners></rest-api>",
            ports::reserve()
        );
    });
    // It takes one message and acknowledges none, so the others stay in its queue.
    let options = Options::v5("slow").receive_maximum(1).manual_ack();
    let _slow = Client::subscribed(trio.mqtt(0), &options, &["t"]).await;
    let _assigned = Client::connect(trio.mqtt(0), &Options::v5("")).await;
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    for _ in 0..5 {
        publisher.publish("t", b"x", QoS::AtLeastOnce).await;
    }

    let shown = text(&trio.nodes[1], "client show publisher").unwrap();
    assert!(
        shown.contains("5 from the client, 0 to it") && shown.contains("last packet 2"),
        "{shown}"
    );
    publisher.disconnect().await;
    wait::until("the first message is sent", SOON, || {
        let shown = text(&trio.nodes[1], "client show slow")?;
        shown
            .contains("0 from the client, 1 to it, 1 unacknowledged")
            .then_some(())
    });
    let none = text(&trio.nodes[1], "client missing").unwrap();
    assert_eq!(none.trim(), "no missing clients");

    for index in [0, 1, 2, 1] {
        assert!(trio.nodes[index].stop().success());
        trio.nodes[index].launch();
        trio.wait_ready();
    }

    let node = &trio.nodes[1];
    let top = wait::until("top has the drops", SOON, || {
        text(node, "top --once").filter(|top| top.contains("node1: the whole cluster"))
    });
    let dropped = "node1: the whole cluster meanwhile dropped 4 Session Ended\n";
    assert!(top.contains(dropped), "{top}");
    let why = text(node, "client why").unwrap();
    assert!(why.contains("when a node last started"), "{why}");
    assert!(
        top.contains(" 0 of 1 ") && top.contains("node1: 2 clean sessions ended"),
        "{top}"
    );
    wait::until("the counts of the stopped node are back", SOON, || {
        let reasons = json_of(node, "undelivered")?;
        let mut all = reasons["items"].as_array()?.iter();
        all.any(|it| it["reason"] == "Session Ended" && it["count"] == 4)
            .then_some(())
    });
    let missing = json_of(node, "client missing").unwrap();
    let [client] = &missing["items"].as_array().unwrap()[..] else {
        panic!("{missing}");
    };
    assert_eq!([&client["id"], &client["node"]], ["slow", "node1"]);
    let command = format!("client missing --failover {}", client["failover"]);
    assert!(top.contains(&command), "{top}");
    assert_eq!(json_of(node, &command).as_ref(), Some(&missing));
    assert_eq!(text(node, "client missing --failover 99"), None);

    let _back = Client::connect(trio.mqtt(1), &options).await;
    wait::until("no client is missing", SOON, || {
        (json_of(node, "client missing")? == json!({"items": []})).then_some(())
    });
}
