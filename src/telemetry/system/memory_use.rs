//! Measures the memory that the process cannot do without, and so is ended or throttled for.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{LazyLock, OnceLock};

use procfs::{Current, Meminfo};

use super::MemoryUse;
use super::cgroup::{self, Group};

/// Mapped files count up to this part of the limit. The kernel can reclaim them, but the process
/// stalls without the code that it runs. The rest is mostly code that only the start has used, and
/// would leave a small node no room.
const MAPPED_PARTS: u64 = 8;

static SOURCES: LazyLock<Sources> = LazyLock::new(|| {
    let machine_bytes = Meminfo::current().ok().map(|memory| memory.mem_total);
    Sources::open(machine_bytes, &cgroup::groups())
});

pub(super) fn measure() -> Option<MemoryUse> {
    SOURCES.measure()
}

struct Sources {
    machine_bytes: Option<u64>,
    process: KernelFile,
    /// Also those without a limit, because a limit can be set or changed at any time.
    groups: Vec<GroupFiles>,
}

struct GroupFiles {
    limits: Vec<KernelFile>,
    statistics: KernelFile,
}

impl Sources {
    fn open(machine_bytes: Option<u64>, groups: &[Group]) -> Self {
        let open_group = |group: &Group| GroupFiles {
            limits: group.limit_files().map(KernelFile::open).collect(),
            statistics: KernelFile::open(group.directory.join("memory.stat")),
        };
        Self {
            machine_bytes,
            process: KernelFile::open("/proc/self/statm".into()),
            groups: groups.iter().map(open_group).collect(),
        }
    }

    fn measure(&self) -> Option<MemoryUse> {
        let limited = self
            .groups
            .iter()
            .filter_map(|group| Some((group.limit_bytes()?, group)))
            .filter(|(bytes, _)| *bytes < self.machine_bytes.unwrap_or(u64::MAX))
            .min_by_key(|(bytes, _)| *bytes);
        let limit_bytes = limited.map(|(bytes, _)| bytes).or(self.machine_bytes)?;
        let of_group =
            limited.and_then(|(_, group)| group.statistics.read(|it| group_use(it, limit_bytes)));
        of_group.or_else(|| {
            Some(MemoryUse {
                limit_bytes,
                used_bytes: self.process.read(anonymous_pages)? * procfs::page_size(),
                socket_bytes: 0,
                has_kernel_bytes: false,
            })
        })
    }
}

impl GroupFiles {
    fn limit_bytes(&self) -> Option<u64> {
        self.limits
            .iter()
            .filter_map(|file| file.read(cgroup::parse_limit))
            .min()
    }
}

/// A file that the kernel generates anew for each read from its start. It stays open, so that a
/// process without free descriptors can still measure.
struct KernelFile {
    path: PathBuf,
    file: OnceLock<File>,
}

impl KernelFile {
    fn open(path: PathBuf) -> Self {
        let file = File::open(&path).map_or_else(|_| OnceLock::new(), OnceLock::from);
        Self { path, file }
    }

    fn read<T>(&self, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        // A group gets its files when its memory controller is enabled, which its first limit can do.
        if self.file.get().is_none() {
            _ = self.file.set(File::open(&self.path).ok()?);
        }
        let mut buffer = [0; 4096];
        let length = self.file.get()?.read_at(&mut buffer, 0).ok()?;
        parse(str::from_utf8(buffer.get(..length)?).ok()?)
    }
}

/// Adds up anonymous memory, tmpfs and mapped files. Cgroup v2 also reports socket buffers, which
/// the limit of v1 does not cover, and the kernel's structures.
fn group_use(statistics: &str, limit_bytes: u64) -> Option<MemoryUse> {
    let value = |name: &str| {
        let of_line = |line: &str| {
            line.strip_prefix(name)?
                .strip_prefix(' ')?
                .parse::<u64>()
                .ok()
        };
        statistics.lines().find_map(of_line)
    };
    let or_zero = |name| value(name).unwrap_or(0);
    let [anonymous, tmpfs, mapped] = if value("anon").is_some() {
        ["anon", "shmem", "file_mapped"]
    } else {
        ["total_rss", "total_shmem", "total_mapped_file"]
    };
    let code_bytes = or_zero(mapped).min(limit_bytes / MAPPED_PARTS);
    let socket_bytes = or_zero("sock");
    // The inode of an open socket is listed as reclaimable, but is smaller than the socket's other
    // structures. Whatever exceeds those is a cache of inodes and names, which has no bound.
    let cache_bytes = or_zero("slab_reclaimable").saturating_sub(or_zero("slab_unreclaimable"));
    let kernel_bytes = value("kernel").map(|all| all.saturating_sub(cache_bytes));
    let process_bytes = value(anonymous)? + or_zero(tmpfs) + code_bytes;
    Some(MemoryUse {
        limit_bytes,
        used_bytes: process_bytes + socket_bytes + kernel_bytes.unwrap_or(0),
        socket_bytes,
        has_kernel_bytes: kernel_bytes.is_some(),
    })
}

