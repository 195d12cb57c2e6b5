//! What an operator sees of a full cluster, and can still do in it.

use reqwest::Method;
use serde_json::{Value, json};
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode;

use super::abandoned::{abandon, output, start};
use crate::access::users::{enable_with, put_role};
use crate::admin::backup::api::{self as backup, lone_node, with_api};
use crate::admin::rest::api::{Api, answer, refused};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::memory_limit::MIB;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, ports, wait};

const MARK: &str = "<resources><memory-mark>1MiB</memory-mark></resources>";
const FULL: &str = "memory is full";

fn memory(node: &Node) -> Value {
    let status = node.status().unwrap();
    status["memory"][status["node"].as_str().unwrap()].clone()
}

/// Retains messages until the node is at its mark. Keep the client, whose connection counts too.
async fn fill(node: &Node, options: &Options) -> Client {
    let mut client = Client::connect(node.mqtt(), options).await;
    let mut number = 0;
    wait::until_async("the mark is reached", SOON, async || {
        for _ in 0..10 {
            number += 1;
            client
                .publish_retained(&format!("fill/{number}"), &[b'x'; 12_000], AtLeastOnce)
                .await;
        }
        (memory(node)["full"] == true).then_some(())
    })
    .await;
    client
}

#[tokio::test]
async fn the_status_and_the_overview_name_what_fills_the_memory_until_it_is_deleted() {
    let _permit = acquire(Weight::Node);
    let node = lone_node(|config| config.more += MARK);
    let api = Api::of(&node);
    let _filler = fill(&node, &Options::v5("filler")).await;
    for table in [
        node.admin(&["status"]).stdout,
        api.command(&["cluster", "status"]),
    ] {
        for part in [
            "% of the mark of 1.00 MiB",
            "\ncounted  retained ",
            FULL,
            "more memory",
        ] {
            assert!(table.contains(part), "no {part:?} in {table}");
        }
    }
    let overview = api.json("management/overview").await;
    assert_eq!(
        overview["memory"][overview["node"].as_str().unwrap()]["mark"],
        MIB
    );
    assert!(
        overview["warnings"].to_string().contains(FULL),
        "{overview}"
    );

    output(start(&node, "retained delete fill/#"));
    wait::until("the warning ends", SOON, || {
        (!node.admin(&["status"]).stdout.contains("more memory")).then_some(())
    });
}

#[tokio::test]
async fn a_full_cluster_refuses_new_users_and_can_still_lock_clients_out() {
    let _permit = acquire(Weight::Node);
    let mut config = Config::default();
    enable_with(&mut config, "");
    config.more += MARK;
    let node = Node::ready(config);
    let api = Api::of(&node);
    let put = |path, body: Value| answer(api.request(Method::PUT, path).json(&body));
    let import = |rows: &str| {
        answer(
            api.request(Method::POST, "access/import")
                .body(format!("username,password\n{rows}")),
        )
    };
    put_role(&api, "device", &["#"]).await;
    let user = json!({"password": "pw", "roles": ["device"]});
    api.put("access/users/filler", &user).await;
    api.put("access/users/old", &user).await;
    let long_names: Vec<_> = (0..1000)
        .map(|number| format!("{number:0900},pw"))
        .collect();
    refused(
        import(&long_names.join("\n")).await,
        409,
        "left below the memory mark",
    );
    let _filler = fill(
        &node,
        &Options::v5("filler").username("filler").password("pw"),
    )
    .await;

    refused(put("access/users/new", user).await, 409, FULL);
    refused(
        put("access/roles/new", json!({"permissions": []})).await,
        409,
        FULL,
    );
    refused(import("new,pw").await, 409, FULL);
    assert_eq!(import("old,second").await.0, 200);
    api.put(
        "access/users/old",
        &json!({"password": "third", "enabled": false}),
    )
    .await;
    api.command(&["ban", "add", "--client-id", "old"]);
    api.put(
        &format!("access/revoked-certificates/{}", "ab".repeat(32)),
        &json!({}),
    )
    .await;
    assert_eq!(api.delete("access/users/old").await.0, 204);
}

