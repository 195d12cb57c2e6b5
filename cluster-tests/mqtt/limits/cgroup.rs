//! The memory limit of the node's own control group.

use std::process::Command;

use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::storage::disk::cluster_failures::leave_out;

const MIB: f64 = 1024.0 * 1024.0;

/// In a private mount namespace, replaces the cgroup files with a tree in which the process is in
/// `/a/b`, and then runs the program. The arguments are the line for `/proc/self/cgroup`, the mount
/// point and the name of the limit file. The lowest limit, 512 MiB, is on the parent group.
const IN_GROUP: &str = r#"set -e
mount -t tmpfs none /sys/fs/cgroup
mkdir -p "$1/a/b"
echo 536870912 > "$1/a/$2"
echo 805306368 > "$1/a/b/$2"
echo "$0" > /sys/fs/cgroup/own
mount --bind /sys/fs/cgroup/own /proc/$$/cgroup
shift 2
exec "$@""#;

#[test]
fn the_limits_follow_the_lowest_limit_from_the_own_group_upwards() {
    let _permit = acquire(Weight::Node);
    for [group, mount_point, file] in [
        ["0::/a/b", "/sys/fs/cgroup", "memory.max"],
        [
            "4:memory:/a/b",
            "/sys/fs/cgroup/memory",
            "memory.limit_in_bytes",
        ],
    ] {
        let within = [
            "unshare",
            "--map-root-user",
            "--mount",
            "sh",
            "-c",
            IN_GROUP,
            group,
            mount_point,
            file,
        ];
        if !Command::new(within[0])
            .args(&within[1..])
            .arg("true")
            .status()
            .is_ok_and(|status| status.success())
        {
            return leave_out("mount namespaces are not permitted here");
        }
        let mut node = Node::new(Config::default());
        node.within = within.map(str::to_owned).into();
        node.start();
        let names = [
            "com_hivemq_jvm_memory_heap_max",
            "com_hivemq_qos_0_memory_max",
            "troupemq_memory_budget_bytes",
        ];
        assert_eq!(
            names.map(|name| node.metric(name) / MIB),
            [512.0, 128.0, 384.0],
            "{group}"
        );
    }
}