/// The second and third numbers are all resident pages, and those that a file backs.
fn anonymous_pages(statm: &str) -> Option<u64> {
    let mut numbers = statm.split(' ').skip(1).map(|it| it.parse::<u64>().ok());
    numbers.next()??.checked_sub(numbers.next()??)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::cgroup::Version;
    use super::*;

    fn figures(statistics: &str) -> Option<(u64, u64, bool)> {
        group_use(statistics, 800).map(|it| (it.used_bytes, it.socket_bytes, it.has_kernel_bytes))
    }

    #[test]
    fn the_file_cache_is_left_out() {
        let v1 = "cache 9000\nrss 7\nshmem 3\ntotal_rss_huge 5\ntotal_rss 100\ntotal_shmem 20\n";
        let v2 = "anon 100\nfile 9000\nkernel_stack 70\nsock 3\nshmem 20\nanon_thp 5\n";
        assert_eq!(
            [v1, v2, ""].map(figures),
            [Some((120, 0, false)), Some((123, 3, false)), None]
        );
        assert_eq!(anonymous_pages("9000 500 120 30 0 800 0\n"), Some(380));
    }

    #[test]
    fn the_order_of_the_lines_does_not_matter() {
        let v2 = "file 9000\nanon_thp 5\nshmem 20\nanon 100\n";
        let v1 = "active_anon 9\ntotal_shmem 20\ntotal_rss 100\n";
        assert_eq!([v2, v1].map(figures), [Some((120, 0, false)); 2]);
    }

    #[test]
    fn the_programs_code_counts_up_to_an_eighth_of_the_limit() {
        for (statistics, used_bytes) in [
            ("anon 200\nfile 500\nfile_mapped 40\n", 240),
            ("anon 200\nfile 500\nfile_mapped 400\n", 300),
            ("mapped_file 1\ntotal_rss 200\ntotal_mapped_file 40\n", 240),
        ] {
            assert_eq!(figures(statistics), Some((used_bytes, 0, false)));
        }
    }

    #[test]
    fn the_kernels_structures_count_without_its_cache_of_inodes() {
        let of_sockets = "anon 100\nkernel 45\nslab_reclaimable 10\nslab_unreclaimable 30\n";
        let of_files = "anon 100\nkernel 535\nslab_reclaimable 500\nslab_unreclaimable 30\n";
        assert_eq!(
            [of_sockets, of_files].map(figures),
            [Some((145, 0, true)), Some((165, 0, true))]
        );
    }

    #[test]
    fn each_measurement_follows_the_group_that_has_the_lowest_limit_now() {
        let slice = tempfile::tempdir().unwrap();
        let groups = [slice.path().join("unit"), slice.path().to_owned()].map(|directory| Group {
            directory,
            version: Version::V2,
        });
        fs::create_dir(&groups[0].directory).unwrap();
        let write = |file, text| fs::write(slice.path().join(file), text).unwrap();
        write("memory.max", "max\n");
        write("memory.high", "max\n");
        write("memory.stat", "anon 20\n");
        let sources = Sources::open(Some(1000), &groups);
        assert_eq!(sources.measure().unwrap().limit_bytes, 1000);

        // The unit's memory controller is enabled only now.
        write("unit/memory.stat", "anon 10\n");
        for (file, text, expected) in [
            ("memory.max", "900\n", (900, 20)),
            ("unit/memory.max", "800\n", (800, 10)),
            ("unit/memory.high", "700\n", (700, 10)),
            ("memory.high", "600\n", (600, 20)),
            ("memory.high", "max\n", (700, 10)),
        ] {
            write(file, text);
            let measured = sources.measure().unwrap();
            assert_eq!((measured.limit_bytes, measured.used_bytes), expected);
        }
    }

    #[test]
    fn repeated_measurements_have_the_limit_of_the_process() {
        for measured in [measure().unwrap(), measure().unwrap()] {
            assert_eq!(Some(measured.limit_bytes), crate::memory_limit_bytes());
            assert!((1..measured.limit_bytes).contains(&measured.used_bytes));
        }
    }
}
