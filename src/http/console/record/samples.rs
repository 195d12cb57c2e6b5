//! The history behind the charts. This module is pure.
//!
//! Each node sends its [`Reading`] to all others once a second, and every node keeps the sums. So
//! the history of a node that dies stays in the charts.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use troupemq_core::replica::NodeId;

/// The length of the history.
pub(crate) const SECONDS_MAX: u32 = 7 * 24 * HOUR_SECONDS;
/// The last hour has one sample a second.
const HOUR_SECONDS: u32 = 3_600;
const WEEK_STEP_SECONDS: u32 = 300;
const WEEK_STEPS_MAX: usize = (SECONDS_MAX / WEEK_STEP_SECONDS) as usize;
/// Longer ranges are averaged down to about this many points.
const POINTS_MAX: u32 = 300;
/// An older reading no longer counts.
const FRESH_MS: u64 = 2_500;
/// How many readings of a node wait for a sample. The clocks of the nodes tick apart, so two can
/// arrive between two samples, and none before the next.
const UNCOUNTED_MAX: usize = 2;

/// Events per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Rates {
    pub messages_in: f64,
    pub messages_out: f64,
    pub bytes_in: f64,
    pub bytes_out: f64,
    pub dropped: f64,
    pub expired: f64,
    pub dead: f64,
}

/// Running totals, in the order of the fields of [`Rates`].
pub(crate) type Counters = [u64; 7];

impl Rates {
    pub(crate) fn between(before: Counters, after: Counters, elapsed_ms: u64) -> Self {
        let rate = |index: usize| per_second(before[index], after[index], elapsed_ms);
        Self {
            messages_in: rate(0),
            messages_out: rate(1),
            bytes_in: rate(2),
            bytes_out: rate(3),
            dropped: rate(4),
            expired: rate(5),
            dead: rate(6),
        }
    }

    fn add(&mut self, other: &Self) {
        self.messages_in = rounded(self.messages_in + other.messages_in);
        self.messages_out = rounded(self.messages_out + other.messages_out);
        self.bytes_in = rounded(self.bytes_in + other.bytes_in);
        self.bytes_out = rounded(self.bytes_out + other.bytes_out);
        self.dropped = rounded(self.dropped + other.dropped);
        self.expired = rounded(self.expired + other.expired);
        self.dead = rounded(self.dead + other.dead);
    }
}

/// Connects per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ConnectRates {
    pub accepted: f64,
    /// For any cause, such as a limit or a failed login.
    pub refused: f64,
}

impl ConnectRates {
    /// The totals are in the order of the fields.
    pub(crate) fn between(before: [u64; 2], after: [u64; 2], elapsed_ms: u64) -> Self {
        Self {
            accepted: per_second(before[0], after[0], elapsed_ms),
            refused: per_second(before[1], after[1], elapsed_ms),
        }
    }

    fn add(&mut self, other: &Self) {
        self.accepted = rounded(self.accepted + other.accepted);
        self.refused = rounded(self.refused + other.refused);
    }

    fn is_zero(&self) -> bool {
        *self == Self::default()
    }
}

/// What only a node itself can measure.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
#[schema(as = NodeReading)]
pub struct Reading {
    pub per_second: Rates,
    pub uptime_seconds: u64,
    /// Whether the node accepts clients.
    pub ready: bool,
    /// 0 to 9.
    pub overload_level: u8,
    /// Resident memory. 0 where the system does not report it.
    pub memory_bytes: u64,
    pub disk_size_bytes: u64,
    pub disk_free_bytes: u64,
    /// Little space is left for stored messages.
    pub disk_low: bool,
    /// The disk reserve is reached, so all nodes refuse stored messages.
    pub disk_full: bool,
    /// Messages in the queues of non-persistent sessions.
    pub queued_in_memory: u64,
}

/// The cluster in one second.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub at_ms: u64,
    pub rates: Rates,
    #[serde(default, skip_serializing_if = "ConnectRates::is_zero")]
    pub connects: ConnectRates,
    pub queued: u64,
    /// Lacks the nodes whose number was unknown.
    pub connections: Vec<(NodeId, u64)>,
}

