//! A delayed Will is not published if the reloaded credential files no longer allow it.

use std::fs;

use aws_lc_rs::digest::{SHA512, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::Success;

use super::{connack, login};
use crate::admin::rest::api::Api;
use crate::harness::client::Client;
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::harness::{SOON, wait};

const USERS: [&str; 3] = ["deleted", "narrowed", "kept"];

#[tokio::test]
async fn a_delayed_will_ends_with_its_user_or_permission_in_file_rbac() {
    let roles: [(&str, &[&str]); 2] = [("all", &["#"]), ("other", &["other"])];
    let rbac = Rbac::new(
        &USERS.map(|name| User::password(name, "pw", "all")),
        &roles,
        "",
    );
    let change = || {
        rbac.write(
            &[
                User::password("narrowed", "pw", "other"),
                User::password("kept", "pw", "all"),
            ],
            &roles,
        )
    };
    only_the_allowed_will_is_published(&format!("<security>{}</security>", rbac.element()), change)
        .await;
}

#[tokio::test]
async fn a_delayed_will_ends_with_its_user_or_permission_in_the_files_of_mosquitto() {
    let folder = tempfile::tempdir().unwrap();
    let [passwords, acl] = ["passwd", "acl"].map(|name| folder.path().join(name));
    let hash = format!(
        "$6${}${}",
        STANDARD.encode("twelve bytes"),
        STANDARD.encode(digest(&SHA512, b"pwtwelve bytes"))
    );
    let lines = USERS.map(|name| format!("{name}:{hash}\n"));
    fs::write(&passwords, lines.concat()).unwrap();
    fs::write(&acl, "pattern readwrite will\n").unwrap();
    let change = || {
        fs::write(&passwords, lines[1..].concat()).unwrap();
        fs::write(
            &acl,
            "pattern readwrite will\nuser narrowed\ntopic deny will\n",
        )
        .unwrap();
    };
    let files = format!(
        "<password-file>{}</password-file><acl-file>{}</acl-file>",
        passwords.display(),
        acl.display()
    );
    only_the_allowed_will_is_published(
        &format!(
            "<security></security><mosquitto-access><policy>{files}</policy></mosquitto-access>"
        ),
        change,
    )
    .await;
}

async fn only_the_allowed_will_is_published(access: &str, change_files: impl FnOnce()) {
    let _permit = acquire(Weight::Node);
    let port = crate::harness::ports::reserve();
    let more = format!(
        "{access}<rest-api><enabled>true</enabled><listeners><http><port>{port}</port></http></listeners></rest-api>"
    );
    let mut node = Node::new(Config {
        more,
        ..Config::default()
    });
    super::share_sessions(&mut node.config);
    node.log = Some("info");
    node.start();
    let api = Api::of(&node);
    for name in USERS {
        Client::connect(
            node.mqtt(),
            &login(name).persistent().will("will", name, 250),
        )
        .await
        .reset();
        let is_offline = async || {
            (api.json(&format!("mqtt/clients/{name}")).await["client"]["connected"] == false)
                .then_some(())
        };
        wait::until_async("the client is offline", SOON, is_offline).await;
    }
    change_files();
    wait::until("the change is applied", SOON, || {
        node.stderr().contains("reloaded ").then_some(())
    });
    let mut watcher = Client::connect(node.mqtt(), &login("kept").named("watcher")).await;
    watcher.subscribe("will", AtLeastOnce).await;
    // Clean Start ends a session, which publishes its Will without the delay.
    for name in USERS {
        assert_eq!(
            connack(node.mqtt(), &login("kept").named(name).clean_start(true)).await,
            Success
        );
    }
    assert_eq!(watcher.text().await, "kept");
    watcher.nothing().await;
}
