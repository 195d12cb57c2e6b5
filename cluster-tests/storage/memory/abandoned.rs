//! Deleting abandoned sessions and other items through the admin socket.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use tokio::task::JoinSet;
use troupemq_mqtt::QoS::AtLeastOnce;

use crate::admin::rest::api::{self, Api};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{self, Running};
use crate::harness::skipped::leave_out;
use crate::harness::{SOON, program};

pub(super) const DELETE: &str = "client abandoned --offline-for 0s --delete";
const FINISHED: Duration = Duration::from_secs(120);

/// Starts a command that uses the node's socket.
pub(super) fn start(node: &Node, line: &str) -> Running {
    script::start(
        Command::new(program())
            .args(line.split(' '))
            .arg("--data")
            .arg(node.data()),
    )
}

#[track_caller]
pub(super) fn output(command: Running) -> String {
    let finished = command.finish(FINISHED);
    assert_eq!(finished.code, Some(0), "{finished:?}");
    finished.stdout
}

fn device(number: usize) -> Options {
    Options::v5(&format!("device-{number:04}")).persistent()
}

/// Leaves offline sessions, each with this many queued messages.
pub(super) async fn abandon(address: SocketAddr, sessions: usize, messages: usize) {
    let leave = |number| async move {
        let mut client = Client::connect(address, &device(number)).await;
        client.subscribe("all", AtLeastOnce).await;
        client.disconnect().await;
    };
    for first in (0..sessions).step_by(50) {
        let clients: JoinSet<()> = (first..sessions.min(first + 50)).map(leave).collect();
        clients.join_all().await;
    }
    let mut publisher = Client::connect(address, &Options::v5("publisher")).await;
    for _ in 0..messages {
        publisher.publish("all", b"x", AtLeastOnce).await;
    }
    publisher.disconnect().await;
}

#[tokio::test]
async fn a_node_without_the_rest_api_deletes_all_sessions_but_those_that_return() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    abandon(node.mqtt(), 300, 100).await;
    let shown = output(start(&node, "client show device-0007"));
    assert!(shown.contains("device-0007"), "{shown}");

    let mut watcher = Client::connect(node.mqtt(), &Options::v5("watcher").persistent()).await;
    watcher.subscribe("own", AtLeastOnce).await;
    let deletion = start(&node, DELETE);
    // The deletion goes up, so it has read some of these before they return.
    let mut returned = Vec::new();
    for number in (260..300).rev() {
        returned.push(Client::connect(node.mqtt(), &device(number)).await);
        watcher.publish("own", b"served", AtLeastOnce).await;
        assert_eq!(watcher.text().await, "served");
    }
    let printed = output(deletion);
    returned.retain(Client::session_present);
    let deleted = format!("Deleted {} sessions", 300 - returned.len());
    assert!(printed.contains(&deleted), "{deleted}: {printed}");
    for client in &mut returned {
        for _ in 0..100 {
            assert_eq!(client.text().await, "x");
        }
    }
}

#[tokio::test]
async fn the_socket_needs_no_login_and_is_audited() {
    let _permit = acquire(Weight::Node);
    let node = api::node(&api::auth("anns-password"));
    output(start(&node, DELETE));
    let audit = output(start(&node, "audit"));
    assert!(audit.contains("(admin socket)"), "{audit}");
    let api = Api::of(&node);
    assert_eq!(api.get("mqtt/clients").await.0, 401);
    let both = start(&node, &format!("client list --url {}", api.base)).finish(SOON);
    assert_eq!(both.code, Some(2), "{both:?}");
}

/// As in a pod. In its own network namespace, the command finds nothing at the default URL.
#[test]
fn a_command_without_options_falls_back_to_the_node_in_its_directory() {
    let isolated = || {
        let mut command = Command::new("unshare");
        command.arg("-n");
        command
    };
    if !isolated()
        .arg("true")
        .output()
        .is_ok_and(|it| it.status.success())
    {
        leave_out("a network namespace is not permitted here");
        return;
    }
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let home = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(node.data(), home.path().join("data")).unwrap();
    let mut command = isolated();
    command
        .arg(program())
        .args(DELETE.split(' '))
        .current_dir(&home);
    assert_eq!(
        output(script::start(&mut command)).trim(),
        "no abandoned sessions"
    );
    let elsewhere = script::run(command.env("TROUPEMQ_TOKEN", "of-another-cluster"), SOON);
    assert!(elsewhere.stderr.contains("no answer from"), "{elsewhere:?}");
}
