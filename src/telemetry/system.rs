//! CPU and memory metrics of the host under HiveMQ's names, read at scrape time.
//!
//! They are read from `/proc` on Linux. On other platforms the series stay at 0.

#[cfg(target_os = "linux")]
mod cgroup;
#[cfg(target_os = "linux")]
mod memory_use;

use parking_lot::Mutex;
use prometheus::{Gauge, IntGauge, Registry};

use super::naming::{self, Kind};

#[cfg(target_os = "linux")]
pub(crate) use cgroup::cpu_statistics;

#[cfg(not(target_os = "linux"))]
pub(crate) fn cpu_statistics() -> Vec<String> {
    Vec::new()
}

/// The memory that this process may use: the lower of its cgroup limit and the machine's memory.
/// `None` if neither is known.
pub fn memory_limit_bytes() -> Option<u64> {
    Reading::current().usable_bytes()
}

/// The resident memory of this process. The process metrics have it too, but they also count the
/// open files, which takes long.
pub fn resident_bytes() -> Option<u64> {
    #[cfg(target_os = "linux")]
    return Some(
        procfs::process::Process::myself()
            .ok()?
            .statm()
            .ok()?
            .resident
            * procfs::page_size(),
    );
    #[cfg(not(target_os = "linux"))]
    None
}

/// The user and system time of this process.
pub fn process_cpu_ms() -> Option<u64> {
    #[cfg(target_os = "linux")]
    {
        let stat = procfs::process::Process::myself().ok()?.stat().ok()?;
        ((stat.utime + stat.stime) * 1000).checked_div(procfs::ticks_per_second())
    }
    #[cfg(not(target_os = "linux"))]
    None
}

/// The memory that the process cannot do without, and its limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// The limit of the control group, or else the machine's memory.
    pub limit_bytes: u64,
    /// The use of that group, or else the process's anonymous memory. Of the group's file cache, it
    /// includes only the program's code.
    pub used_bytes: u64,
    /// The part of that in the kernel's socket buffers. Only cgroup v2 includes them.
    pub socket_bytes: u64,
    /// Whether `used_bytes` includes the kernel's structures, such as those of each socket. That
    /// needs cgroup v2 and Linux 5.18.
    pub has_kernel_bytes: bool,
}

/// `None` if the operating system does not report it.
pub fn memory_use() -> Option<MemoryUse> {
    #[cfg(target_os = "linux")]
    return memory_use::measure();
    #[cfg(not(target_os = "linux"))]
    None
}

/// CPU and memory of the host, and the process's anonymous memory in place of HiveMQ's JVM heap.
#[derive(Debug)]
pub(super) struct SystemMetrics {
    cpu_percent: Gauge,
    memory_total_bytes: IntGauge,
    memory_available_bytes: IntGauge,
    heap_used_bytes: IntGauge,
    heap_max_bytes: IntGauge,
    last_cpu: Mutex<CpuTicks>,
}

/// Clock ticks since boot, summed over all CPUs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct CpuTicks {
    busy: u64,
    all: u64,
}

/// One sample of the operating system's values. Each is `None` if it could not be read.
#[derive(Debug, Default)]
struct Reading {
    cpu: Option<CpuTicks>,
    total_bytes: Option<u64>,
    available_bytes: Option<u64>,
    anonymous_bytes: Option<u64>,
    /// The memory limit of the process's cgroup.
    limit_bytes: Option<u64>,
}

impl Reading {
    fn current() -> Self {
        #[cfg(target_os = "linux")]
        return linux::read();
        #[cfg(not(target_os = "linux"))]
        Self::default()
    }

    fn usable_bytes(&self) -> Option<u64> {
        self.limit_bytes.into_iter().chain(self.total_bytes).min()
    }
}

impl SystemMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let gauge =
            |name: &str| naming::register(registry, Kind::Gauge, &format!("com.hivemq.{name}"));
        Ok(Self {
            cpu_percent: naming::register_float(
                registry,
                "com.hivemq.system.os.global.cpu.total.total",
            )?,
            memory_total_bytes: gauge("system.os.global.memory.total")?,
            memory_available_bytes: gauge("system.os.global.memory.available")?,
            heap_used_bytes: gauge("jvm.memory.heap.used")?,
            heap_max_bytes: gauge("jvm.memory.heap.max")?,
            last_cpu: Mutex::default(),
        })
    }

    /// Updates the gauges. A value that cannot be read is left unchanged.
    pub(super) fn sample(&self) {
        self.update(&Reading::current());
    }

    fn update(&self, reading: &Reading) {
        if let Some(now) = reading.cpu {
            let before = std::mem::replace(&mut *self.last_cpu.lock(), now);
            if let Some(percent) = percent(before, now) {
                self.cpu_percent.set(percent);
            }
        }
        for (gauge, bytes) in [
            (&self.memory_total_bytes, reading.total_bytes),
            (&self.memory_available_bytes, reading.available_bytes),
            (&self.heap_used_bytes, reading.anonymous_bytes),
            (&self.heap_max_bytes, reading.usable_bytes()),
        ] {
            if let Some(bytes) = bytes {
                gauge.set(i64::try_from(bytes).unwrap_or(i64::MAX));
            }
        }
    }
}

