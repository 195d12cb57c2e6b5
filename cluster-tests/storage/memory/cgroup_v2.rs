//! The limits and the socket buffers of cgroup v2. The node reads a group's files that the test
//! writes, because a machine has the memory controller of only one version.

use std::fs;
use std::path::Path;

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options};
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
    start_in(group.path(), &mut node);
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
