//! The limits and the socket buffers of cgroup v2. The node reads a group's files that the test
//! writes, because a machine has the memory controller of only one version.

use std::fs;
use std::path::Path;
use std::time::Duration;

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Gone, Options};
use crate::harness::config::Config;
use crate::harness::memory_limit::MIB;
use crate::harness::node::{Node, private_hosts};
use crate::harness::permit::{Weight, acquire};
use crate::harness::skipped::leave_out;
use crate::harness::{SOON, wait};

fn start_in(group: &Path, node: &mut Node) {
    let script = r#"mount --bind "$0" /sys/fs/cgroup && exec "$@""#;
    node.within = ["unshare", "-m", "sh", "-c", script, group.to_str().unwrap()]
        .map(str::to_owned)
        .into();
    node.start();
}

#[test]
fn a_node_follows_limits_that_are_set_later_and_counts_its_code_and_the_kernels_memory() {
    if !private_hosts() {
        return leave_out("a mount namespace is not permitted here");
    }
    let _permit = acquire(Weight::Node);
    let group = tempfile::tempdir().unwrap();
    let write = |file, text: &str| fs::write(group.path().join(file), text).unwrap();
    let [anonymous, kernel, code] = [200, 10, 30].map(|mib| mib * MIB);
    let statistics = format!("anon {anonymous}\nkernel {kernel}\nfile_mapped {code}\n");
    write("memory.stat", &statistics);
    write("memory.max", "max");
    write("memory.high", "max");
    let mut node = Node::new(Config::default());
    start_in(group.path(), &mut node);

    for (file, limit_mib, is_full) in [("memory.max", 512, 0), ("memory.high", 256, 1)] {
        write(file, &(limit_mib * MIB).to_string());
        let expected = [limit_mib * MIB, 240 * MIB, is_full].map(|it| it as f64);
        wait::until(&format!("the node follows {file}"), SOON, || {
            let gauges = ["limit_bytes", "used_bytes", "full"]
                .map(|name| node.metric(&format!("troupemq_memory_{name}")));
            (gauges == expected).then_some(())
        });
    }
}

/// Makes the group's memory 400 MiB and this much in sockets. The reserve begins at 896 MiB.
fn set_sockets(group: &Path, mib: u64) {
    let statistics = format!("anon {}\nsock {}\n", 400 * MIB, mib * MIB);
    fs::write(group.join("memory.stat"), statistics).unwrap();
}

/// A node of 1 GiB that needs many minutes to read what the publishers send.
fn slow_reader(group: &Path, budget_mib: u64) -> Node {
    fs::write(group.join("memory.max"), (1024 * MIB).to_string()).unwrap();
    set_sockets(group, 0);
    let mut node = Node::new(Config {
        more: format!(
            "<restrictions><incoming-bandwidth-throttling>1000</incoming-bandwidth-throttling>\
             </restrictions><resources><memory-budget>{budget_mib}MiB</memory-budget></resources>"
        ),
        ..Config::default()
    });
    start_in(group, &mut node);
    node
}

#[tokio::test]
async fn clients_with_a_backlog_are_disconnected_before_those_with_one_unread_packet() {
    if !private_hosts() {
        return leave_out("a mount namespace is not permitted here");
    }
    let _permit = acquire(Weight::Node);
    let group = tempfile::tempdir().unwrap();
    let node = slow_reader(group.path(), 32);
    let (mut cameras, mut gateways) = (Vec::new(), Vec::new());
    for _ in 0..30 {
        cameras.push(Client::connect(node.mqtt(), &Options::v3("")).await);
        gateways.push(Client::connect(node.mqtt(), &Options::v3("")).await);
    }
    for (camera, gateway) in cameras.iter_mut().zip(&mut gateways) {
        camera.publish("t", &[0; 50_000], QoS::AtMostOnce).await;
        for _ in 0..5 {
            gateway.publish("t", &[0; 10_000], QoS::AtMostOnce).await;
        }
    }

    set_sockets(group.path(), 497);
    // A thirty-second of the budget may stay unread, which is the backlog of 22 gateways.
    wait::until("the other gateways are disconnected", SOON, || {
        (node.metric("com_hivemq_networking_connections_current") <= 54.0).then_some(())
    });
    for camera in &mut cameras {
        let outcome = camera.next_packet(Duration::from_millis(1)).await;
        assert_eq!(outcome, Err(Gone::Timeout));
    }
}

#[tokio::test]
async fn clients_with_unread_bytes_are_disconnected_when_sockets_take_the_reserve() {
    if !private_hosts() {
        return leave_out("a mount namespace is not permitted here");
    }
    let _permit = acquire(Weight::Node);
    let group = tempfile::tempdir().unwrap();
    let node = slow_reader(group.path(), 16);
    let mut quiet = Client::connect(node.mqtt(), &Options::v5("quiet")).await;
    let mut publishers = Vec::new();
    for _ in 0..30 {
        publishers.push(Client::connect(node.mqtt(), &Options::v5("")).await);
    }
    for publisher in &mut publishers {
        publisher.publish("t", &[0; 50_000], QoS::AtMostOnce).await;
    }

    set_sockets(group.path(), 510);
    // A thirty-second of the budget may stay unread, which is the backlog of eleven publishers.
    wait::until("the other publishers are disconnected", SOON, || {
        (node.metric("com_hivemq_networking_connections_current") <= 12.0).then_some(())
    });
    assert!(node.stderr().contains("the socket buffers take"));
    quiet.ping().await;
}