/// CPU usage between two samples.
#[expect(clippy::cast_precision_loss, reason = "ticks between two samples")]
fn percent(before: CpuTicks, now: CpuTicks) -> Option<f64> {
    let busy = now.busy.checked_sub(before.busy)?;
    let all = now.all.checked_sub(before.all)?;
    (all > 0).then(|| busy as f64 * 100.0 / all as f64)
}

#[cfg(target_os = "linux")]
mod linux {
    use procfs::process::Process;
    use procfs::{CpuTime, Current, CurrentSI, KernelStats, Meminfo};

    use super::{CpuTicks, Reading};

    pub(super) fn read() -> Reading {
        let memory = Meminfo::current().ok();
        let status = Process::myself().and_then(|process| process.status()).ok();
        Reading {
            cpu: KernelStats::current()
                .ok()
                .map(|stats| cpu_ticks(&stats.total)),
            total_bytes: memory.as_ref().map(|memory| memory.mem_total),
            available_bytes: memory.and_then(|memory| memory.mem_available),
            // procfs converts `Meminfo` to bytes, but leaves `Status` in KiB.
            anonymous_bytes: status.and_then(|status| status.rssanon?.checked_mul(1024)),
            limit_bytes: super::cgroup::memory_limit_bytes(),
        }
    }

    /// Counts I/O wait as idle. Guest time is left out, because `user` and `nice` include it.
    pub(super) fn cpu_ticks(time: &CpuTime) -> CpuTicks {
        let optional: u64 = [time.irq, time.softirq, time.steal]
            .into_iter()
            .flatten()
            .sum();
        let busy = time.user + time.nice + time.system + optional;
        CpuTicks {
            busy,
            all: busy + time.idle + time.iowait.unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn cpus_are_busy_unless_idle_or_waiting_for_io() {
        use procfs::{FromReadSI, KernelStats};

        let ticks = |cpu: &str| {
            let stat = format!("{cpu}ctxt 1\nbtime 1\nprocesses 1\n");
            let stats = KernelStats::from_read(stat.as_bytes(), procfs::current_system_info());
            stats.ok().map(|stats| linux::cpu_ticks(&stats.total))
        };
        let before = ticks("cpu  10 0 10 80 0 0 0 0 5 5\ncpu0 1 1 1 1\n").unwrap();
        assert_eq!(before, CpuTicks { busy: 20, all: 100 });
        let now = ticks("cpu  20 10 10 120 20 10 5 5 5 5\n").unwrap();
        assert_eq!(
            percent(before, now).map(|percent| percent.to_string()),
            Some("40".to_owned())
        );
        assert_eq!((percent(now, now), percent(now, before)), (None, None));
        assert_eq!(ticks("cpu  1 2\n"), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn memory_is_read_from_proc_in_bytes() {
        const TOUCHED_BYTES: u64 = 64 * 1024 * 1024;
        let _memory = std::hint::black_box(vec![1_u8; TOUCHED_BYTES as usize]);
        let reading = linux::read();
        let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap();
        let total_kib: u64 = meminfo
            .split_whitespace()
            .skip_while(|word| *word != "MemTotal:")
            .nth(1)
            .unwrap()
            .parse()
            .unwrap();
        let total = total_kib * 1024;
        assert_eq!(reading.total_bytes, Some(total));
        assert!(
            (total_kib..=total).contains(&reading.available_bytes.unwrap()),
            "{reading:?}"
        );
        assert!(
            (TOUCHED_BYTES / 2..total).contains(&reading.anonymous_bytes.unwrap()),
            "{reading:?}"
        );
        assert!(reading.cpu.is_some());
    }

    #[test]
    fn the_heap_limit_is_the_lower_of_container_and_host_and_survives_a_failed_read() {
        let metrics = SystemMetrics::register(&Registry::new()).unwrap();
        for (limit_bytes, total_bytes, expected) in [
            (None, Some(100), 100),
            (Some(40), Some(100), 40),
            (None, None, 40),
            (Some(400), Some(100), 100),
        ] {
            metrics.update(&Reading {
                limit_bytes,
                total_bytes,
                ..Reading::default()
            });
            assert_eq!(metrics.heap_max_bytes.get(), expected);
        }
    }
}
