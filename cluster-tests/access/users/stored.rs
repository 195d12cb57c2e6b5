//! Users, roles, revocations and bans survive a restart of all nodes, and are in backups.

use std::fs;
use std::process::Command;

use serde_json::json;
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{Banned, NotAuthorized, Success};

use super::{connack, enable, login, node, put_role, put_user};
use crate::admin::backup::api as backups;
use crate::admin::rest::api::Api;
use crate::cluster::upgrade::{fixture, pack, unpack};
use crate::harness::client::Client;
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, program, wait};

const FIXTURE: &str = "access-1";
const BACKUP: &str = "cluster.backup";

async fn fill(api: &Api) {
    put_role(api, "device", &["own/${{username}}/#"]).await;
    for name in ["car", "off", "banned"] {
        put_user(api, name, "device").await;
    }
    api.put("access/users/off", &json!({"enabled": false}))
        .await;
    api.put(
        &format!(
            "access/revoked-certificates/{}?note=stolen",
            "ab".repeat(32)
        ),
        &json!({}),
    )
    .await;
    assert_eq!(
        api.post("mqtt/bans", &json!({"clientId": "banned"}))
            .await
            .0,
        201
    );
}

async fn check(node: &Node) {
    let mut car = Client::connect(node.mqtt(), &login("car")).await;
    assert!(!car.subscribe("own/car/#", AtLeastOnce).await.is_error());
    assert_eq!(car.subscribe("own/#", AtLeastOnce).await, NotAuthorized);
    assert_eq!(
        [
            connack(node.mqtt(), &login("off")).await,
            connack(node.mqtt(), &login("banned")).await
        ],
        [NotAuthorized, Banned]
    );
    assert_eq!(
        Api::of(node)
            .texts("access/revoked-certificates", "note")
            .await,
        ["stolen"]
    );
}

fn with_bans(config: &mut Config) {
    let bans = "<security><unstable-clients><connects>4</connects><ban><enabled>true</enabled></ban></unstable-clients>";
    config.more = config.more.replace("<security>", bans);
}

#[tokio::test]
async fn access_records_survive_a_kill_of_all_nodes_and_a_restore_into_another_cluster() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        enable(config);
        with_bans(config);
    });
    fill(&Api::of(&trio.nodes[0])).await;
    let restless = login("car").named("restless");
    for _ in 0..3 {
        assert_eq!(connack(trio.mqtt(0), &restless).await, Success);
    }
    Client::connect(trio.mqtt(0), &restless)
        .await
        .closed()
        .await;
    let is_saved = |node: &Node| node.data().join("admin/detected-bans.json").exists();
    wait::until("the nodes have stored the ban", SOON, || {
        trio.nodes.iter().all(is_saved).then_some(())
    });
    trio.nodes.iter_mut().for_each(Node::kill);
    trio.start_all();
    check(&trio.nodes[2]).await;
    assert_eq!(connack(trio.mqtt(1), &restless).await, Banned);

    let backup = backups::create(&trio.nodes[1]);
    assert_eq!(backup["contents"]["accessItems"], 7);
    let file = backups::download(&trio.nodes[1], &backup);
    let (empty, api) = node(with_bans);
    let uploaded = backups::upload(&empty, &file);
    assert_eq!(uploaded["contents"], backup["contents"]);
    assert_eq!(
        backups::restore(&empty, &uploaded)["restored"]["accessItems"],
        7
    );
    check(&empty).await;
    assert_eq!(connack(empty.mqtt(), &restless).await, Banned);
    api.put("access/users/car", &json!({"password": "newer"}))
        .await;
    let again = backups::try_restore(&empty, &uploaded);
    assert_eq!(
        (
            &again["skipped"]["accessItems"],
            &again["leftOut"][0]["names"]
        ),
        (&json!(6), &json!(["car"])),
        "{again}"
    );
    assert_eq!(
        connack(empty.mqtt(), &login("car").password("newer")).await,
        Success
    );
}

