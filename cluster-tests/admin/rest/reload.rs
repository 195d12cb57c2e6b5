//! SIGHUP.

use rustix::process::Signal;

use super::access::log_in;
use super::api::{self, Api, VIEWER_TOKEN, refused};
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

/// Rewrites `config.xml`, sends SIGHUP, and returns the new log line that contains `expected`.
fn reload(node: &mut Node, xml: &str, expected: &str) -> String {
    let before = node.stderr().len();
    std::fs::write(node.data().with_file_name("config.xml"), xml).unwrap();
    node.signal(Signal::HUP);
    wait::until(expected, SOON, || {
        node.stderr()[before..]
            .lines()
            .find(|line| line.contains(expected))
            .map(str::to_owned)
    })
}

#[tokio::test]
async fn sighup_reloads_access_and_names_the_settings_that_need_a_restart() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(crate::harness::config::Config {
        more: api::xml(&api::auth("old-password")),
        ..Default::default()
    });
    node.log = Some("info");
    node.start();
    let api = Api::of(&node);
    let mut client = Client::connect(node.mqtt(), &Options::v5("stays")).await;
    let logged_in = api.with_token(
        log_in(&api, "ann", "old-password").await.1["token"]
            .as_str()
            .unwrap(),
    );
    let xml = node.config.xml();
    reload(&mut node, &xml, "no other setting has changed");

    reload(&mut node, "<hivemq><rest-api>", "keeping the running one");
    assert_eq!(logged_in.get("mqtt/clients").await.0, 200);

    // The listener stays open, so it must stay protected.
    let line = reload(
        &mut node,
        &xml.replace("<rest-api><enabled>true", "<rest-api><enabled>false"),
        "need a restart",
    );
    assert!(line.contains("http"), "{line}");
    refused(api.get("mqtt/clients").await, 401, "Log in");

    node.config.mqtt =
        "<queued-messages><max-queue-size>7</max-queue-size></queued-messages>".to_owned();
    let changed = node
        .config
        .xml()
        .replace("old-password", "new-password")
        .replace(VIEWER_TOKEN, "another-token-for-tests");
    let line = reload(&mut node, &changed, "need a restart");
    assert!(
        line.contains("mqtt/queued-messages/max-queue-size") && !line.contains("auth"),
        "{line}"
    );
    refused(logged_in.get("mqtt/clients").await, 401, "token");
    refused(
        api.with_token(VIEWER_TOKEN).get("mqtt/clients").await,
        401,
        "token",
    );
    assert_eq!(
        (
            log_in(&api, "ann", "old-password").await.0,
            log_in(&api, "ann", "new-password").await.0
        ),
        (401, 200)
    );
    client.ping().await;
    assert!(!node.stderr().contains("-password"));
}