/// The sums of the samples of a period. Its JSON is a data format.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Step {
    at_ms: u64,
    samples: u32,
    rates: Rates,
    #[serde(default, skip_serializing_if = "ConnectRates::is_zero")]
    connects: ConnectRates,
    queued: u64,
    connections: Vec<(NodeId, u64)>,
}

impl Step {
    fn of(
        Sample {
            at_ms,
            rates,
            connects,
            queued,
            connections,
        }: Sample,
    ) -> Self {
        Self {
            at_ms,
            samples: 1,
            rates,
            connects,
            queued,
            connections,
        }
    }

    /// Adds this step to the one of `seconds` that it falls into.
    fn add_to(&self, steps: &mut BTreeMap<u64, Self>, seconds: u32) {
        let at_ms = self.at_ms - self.at_ms % (u64::from(seconds) * 1000);
        let sums = steps.entry(at_ms).or_insert_with(|| Self {
            at_ms,
            ..Self::default()
        });
        sums.samples += self.samples;
        sums.rates.add(&self.rates);
        sums.connects.add(&self.connects);
        sums.queued += self.queued;
        for (node, count) in &self.connections {
            match sums.connections.iter_mut().find(|(of, _)| of == node) {
                Some((_, sum)) => *sum += count,
                None => sums.connections.push((*node, *count)),
            }
        }
    }

    fn connections_of(&self, node: NodeId) -> Option<u64> {
        self.connections
            .iter()
            .find(|(of, _)| *of == node)
            .map(|(_, count)| *count)
    }
}

/// Chart data in columns of equal length, oldest value first. Rates are per second.
#[derive(Debug, Clone, Default, PartialEq, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Series {
    /// Each value is the mean over this many seconds.
    pub step_seconds: u32,
    /// The start of each step, in seconds since the Unix epoch. Steps without samples are left out.
    pub times: Vec<u64>,
    pub messages_in: Vec<f64>,
    pub messages_out: Vec<f64>,
    pub bytes_in: Vec<f64>,
    pub bytes_out: Vec<f64>,
    pub dropped: Vec<f64>,
    pub expired: Vec<f64>,
    pub dead: Vec<f64>,
    pub connects_accepted: Vec<f64>,
    pub connects_refused: Vec<f64>,
    pub queued: Vec<f64>,
    /// Connections by node name.
    pub connections: BTreeMap<String, Vec<f64>>,
    /// The `times` at which a node's connections are unknown, because it did not answer. Its values there are 0.
    pub unknown_connections: BTreeMap<String, Vec<u64>>,
}

#[derive(Debug, Default)]
pub(crate) struct Samples {
    history: VecDeque<Sample>,
    /// By the start of each step.
    week: BTreeMap<u64, Step>,
    /// Each node's last reading, and when it arrived.
    readings: BTreeMap<NodeId, (Reading, ConnectRates, u64)>,
    /// The rates that no sample has counted. Each counts once, so that a chart sums to the events.
    uncounted: BTreeMap<NodeId, VecDeque<(Rates, ConnectRates)>>,
}

impl Samples {
    pub(crate) fn set_reading(
        &mut self,
        node: NodeId,
        reading: Reading,
        connects: ConnectRates,
        now_ms: u64,
    ) {
        let uncounted = self.uncounted.entry(node).or_default();
        if uncounted.len() >= UNCOUNTED_MAX
            && let Some(last) = uncounted.back_mut()
        {
            last.0.add(&reading.per_second);
            last.1.add(&connects);
        } else {
            uncounted.push_back((reading.per_second, connects));
        }
        self.readings.insert(node, (reading, connects, now_ms));
    }

    pub(crate) fn reading(&self, node: NodeId, now_ms: u64) -> Option<&Reading> {
        self.readings
            .get(&node)
            .filter(|(.., at_ms)| now_ms < at_ms + FRESH_MS)
            .map(|(reading, ..)| reading)
    }

