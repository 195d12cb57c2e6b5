//! Installed binaries and the release archive. `make test-install` runs these tests again on the
//! binaries of `cargo install` and the archive.

use std::fs;
use std::process::Command;
use std::time::Duration;

use troupemq_mqtt::QoS;

use crate::cluster::node_loss::connect_soon;
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::harness::trio::Trio;
use crate::harness::{program, repository};

const WITHIN: Duration = Duration::from_secs(120);

#[tokio::test]
async fn the_binary_keeps_a_queued_message_across_a_crash() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    let session = Options::v5("subscriber").persistent();
    let mut subscriber = Client::connect(node.mqtt(), &session).await;
    subscriber.subscribe("a", QoS::AtLeastOnce).await;
    subscriber.disconnect().await;
    Client::connect(node.mqtt(), &Options::v5("publisher"))
        .await
        .publish("a", b"queued", QoS::AtLeastOnce)
        .await;
    node.kill();
    node.start();
    assert_eq!(
        Client::connect(node.mqtt(), &session).await.text().await,
        "queued"
    );
}

#[tokio::test]
async fn three_nodes_of_the_binary_keep_a_queued_message_when_one_is_killed() {
    let mut trio = Trio::ready(Weight::Cluster);
    let session = Options::v5("subscriber").persistent();
    let mut subscriber = Client::connect(trio.mqtt(0), &session).await;
    subscriber.subscribe("a", QoS::AtLeastOnce).await;
    subscriber.disconnect().await;
    Client::connect(trio.mqtt(1), &Options::v5("publisher"))
        .await
        .publish("a", b"queued", QoS::AtLeastOnce)
        .await;
    trio.nodes[0].kill();
    assert_eq!(
        connect_soon(&trio, 2, &session).await.text().await,
        "queued"
    );
}

#[test]
fn the_binary_has_the_allocator_settings() {
    // With `confirm_conf`, jemalloc prints each option as it applies it.
    let finished = run(
        Command::new(program())
            .arg("version")
            .env("_RJEM_MALLOC_CONF", "confirm_conf:true"),
        WITHIN,
    );
    for option in [
        "background_thread:true",
        "dirty_decay_ms:500",
        "muzzy_decay_ms:0",
        "tcache_max:4096",
        "tcache_ncached_max:1-224:64|320-448:64",
        "thp:never",
    ] {
        assert!(
            finished
                .stderr
                .contains(&format!("Set conf value: {option}\n")),
            "{option}: {}",
            finished.stderr
        );
    }
}

#[test]
fn the_archive_has_a_stripped_binary_and_the_files_to_install_it() {
    let _permit = acquire(Weight::Node);
    let folder = tempfile::tempdir().unwrap();
    let archive = output(
        Command::new(repository().join(".ci/dist/archive.sh"))
            // The test build is large.
            .env("GZIP", "-1")
            .arg(program())
            .arg(folder.path()),
    );
    let top = folder.path().join("with space");
    fs::create_dir(&top).unwrap();
    output(
        Command::new("tar")
            .args(["--strip-components", "1", "-xzf", archive.trim(), "-C"])
            .arg(&top),
    );

    let binary = top.join("bin/troupemq");
    assert!(!output(Command::new("readelf").arg("--sections").arg(&binary)).contains(".symtab"));
    output(
        Command::new(&binary)
            .args(["config", "check"])
            .arg(top.join("config/config.xml")),
    );
    for (file, text) in [
        ("LICENSE", "Apache License"),
        (
            "systemd/troupemq.service",
            "ExecStart=/usr/local/bin/troupemq start",
        ),
        ("config/cluster/run.sh", "local --config-dir"),
        ("src/kubemq/grpc/proto/kubemq.proto", "service kubemq"),
        ("completions/_troupemq", "#compdef troupemq"),
        ("completions/troupemq.fish", "complete -c troupemq"),
    ] {
        assert!(
            fs::read_to_string(top.join(file)).unwrap().contains(text),
            "{file}"
        );
    }
    let complete = "source completions/troupemq.bash; COMP_WORDS=(troupemq clu); COMP_CWORD=1; \
                    _troupemq troupemq clu troupemq; echo \"${COMPREPLY[*]}\"";
    assert_eq!(
        output(
            Command::new("bash")
                .args(["-c", complete])
                .current_dir(&top)
        )
        .trim(),
        "cluster"
    );
}

/// A start fails with the same status for a late address as for an invalid file.
#[test]
fn the_unit_restarts_a_node_whose_address_comes_late() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("config.xml");
    let listener =
        "<tcp-listener><port>1883</port><bind-address>192.0.2.11</bind-address></tcp-listener>";
    let anonymous =
        "<security><allow-anonymous><enabled>true</enabled></allow-anonymous></security>";
    fs::write(
        &config,
        format!("<hivemq><listeners>{listener}</listeners>{anonymous}</hivemq>"),
    )
    .unwrap();
    let mut start = Command::new(program());
    start.args(["start", "--config"]).arg(&config);
    let failed = run(start.arg("--data").arg(folder.path().join("data")), WITHIN);
    assert!(
        failed.code.is_some_and(|code| code != 0)
            && failed.stderr.contains("does not have that address")
            && !failed.stderr.contains("another program"),
        "{failed:?}"
    );
    let unit = include_str!("../../../config/dist/troupemq.service");
    assert!(
        unit.contains("\nRestart=on-failure\n") && unit.contains("\nStartLimitIntervalSec=0\n")
    );
    assert!(!unit.contains("ExitStatus="));
}

#[track_caller]
fn output(command: &mut Command) -> String {
    let finished = run(command, WITHIN);
    assert_eq!(finished.code, Some(0), "{finished:?}");
    finished.stdout
}
