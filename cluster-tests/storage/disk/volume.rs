//! Small volumes for tests. Mounting needs root; without it the tests are skipped, and say so.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::MIB;
use crate::harness::node::Node;
use crate::harness::{SOON, script};
use crate::storage::disk::cluster_failures::leave_out;

/// A tmpfs that holds a node's data directory; unmounted when dropped.
pub(crate) struct Volume(PathBuf);

impl Volume {
    pub(crate) fn mount(node: &Node, mib: usize) -> Option<Self> {
        Self::mount_at(node.data(), mib)
    }

    pub(crate) fn mount_at(at: PathBuf, mib: usize) -> Option<Self> {
        fs::create_dir_all(&at).unwrap();
        let options = format!("size={mib}m");
        let finished = script::run(
            Command::new("mount")
                .args(["-t", "tmpfs", "-o", &options, "tmpfs"])
                .arg(&at),
            SOON,
        );
        if finished.code != Some(0) {
            leave_out(&format!("mount: {}", finished.stderr.trim()));
            return None;
        }
        Some(Self(at))
    }

    /// Takes all free space except `bytes`, as another program would.
    pub(crate) fn fill_except(&self, bytes: usize) {
        let mut file = fs::File::options()
            .create(true)
            .append(true)
            .open(self.0.join("filler"))
            .unwrap();
        let found = rustix::fs::statvfs(&self.0).unwrap();
        let free = usize::try_from(found.f_bavail * found.f_frsize).unwrap();
        let len = if bytes == 0 { free + MIB } else { free - bytes };
        let written = std::io::Write::write_all(&mut file, &vec![1; len]);
        assert_eq!(written.is_err(), bytes == 0);
    }

    pub(crate) fn remove_filler(&self) {
        fs::remove_file(self.0.join("filler")).unwrap();
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
