//! What the API says about outages, counts and changes is true, or says that it is an estimate.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use troupemq_mqtt::QoS::AtLeastOnce;

use super::{OPERATOR_TOKEN, accounts, add_api, failing_webhook, get, trio_with_api};
use crate::access::users::put_role;
use crate::admin::rest::api::{self, Api, answer, http_client};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::kit::queue_full_at;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::harness::{SOON, program, wait};
use crate::integrations::webhook::receiver::Receiver;

/// A client that does not need the banner, which a node prints only when it is ready.
fn api_at(address: SocketAddr, token: &str) -> Api {
    Api {
        base: format!("http://{address}"),
        client: http_client().tls_certs_only([]).build().unwrap(),
        token: Some(token.to_owned()),
    }
}

async fn log_in(api: &Api) -> String {
    let login = json!({"username": "ann", "password": "ann's password"});
    let (_, answer) = api.post("auth/login", &login).await;
    answer["token"].as_str().unwrap().to_owned()
}

async fn newest_failover(api: &Api, node: &str) -> Value {
    wait::until_async(&format!("a failover of {node}"), SOON, async || {
        let all = api.all("management/failovers").await;
        all.into_iter()
            .find(|it| it["node"] == node && it["id"].is_number())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_node_that_accepts_clients_is_named_and_its_connects_count_once() {
    const CONNECTS: u32 = 20;
    let (mut trio, apis) = trio_with_api(3, "", |_| {});
    let overview = |what: &str, holds: &dyn Fn(&Value) -> bool| {
        wait::until(what, SOON, || {
            Some(get(apis[0], "management/overview")).filter(holds)
        })
    };
    for node in &trio.nodes[..2] {
        assert_eq!(node.admin(&["drain"]).code, Some(0));
    }
    overview("the margin is gone", &|it| {
        let summary = it["summary"].to_string();
        summary.contains("No margin: no client can connect if node3 fails.")
    });
    let mut clients = Vec::new();
    for number in 0..CONNECTS {
        clients.push(Client::connect(trio.mqtt(2), &Options::v5(&format!("c{number}"))).await);
    }
    let connects = || {
        let series = get(apis[0], "management/samples");
        let all = series["connectsAccepted"].as_array().unwrap().iter();
        all.filter_map(Value::as_f64).sum::<f64>()
    };
    wait::until("the connects are sampled", SOON, || {
        (connects() > 0.0).then_some(())
    });
    trio.nodes[2].kill();
    let down = overview("no node serves", &|it| {
        it["summary"]
            .to_string()
            .contains("No node accepts clients")
    });
    assert_eq!(down["health"], "DOWN");
    let samples = || {
        get(apis[0], "management/samples")["times"]
            .as_array()
            .unwrap()
            .len()
    };
    let before = samples();
    wait::until("three more samples", SOON, || {
        (samples() >= before + 3).then_some(())
    });
    assert!(connects() < f64::from(CONNECTS) * 1.5, "{}", connects());

    let url = format!("http://{}", apis[0]);
    let file = trio.nodes[0].data().join("trace.zip");
    for (line, warns) in [
        (&["diagnostics", "create"][..], true),
        (&["trace", "start", "all"][..], false),
        (
            &["trace", "download", "all", "-o", file.to_str().unwrap()][..],
            true,
        ),
    ] {
        let mut command = std::process::Command::new(program());
        let finished = run(command.args(line).args(["--url", &url]), SOON);
        let has_warned = finished.stderr.contains("node \"node3\" did not answer");
        assert_eq!(
            (finished.code, has_warned),
            (Some(0), warns),
            "{finished:?}"
        );
    }

    // The restart of a drained node must not hide the outage that its death has caused.
    assert_eq!(trio.nodes[0].admin(&["undrain"]).code, Some(0));
    trio.nodes[1].kill();
    overview("no group has a leader", &|it| {
        let groups = it["groups"].as_array().unwrap();
        groups.iter().all(|group| group["leader"].is_null())
    });
    trio.nodes[1..].iter_mut().for_each(Node::launch);
    trio.wait_ready();
    wait::until("the timeline has the lost majority", SOON, || {
        let timeline = get(apis[0], "management/failovers");
        let mut all = timeline["items"].as_array()?.iter();
        all.any(|it| it["id"].is_number() && it["node"] == "node3" && it["majorityLost"] == true)
            .then_some(())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_logout_holds_on_a_node_that_was_down_and_a_survivor_is_not_called_silent() {
    let (mut trio, apis) = trio_with_api(3, &accounts(), |_| {});
    let operator = api_at(apis[0], OPERATOR_TOKEN);
    let [ended, kept] = [log_in(&operator).await, log_in(&operator).await];
    trio.nodes[2].kill();
    let logout = operator.with_token(&ended);
    assert_eq!(logout.post("auth/logout", &json!({})).await.0, 204);
    trio.nodes[1].kill();
    wait::until("node1 gives up its clients", SOON * 3, || {
        let log = trio.nodes[0].stderr();
        log.contains("no majority was reachable for too long")
            .then_some(())
    });
    trio.nodes[1].start();
    assert_eq!(
        newest_failover(&operator, "node1").await["start"],
        "MAJORITY_LOST"
    );

    // node3 starts alone, so no peer can tell it of the logout.
    trio.nodes[..2].iter_mut().for_each(Node::kill);
    trio.nodes[2].launch();
    let stale = api_at(apis[2], &ended);
    let response = wait::until_async("node3 answers", SOON, async || {
        stale.request(Method::GET, "auth/session").send().await.ok()
    })
    .await;
    assert_eq!(response.status(), 401);
    trio.nodes[..2].iter_mut().for_each(Node::launch);
    trio.wait_ready();
    assert_eq!(stale.with_token(&kept).get("auth/session").await.0, 200);
    assert_eq!(stale.get("auth/session").await.0, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_crash_the_outage_is_an_estimate_and_a_count_is_a_lower_bound() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config {
        mqtt: queue_full_at(1),
        more: api::xml(""),
        ..Config::default()
    });
    let options = Options::v5("device").persistent();
    let device = Client::subscribed(node.mqtt(), &options, &["t"]).await;
    device.disconnect().await;
    let detail_after_three_messages = async |node: &Node| {
        let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
        for _ in 0..3 {
            publisher.publish("t", b"x", AtLeastOnce).await;
        }
        let api = Api::of(node);
        wait::until_async("a drop is found", SOON, async || {
            let diagnosis = api.json("mqtt/clients/device/diagnosis").await;
            let mut findings = diagnosis["findings"].as_array()?.iter();
            let dropped = findings.find(|it| it["kind"] == "dropped")?;
            assert!(diagnosis["countedSince"].is_string());
            Some(dropped["detail"].as_str()?.to_owned())
        })
        .await
    };
    let exact = detail_after_three_messages(&node).await;
    assert!(!exact.contains("At least"), "{exact}");
    node.kill();
    node.start();
    let partial = detail_after_three_messages(&node).await;
    assert!(
        partial.starts_with("At least") && partial.contains("when a node last started"),
        "{partial}"
    );
    let api = Api::of(&node);
    let name = api.json("auth/session").await["node"].take();
    let outage = newest_failover(&api, name.as_str().unwrap()).await;
    assert_eq!(outage["start"], "ESTIMATED");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_goes_on_only_during_a_request_and_says_how_many_remain() {
    let _permit = acquire(Weight::Node);
    let is_repaired = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_repaired);
    let erp = Receiver::start(move |_| {
        if !flag.load(Ordering::Relaxed) {
            return (422, "");
        }
        // A slow server.
        std::thread::park_timeout(Duration::from_millis(300));
        (200, "")
    });
    let node = Node::ready(Config {
        more: failing_webhook(&erp) + &api::xml(""),
        ..Config::default()
    });
    let api = Api::of(&node);
    let mut shop = Client::connect(node.mqtt(), &Options::v5("shop")).await;
    for _ in 0..24 {
        shop.publish("orders/1", b"x", AtLeastOnce).await;
    }
    let path = "connectors/webhook-erp/dead-letters";
    let connector = wait::until_async("all are dead letters", SOON, async || {
        let connector = api.all("connectors").await.pop()?;
        let is_refused = connector["deadLetters"] == 24 && connector["backlog"] == 0;
        (is_refused && connector["state"] == "FAILING").then_some(connector)
    })
    .await;
    assert_eq!(connector["canReplay"], true);
    assert!(
        connector["lastError"]
            .to_string()
            .contains("every message is refused")
    );

    is_repaired.store(true, Ordering::Relaxed);
    let (_, part) = api.post(&format!("{path}/replay"), &json!({})).await;
    assert_eq!([&part["replayed"], &part["remaining"]], [1, 23], "{part}");
    let audit = api.json("management/audit-log?logins=false").await;
    assert_eq!(
        audit["items"][0]["detail"],
        "1 replayed, 0 refused, 23 remain"
    );

    let counted = api.json(&format!("{path}/count")).await;
    assert_eq!(counted["count"], 23);
    let purge = format!("{path}?upTo={}", counted["upTo"].as_str().unwrap());
    assert_eq!(api.delete(&purge).await.1["removed"], 23);
    assert_eq!(erp.accepted().len(), 1);
}

#[tokio::test]
async fn logins_hide_no_change_in_the_audit_log_and_a_granted_role_is_named() {
    let _permit = acquire(Weight::Node);
    let mut config = Config {
        more: "<security><authentication><built-in/></authentication></security>".to_owned(),
        ..Config::default()
    };
    let api = api_at(add_api(&mut config, &accounts()), OPERATOR_TOKEN);
    let _node = Node::ready(config);
    put_role(&api, "admin", &["#"]).await;
    for change in [
        json!({"generatePassword": true}),
        json!({"roles": ["admin"]}),
    ] {
        api.put("access/users/car", &change).await;
    }
    for _ in 0..7 {
        log_in(&api).await;
    }
    let all = api.texts("management/audit-log?limit=3", "method").await;
    assert_eq!(all, [["POST"; 7].as_slice(), &["PUT"; 3]].concat());
    let changes = api.command(&["audit", "--no-logins", "--sentences", "--limit", "2"]);
    assert!(
        changes.lines().count() == 3
            && changes.contains("saved the user car (granted the role admin)"),
        "{changes}"
    );
    let empty = answer(api.request(Method::POST, "access/import")).await;
    api::refused(empty, 400, "a file that is not empty");
}
