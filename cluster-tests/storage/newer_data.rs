//! Data of a newer release, as after a rollback that came too late.

use std::fs;
use std::path::{Path, PathBuf};

use crate::cluster::upgrade::storage;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

fn crc32(bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ (0xEDB8_8320 * (crc & 1));
    !bytes
        .iter()
        .fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}

fn identity(node: &Node) -> serde_json::Value {
    let text = fs::read_to_string(node.data().join("identity")).unwrap();
    serde_json::from_str(text.split_once('\n').unwrap().1).unwrap()
}

/// The name and size of each file but the lock, and the identity.
fn contents(data: &Path) -> (Vec<(PathBuf, u64)>, Vec<u8>) {
    let mut files = super::disk::tree(data);
    files.retain(|path| path.is_file() && !path.ends_with("lock"));
    files.sort();
    let sized = |path: PathBuf| (path.clone(), path.metadata().unwrap().len());
    (
        files.into_iter().map(sized).collect(),
        fs::read(data.join("identity")).unwrap(),
    )
}

#[test]
fn a_member_and_its_commands_name_the_release_that_newer_data_needs() {
    let mut trio = Trio::ready_with(Weight::Cluster, |_| {});
    let node = &mut trio.nodes[2];
    wait::until("the data names its release", SOON, || {
        identity(node)["requires"]["release"].as_str().map(drop)
    });
    assert!(node.stop().success());
    let mut newer = identity(node);
    newer["requires"] = serde_json::json!({ "cluster_version": 99, "release": "9.1.0" });
    let json = newer.to_string();
    let text = format!("troupemq-data 3 {:08x}\n{json}", crc32(json.as_bytes()));
    for name in ["identity", "identity-copy"] {
        fs::write(node.data().join(name), &text).unwrap();
    }
    // This release would take such a state for damage, and have the node refilled.
    fs::write(node.data().join("state/version"), "a later engine").unwrap();
    let before = contents(&node.data());

    let names_release = |text: &str| text.contains("run release 9.1.0") && !text.contains("damage");
    let refusal = node.refused();
    assert!(names_release(&refusal.stderr), "{refusal:?}");
    for command in [
        &["check"][..],
        &["recover", "--yes"],
        &["recover", "--yes", "--lose-all", "--delete"],
    ] {
        let finished = storage(command, node);
        assert!(
            finished.code == Some(2)
                && names_release(&finished.stderr)
                && finished.stdout.is_empty(),
            "{finished:?}"
        );
    }
    assert_eq!(contents(&node.data()), before);
}
