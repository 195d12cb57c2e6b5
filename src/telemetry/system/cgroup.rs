//! Finds the memory limit of the process's control group, in cgroup v1 and v2.
//!
//! A limit on any ancestor applies too. The process's group is the root of the mounted hierarchy
//! only in a container; under systemd's `MemoryMax=` it is several levels below.

use std::path::{Component, Path, PathBuf};

use procfs::process::MountInfo;
use procfs::{FromBufRead, ProcessCGroups};

/// The lowest limit from the process's own group upwards. `None` if no group has one.
pub(super) fn memory_limit_bytes() -> Option<u64> {
    lowest_limit(read_file)
}

/// The process's own group and its ancestors, innermost first.
pub(super) fn groups() -> Vec<Group> {
    let mut groups = possible_groups(read_file);
    groups.retain(|group| group.directory.is_dir());
    groups
}

/// A group that can limit the process's memory.
#[derive(PartialEq)]
pub(super) struct Group {
    pub directory: PathBuf,
    pub version: Version,
}

impl Group {
    pub(super) fn limit_files(&self) -> impl Iterator<Item = PathBuf> {
        let names: &[&str] = match self.version {
            Version::V1 => &["memory.limit_in_bytes"],
            // Above `memory.high`, the kernel throttles the process until it hardly runs.
            Version::V2 => &["memory.max", "memory.high"],
        };
        names.iter().map(|name| self.directory.join(name))
    }
}

/// Without a limit, v2 has `max` in the file, and v1 a number larger than any machine's memory.
pub(super) fn parse_limit(text: &str) -> Option<u64> {
    text.trim().parse().ok()
}

fn read_file(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Version {
    V1,
    V2,
}

impl Version {
    fn usual_mount_point(self) -> &'static Path {
        Path::new(match self {
            Self::V1 => "/sys/fs/cgroup/memory",
            Self::V2 => "/sys/fs/cgroup",
        })
    }

    fn is_mounted_by(self, mount: &MountInfo) -> bool {
        match self {
            Self::V1 => mount.fs_type == "cgroup" && mount.super_options.contains_key("memory"),
            Self::V2 => mount.fs_type == "cgroup2",
        }
    }

    /// The path of the process's group within this version's hierarchy.
    fn own_group(self, groups: &ProcessCGroups) -> &Path {
        let group = groups.0.iter().find(|group| match self {
            Self::V1 => group
                .controllers
                .iter()
                .any(|controller| controller == "memory"),
            Self::V2 => group.hierarchy == 0,
        });
        Path::new(group.map_or("/", |group| &group.pathname))
    }
}

fn lowest_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    possible_groups(&read)
        .iter()
        .flat_map(Group::limit_files)
        .filter_map(|file| parse_limit(&read(&file)?))
        .min()
}

fn possible_groups(read: impl Fn(&Path) -> Option<String>) -> Vec<Group> {
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let groups =
        ProcessCGroups::from_buf_read(groups.as_bytes()).unwrap_or(ProcessCGroups(Vec::new()));
    let mounts = read(Path::new("/proc/self/mountinfo")).unwrap_or_default();
    let mounts: Vec<_> = mounts
        .lines()
        .filter_map(|line| MountInfo::from_line(line).ok())
        .collect();

    let mut found = Vec::new();
    for version in [Version::V1, Version::V2] {
        let listed = mounts.iter().filter(|mount| version.is_mounted_by(mount));
        let listed = listed.map(|mount| (mount.mount_point.as_path(), Path::new(&mount.root)));
        // Some sandboxes provide the files without listing a cgroup mount.
        for (mount_point, root) in listed.chain([(version.usual_mount_point(), Path::new("/"))]) {
            let own = below(root, version.own_group(&groups));
            for path in own.ancestors() {
                let directory = mount_point.join(path);
                let group = Group { directory, version };
                if !found.contains(&group) {
                    found.push(group);
                }
            }
        }
    }
    found
}

