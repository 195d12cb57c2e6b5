//! Scheduled backups.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;

use super::api::{self, BACKUPS, lone_node, with_api};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

fn list(node: &Node) -> Value {
    api::json(node, "GET", BACKUPS, b"", 200)
}

/// The complete backups, newest first.
pub(crate) fn completed(node: &Node) -> Vec<Value> {
    list(node)["items"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|backup| backup["state"] == "COMPLETED")
        .cloned()
        .collect()
}

#[test]
fn a_failing_schedule_is_reported_and_a_working_one_deletes_only_its_own_oldest_backups() {
    const FOREIGN: &str = "20200101-000000-scheduled";
    let _permit = acquire(Weight::Node);
    let mut node = lone_node(|_| {});
    let foreign = api::download(&node, &api::create(&node));
    assert!(list(&node)["schedule"].is_null());
    node.stop();
    let folder = node.data().join("backup");
    fs::remove_dir_all(&folder).unwrap();
    fs::write(&folder, "not a folder").unwrap();
    node.config.more +=
        "<scheduled-backups><interval>1</interval><keep>2</keep></scheduled-backups>";
    node.start();
    let failing = wait::until("the backup is overdue", SOON, || {
        let schedule = list(&node)["schedule"].take();
        let is_overdue =
            schedule["overdue"] == true && node.metric("troupemq_backup_age_seconds") > 1.5;
        (is_overdue && schedule["failReason"].is_string()).then_some(schedule)
    });
    assert!(
        failing["failReason"]
            .as_str()
            .unwrap()
            .contains("cannot write to")
            && failing["lastGoodAt"].is_null(),
        "{failing}"
    );

    fs::remove_file(&folder).unwrap();
    let first = wait::until("a backup succeeds", SOON, || completed(&node).pop());
    let uploaded = api::upload(&node, &api::download(&node, &first));
    fs::write(folder.join(format!("{FOREIGN}.backup")), foreign).unwrap();
    let kept = wait::until("two newer backups replace the first", SOON, || {
        Some(completed(&node)).filter(|kept| kept.len() == 4 && !kept.contains(&first))
    });
    assert_eq!(
        [&kept[2], &kept[3]].map(api::id_of),
        [api::id_of(&uploaded), FOREIGN]
    );
    let working = list(&node)["schedule"].take();
    assert!(
        working["failReason"].is_null() && working["lastGoodAt"].is_string(),
        "{working}"
    );
}

#[test]
fn no_period_gets_two_backups_and_another_node_continues_the_schedule() {
    const INTERVAL_S: u32 = 4;
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        with_api(config);
        config.more += &format!(
            "<scheduled-backups><interval>{INTERVAL_S}</interval><keep>100</keep></scheduled-backups>"
        );
    });
    let before = wait::until("the first backup", SOON, || {
        Some(completed(&trio.nodes[0])).filter(|all| !all.is_empty())
    });
    let writer = trio
        .nodes
        .iter()
        .position(|node| before[0]["node"] == node.name)
        .unwrap();
    trio.nodes[writer].kill();
    let after = wait::until("another node takes a backup", SOON, || {
        let mut new = completed(&trio.nodes[(writer + 1) % 3]);
        new.retain(|backup| !before.contains(backup));
        Some(new).filter(|new| !new.is_empty())
    });
    let mut periods = BTreeSet::new();
    for backup in before.iter().chain(&after) {
        let (minute, rest) = api::id_of(backup).split_at("20200101-0000".len());
        assert!(
            periods.insert((minute, rest[..2].parse::<u32>().unwrap() / INTERVAL_S)),
            "{before:?} {after:?}"
        );
    }
}
