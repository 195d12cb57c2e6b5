//! The history of one size, with fewer points the older they are.

use serde::{Deserialize, Serialize};

/// The gap between two points is at most this fraction of their age, or one sample.
const AGE_PER_GAP: u64 = 8;
/// Growth with a weekly pattern is visible in each third of this time.
const HISTORY_MS: u64 = 7 * 24 * 3_600_000;

/// Times in milliseconds and sizes in bytes, oldest first. It has at most about 200 points.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Series(Vec<(u64, u64)>);

impl Series {
    pub(super) fn push(&mut self, now_ms: u64, bytes: u64) {
        let points = &mut self.0;
        points.push((now_ms, bytes));
        let age_ms = |(at_ms, _): (u64, u64)| now_ms.saturating_sub(at_ms);
        let mut index = 1;
        while index + 1 < points.len() {
            let (older_ms, newer_ms) = (age_ms(points[index - 1]), age_ms(points[index + 1]));
            if older_ms.saturating_sub(newer_ms) <= newer_ms / AGE_PER_GAP {
                points.remove(index);
            } else {
                index += 1;
            }
        }
        points.retain(|point| age_ms(*point) <= HISTORY_MS);
    }

    pub(super) fn last_bytes(&self) -> u64 {
        self.0.last().map_or(0, |(_, bytes)| *bytes)
    }

    /// The times of its points.
    pub(super) fn times(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|(at_ms, _)| *at_ms)
    }

    /// The time from which the size has never fallen.
    pub(super) fn rising_since_ms(&self) -> u64 {
        let fall = self.0.windows(2).rfind(|pair| pair[1].1 < pair[0].1);
        fall.map_or(0, |pair| pair[1].0)
    }

    /// The growth over the period, if each third of it had grown like the slowest.
    pub(super) fn steady_growth(&self, start_ms: u64, now_ms: u64) -> u64 {
        let third_ms = now_ms.saturating_sub(start_ms) / 3;
        let [a, b, c, d] = [3, 2, 1, 0].map(|back| self.at(now_ms - back * third_ms));
        let slowest = (b.saturating_sub(a))
            .min(c.saturating_sub(b))
            .min(d.saturating_sub(c));
        slowest.saturating_mul(3)
    }

    /// Interpolates between the points.
    fn at(&self, at_ms: u64) -> u64 {
        let next = self.0.partition_point(|(ms, _)| *ms <= at_ms);
        let before = self.0.get(next.saturating_sub(1));
        let (Some(&(from_ms, from)), Some(&(to_ms, to))) = (before, self.0.get(next)) else {
            return self.last_bytes();
        };
        let (passed_ms, gap_ms) = (at_ms.saturating_sub(from_ms), to_ms.saturating_sub(from_ms));
        let change = scale(to.abs_diff(from), passed_ms, gap_ms).unwrap_or(0);
        if to >= from {
            from.saturating_add(change)
        } else {
            from.saturating_sub(change)
        }
    }
}

/// `value * numerator / denominator`. `None` for a denominator of 0, or on overflow.
pub(super) fn scale(value: u64, numerator: u64, denominator: u64) -> Option<u64> {
    let scaled = (u128::from(value) * u128::from(numerator)).checked_div(denominator.into())?;
    u64::try_from(scaled).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_of_samples_leaves_few_points_with_small_gaps() {
        let mut series = Series::default();
        let coarse = (0..720).map(|hour| hour * 3_600_000);
        let fine = (0..3_000).map(|step| 720 * 3_600_000 + step * 2_000);
        coarse.chain(fine).for_each(|ms| series.push(ms, ms / 10));
        let times = Vec::from_iter(series.times());
        assert!(times.len() < 200, "{}", times.len());
        let age_ms = times[times.len() - 1] - times[0];
        assert!((HISTORY_MS * 3 / 4..=HISTORY_MS).contains(&age_ms));
        assert_eq!(series.at(700 * 3_600_000 + 50), 70 * 3_600_000 + 5);
    }
}
