//! Exposes a [`Histogram`] that is maintained elsewhere as a Prometheus histogram.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::Registry;
use prometheus::core::{Collector, Desc};
use prometheus::proto::{self, Bucket, LabelPair, Metric, MetricFamily, MetricType};

use super::histogram::Histogram;

/// The map key of a histogram without a label.
const NO_LABEL: &str = "";
const NO_LABELS: &[&str] = &[NO_LABEL];

/// One histogram, or one for each value of a label.
#[derive(Debug, Clone)]
pub(crate) struct Distribution(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    desc: Desc,
    /// The label's name. Its values come from a fixed set.
    label: Option<&'static str>,
    histograms: Mutex<BTreeMap<&'static str, Histogram>>,
}

impl Distribution {
    /// Registers `troupemq_<name>` with an empty histogram for each label value, so that all series
    /// exist from the start.
    pub(super) fn register(
        registry: &Registry,
        (name, help): (&str, &str),
        bounds: &'static [f64],
        label: Option<(&'static str, &[&'static str])>,
    ) -> Result<Self, prometheus::Error> {
        let labels = label.iter().map(|(label, _)| (*label).to_owned()).collect();
        let desc = Desc::new(
            format!("troupemq_{name}"),
            help.to_owned(),
            labels,
            HashMap::new(),
        )?;
        let values = label.map_or(NO_LABELS, |(_, values)| values);
        let histograms = values
            .iter()
            .map(|value| (*value, Histogram::new(bounds)))
            .collect();
        let distribution = Self(Arc::new(Inner {
            desc,
            label: label.map(|(label, _)| label),
            histograms: Mutex::new(histograms),
        }));
        registry.register(Box::new(distribution.clone()))?;
        Ok(distribution)
    }

    /// Replaces the histogram.
    pub(crate) fn set(&self, histogram: Histogram) {
        self.set_for(NO_LABEL, histogram);
    }

    /// Replaces the histogram of one label value.
    pub(crate) fn set_for(&self, value: &'static str, histogram: Histogram) {
        self.0.histograms.lock().insert(value, histogram);
    }
}

impl Collector for Distribution {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.0.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let Inner {
            desc,
            label,
            histograms,
        } = self.0.as_ref();
        let histograms = histograms.lock();
        let metrics = histograms.iter().map(|(value, histogram)| {
            let mut metric = Metric::default();
            let pair = label.map(|label| {
                let mut pair = LabelPair::default();
                pair.set_name(label.to_owned());
                pair.set_value((*value).to_owned());
                pair
            });
            metric.set_label(pair.into_iter().collect());
            metric.set_histogram(to_proto(histogram));
            metric
        });
        let mut family = MetricFamily::default();
        family.set_name(desc.fq_name.clone());
        family.set_help(desc.help.clone());
        family.set_field_type(MetricType::HISTOGRAM);
        family.set_metric(metrics.collect());
        vec![family]
    }
}

fn to_proto(histogram: &Histogram) -> proto::Histogram {
    let mut encoded = proto::Histogram::default();
    encoded.set_sample_count(histogram.count());
    encoded.set_sample_sum(histogram.sum());
    let buckets = histogram.cumulative().map(|(bound, count)| {
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(bound);
        bucket.set_cumulative_count(count);
        bucket
    });
    encoded.set_bucket(buckets.collect());
    encoded
}

#[cfg(test)]
mod tests {
    use prometheus::TextEncoder;

    use super::*;

    #[test]
    fn a_distribution_is_rendered_in_the_prometheus_format() {
        let registry = Registry::new();
        let label = Some(("queue", &["session", "shared"][..]));
        let queues =
            Distribution::register(&registry, ("queues", "Queues."), &[0.0, 10.0], label).unwrap();
        let mut histogram = Histogram::new(&[0.0, 10.0]);
        for length in [0.0, 4.0, 99.0] {
            histogram.observe(length);
        }
        queues.set_for("session", histogram);
        let text = TextEncoder::new()
            .encode_to_string(&registry.gather())
            .unwrap();
        let expected = "# HELP troupemq_queues Queues.\n# TYPE troupemq_queues histogram\n\
            troupemq_queues_bucket{queue=\"session\",le=\"0\"} 1\n\
            troupemq_queues_bucket{queue=\"session\",le=\"10\"} 2\n\
            troupemq_queues_bucket{queue=\"session\",le=\"+Inf\"} 3\n\
            troupemq_queues_sum{queue=\"session\"} 103\n\
            troupemq_queues_count{queue=\"session\"} 3\n\
            troupemq_queues_bucket{queue=\"shared\",le=\"0\"} 0\n\
            troupemq_queues_bucket{queue=\"shared\",le=\"10\"} 0\n\
            troupemq_queues_bucket{queue=\"shared\",le=\"+Inf\"} 0\n\
            troupemq_queues_sum{queue=\"shared\"} 0\n\
            troupemq_queues_count{queue=\"shared\"} 0\n";
        assert_eq!(text, expected);
    }
}