/// The path of `group` relative to the root of a mount. It is empty if the mount does not contain
/// the group.
fn below(root: &Path, group: &Path) -> PathBuf {
    let is_inside = |path: &&Path| {
        path.components()
            .all(|part| matches!(part, Component::Normal(_)))
    };
    group
        .strip_prefix(root)
        .ok()
        .filter(is_inside)
        .map(Path::to_owned)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2_MOUNT: &str = "30 23 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw";

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let proc = [
            ("/proc/self/cgroup", groups),
            ("/proc/self/mountinfo", mounts),
        ];
        lowest_limit(|path| {
            proc.iter()
                .chain(files)
                .find(|(name, _)| Path::new(name) == path)
                .map(|(_, text)| (*text).into())
        })
    }

    #[test]
    fn the_lowest_limit_from_the_own_group_upwards_applies() {
        for (service, slice, expected) in [
            ("500\n", "max\n", Some(500)),
            ("500\n", "300\n", Some(300)),
            ("max\n", "700\n", Some(700)),
            ("max\n", "max\n", None),
        ] {
            let files = [
                ("/sys/fs/cgroup/system.slice/mq.service/memory.max", service),
                ("/sys/fs/cgroup/system.slice/memory.max", slice),
                (
                    "/sys/fs/cgroup/system.slice/other.service/memory.max",
                    "1\n",
                ),
            ];
            assert_eq!(
                limit("0::/system.slice/mq.service\n", V2_MOUNT, &files),
                expected
            );
        }
    }

    #[test]
    fn the_throttling_limit_of_version_2_counts_too() {
        for (high, max, expected) in [
            ("200\n", "500\n", 200),
            ("200\n", "max\n", 200),
            ("700\n", "500\n", 500),
        ] {
            let files = [
                ("/sys/fs/cgroup/a/memory.high", high),
                ("/sys/fs/cgroup/a/b/memory.max", max),
            ];
            assert_eq!(limit("0::/a/b\n", V2_MOUNT, &files), Some(expected));
        }
    }

    #[test]
    fn version_1_is_found_at_any_mount_point_and_beside_version_2() {
        let mounts = format!("{V2_MOUNT}\n40 36 0:36 / /cg/mem rw - cgroup cgroup rw,cpu,memory");
        let files = [
            ("/cg/mem/a/memory.limit_in_bytes", "600\n"),
            ("/cg/mem/memory.limit_in_bytes", "9223372036854771712\n"),
        ];
        assert_eq!(
            limit("5:pids:/b\n4:cpu,memory:/a/b\n0::/\n", &mounts, &files),
            Some(600)
        );
    }

    #[test]
    fn a_container_sees_its_group_at_the_root_of_the_mount() {
        assert_eq!(
            limit(
                "0::/\n",
                V2_MOUNT,
                &[("/sys/fs/cgroup/memory.max", "400\n")]
            ),
            Some(400)
        );
        // Without a cgroup namespace, the group's path includes the root of the mount.
        let mount = "40 36 0:36 /docker/abc /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory";
        let files = [
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "400\n"),
            ("/sys/fs/cgroup/memory/inner/memory.limit_in_bytes", "200\n"),
        ];
        assert_eq!(limit("4:memory:/docker/abc\n", mount, &files), Some(400));
        assert_eq!(
            limit("4:memory:/docker/abc/inner\n", mount, &files),
            Some(200)
        );
    }

    #[test]
    fn the_usual_files_are_read_if_proc_is_of_no_use() {
        let files = [
            ("/sys/fs/cgroup/memory.max", "400\n"),
            ("/sys/fs/cgroup/../x/memory.max", "1\n"),
        ];
        for groups in ["", "nonsense", "0::/../x\n"] {
            assert_eq!(limit(groups, "", &files), Some(400), "{groups}");
        }
        assert_eq!(limit("", "", &[]), None);
    }
}
