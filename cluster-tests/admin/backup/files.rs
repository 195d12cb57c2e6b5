//! Damaged files, bad ids, and the backup folder.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};

use super::api::{self, BACKUPS, FILES, lone_node};
use super::{leave_subscribed, persistent};
use crate::harness::SOON;
use crate::harness::client::Client;
use crate::harness::permit::{Weight, acquire};
use crate::integrations::mongodb::{numbers, publish_all};

fn detail(error: &Value) -> &str {
    error["errors"][0]["detail"].as_str().unwrap()
}

#[tokio::test]
async fn a_damaged_file_is_refused_before_anything_changes() {
    let _permit = acquire(Weight::Cluster);
    let old = lone_node(|_| {});
    let new = lone_node(|_| {});
    leave_subscribed(old.mqtt(), "c", "t").await;
    publish_all(&old, "t", numbers(0..20)).await;
    let file = api::download(&old, &api::create(&old));
    let mut flipped = file.clone();
    flipped[file.len() - 110] ^= 1;
    let truncated = &file[..file.len() - 200];
    for (damaged, cause) in [
        (&flipped[..], "checksum"),
        (truncated, "its end is missing"),
        (b"<hivemq/>", "not a TroupeMQ backup"),
        (b"", "empty"),
    ] {
        let error = api::json(&new, "POST", FILES, damaged, 400);
        assert!(detail(&error).contains(cause), "{error}");
    }
    let folder = new.data().join("backup");
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);

    fs::write(folder.join("flipped.backup"), &flipped).unwrap();
    fs::write(folder.join("truncated.backup"), truncated).unwrap();
    assert_eq!(api::finished(&new, "truncated")["state"], "FAILED");
    assert!(
        detail(&api::json(
            &new,
            "POST",
            &format!("{BACKUPS}/truncated"),
            b"",
            400
        ))
        .contains("its end is missing")
    );
    for (source, cause) in [
        ("truncated", "its end is missing"),
        ("no/such.backup", "neither a file nor a backup"),
    ] {
        let command = api::command(&new, &["restore", source]).finish(SOON);
        assert!(
            command.code == Some(1) && command.stderr.contains(cause),
            "{command:?}"
        );
    }
    api::start_restore(&new, "flipped");
    let failed = api::finished(&new, "flipped");
    assert!(
        failed["state"] == "RESTORE_FAILED"
            && failed["failReason"]
                .as_str()
                .unwrap()
                .ends_with("nothing was changed"),
        "{failed}"
    );
    assert!(
        !Client::connect(new.mqtt(), &persistent("c"))
            .await
            .session_present()
    );
}

#[test]
fn backups_are_private_files_that_outlive_a_restart_until_they_are_deleted() {
    let _permit = acquire(Weight::Node);
    let folder = tempfile::tempdir().unwrap();
    let mut node = lone_node(|_| {});
    node.stop();
    node.env.push((
        "HIVEMQ_BACKUP_FOLDER".to_owned(),
        folder.path().to_str().unwrap().to_owned(),
    ));
    node.start();
    let first = api::create(&node);
    let second = api::create(&node);
    let id = api::id_of(&first);
    let path = folder.path().join(format!("{}.backup", api::id_of(&first)));
    assert!(id.len() == "20200506-081317".len() && id != api::id_of(&second));
    assert_eq!(
        fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o600
    );
    node.kill();
    node.start();
    assert_eq!(
        api::json(&node, "GET", BACKUPS, b"", 200)["items"],
        json!([second, first])
    );

    assert_eq!(
        api::request(&node, "DELETE", &format!("{BACKUPS}/{id}"), b"").0,
        204
    );
    assert!(!path.exists());
    for (method, route) in [
        ("GET", BACKUPS),
        ("POST", BACKUPS),
        ("DELETE", BACKUPS),
        ("GET", FILES),
    ] {
        assert_eq!(
            detail(&api::json(
                &node,
                method,
                &format!("{route}/{id}"),
                b"",
                404
            )),
            format!("Resource with id '{id}' not found")
        );
        assert!(
            detail(&api::json(
                &node,
                method,
                &format!("{route}/..%2Fconfig"),
                b"",
                400
            ))
            .contains("backupId")
        );
    }
}