    /// The sum of all nodes' connect rates.
    pub(crate) fn connects(&self, now_ms: u64) -> ConnectRates {
        let mut sum = ConnectRates::default();
        for (node, (_, connects, _)) in &self.readings {
            if self.reading(*node, now_ms).is_some() {
                sum.add(connects);
            }
        }
        sum
    }

    /// The sums of all nodes' rates and of the messages in their in-memory queues.
    pub(crate) fn sums(&self, now_ms: u64) -> (Rates, u64) {
        let mut rates = Rates::default();
        let mut queued = 0;
        for reading in self
            .readings
            .keys()
            .filter_map(|node| self.reading(*node, now_ms))
        {
            rates.add(&reading.per_second);
            queued += reading.queued_in_memory;
        }
        (rates, queued)
    }

    /// Adds a sample. `connections` names every member.
    pub(crate) fn take(
        &mut self,
        connections: Vec<(NodeId, Option<u64>)>,
        stored: u64,
        now_ms: u64,
    ) {
        self.readings
            .retain(|node, _| connections.iter().any(|(member, _)| member == node));
        // The wall clock may have been set back.
        while self.history.back().is_some_and(|last| last.at_ms > now_ms) {
            self.history.pop_back();
        }
        if self.history.len() >= HOUR_SECONDS as usize {
            self.history.pop_front();
        }
        let (_, queued) = self.sums(now_ms);
        let mut rates = Rates::default();
        let mut connects = ConnectRates::default();
        for reading in self.uncounted.values_mut().filter_map(VecDeque::pop_front) {
            rates.add(&reading.0);
            connects.add(&reading.1);
        }
        self.uncounted.retain(|_, readings| !readings.is_empty());
        let connections = connections
            .into_iter()
            .filter_map(|(node, count)| Some((node, count?)))
            .collect();
        let sample = Sample {
            at_ms: now_ms,
            rates,
            connects,
            queued: stored + queued,
            connections,
        };
        Step::of(sample.clone()).add_to(&mut self.week, WEEK_STEP_SECONDS);
        self.history.push_back(sample);
        // The week is limited by count, so that a clock that is wrong for a moment does not erase
        // it.
        while self.week.len() > WEEK_STEPS_MAX
            && let Some(farthest) = self
                .week
                .keys()
                .copied()
                .max_by_key(|at_ms| at_ms.abs_diff(now_ms))
        {
            self.week.remove(&farthest);
        }
    }

    /// Oldest first.
    pub(crate) fn week(&self) -> Vec<Step> {
        self.week.values().cloned().collect()
    }

    /// Takes over the steps of which a file or another node has more samples.
    pub(crate) fn adopt_week(&mut self, steps: Vec<Step>) {
        for step in steps {
            if step.samples > self.week.get(&step.at_ms).map_or(0, |own| own.samples) {
                self.week.insert(step.at_ms, step);
            }
        }
    }

    /// Whether a message was published or delivered in the last `seconds`, at most an hour.
    pub(super) fn has_recent_messages(&self, seconds: usize) -> bool {
        let mut recent = self.history.iter().rev().take(seconds);
        recent.any(|sample| sample.rates.messages_in + sample.rates.messages_out > 0.0)
    }

    pub(crate) fn history(&self) -> &VecDeque<Sample> {
        &self.history
    }

    /// Takes over another node's samples from before this node's first one.
    pub(crate) fn adopt(&mut self, samples: Vec<Sample>) {
        for sample in samples.into_iter().rev() {
            if self.history.len() < HOUR_SECONDS as usize
                && self
                    .history
                    .front()
                    .is_none_or(|first| sample.at_ms < first.at_ms)
            {
                self.history.push_front(sample);
            }
        }
    }

