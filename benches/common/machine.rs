//! Describes the machine that runs the benchmark.

use std::fs;
use std::thread;
use std::time::Duration;

/// The time for which the processors are observed before a run.
const OBSERVED: Duration = Duration::from_secs(2);
/// The share of all processors' time that other programs may use at the start of a run.
const BUSY_MAX: f64 = 0.1;

/// One line: processor, cores, kernel, load.
pub(crate) struct Machine {
    pub processor: String,
    pub cores: usize,
    pub kernel: String,
    /// Mean number of runnable threads of the minute before the run.
    pub load_average: String,
    /// Why the figures of this run must not be published, if the machine was busy at its start.
    pub busy: Option<String>,
}

impl Machine {
    pub(crate) fn read() -> Self {
        let first_word = |text: String| {
            text.split_whitespace()
                .next()
                .unwrap_or_default()
                .to_owned()
        };
        Self {
            processor: processor(),
            cores: thread::available_parallelism().map_or(0, usize::from),
            kernel: first_word(
                fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default(),
            ),
            load_average: first_word(fs::read_to_string("/proc/loadavg").unwrap_or_default()),
            busy: busy_share().filter(|share| *share > BUSY_MAX).map(|share| {
                let percent = share * 100.0;
                let allowed = BUSY_MAX * 100.0;
                format!(
                    "The machine was busy at the start ({percent:.0} % of its processor time; allowed: {allowed:.0} %). \
                     Do not quote these figures. Stop the other programs and run again."
                )
            }),
        }
    }
}

/// The share of all processors' time that is not idle now. The load average would still show the
/// build that precedes a run.
fn busy_share() -> Option<f64> {
    let (idle_before, all_before) = ticks()?;
    thread::sleep(OBSERVED);
    let (idle, all) = ticks()?;
    Some(1.0 - (idle - idle_before) / (all - all_before))
}

/// The idle ticks and all ticks since boot. Waiting for a disk and stolen time are not idle.
fn ticks() -> Option<(f64, f64)> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    // The columns are user, nice, system, idle, iowait, irq, softirq and steal.
    let columns = stat.lines().next()?.split_whitespace().skip(1).take(8);
    let ticks = columns
        .map(|column| column.parse::<f64>().ok())
        .collect::<Option<Vec<_>>>()?;
    Some((*ticks.get(3)?, ticks.iter().sum()))
}

fn processor() -> String {
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let name = info
        .lines()
        .find(|line| line.starts_with("model name"))
        .and_then(|line| line.split_once(": "));
    name.map_or_else(
        || std::env::consts::ARCH.to_owned(),
        |(_, name)| name.trim().to_owned(),
    )
}
