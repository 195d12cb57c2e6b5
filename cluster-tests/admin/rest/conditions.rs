//! Conditional requests on users, roles and bans, and the warnings about likely mistakes.

use std::process::Command;

use reqwest::Method;
use serde_json::{Value, json};

use super::api::{self, Api, answer, refused};
use crate::access::users::{enable_with, put_role};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::harness::trio::Trio;
use crate::harness::{SOON, program};

const USER: &str = "access/users/car";
const ROLE: &str = "access/roles/admin";

async fn tag(api: &Api, path: &str) -> String {
    let response = api.request(Method::GET, path).send().await.unwrap();
    response.headers()["etag"].to_str().unwrap().to_owned()
}

async fn send(api: &Api, line: &str, condition: (&str, &str), body: &Value) -> (u16, Value) {
    let (method, path) = line.split_once(' ').unwrap();
    let request = api.request(method.parse().unwrap(), path);
    answer(request.header(condition.0, condition.1).json(body)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_operators_on_two_nodes_only_one_changes_what_both_have_read() {
    let trio = Trio::ready_with(Weight::Cluster, |config| enable_with(config, ""));
    let [ann, bob] = [0, 1].map(|node| Api::of(&trio.nodes[node]));
    let put_user = format!("PUT {USER}");
    put_role(&ann, "admin", &["#"]).await;
    let new = json!({"generatePassword": true, "roles": ["admin"]});
    let (one, two) = tokio::join!(
        send(&ann, &put_user, ("If-None-Match", "*"), &new),
        send(&bob, &put_user, ("If-None-Match", "*"), &new)
    );
    assert_eq!((one.0.min(two.0), one.0.max(two.0)), (200, 412));
    for round in 0..8 {
        let read = tag(&ann, USER).await;
        assert_eq!(tag(&bob, USER).await, read);
        let [anns, bobs] = ["ann", "bob"].map(|by| json!({"clientIds": [format!("{by}{round}")]}));
        let (one, two) = tokio::join!(
            send(&ann, &put_user, ("If-Match", &read), &anns),
            send(&bob, &put_user, ("If-Match", &read), &bobs)
        );
        assert_eq!((one.0.min(two.0), one.0.max(two.0)), (200, 412));
        let winner = if one.0 == 200 { anns } else { bobs };
        assert_eq!(bob.json(USER).await["clientIds"], winner["clientIds"]);
    }

    let read = tag(&ann, ROLE).await;
    put_role(&bob, "admin", &["only/this"]).await;
    let wide = json!({"permissions": [{"topic": "#"}]});
    for method in ["PUT", "DELETE"] {
        let stale = send(
            &ann,
            &format!("{method} {ROLE}"),
            ("If-Match", &read),
            &wide,
        )
        .await;
        refused(stale, 412, "The role 'admin' has changed");
    }
    assert_eq!(ann.json(&format!("{ROLE}/usage")).await["users"], 1);
    assert_eq!(bob.delete(ROLE).await.0, 204);
    assert_eq!(ann.json(USER).await["deletedRoles"], json!(["admin"]));

    let read = tag(&ann, USER).await;
    assert_eq!(bob.delete(USER).await.0, 204);
    let password = json!({"generatePassword": true});
    for condition in [read.as_str(), "*"] {
        let stale = send(&ann, &put_user, ("If-Match", condition), &password).await;
        refused(stale, 412, "The user 'car' no longer exists");
    }
    let unquoted = send(&ann, &put_user, ("If-None-Match", "any"), &password).await;
    refused(unquoted, 400, "quotation marks");
    assert_eq!(bob.get(USER).await.0, 404);
    ann.put(USER, &password).await;

    let padded = ann.put("access/users/bus%20", &password).await;
    assert!(padded["warnings"].to_string().contains("white space"));
    assert!(ann.command(&["user", "list"]).contains("\n\"bus \""));
}

#[tokio::test]
async fn a_ban_says_whom_it_covers_and_which_ban_it_replaces() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    let _car = Client::connect(node.mqtt(), &Options::v5("car-5")).await;
    for (query, connections, warning) in [
        ("clientId=car-5", 1, "null"),
        ("address=127.0.0.1%20", 1, "null"),
        ("clientId=127.0.0.1", 0, "ban it as an address"),
        ("clientId=car-5%20", 0, "white space"),
    ] {
        let status = api.json(&format!("mqtt/ban?{query}")).await;
        assert_eq!(status["connections"], connections, "{query}");
        assert!(status["warnings"].to_string().contains(warning), "{status}");
    }
    let mistaken = api.post("mqtt/bans", &json!({"clientId": "car-5 "})).await;
    assert!(mistaken.1["warnings"].to_string().contains("white space"));
    assert!(
        api.command(&["ban", "list"])
            .contains("client id \"car-5 \"")
    );
    assert_eq!(
        api.texts("mqtt/clients?clientId=CAR-5%20", "id").await,
        ["car-5"]
    );

    for line in [
        &["client", "subscribe", "car-5", "a/b "][..],
        &["pub", " a/b", "x"],
        &["sub", "a/b ", "--timeout", "1"],
    ] {
        let mut command = Command::new(program());
        let finished = run(command.args(line).args(["--url", &api.base]), SOON);
        assert!(finished.stderr.contains("white space"), "{finished:?}");
    }

    let mut show = Command::new(program());
    let missing = run(
        show.args(["client", "show", "car-5 ", "--url", &api.base]),
        SOON,
    );
    assert!(
        missing.stderr.contains("client \"car-5 \" has no session"),
        "{missing:?}"
    );

    let for_good = json!({"clientId": "thief", "reason": "stolen"});
    let for_an_hour = json!({"clientId": "thief", "durationSeconds": 3600});
    let if_new = ("If-None-Match", "*");
    assert_eq!(send(&api, "POST mqtt/bans", if_new, &for_good).await.0, 201);
    let again = send(&api, "POST mqtt/bans", if_new, &for_an_hour).await;
    refused(again, 412, "The ban exists already");
    let read = tag(&api, "mqtt/ban?clientId=thief").await;
    let printed = api.command(&["ban", "add", "--client-id", "thief", "--duration", "3600"]);
    assert!(
        printed.contains("this replaces the ban") && printed.contains("no end"),
        "{printed}"
    );
    assert_eq!(
        api.json("mqtt/ban?clientId=thief").await["ban"]["reason"],
        "stolen"
    );
    let remove = "DELETE mqtt/bans?clientId=thief";
    let stale = send(&api, remove, ("If-Match", &read), &json!({})).await;
    refused(stale, 412, "The ban has changed");
}

#[tokio::test]
async fn a_dry_run_gives_the_passwords_that_the_import_sets_and_a_viewer_gets_no_tag() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        more: "<security><authentication><built-in/></authentication></security>".to_owned()
            + &api::xml(&api::auth("anns-password")),
        ..Config::default()
    });
    let api = Api::of(&node).with_token(api::OPERATOR_TOKEN);
    api.put(USER, &json!({"generatePassword": true})).await;
    let import = async |is_dry_run: bool| {
        let path = format!("access/import?generatePasswords=true&dryRun={is_dry_run}");
        let request = api
            .request(Method::POST, &path)
            .body("username\ncar\nbus\n");
        let seed = "0123456789".repeat(4);
        answer(request.header("TroupeMQ-Password-Seed", seed))
            .await
            .1
    };
    let planned = import(true).await;
    assert_eq!(planned["generatedPasswords"][0]["name"], "bus");
    assert_eq!(api.texts("access/users", "name").await, ["car"]);
    let done = import(false).await;
    for field in ["users", "updated", "generatedPasswords"] {
        assert_eq!(planned[field], done[field], "{field}");
    }

    let request = api.request(Method::PUT, "access/users/tram");
    let without_password = answer(request.json(&json!({}))).await;
    refused(without_password, 400, "tokens or client certificates");

    let viewer = api.with_token(api::VIEWER_TOKEN);
    let response = viewer.request(Method::GET, USER).send().await.unwrap();
    assert!(response.status().is_success() && !response.headers().contains_key("etag"));
}
