//! Importing users. The unit tests of `troupemq-http` cover the formats.

use std::fmt::Write;

use reqwest::Method;
use serde_json::{Value, json};
use troupemq_mqtt::ReasonCode::{NotAuthorized, Success};

use super::{connack, enable, login, node, put_role, put_user};
use crate::harness::client::Client;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::{Trio, alive};
use crate::harness::{SOON, wait};
use crate::rest::api::{Api, answer, refused};

async fn import(api: &Api, file: String) -> (u16, Value) {
    answer(api.request(Method::POST, "access/import?role=device").body(file)).await
}

fn csv(users: usize, title: &str, secret: &str) -> String {
    (0..users).fold(format!("username;{title}\r\n"), |mut file, number| {
        _ = write!(file, "car-{number};{secret}\r\n");
        file
    })
}

#[tokio::test]
async fn a_file_is_imported_whole_or_not_at_all() {
    /// Of `pw`, with one iteration.
    const HASH: &str = "c2FsdA==:1:m7zfTwsD41jZpvMRqVwp+N8d+sMItbRzS7KlL3Ev0/M4CmSDAavUeWu8hzw8GMLX7lzmiBjR7rYxpZupII6zpQ==";
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    put_role(&api, "device", &["#"]).await;
    let file = csv(3000, "passwordHash", HASH);
    refused(import(&api, format!("{file}car-x;\r\n")).await, 400, "On line 3002: the password is missing");
    assert_eq!(api.all("access/users").await, [Value::Null; 0]);
    let (status, imported) = import(&api, file).await;
    assert_eq!((status, &imported["users"], &imported["state"]), (200, &json!(3000), &json!("COMPLETED")), "{imported}");
    assert_eq!(api.all("access/users?limit=1000").await.len(), 3000);
    assert_eq!(api.texts("access/users?search=-299", "name").await.len(), 11);
    assert_eq!(connack(node.mqtt(), &login("car-2999")).await, Success);

    // Importing the same passwords again closes no connection, and enables no user.
    put_user(&api, "car-0", "device").await;
    api.put("access/users/car-1", &json!({"enabled": false})).await;
    let mut client = Client::connect(node.mqtt(), &login("car-0")).await;
    assert_eq!(import(&api, csv(2, "password", "pw")).await.1["updated"], 2);
    client.ping().await;
    assert_eq!(connack(node.mqtt(), &login("car-1")).await, NotAuthorized);
    assert_eq!(import(&api, csv(1, "password", "new")).await.0, 200);
    assert_eq!(client.closed().await, Some(NotAuthorized));
}

#[tokio::test]
async fn an_import_whose_node_is_killed_leaves_no_user() {
    let mut trio = Trio::ready_with(Weight::Cluster, enable);
    let (api, other) = (Api::of(&trio.nodes[0]), Api::of(&trio.nodes[1]));
    put_role(&api, "device", &["#"]).await;
    // Hashing these takes minutes.
    let request = tokio::spawn(api.request(Method::POST, "access/import").body(csv(50_000, "password", "pw")).send());
    let is_staged = async || other.get("access/import").await.1["done"].as_u64().filter(|done| *done > 0);
    wait::until_async("another node shows the progress", SOON, is_staged).await;
    refused(import(&other, csv(1, "password", "pw")).await, 409, "Another import");
    assert_eq!(connack(trio.mqtt(1), &login("car-0")).await, NotAuthorized);
    trio.nodes[0].kill();
    assert!(request.await.unwrap().is_err());
    wait::until("two nodes serve", SOON, || (trio.nodes[1].is_up() && alive(&trio.nodes[1]) == 2).then_some(()));
    put_user(&other, "single", "device").await;
    assert_eq!(other.texts("access/users", "name").await, ["single"]);
}
