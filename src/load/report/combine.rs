//! Combines the results of load generators that each ran a part of one fleet. A large fleet needs
//! more sockets than one process may open.

use super::FigureKey;
use super::file::RunResult;
use crate::measure::latency::Times;

impl RunResult {
    /// Adds the result of a fleet that ran at the same time. Counts are summed, and each time is the
    /// longer of the two. A figure that either lacks is removed, and so is the time series.
    pub fn add_fleet(&mut self, other: Self) {
        self.figures.retain(|key, value| {
            *value = value.zip(other.figure_named(key)).map(|(own, added)| {
                // The only figure of a fleet that is not a count.
                if key == FigureKey::AllBackS.name() {
                    own.max(added)
                } else {
                    own + added
                }
            });
            value.is_some()
        });
        for (key, added) in other.times_ms {
            let times = self.times_ms.entry(key).or_default();
            *times = combine(*times, added);
        }
        if other.load_tool.busiest_thread > self.load_tool.busiest_thread {
            self.load_tool = other.load_tool;
        }
        self.series.clear();
        self.connected_by_server.clear();
        self.failures
            .get_or_insert_default()
            .extend(other.failures.into_iter().flatten());
        self.notes.extend(other.notes);
        self.faults.extend(other.faults);
        self.interrupted |= other.interrupted;
        self.ok &= other.ok;
    }
}

/// The larger of two percentiles is an upper bound for that of all samples.
fn combine(one: Times, other: Times) -> Times {
    match (one.count, other.count) {
        (_, 0) => one,
        (0, _) => other,
        _ => {
            let count = one.count + other.count;
            Times {
                count,
                min: one.min.min(other.min),
                mean: (one.mean * one.count as f64 + other.mean * other.count as f64)
                    / count as f64,
                p50: one.p50.max(other.p50),
                p90: one.p90.max(other.p90),
                p99: one.p99.max(other.p99),
                p999: one.p999.max(other.p999),
                max: one.max.max(other.max),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Outcome;
    use crate::report::TimesKey;

    fn fleet(not_back: u64, all_back_s: Option<f64>, p99: f64) -> RunResult {
        let mut outcome = Outcome {
            scene: "fleet",
            ..Outcome::default()
        };
        outcome.add(FigureKey::Readings, 100.0);
        outcome.add(FigureKey::NotBack, not_back as f64);
        if let Some(seconds) = all_back_s {
            outcome.add(FigureKey::AllBackS, seconds);
        }
        let times = Times {
            count: 10,
            p99,
            ..Times::default()
        };
        outcome.add_times(TimesKey::OthersAcknowledged, times);
        outcome.fault_if(not_back, "clients not back");
        RunResult::of(&outcome)
    }

    #[test]
    fn two_fleets_have_the_sum_of_their_counts_and_the_longer_times() {
        let mut both = fleet(0, Some(15.0), 800.0);
        both.add_fleet(fleet(0, Some(12.0), 2900.0));
        assert_eq!(
            [FigureKey::Readings, FigureKey::AllBackS].map(|key| both.figure(key)),
            [Some(200.0), Some(15.0)]
        );
        let times = both.times_ms["others_acknowledged"];
        assert_eq!((times.count, times.p99, both.ok), (20, 2900.0, true));
    }

    #[test]
    fn two_fleets_are_back_only_if_both_are() {
        let [back, away] = [fleet(0, Some(15.0), 1.0), fleet(3, None, 1.0)];
        for (mut both, other) in [(back.clone(), away.clone()), (away, back)] {
            both.add_fleet(other);
            assert_eq!(
                [FigureKey::NotBack, FigureKey::AllBackS].map(|key| both.figure(key)),
                [Some(3.0), None]
            );
            assert_eq!(both.faults, ["3 clients not back"]);
            assert!(!both.ok);
        }
    }
}
