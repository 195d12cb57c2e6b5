//! A memory limit that the kernel enforces, as in a pod. It needs root.
//!
//! With cgroup v1, the node's group is below the test's own. With v2, a group that has processes
//! cannot pass the memory controller on to its children, unless it is the root of the hierarchy. So
//! the node's group is below that root, which a container sees only with `--cgroupns host`.

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, io, process};

pub(crate) const MIB: u64 = 1024 * 1024;

/// The names that differ between the versions of cgroups.
struct Version {
    limit: &'static str,
    /// 0 in this file keeps the group out of swap.
    swap: &'static str,
    /// The file with the line `oom_kill`.
    events: &'static str,
    /// The line of `memory.stat` for anonymous memory.
    anonymous: &'static str,
}

static V1: Version = Version {
    limit: "memory.limit_in_bytes",
    swap: "memory.swappiness",
    events: "memory.oom_control",
    anonymous: "rss",
};
static V2: Version = Version {
    limit: "memory.max",
    swap: "memory.swap.max",
    events: "memory.events",
    anonymous: "anon",
};

/// The cgroup of one node, through all its starts. Drop it after the process has ended.
pub(crate) struct MemoryLimit {
    group: PathBuf,
    version: &'static Version,
}

impl MemoryLimit {
    pub(super) fn new(bytes: u64) -> io::Result<Self> {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let (version, parent) = match groups.lines().find_map(|it| it.split_once(":memory:")) {
            Some((_, own)) => (&V1, format!("/sys/fs/cgroup/memory{own}")),
            None => (&V2, "/sys/fs/cgroup".to_owned()),
        };
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let group = PathBuf::from(parent).join(format!("troupemq-test-{}-{number}", process::id()));
        fs::create_dir(&group)?;
        let limit = Self { group, version };
        // Only the kernel creates this file, so a plain directory fails here.
        fs::read(limit.group.join(version.events))?;
        fs::write(limit.group.join(version.limit), bytes.to_string())?;
        // A kernel without swap lacks this file.
        _ = fs::write(limit.group.join(version.swap), "0");
        Ok(limit)
    }

    /// A command that joins the group and then execs its further arguments.
    pub(super) fn wrapper(&self) -> [String; 4] {
        let script = r#"echo $$ >"$0/cgroup.procs" && exec "$@""#;
        ["sh", "-c", script, self.group.to_str().unwrap()].map(str::to_owned)
    }

    /// Takes this much of the group's memory, until the result is dropped.
    #[cfg(target_os = "linux")]
    pub(crate) fn occupy(&self, bytes: u64) -> fs::File {
        use rustix::fs::{MemfdFlags, memfd_create};

        let file = fs::File::from(memfd_create("ballast", MemfdFlags::CLOEXEC).unwrap());
        let [shell, arguments @ ..] = self.wrapper();
        // The kernel charges the pages to the group of their writer.
        let written = process::Command::new(shell)
            .args(arguments)
            .args(["head", "-c", &bytes.to_string(), "/dev/zero"])
            .stdout(file.try_clone().unwrap())
            .status();
        assert!(written.unwrap().success());
        file
    }

    /// How many processes the kernel has killed at the limit.
    pub(crate) fn oom_kills(&self) -> u64 {
        self.figure(self.version.events, "oom_kill")
    }

    /// The group's heap and stacks, without its file cache and kernel memory.
    pub(crate) fn anonymous_bytes(&self) -> u64 {
        self.figure("memory.stat", self.version.anonymous)
    }

    fn figure(&self, file: &str, name: &str) -> u64 {
        let text = fs::read_to_string(self.group.join(file)).unwrap();
        text.lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
            .unwrap_or_else(|| panic!("{file} has no line {name}: {text}"))
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        _ = fs::remove_dir(&self.group);
    }
}
