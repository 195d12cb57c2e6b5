//! Readings from `/proc` and `/sys`.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use crate::Failure;

/// Milliseconds of one clock tick in `/proc/PID/stat`: Linux shows 100 ticks a second to programs.
const TICK_MS: u64 = 10;

/// User and system CPU time of all threads a process has and had, in steps of 10 ms.
pub(crate) fn cpu_time(pid: u32) -> Result<Duration, Failure> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The process name may contain anything, so count fields after it: state is the 1st, utime the
    // 12th and stime the 13th.
    let (_, fields) = stat
        .rsplit_once(") ")
        .ok_or("no process name in /proc/PID/stat")?;
    let ticks = fields
        .split(' ')
        .skip(11)
        .take(2)
        .map(str::parse::<u64>)
        .sum::<Result<u64, _>>()?;
    Ok(Duration::from_millis(ticks * TICK_MS))
}

/// Like [`cpu_time`], but precise enough for a scene that takes a tenth of a second. The scheduler
/// counts nanoseconds, but only for threads that still exist, so the larger of the two is closer.
pub(crate) fn precise_cpu_time(pid: u32) -> Result<Duration, Failure> {
    let of_thread = |thread: fs::DirEntry| {
        fs::read_to_string(thread.path().join("schedstat"))
            .ok()?
            .split(' ')
            .next()?
            .parse::<u64>()
            .ok()
    };
    let ns = fs::read_dir(format!("/proc/{pid}/task"))?
        .flatten()
        .filter_map(of_thread)
        .sum();
    Ok(Duration::from_nanos(ns).max(cpu_time(pid)?))
}

/// The id of each thread, and how often it has slept and was woken: its voluntary context switches.
pub(crate) fn wake_ups(pid: u32) -> Result<Vec<(u32, u64)>, Failure> {
    let of_thread = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        let count = status
            .lines()
            .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        Some((
            thread.file_name().to_str()?.parse().ok()?,
            count.trim().parse().ok()?,
        ))
    };
    Ok(fs::read_dir(format!("/proc/{pid}/task"))?
        .flatten()
        .filter_map(of_thread)
        .collect())
}

/// The bytes that a process has written to storage since its start.
pub(crate) fn written_bytes(pid: u32) -> Result<u64, Failure> {
    let io = fs::read_to_string(format!("/proc/{pid}/io"))?;
    let bytes = io
        .lines()
        .find_map(|line| line.strip_prefix("write_bytes: "));
    Ok(bytes.ok_or("no write_bytes in /proc/PID/io")?.parse()?)
}

/// The writes that the block device of `path` has completed for all programs. `None` if the file
/// system has no such device, as with overlayfs.
pub(crate) fn device_writes(path: &Path) -> Option<f64> {
    let device = fs::metadata(path).ok()?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let stat = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
    stat.split_whitespace().nth(4)?.parse().ok()
}

/// Resident memory in bytes. The kernel's own memory for sockets is not in it.
pub(crate) fn resident_bytes(pid: u32) -> Result<u64, Failure> {
    bytes_in(&format!("/proc/{pid}/smaps_rollup"), "Rss:").or_else(|_| status_bytes(pid, "VmRSS:"))
}

/// Anonymous resident memory in bytes, which excludes mapped files.
pub(crate) fn user_bytes(pid: u32) -> Result<u64, Failure> {
    status_bytes(pid, "RssAnon:")
}

/// The peak resident memory in bytes since the start. Fails once the process has ended.
pub(crate) fn peak_bytes(pid: u32) -> Result<u64, Failure> {
    status_bytes(pid, "VmHWM:")
}

pub(crate) fn status_bytes(pid: u32, name: &str) -> Result<u64, Failure> {
    bytes_in(&format!("/proc/{pid}/status"), name)
}

/// A size in a file such as `/proc/meminfo`. `name` includes the colon.
pub(crate) fn bytes_in(path: &str, name: &str) -> Result<u64, Failure> {
    let text = fs::read_to_string(path)?;
    let kib = text.lines().find_map(|line| {
        line.strip_prefix(name)?
            .split_whitespace()
            .next()?
            .parse::<u64>()
            .ok()
    });
    Ok(kib.ok_or_else(|| format!("no {name:?} in {path}"))? * 1024)
}

/// How many files this process, and so its children, may open.
pub(crate) fn open_files_max() -> Result<usize, Failure> {
    let limits = fs::read_to_string("/proc/self/limits")?;
    let line = limits
        .lines()
        .find(|line| line.starts_with("Max open files"))
        .ok_or("no open files in /proc/self/limits")?;
    match line.split_whitespace().nth(3) {
        Some("unlimited") => Ok(usize::MAX),
        Some(soft) => Ok(soft.parse()?),
        None => Err("no soft limit in /proc/self/limits".into()),
    }
}
