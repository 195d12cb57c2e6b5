//! Under cgroup v2, socket buffers count towards the limit. The node reads a group's files that the
//! test writes, because a machine has the memory controller of only one version.

use std::fs;

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::memory_limit::MIB;
use crate::harness::node::{Node, private_hosts};
use crate::harness::permit::{Weight, acquire};
use crate::harness::skipped::leave_out;
use crate::harness::{SOON, wait};

#[tokio::test]
async fn clients_with_unread_bytes_are_disconnected_when_sockets_take_the_reserve() {
    if !private_hosts() {
        return leave_out("a mount namespace is not permitted here");
    }
    let _permit = acquire(Weight::Node);
    let group = tempfile::tempdir().unwrap();
    let write = |file, text: String| fs::write(group.path().join(file), text).unwrap();
    let set_sockets = |mib: u64| {
        let statistics = format!("anon {}\nsock {}\n", 400 * MIB, mib * MIB);
        write("memory.stat", statistics);
    };
    write("memory.max", (1024 * MIB).to_string());
    set_sockets(0);
    // At this rate, the node needs many minutes to read what the publishers send.
    let mut node = Node::new(Config {
        more: "<restrictions><incoming-bandwidth-throttling>1000</incoming-bandwidth-throttling>\
               </restrictions><resources><memory-budget>16MiB</memory-budget></resources>"
            .into(),
        ..Config::default()
    });
    let script = r#"mount --bind "$0" /sys/fs/cgroup && exec "$@""#;
    let path = group.path().to_str().unwrap();
    node.within = ["unshare", "-m", "sh", "-c", script, path]
        .map(str::to_owned)
        .into();
    node.start();
    let mut quiet = Client::connect(node.mqtt(), &Options::v5("quiet")).await;
    let mut publishers = Vec::new();
    for _ in 0..30 {
        publishers.push(Client::connect(node.mqtt(), &Options::v5("")).await);
    }
    for publisher in &mut publishers {
        publisher.publish("t", &[0; 50_000], QoS::AtMostOnce).await;
    }

    set_sockets(510);
    // A thirty-second of the budget may stay unread, which is the backlog of eleven publishers.
    wait::until("the other publishers are disconnected", SOON, || {
        (node.metric("com_hivemq_networking_connections_current") <= 12.0).then_some(())
    });
    assert!(node.stderr().contains("the socket buffers take"));
    quiet.ping().await;
}
