//! Measures the memory that the kernel cannot reclaim, and so ends the process for.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::LazyLock;

use procfs::{Current, Meminfo};

use super::MemoryUse;

/// The files stay open, so that a process without free descriptors can still measure.
struct Sources {
    machine_bytes: Option<u64>,
    process: Option<File>,
    /// The limit and the statistics of the group that has the lowest limit.
    group: Option<(File, Option<File>)>,
}

static SOURCES: LazyLock<Sources> = LazyLock::new(|| {
    let open = |limit: &Path| {
        let statistics = File::open(limit.with_file_name("memory.stat")).ok();
        Some((File::open(limit).ok()?, statistics))
    };
    Sources {
        machine_bytes: Meminfo::current().ok().map(|memory| memory.mem_total),
        process: File::open("/proc/self/statm").ok(),
        group: super::cgroup::limit_file().and_then(|limit| open(&limit)),
    }
});

pub(super) fn measure() -> Option<MemoryUse> {
    let Sources {
        machine_bytes,
        process,
        group,
    } = &*SOURCES;
    // A pod's limit can change while it runs.
    let limited = group.as_ref().and_then(|(limit, statistics)| {
        let limit_bytes: u64 = read(limit, |text| text.trim().parse().ok())?;
        (limit_bytes < machine_bytes.unwrap_or(u64::MAX)).then_some((limit_bytes, statistics))
    });
    let of_group = limited.and_then(|(_, statistics)| read(statistics.as_ref()?, group_bytes));
    let of_process = || Some(read(process.as_ref()?, anonymous_pages)? * procfs::page_size());
    let (used_bytes, socket_bytes) = of_group.or_else(|| Some((of_process()?, 0)))?;
    Some(MemoryUse {
        limit_bytes: limited.map(|(bytes, _)| bytes).or(*machine_bytes)?,
        used_bytes,
        socket_bytes,
    })
}

/// The kernel generates such a file anew for each read from its start.
fn read<T>(file: &File, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
    let mut buffer = [0; 4096];
    let length = file.read_at(&mut buffer, 0).ok()?;
    parse(str::from_utf8(buffer.get(..length)?).ok()?)
}

/// The sum of anonymous memory, tmpfs and socket buffers, and the last alone. In cgroup v1, the
/// limit does not cover socket buffers.
fn group_bytes(statistics: &str) -> Option<(u64, u64)> {
    let value = |name: &str| {
        let of_line = |line: &str| {
            line.strip_prefix(name)?
                .strip_prefix(' ')?
                .parse::<u64>()
                .ok()
        };
        statistics.lines().find_map(of_line)
    };
    if statistics.starts_with("anon ") {
        let sockets = value("sock").unwrap_or(0);
        let used = value("anon")? + value("shmem").unwrap_or(0) + sockets;
        Some((used, sockets))
    } else {
        Some((value("total_rss")? + value("total_shmem").unwrap_or(0), 0))
    }
}

/// The second and third numbers are all resident pages, and those that a file backs.
fn anonymous_pages(statm: &str) -> Option<u64> {
    let mut numbers = statm.split(' ').skip(1).map(|it| it.parse::<u64>().ok());
    numbers.next()??.checked_sub(numbers.next()??)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_cache_is_left_out() {
        let v1 = "cache 9000\nrss 7\nshmem 3\ntotal_rss_huge 5\ntotal_rss 100\ntotal_shmem 20\n";
        let v2 = "anon 100\nfile 9000\nkernel 70\nsock 3\nshmem 20\nanon_thp 5\n";
        assert_eq!(
            [v1, v2, ""].map(group_bytes),
            [Some((120, 0)), Some((123, 3)), None]
        );
        assert_eq!(anonymous_pages("9000 500 120 30 0 800 0\n"), Some(380));
    }

    #[test]
    fn repeated_measurements_have_the_limit_of_the_process() {
        for measured in [measure().unwrap(), measure().unwrap()] {
            assert_eq!(Some(measured.limit_bytes), crate::memory_limit_bytes());
            assert!((1..measured.limit_bytes).contains(&measured.used_bytes));
        }
    }
}
