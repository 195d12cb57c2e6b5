use proptest::prelude::*;

use super::*;

const MINUTE_S: u64 = 60;
const HOUR_S: u64 = 3_600;
const DAY_S: u64 = 24 * HOUR_S;
const DISK: u64 = 8 << 30;

/// One queue on a disk.
#[derive(Default)]
struct Node {
    history: History<u8>,
    queue: u64,
    /// The stored bytes outside the queue.
    other: u64,
}

impl Node {
    fn limit(&self) -> Limit {
        Limit::Room(DISK.saturating_sub(self.queue + self.other))
    }

    /// Samples after this time, and returns the forecast in seconds.
    fn after(&mut self, seconds: u64) -> Option<u64> {
        let stored = self.queue + self.other;
        self.history
            .sample(seconds * 1000, stored, &[(0, self.queue)]);
        Some(self.history.full_in_ms(&0, self.limit())? / 1000)
    }

    /// Lets the queue grow for this many steps, and returns the last forecast.
    fn grow(&mut self, bytes_per_s: u64, steps: u64, step_s: u64) -> Option<u64> {
        (0..steps).fold(None, |_, _| {
            self.queue += bytes_per_s * step_s;
            self.after(step_s)
        })
    }
}

fn is_near(forecast_s: Option<u64>, expected_s: u64) -> bool {
    forecast_s.is_some_and(|seconds| seconds.abs_diff(expected_s) <= expected_s / 4)
}

#[test]
fn a_backend_that_restarts_raises_no_alarm_and_one_that_stays_away_does() {
    // The queue would be full after seven hours.
    let rate = DISK / 2 / (7 * HOUR_S);
    let mut node = Node::default();
    for _ in 0..15 * MINUTE_S / 10 {
        assert_eq!(node.grow(rate, 1, 10), None);
    }
    let forecast = node.grow(rate, 5 * MINUTE_S / 10, 10);
    assert!(is_near(forecast, 400 * MINUTE_S), "{forecast:?}");
    node.queue = 1_000;
    assert_eq!(node.after(2), None);
}

#[test]
fn a_saved_history_goes_on_at_once_whatever_was_stored_meanwhile() {
    let rate = DISK / 2 / (6 * DAY_S);
    let mut node = Node::default();
    assert!(is_near(node.grow(rate, 144, 600), 5 * DAY_S));
    let format = bincode::config::standard();
    let saved = bincode::serde::encode_to_vec(&node.history, format).unwrap();
    node.history = bincode::serde::decode_from_slice(&saved, format).unwrap().0;
    node.queue += rate * DAY_S;
    let forecast = node.after(2);
    assert!(is_near(forecast, 4 * DAY_S), "{forecast:?}");
}

#[test]
fn a_queue_that_grows_only_by_day_is_named_at_night_too() {
    let rate = DISK / 2 / (10 * 8 * HOUR_S);
    let mut node = Node::default();
    for day in 0..6 {
        node.grow(rate, 8, HOUR_S);
        let forecast = node.grow(0, 16, HOUR_S);
        let warns = forecast.is_some_and(|seconds| seconds <= 7 * DAY_S);
        assert!(warns || day < 3, "day {day}: {forecast:?}");
    }
}

#[test]
fn a_queue_that_stops_growing_loses_its_forecast() {
    let mut node = Node::default();
    assert!(node.grow(DISK / 2 / (7 * HOUR_S), 60, MINUTE_S).is_some());
    assert_eq!(node.grow(0, 40, MINUTE_S), None);
}

#[test]
fn other_data_shortens_the_time_but_does_not_move_a_fixed_limit() {
    let mut node = Node::default();
    let rate = DISK / 1000;
    for _ in 0..50 {
        node.other += 2 * rate;
        node.grow(rate, 1, 1);
    }
    assert!(is_near(node.grow(rate, 1, 1), 200));
    let fixed = Limit::Fixed(node.queue + 100 * rate);
    assert!(is_near(node.history.full_in_ms(&0, fixed), 100_000));
}

