//! Stops the threads of a node's connections while its Raft threads go on, as a busy machine may.
//!
//! It needs root, and the freezer of cgroup v1.

use std::path::PathBuf;
use std::{fs, io};

use super::node::Node;
use super::skipped::leave_out;
use super::{SOON, wait};

/// The threads run again when this is dropped.
pub(crate) struct FrozenArbiters {
    group: PathBuf,
}

impl FrozenArbiters {
    /// If this machine cannot freeze threads, records the test as skipped and returns `None`.
    pub(crate) fn of(node: &Node) -> Option<Self> {
        Self::freeze(node)
            .inspect_err(|error| leave_out(&format!("cannot create a freezer cgroup: {error}")))
            .ok()
    }

    fn freeze(node: &Node) -> io::Result<Self> {
        let groups = node.proc_file("cgroup");
        let (_, parent) = groups
            .lines()
            .find_map(|line| line.split_once(":freezer:"))
            .ok_or_else(|| io::Error::other("this process has none"))?;
        let stat = node.proc_file("stat");
        let (pid, _) = stat.split_once(' ').unwrap();
        let group = PathBuf::from(format!(
            "/sys/fs/cgroup/freezer{parent}/troupemq-test-{pid}"
        ));
        fs::create_dir(&group)?;
        let frozen = Self { group };
        for task in fs::read_dir(format!("/proc/{pid}/task"))? {
            let task = task?;
            let name = fs::read_to_string(task.path().join("comm")).unwrap_or_default();
            if name.starts_with("actix-rt") {
                fs::write(
                    frozen.group.join("tasks"),
                    task.file_name().as_encoded_bytes(),
                )?;
            }
        }
        assert_ne!(frozen.read("tasks"), "", "the node has no arbiter");
        fs::write(frozen.group.join("freezer.state"), "FROZEN")?;
        wait::until("the arbiters are frozen", SOON, || {
            (frozen.read("freezer.state").trim() == "FROZEN").then_some(())
        });
        Ok(frozen)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.group.join(file)).unwrap_or_default()
    }
}

impl Drop for FrozenArbiters {
    fn drop(&mut self) {
        _ = fs::write(self.group.join("freezer.state"), "THAWED");
        for task in self.read("tasks").lines() {
            _ = fs::write(self.group.with_file_name("tasks"), task);
        }
        _ = fs::remove_dir(&self.group);
    }
}
