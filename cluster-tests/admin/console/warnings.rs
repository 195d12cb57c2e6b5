//! What an operator sees before messages are lost: connect storms, grace periods and delays.

use std::net::SocketAddr;
use std::process::Command;

use rustix::process::Signal;
use serde_json::json;
use troupemq_mqtt::QoS;

use super::{ANONYMOUS_VIEWERS, add_api, get, trio_with_api};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::kit::queue_full_at;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::harness::script::run;
use crate::harness::{SOON, http, program, wait};

fn printed(api: SocketAddr, line: &str) -> String {
    let mut command = Command::new(program());
    command
        .args(line.split(' '))
        .args(["--url", &format!("http://{api}")]);
    run(&mut command, SOON).stdout
}

#[tokio::test(flavor = "multi_thread")]
async fn short_connections_and_refusals_show_as_rates() {
    let _permit = acquire(Weight::Node);
    let rbac = Rbac::new(
        &[User::password("ann", "secret", "all")],
        &[("all", &["#"])],
        "",
    );
    let mut config = Config {
        more: format!("<security>{}</security>", rbac.element()),
        ..Config::default()
    };
    let api = add_api(&mut config, ANONYMOUS_VIEWERS);
    let node = Node::ready(config);
    let shows = |column: &str| {
        let series = get(api, "management/samples?seconds=60");
        let rates = series[column].as_array().unwrap();
        rates.iter().any(|rate| rate.as_f64() > Some(0.0))
    };
    let options = |password: &str| Options::v5("device").username("ann").password(password);
    Client::connect(node.mqtt(), &options("secret"))
        .await
        .disconnect()
        .await;
    wait::until("the connect shows", SOON, || {
        shows("connectsAccepted").then_some(())
    });
    assert!(!shows("connectsRefused"));
    assert!(
        Client::try_connect(node.mqtt(), &options("wrong"))
            .await
            .is_err()
    );
    wait::until("the refusal shows", SOON, || {
        shows("connectsRefused").then_some(())
    });
    let top = printed(api, "top --once");
    assert!(
        top.contains("connects/s  0 accepted, ") && top.contains(" MiB "),
        "{top}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_in_its_grace_period_says_when_it_begins_to_drop() {
    let _permit = acquire(Weight::Node);
    let mut config = Config {
        mqtt: "<queued-messages><max-queue-size>4</max-queue-size><grace-period>3600</grace-period></queued-messages>".to_owned(),
        ..Config::default()
    };
    let api = add_api(&mut config, "");
    let node = Node::ready(config);
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for (id, filter) in [("pump", "t"), ("worker", "$share/g/t")] {
        let mut client = Client::connect(node.mqtt(), &Options::v5(id).persistent()).await;
        client.subscribe(filter, QoS::AtLeastOnce).await;
        client.disconnect().await;
    }
    for _ in 0..10 {
        publisher.publish("t", b"x", QoS::AtLeastOnce).await;
    }
    let listed = get(api, "mqtt/queues")["items"].take();
    assert_eq!(listed[0]["owner"], "$share/g/t");
    assert!(listed[0]["graceEndsAt"].is_string(), "{listed}");
    let (second, _) = listed[1]["graceEndsAt"]
        .as_str()
        .unwrap()
        .split_once('.')
        .unwrap();
    let local = run(
        Command::new(program())
            .args(["queues", "--data"])
            .arg(node.data()),
        SOON,
    )
    .stdout;
    let line = format!("10 of 4  pump  (grace period; drops messages from {second}Z)");
    assert!(local.contains(&line), "{local}");
    assert_eq!(printed(api, "queues"), local);
    let why = printed(api, "client why pump");
    assert!(why.contains(&format!("ends at {second}Z")), "{why}");
    let why = printed(api, "client why worker");
    let finding =
        "The queue of $share/g/t has 10 messages, and a limit of 4. Its grace period ends at";
    assert!(why.contains(finding), "{why}");
    for (path, pointer) in [
        ("mqtt/clients/pump", "/client"),
        ("mqtt/shared-subscriptions", "/items/0"),
        (
            "mqtt/shared-subscriptions/%24share%2Fg%2Ft",
            "/sharedSubscription",
        ),
    ] {
        let answer = get(api, path);
        let end = answer.pointer(&format!("{pointer}/graceEndsAt"));
        assert!(end.is_some_and(|it| it.is_string()), "{answer}");
    }
    assert_eq!(
        get(api, "mqtt/clients/worker")["client"].get("graceEndsAt"),
        None
    );
    wait::until("both queues need attention", SOON, || {
        let item = get(api, "management/overview")["attention"][0].clone();
        let is_listed = item["message"]
            .as_str()?
            .starts_with("2 queues have reached their limits");
        (is_listed && item["names"] == json!(["pump", "$share/g/t"])).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_drops_messages_is_reported_as_full() {
    let _permit = acquire(Weight::Node);
    let mut config = Config {
        mqtt: queue_full_at(4),
        ..Config::default()
    };
    let api = add_api(&mut config, "");
    let node = Node::ready(config);
    let mut worker = Client::connect(node.mqtt(), &Options::v5("worker").persistent()).await;
    worker.subscribe("$share/g/t", QoS::AtLeastOnce).await;
    worker.disconnect().await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for _ in 0..10 {
        publisher.publish("t", b"x", QoS::AtLeastOnce).await;
    }
    let why = printed(api, "client why worker");
    assert!(why.contains("a limit of 4. It is full"), "{why}");
    wait::until("the queue needs attention", SOON, || {
        let item = get(api, "management/overview")["attention"][0].clone();
        let is_listed = item["message"]
            .as_str()?
            .starts_with("1 queue is full, so messages are dropped");
        (is_listed && item["names"] == json!(["$share/g/t"])).then_some(())
    });
}

mod cluster {
    use super::*;

    #[test]
    fn round_trips_are_shown_and_a_paused_node_is_not_ready_without_its_lease() {
        let (mut trio, apis) = trio_with_api(1, "", |_| {});
        wait::until(
            "node3's round trip to node2 is known on node1",
            SOON,
            || {
                let overview = get(apis[0], "management/overview");
                overview["delays"]["node3"]["rtt"]["node2"]
                    .as_f64()
                    .filter(|ms| *ms > 0.0)
            },
        );
        wait::until("the status has the round trip", SOON, || {
            let status = trio.nodes[0].admin(&["status"]).stdout;
            let row = status.lines().find(|line| line.starts_with("node2 "))?;
            row.split_whitespace()
                .nth(7)?
                .strip_suffix("ms")?
                .parse::<f64>()
                .ok()
        });
        let metric = "troupemq_peer_link_round_trip_seconds{peer=\"node2\"}";
        assert!(trio.nodes[0].metric(metric) > 0.0);

        // The write succeeds only after the lease of the paused node has ended.
        trio.nodes[0].signal(Signal::STOP);
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let mut client = Client::connect(trio.mqtt(1), &Options::v5("c").persistent()).await;
            client.subscribe("t", QoS::AtLeastOnce).await;
        });
        // Paused peers keep their connections, and cannot renew the lease.
        trio.nodes[1].signal(Signal::STOP);
        trio.nodes[2].signal(Signal::STOP);
        trio.nodes[0].signal(Signal::CONT);
        let (status, body) = http::get(trio.nodes[0].http(), "/api/v1/health/readiness").unwrap();
        assert_eq!(status, 503, "{body}");
        assert_eq!(trio.nodes[0].metric("troupemq_ready"), 0.0);
        trio.nodes[1].signal(Signal::CONT);
        trio.nodes[2].signal(Signal::CONT);
        trio.wait_ready();
    }
}