    pub(crate) fn series(
        &self,
        seconds: u32,
        names: &BTreeMap<NodeId, String>,
        now_ms: u64,
    ) -> Series {
        let unit = if seconds > HOUR_SECONDS {
            WEEK_STEP_SECONDS
        } else {
            1
        };
        let step_seconds = seconds.div_ceil(POINTS_MAX * unit).max(1) * unit;
        let since_ms = now_ms.saturating_sub(u64::from(seconds) * 1000);
        let mut steps = BTreeMap::new();
        if seconds > HOUR_SECONDS {
            self.week
                .range(since_ms..=now_ms)
                .for_each(|(_, step)| step.add_to(&mut steps, step_seconds));
        } else {
            let recent = self
                .history
                .iter()
                .filter(|sample| sample.at_ms >= since_ms);
            recent.for_each(|sample| Step::of(sample.clone()).add_to(&mut steps, step_seconds));
        }
        // With four decimals, a single message still shows in the longest step.
        let column = |sum: &dyn Fn(&Step) -> f64| -> Vec<f64> {
            steps
                .values()
                .map(|step| (sum(step) / f64::from(step.samples) * 1e4).round() / 1e4)
                .collect()
        };
        let connections =
            |node: NodeId| column(&|step| step.connections_of(node).unwrap_or(0) as f64);
        let time_of = |step: &Step| step.at_ms / 1000;
        let unknown = |(node, name): (&NodeId, &String)| {
            let times: Vec<u64> = steps
                .values()
                .filter(|step| step.connections_of(*node).is_none())
                .map(time_of)
                .collect();
            (!times.is_empty()).then(|| (name.clone(), times))
        };
        Series {
            step_seconds,
            times: steps.values().map(time_of).collect(),
            unknown_connections: names.iter().filter_map(unknown).collect(),
            messages_in: column(&|step| step.rates.messages_in),
            messages_out: column(&|step| step.rates.messages_out),
            bytes_in: column(&|step| step.rates.bytes_in.round()),
            bytes_out: column(&|step| step.rates.bytes_out.round()),
            dropped: column(&|step| step.rates.dropped),
            expired: column(&|step| step.rates.expired),
            dead: column(&|step| step.rates.dead),
            connects_accepted: column(&|step| step.connects.accepted),
            connects_refused: column(&|step| step.connects.refused),
            queued: column(&|step| step.queued as f64),
            connections: names
                .iter()
                .map(|(node, name)| (name.clone(), connections(*node)))
                .collect(),
        }
    }
}

fn per_second(before: u64, after: u64, elapsed_ms: u64) -> f64 {
    rounded(after.saturating_sub(before) as f64 * 1000.0 / elapsed_ms.max(1) as f64)
}

