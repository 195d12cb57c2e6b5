//! The stored formats of tenants, attributes, the signed content of revoked certificates and the
//! counts of backups.

use super::{enable, login, node};
use crate::admin::backup::api as backups;
use crate::admin::rest::api::Api;
use crate::cluster::upgrade::unpack;
use crate::harness::client::Client;
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

const FIXTURE: &str = "tenants-1";
const BACKUP_ID: &str = "20261231-093613-scheduled";
const REVOKED: &str = "access/revoked-certificates";

fn with_mount_point(config: &mut Config) {
    config.listener_options += "<mount-point>${{attr.team}}</mount-point>";
    super::allow_without_prefix(config, &[]);
}

async fn check(node: &Node) {
    let api = Api::of(node);
    // A new connection would replace the stored mount point, so it is read first.
    assert_eq!(
        api.json("mqtt/clients/mount%3Aacme%2F%23pump").await["client"]["mountPoint"],
        "acme/"
    );
    let mut pump = Client::connect(node.mqtt(), &login("pump").persistent()).await;
    assert!(pump.session_present());
    assert_eq!(pump.line().await, "jobs queued");

    assert_eq!(api.texts(REVOKED, "note").await, ["stolen"]);
    // No route lists the record of the signed content. A backup counts it, and it is deleted with
    // its revocation.
    assert_eq!(backups::create(node)["contents"]["accessItems"], 4);
    let fingerprints = api.texts(REVOKED, "sha256").await;
    assert_eq!(
        api.delete(&format!("{REVOKED}/{}", fingerprints[0]))
            .await
            .0,
        204
    );
    assert_eq!(backups::create(node)["contents"]["accessItems"], 2);
}

#[tokio::test]
async fn the_directory_and_the_backup_with_a_tenant_are_served() {
    let _permit = acquire(Weight::Node);
    let mut config = Config::default();
    enable(&mut config);
    with_mount_point(&mut config);
    let mut old = Node::new(config);
    unpack(FIXTURE, &old);
    old.start();
    check(&old).await;

    let backup = backups::finished(&old, BACKUP_ID);
    assert_eq!(
        backup["contents"]["accessItems"], 4,
        "the count in the .contents file"
    );
    let (empty, _) = node(with_mount_point);
    backups::restore(
        &empty,
        &backups::upload(&empty, &backups::download(&old, &backup)),
    );
    check(&empty).await;
}
