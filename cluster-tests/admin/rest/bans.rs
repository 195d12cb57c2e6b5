//! The migration of bans from `admin/records.json`, and damage to that file.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use troupemq_mqtt::ReasonCode::{Banned, Success};

use super::api::{self, Api};
use crate::access::http_auth::code;
use crate::harness::client::Options;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

fn records(node: &Node) -> PathBuf {
    node.data().join("admin/records.json")
}

/// Writes the file as release 0.3.0 does.
fn write_released(node: &Node, banned: &[&str]) {
    let entry = |id: &&str| {
        let ban =
            json!({"clientId": id, "cause": "OPERATOR", "createdAt": "2026-01-01T00:00:00.000Z"});
        let entry = json!({"version": [1, 1], "keep_until_ms": u64::MAX, "record": {"Ban": ban}});
        (format!("ban/client/{id}"), entry)
    };
    let entries: Value = banned.iter().map(entry).collect();
    fs::create_dir_all(node.data().join("admin")).unwrap();
    fs::write(records(node), entries.to_string()).unwrap();
}

fn restart(trio: &mut Trio, change: impl FnOnce(&Node)) {
    trio.nodes[2].kill();
    change(&trio.nodes[2]);
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
}

async fn check(trio: &Trio) {
    for node in &trio.nodes {
        assert_eq!(code(node, Options::v5("kept")).await, Banned);
        assert_eq!(code(node, Options::v5("removed")).await, Success);
        assert_eq!(Api::of(node).texts("mqtt/bans", "clientId").await, ["kept"]);
    }
}

#[tokio::test]
async fn migrated_bans_are_not_changed_by_a_damaged_or_an_old_file() {
    let mut trio = Trio::ready_with(Weight::Cluster, api::enable);
    restart(&mut trio, |node| write_released(node, &["kept", "removed"]));
    let migrated = wait::until("the bans have left the file", SOON, || {
        fs::read_to_string(records(&trio.nodes[2]))
            .ok()
            .filter(|text| !text.contains("ban/client"))
    });
    let api = Api::of(&trio.nodes[0]);
    assert_eq!(api.delete("mqtt/bans?clientId=removed").await.0, 204);
    check(&trio).await;

    let damaged = migrated.replace("[0,0]", "[0,1]");
    restart(&mut trio, |node| {
        fs::write(records(node), &damaged).unwrap()
    });
    let aside = records(&trio.nodes[2]).with_extension("json.damaged");
    assert_eq!(fs::read_to_string(aside).unwrap(), damaged);
    check(&trio).await;

    restart(&mut trio, |node| write_released(node, &["removed"]));
    check(&trio).await;
}
