//! A plain histogram that needs no registry and no Prometheus types. The `distribution` module
//! exports it at scrape time.

/// Bucket bounds for durations in seconds, from a fast flush to a very slow failover.
pub const SECONDS: &[f64] = &[
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0,
];

/// Bucket bounds for queue lengths in messages.
pub const MESSAGES: &[f64] = &[
    0.0,
    1.0,
    10.0,
    50.0,
    100.0,
    250.0,
    500.0,
    800.0,
    1_000.0,
    10_000.0,
    100_000.0,
    1_000_000.0,
];

/// Counts observations per bucket.
#[derive(Debug, Clone, PartialEq)]
pub struct Histogram {
    bounds: &'static [f64],
    /// One non-cumulative count per bound, and one for values above all bounds.
    counts: Vec<u64>,
    sum: f64,
}

impl Histogram {
    /// `bounds` are inclusive upper bounds in ascending order.
    pub fn new(bounds: &'static [f64]) -> Self {
        Self {
            bounds,
            counts: vec![0; bounds.len() + 1],
            sum: 0.0,
        }
    }

    pub fn observe(&mut self, value: f64) {
        let bucket = self.bounds.partition_point(|bound| *bound < value);
        if let Some(count) = self.counts.get_mut(bucket) {
            *count += 1;
            self.sum += value;
        }
    }

    /// Merges a histogram with the same bounds into this one.
    pub fn add(&mut self, other: &Self) {
        debug_assert_eq!(
            self.bounds, other.bounds,
            "the histograms have different bounds"
        );
        self.counts
            .iter_mut()
            .zip(&other.counts)
            .for_each(|(count, more)| *count += more);
        self.sum += other.sum;
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    pub fn sum(&self) -> f64 {
        self.sum
    }

    /// Each bound with the number of values at or below it.
    pub(crate) fn cumulative(&self) -> impl Iterator<Item = (f64, u64)> {
        let mut sum = 0;
        self.bounds
            .iter()
            .zip(&self.counts)
            .map(move |(bound, count)| {
                sum += count;
                (*bound, sum)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_counts_in_the_first_bound_that_it_does_not_pass() {
        let mut histogram = Histogram::new(&[0.0, 1.0, 10.0]);
        for value in [0.0, 0.5, 1.0, 1.5, 10.0, 11.0] {
            histogram.observe(value);
        }
        assert_eq!(
            histogram.cumulative().collect::<Vec<_>>(),
            [(0.0, 1), (1.0, 3), (10.0, 5)]
        );
        assert_eq!(
            (histogram.count(), histogram.sum().to_string().as_str()),
            (6, "24")
        );
        let mut other = Histogram::new(&[0.0, 1.0, 10.0]);
        other.observe(100.0);
        other.add(&histogram);
        assert_eq!(
            (other.count(), other.sum().to_string().as_str()),
            (7, "124")
        );
    }

    #[test]
    fn bounds_rise() {
        for bounds in [SECONDS, MESSAGES] {
            assert!(bounds.is_sorted_by(|one, next| one < next), "{bounds:?}");
        }
    }
}