#[tokio::test]
async fn a_restore_names_the_users_that_it_brings_back_or_leaves_them_out() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    fill(&api).await;
    let backup = backups::create(&node);
    assert_eq!(api.delete("access/users/car").await.0, 204);
    let restore = |more: &[&str]| {
        let url = api.base.as_str();
        let output = Command::new(program())
            .args(["backup", "restore", backups::id_of(&backup), "--url", url])
            .args(more)
            .output();
        let output = output.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(!restore(&["--without-access"]).contains("users"));
    assert_eq!(connack(node.mqtt(), &login("car")).await, NotAuthorized);
    let printed = restore(&[]);
    assert!(printed.contains("--with-access brings back"), "{printed}");
    assert_eq!(connack(node.mqtt(), &login("car")).await, NotAuthorized);
    let printed = restore(&["--with-access"]);
    assert!(
        printed.ends_with("or had deleted (1):\n  car\n"),
        "{printed}"
    );
    assert_eq!(connack(node.mqtt(), &login("car")).await, Success);
}

#[tokio::test]
async fn an_uploaded_backup_of_the_same_cluster_brings_no_permission_back() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    put_role(&api, "all", &["#"]).await;
    put_role(&api, "deleted", &["#"]).await;
    put_user(&api, "car", "all").await;
    let device = login("car").persistent();
    Client::subscribed(node.mqtt(), &device, &["secret"])
        .await
        .disconnect()
        .await;
    let file = backups::download(&node, &backups::create(&node));
    put_role(&api, "all", &["public"]).await;
    assert_eq!(api.delete("access/roles/deleted").await.0, 204);
    assert_eq!(api.delete("mqtt/clients/car").await.0, 204);

    let restored = backups::restore(&node, &backups::upload(&node, &file));
    assert_eq!(restored["accessWithheld"], true, "{restored}");
    assert_eq!(api.texts("access/roles", "id").await, ["all"]);
    let mut car = Client::connect(node.mqtt(), &device).await;
    assert!(car.session_present());
    let message = json!({"topic": "secret", "qos": 1});
    assert_eq!(api.post("mqtt/publish", &message).await.0, 200);
    car.nothing().await;
}

#[tokio::test]
async fn a_restore_publishes_no_will_of_a_user_that_it_leaves_out() {
    let _permit = acquire(Weight::Node);
    let (old, api) = node(|_| {});
    put_role(&api, "all", &["#"]).await;
    let mut clients = Vec::new();
    for name in ["deleted", "kept"] {
        put_user(&api, name, "all").await;
        clients.push(
            Client::connect(old.mqtt(), &login(name).persistent().will("will", name, 0)).await,
        );
    }
    let file = backups::download(&old, &backups::create(&old));
    drop(clients);
    let (new, api) = node(|_| {});
    put_role(&api, "all", &["#"]).await;
    put_user(&api, "kept", "all").await;
    let mut watcher = Client::connect(new.mqtt(), &login("kept").named("watcher")).await;
    watcher.subscribe("will", AtLeastOnce).await;
    let backup = backups::upload(&new, &file);
    let arguments = [
        "backup",
        "restore",
        backups::id_of(&backup),
        "--without-access",
        "--url",
        api.base.as_str(),
    ];
    let output = Command::new(program()).args(arguments).output().unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout)
            .contains("may no longer publish this Will\n  deleted\n"),
        "{output:?}"
    );
    assert_eq!(watcher.text().await, "kept");
    watcher.nothing().await;
}

#[tokio::test]
async fn the_directory_and_the_backup_of_the_first_format_are_served() {
    let _permit = acquire(Weight::Node);
    let (empty, _) = node(|_| {});
    backups::restore(
        &empty,
        &backups::upload(&empty, &fs::read(fixture(FIXTURE).join(BACKUP)).unwrap()),
    );
    check(&empty).await;
    let mut config = Config::default();
    enable(&mut config);
    with_bans(&mut config);
    let mut old = Node::new(config);
    unpack(FIXTURE, &old);
    fs::copy(
        fixture(FIXTURE).join("detected-bans.json"),
        old.data().join("admin/detected-bans.json"),
    )
    .unwrap();
    old.start();
    check(&old).await;
    assert_eq!(
        connack(old.mqtt(), &login("car").named("restless")).await,
        Banned
    );
}

#[tokio::test]
#[ignore = "makes cluster-tests/fixtures"]
async fn make_the_fixture() {
    let folder = fixture(FIXTURE);
    fs::create_dir(&folder).expect("fixtures are never regenerated");
    let (mut node, api) = node(|_| {});
    fill(&api).await;
    fs::write(
        folder.join(BACKUP),
        backups::download(&node, &backups::create(&node)),
    )
    .unwrap();
    assert!(node.stop().success());
    fs::remove_dir_all(node.data().join("backup")).unwrap();
    pack(&node, &folder);
}