#[tokio::test]
async fn a_full_cluster_refuses_new_channels_and_topics_and_serves_its_queues() {
    let _permit = acquire(Weight::Node);
    let port = ports::reserve();
    let node = lone_node(|config| {
        config.more += MARK;
        config.listeners = format!(
            "<tcp-listener><port>{port}</port><bind-address>127.0.0.1</bind-address><topic-grammar>kubemq</topic-grammar></tcp-listener>"
        );
    });
    let api = Api::of(&node);
    let mut sender = Client::connect(([127, 0, 0, 1], port).into(), &Options::v5("sender")).await;
    sender.publish("queues/old", b"x", AtLeastOnce).await;
    let _filler = fill(&node, &Options::v5("filler")).await;
    for (topic, expected) in [
        ("queues/old", ReasonCode::Success),
        ("queues/new", ReasonCode::QuotaExceeded),
        ("store/new", ReasonCode::QuotaExceeded),
    ] {
        assert_eq!(
            sender.publish(topic, b"x", AtLeastOnce).await,
            expected,
            "{topic}"
        );
    }
    refused(
        api.post("kubemq/channels", &json!({"type": "queues", "name": "new"}))
            .await,
        409,
        FULL,
    );
    let retained = json!({"topic": "new", "payload": "x", "qos": 1, "retain": true});
    refused(api.post("mqtt/publish", &retained).await, 409, FULL);
    assert_eq!(api.delete("kubemq/channels/queues/old").await.0, 204);
}

#[tokio::test]
async fn the_backup_of_a_full_cluster_is_restored_whole_beyond_the_mark() {
    let _permit = acquire(Weight::Cluster);
    let [source, target] = [(); 2].map(|()| lone_node(|config| config.more += MARK));
    abandon(source.mqtt(), 50, 2).await;
    let _filler = fill(&source, &Options::v5("filler")).await;
    let file = backup::download(&source, &backup::create(&source));
    abandon(target.mqtt(), 200, 0).await;
    backup::restore(&target, &backup::upload(&target, &file));
    let retained = async |node| Api::of(node).json("mqtt/totals").await["retained"].take();
    assert_eq!(retained(&target).await, retained(&source).await);
    wait::until("the count is above the mark", SOON, || {
        (memory(&target)["percent"].as_u64() > Some(100)).then_some(())
    });
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_restore_that_does_not_fit_stops_and_is_completed_with_more_memory() {
    const TOPICS: u64 = 200;
    let _permit = acquire(Weight::Cluster);
    let mut config = Config::default();
    with_api(&mut config);
    let mut small = Node::new(config);
    if !small.limit_memory(256 * MIB) {
        return;
    }
    small.start();
    let source = lone_node(|_| {});
    let mut client = Client::connect(source.mqtt(), &Options::v5("filler")).await;
    for number in 0..TOPICS {
        let payload = format!("{number:08}").repeat(25_000);
        client
            .publish_retained(&format!("fill/{number}"), payload.as_bytes(), AtLeastOnce)
            .await;
    }
    let uploaded = backup::upload(&small, &backup::download(&source, &backup::create(&source)));
    drop(source);
    // This leaves the reserve of 32 MiB and 10 MiB more. The messages take 44 MiB.
    let limit = small.memory_limit();
    let ballast = limit.occupy(214 * MIB - limit.anonymous_bytes());
    let stopped = backup::try_restore(&small, &uploaded).to_string();
    assert!(
        stopped.contains("memory reserve") && stopped.contains("restoring again"),
        "{stopped}"
    );
    assert_eq!(small.memory_limit().oom_kills(), 0);

    drop(ballast);
    backup::restore(&small, &uploaded);
    assert_eq!(
        Api::of(&small).json("mqtt/totals").await["retained"],
        TOPICS
    );
}
