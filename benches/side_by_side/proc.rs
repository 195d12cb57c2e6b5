//! Readings from `/proc`.

use std::fs;
use std::process;
use std::time::Duration;

use crate::Failure;

/// Milliseconds of one clock tick in `/proc/PID/stat`: Linux shows 100 ticks a second to programs.
const TICK_MS: u64 = 10;

/// User and system CPU time of all threads a process has and had, in steps of 10 ms.
pub fn cpu_time(pid: u32) -> Result<Duration, Failure> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The process name may contain anything, so count fields after it: state is the 1st, utime the
    // 12th and stime the 13th.
    let (_, fields) = stat.rsplit_once(") ").ok_or("no process name in /proc/PID/stat")?;
    let ticks = fields.split(' ').skip(11).take(2).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    Ok(Duration::from_millis(ticks * TICK_MS))
}

/// Like [`cpu_time`], but precise enough for a scene that takes a tenth of a second. The scheduler
/// counts nanoseconds, but only for threads that still exist, so the larger of the two is closer.
pub fn precise_cpu_time(pid: u32) -> Result<Duration, Failure> {
    let of_thread =
        |thread: fs::DirEntry| fs::read_to_string(thread.path().join("schedstat")).ok()?.split(' ').next()?.parse::<u64>().ok();
    let ns = fs::read_dir(format!("/proc/{pid}/task"))?.flatten().filter_map(of_thread).sum();
    Ok(Duration::from_nanos(ns).max(cpu_time(pid)?))
}

/// CPU time of this process.
pub fn own_cpu_time() -> Result<Duration, Failure> {
    cpu_time(process::id())
}

/// Resident memory in bytes. The kernel's own memory for sockets is not in it.
pub fn resident_bytes(pid: u32) -> Result<u64, Failure> {
    let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok().and_then(|text| kib_of(&text, "Rss:"));
    let kib = match rollup {
        Some(kib) => kib,
        None => kib_of(&fs::read_to_string(format!("/proc/{pid}/status"))?, "VmRSS:").ok_or("no VmRSS in /proc/PID/status")?,
    };
    Ok(kib * 1024)
}

/// Anonymous resident memory in bytes, which excludes mapped files.
pub fn user_bytes(pid: u32) -> Result<u64, Failure> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    Ok(kib_of(&status, "RssAnon:").ok_or("no RssAnon in /proc/PID/status")? * 1024)
}

/// How many files this process, and so its children, may open.
pub fn open_files_max() -> Result<usize, Failure> {
    let limits = fs::read_to_string("/proc/self/limits")?;
    let line = limits.lines().find(|line| line.starts_with("Max open files")).ok_or("no open files in /proc/self/limits")?;
    match line.split_whitespace().nth(3) {
        Some("unlimited") => Ok(usize::MAX),
        Some(soft) => Ok(soft.parse()?),
        None => Err("no soft limit in /proc/self/limits".into()),
    }
}

fn kib_of(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}
