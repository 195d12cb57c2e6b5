//! A disk whose power can fail, which unlike a process crash loses all writes that were not flushed.
//!
//! It is a file system of its own, which is shut down without flushing its journal. That needs root.
//! Otherwise the tests are skipped, and say so.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::disk::cluster_failures::{MIB, Mount, TOOL, leave_out};
use crate::harness::node::Node;
use crate::harness::script;

/// `FS_IOC_SHUTDOWN` with "no flush of the log".
const GO_DOWN: &str = "import fcntl,os,struct,sys;fcntl.ioctl(os.open(sys.argv[1],os.O_RDONLY),0x8004587d,struct.pack('I',2))";

/// The disk of one machine.
pub(super) struct Disk {
    image: PathBuf,
    at: PathBuf,
    mounted: Option<Mount>,
}

impl Disk {
    pub(super) fn new(node: &Node) -> Option<Self> {
        let at = node.data();
        let image = at.with_file_name("image");
        fs::File::create(&image)
            .unwrap()
            .set_len(256 * MIB as u64)
            .unwrap();
        let made = script::run(
            Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image),
            TOOL,
        );
        if made.code != Some(0) {
            leave_out(&format!("mkfs.ext4: {}", made.stderr.trim()));
            return None;
        }
        let mut disk = Self {
            image,
            at,
            mounted: None,
        };
        disk.mount();
        disk.mounted.is_some().then_some(disk)
    }

    fn mount(&mut self) {
        self.mounted = Mount::new(&["-o", "loop", &self.image.to_string_lossy()], &self.at);
    }

    /// A file that is written but not flushed, to prove that such writes are lost.
    fn unflushed(&self) -> PathBuf {
        self.at.join("written-and-not-flushed")
    }

    /// Discards all further writes. Prints the reason and returns false if that is not supported.
    pub(super) fn power_fails(&self) -> bool {
        fs::write(self.unflushed(), b"here").unwrap();
        let finished = script::run(
            Command::new("python3").args(["-c", GO_DOWN]).arg(&self.at),
            TOOL,
        );
        if finished.code != Some(0) {
            leave_out(&format!(
                "the file system cannot be shut down: {}",
                finished.stderr.trim()
            ));
        }
        finished.code == Some(0)
    }

    /// Remounts the disk. The node's process must have exited.
    pub(super) fn power_is_back(&mut self) {
        drop(self.mounted.take());
        self.mount();
        assert!(self.mounted.is_some(), "it was mounted before");
        assert!(
            fs::read(self.unflushed()).unwrap_or_default().is_empty(),
            "the disk kept what was not flushed"
        );
        // ext4 flushes a file that is truncated and written again.
        _ = fs::remove_file(self.unflushed());
    }
}
