//! Reads how often a CPU limit has stopped the process, in cgroup v1 and v2.
//!
//! The kernel enforces such a limit in periods, of 100 ms by default. A group that uses up its
//! quota is throttled for the rest of the period.

use super::system::cpu_statistics;

/// Totals since the control group was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CpuThrottling {
    /// The periods in which the group ran under its limit.
    pub periods: u64,
    pub throttled_periods: u64,
    /// Summed over all CPUs.
    pub throttled_us: u64,
}

impl CpuThrottling {
    /// The totals of the most throttled group, from the process's own upwards. `None` if none has a
    /// CPU limit.
    pub fn current() -> Option<Self> {
        most_throttled(cpu_statistics().into_iter())
    }
}

fn most_throttled(files: impl Iterator<Item = String>) -> Option<CpuThrottling> {
    files
        .filter_map(|text| parse(&text))
        .filter(|it| it.periods > 0)
        .max_by_key(|it| (it.throttled_periods, it.periods))
}

fn parse(text: &str) -> Option<CpuThrottling> {
    let value = |name: &str| {
        let mut pairs = text.lines().filter_map(|line| line.split_once(' '));
        pairs.find(|(key, _)| *key == name)?.1.parse::<u64>().ok()
    };
    Some(CpuThrottling {
        periods: value("nr_periods")?,
        throttled_periods: value("nr_throttled")?,
        // Version 1 counts nanoseconds.
        throttled_us: value("throttled_usec").or_else(|| Some(value("throttled_time")? / 1000))?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_throttled_group_with_a_limit_counts() {
        let v1 = "nr_periods 50\nnr_throttled 4\nthrottled_time 7000\n";
        let v2 = "usage_usec 1\nnr_periods 20\nnr_throttled 9\nthrottled_usec 300\nnr_bursts 0\n";
        let unlimited = "nr_periods 0\nnr_throttled 0\nthrottled_usec 0\n";
        let of = |files: &[&str]| {
            let found = most_throttled(files.iter().map(|text| (*text).to_owned()))?;
            Some((found.periods, found.throttled_periods, found.throttled_us))
        };
        assert_eq!(of(&[unlimited, v1]), Some((50, 4, 7)));
        assert_eq!(of(&[v2, v1]), Some((20, 9, 300)));
        assert_eq!(of(&[unlimited, "usage_usec 1\n", ""]), None);
    }
}