#[test]
fn one_of_many_equal_queues_is_named_and_a_larger_one_gets_a_place() {
    let mut history = History::default();
    let size = |step: u64, queue: u64| 1_000 * step + (queue + step) % 7;
    for step in 1..=20 {
        let sizes = Vec::from_iter((0..100).map(|queue| (queue, size(step, queue))));
        history.sample(2_000, step * 100_000, &sizes);
    }
    assert_eq!(history.queues().count(), QUEUES_MAX);
    let forecast = history.full_in_ms(&0, Limit::Room(10_000_000));
    assert!(is_near(forecast, 200_000), "{forecast:?}");

    let mut sizes = Vec::from_iter((0..100).map(|queue| (queue, size(21, queue))));
    sizes.push((500, 50_000));
    history.sample(2_000, 2_150_000, &sizes);
    assert!(history.queues().any(|queue| *queue == 500));
    history.sample(2_000, 0, &[]);
    assert_eq!(history.queues().count(), 0);
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(32)
    })]

    /// The rate varies by a tenth, and the queue is full after 20 minutes to 100 days.
    #[test]
    fn steady_growth_is_forecast_early_and_without_a_gap(
        total_s in prop_oneof![1_200..DAY_S, DAY_S..100 * DAY_S],
        percents in prop::collection::vec(90_u64..=110, 300),
    ) {
        let step_s = total_s / 400;
        let mut node = Node::default();
        for (step, percent) in percents.into_iter().enumerate() {
            node.queue += DISK / 2 / 400 * percent / 100;
            let forecast = node.after(step_s);
            let left_s = (DISK / 2 - node.queue) / (DISK / 2 / 400) * step_s;
            prop_assert!(step < 22 || is_near(forecast, left_s), "{step}: {forecast:?}, {left_s}");
        }
    }

    /// However fast it comes, a burst of less than a 48th of the room has no forecast.
    #[test]
    fn a_burst_raises_no_alarm(
        bytes in 1..DISK / 52,
        (rising, waiting, draining) in (1_u64..60, 0_u64..60, 1_u64..60),
    ) {
        let mut node = Node::default();
        let up = (0..=rising).map(|step| bytes * step / rising);
        let level = (0..waiting).map(|_| bytes);
        let down = (0..draining).rev().map(|step| bytes * step / draining);
        for size in up.chain(level).chain(down) {
            node.queue = size;
            prop_assert_eq!(node.after(2), None);
        }
    }

    /// The slow growth around the step is forecast at its own rate, or not at all.
    #[test]
    fn a_single_step_of_any_size_raises_no_alarm(bytes in 1..DISK / 3, before in 1_u64..100) {
        let mut node = Node::default();
        node.grow(10, before, 2);
        node.queue += bytes;
        for _ in 0..100 {
            prop_assert_eq!(node.grow(10, 1, 2), None);
        }
    }

    #[test]
    fn a_fluctuating_queue_is_not_named_when_other_data_fills_the_disk(
        sizes in prop::collection::vec(0_u64..200_000, 200),
    ) {
        let mut node = Node::default();
        for size in sizes {
            node.queue = size;
            node.other += DISK / 4_000;
            prop_assert_eq!(node.after(2), None);
        }
    }

    /// The history comes from a file.
    #[test]
    fn no_history_causes_a_panic(points in any::<Vec<(u64, u64)>>(), now_ms: u64, limit: u64) {
        let format = bincode::config::standard();
        let saved = (now_ms, &points, vec![(0_u8, &points)]);
        let saved = bincode::serde::encode_to_vec(saved, format).unwrap();
        let mut history: History<u8> = bincode::serde::decode_from_slice(&saved, format).unwrap().0;
        history.sample(2_000, limit, &[(0, limit)]);
        prop_assert_eq!(history.full_in_ms(&0, Limit::Room(limit)).unwrap_or(0), 0);
    }
}