/// Rounds to two decimals, which keeps the JSON short.
fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(messages_in: f64) -> Reading {
        Reading {
            per_second: Rates {
                messages_in,
                ..Rates::default()
            },
            ..Reading::default()
        }
    }

    fn names() -> BTreeMap<NodeId, String> {
        [(1, "a".to_owned()), (2, "b".to_owned())].into()
    }

    #[test]
    fn the_last_reading_of_a_silent_node_counts_once() {
        let mut samples = Samples::default();
        let connects = ConnectRates::between([0, 10], [8, 12], 2_000);
        samples.set_reading(2, reading(5.0), connects, 1_000);
        for second in 1..=4 {
            samples.set_reading(1, reading(1.0), connects, second * 1_000);
            samples.take(
                vec![(1, Some(7)), (2, (second < 4).then_some(second))],
                0,
                second * 1_000,
            );
        }
        let series = samples.series(60, &names(), 4_000);
        assert_eq!(
            (series.times, series.messages_in),
            (vec![1, 2, 3, 4], vec![6.0, 1.0, 1.0, 1.0])
        );
        assert_eq!(series.connects_accepted, [8.0, 4.0, 4.0, 4.0]);
        assert_eq!(series.connects_refused, [2.0, 1.0, 1.0, 1.0]);
        assert_eq!(series.connections["b"], [1.0, 2.0, 3.0, 0.0]);
        assert_eq!(
            series.unknown_connections,
            [("b".to_owned(), vec![4])].into()
        );
    }

    #[test]
    fn readings_that_arrive_unevenly_are_all_counted() {
        let mut samples = Samples::default();
        for (second, arrivals) in (1..).zip([1, 2, 0, 1, 4, 0, 0]) {
            for _ in 0..arrivals {
                samples.set_reading(1, reading(1.0), ConnectRates::default(), second * 1_000);
            }
            samples.take(vec![(1, Some(0))], 0, second * 1_000);
        }
        let series = samples.series(60, &names(), 7_000);
        assert_eq!(series.messages_in, [1.0, 1.0, 1.0, 1.0, 1.0, 3.0, 0.0]);
    }

    #[test]
    fn an_hour_is_kept_and_averaged_down() {
        let mut samples = Samples::default();
        (0..7_200).for_each(|second| samples.take(vec![(1, Some(second % 2))], 0, second * 1_000));
        assert_eq!(samples.history().len(), 3_600);
        let series = samples.series(HOUR_SECONDS, &names(), 7_199_000);
        assert_eq!(
            (
                series.step_seconds,
                series.times.len(),
                series.connections["a"][0]
            ),
            (12, 300, 0.5)
        );
    }

    #[test]
    fn samples_stay_in_order_after_adoption_and_after_a_clock_step() {
        let mut old = Samples::default();
        let mut new = Samples::default();
        (1..=4).for_each(|second| old.take(Vec::new(), 0, second * 1_000));
        [3_500, 9_000, 5_000]
            .into_iter()
            .for_each(|at_ms| new.take(Vec::new(), 0, at_ms));
        new.adopt(old.history().iter().cloned().collect());
        assert_eq!(
            new.history()
                .iter()
                .map(|sample| sample.at_ms)
                .collect::<Vec<_>>(),
            [1_000, 2_000, 3_000, 3_500, 5_000]
        );
    }

    #[test]
    fn a_week_is_kept_in_coarse_steps_and_survives_a_wrong_clock() {
        let mut samples = Samples::default();
        (0..4_200).for_each(|half| samples.take(vec![(1, Some(half % 2))], 3, half * 150_000));
        samples.take(Vec::new(), 0, u64::MAX / 2);
        assert_eq!(samples.week().len(), 2_016);
        let series = samples.series(SECONDS_MAX, &names(), 4_200 * 150_000);
        assert_eq!((series.step_seconds, series.times.len()), (2_100, 288));
        assert_eq!((series.connections["a"][0], series.queued[287]), (0.5, 3.0));
    }

    #[test]
    fn a_peer_fills_the_gaps_of_the_week() {
        let [mut own, mut peer] = [Samples::default(), Samples::default()];
        [0, 1, 600]
            .into_iter()
            .for_each(|second| own.take(Vec::new(), 1, second * 1_000));
        [0, 300, 600, 601]
            .into_iter()
            .for_each(|second| peer.take(Vec::new(), 2, second * 1_000));
        own.adopt_week(peer.week());
        assert_eq!(
            own.series(86_400, &names(), 700_000).queued,
            [1.0, 2.0, 2.0]
        );
    }

    #[test]
    fn a_step_with_connects_keeps_its_encoding() {
        let stored = concat!(
            r#"{"atMs":0,"samples":2,"rates":{"messagesIn":0.0,"messagesOut":0.0,"bytesIn":0.0,"bytesOut":0.0,"#,
            r#""dropped":0.0,"expired":0.0,"dead":0.0},"connects":{"accepted":9.0,"refused":1.0},"queued":0,"connections":[]}"#
        );
        let mut samples = Samples::default();
        samples.adopt_week(vec![serde_json::from_str(stored).unwrap()]);
        let series = samples.series(SECONDS_MAX, &names(), 1_000);
        assert_eq!(series.connects_accepted, [4.5]);
        assert_eq!(serde_json::to_string(&samples.week()[0]).unwrap(), stored);
    }

    #[test]
    fn rates_are_per_second() {
        let rates = Rates::between([10, 0, 0, 0, 0, 0, 9], [40, 1, 0, 0, 0, 0, 0], 1_500);
        assert_eq!(
            (rates.messages_in, rates.messages_out, rates.dead),
            (20.0, 0.67, 0.0)
        );
    }
}
