//! `Isolation` against models of an external system, on a virtual clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::hangs::CONCURRENT_MAX;
use super::isolation::{Attempt, Decision, Fate, Isolation, Step, Tried, Writes};
use super::sink::Cause;

const TIMEOUT_MS: u64 = 15_000;
const CHECK_MS: u64 = 5_000;
const END_MS: u64 = 3_600_000;

#[derive(Default)]
struct Run {
    passed: Vec<u64>,
    dropped: BTreeSet<u64>,
    writes: u64,
    pauses: u64,
    now_ms: u64,
    last_passed_ms: u64,
    /// The retries of postponed messages that are under way, by their end and position.
    concurrent: BTreeMap<(u64, u64), Attempt>,
    concurrent_max: usize,
}

impl Run {
    fn attempt(
        &mut self,
        batch: &[u64],
        (cause, took_ms): (Option<Cause>, u64),
        deadline: Option<Duration>,
    ) -> Attempt {
        self.writes += 1;
        let took = Duration::from_millis(took_ms);
        let missed = deadline.filter(|deadline| took > *deadline);
        let cause = missed.map_or(cause, |_| Some(Cause::TimedOut));
        let fate = if cause.is_none() {
            Fate::Passed
        } else {
            Fate::Unfinished
        };
        let messages = batch
            .iter()
            .map(|&position| Tried {
                position,
                received_at_ms: 0,
                fate,
            })
            .collect();
        Attempt {
            messages,
            cause,
            took: missed.unwrap_or(took),
            is_abandoned: missed.is_some(),
        }
    }
}

/// Message n arrives at `n * interval_ms`. `system` returns a write's failure and duration.
fn run(
    messages: u64,
    interval_ms: u64,
    system: impl FnMut(&[u64], &Run) -> (Option<Cause>, u64),
) -> Run {
    run_with(Writes::Concurrent, messages, interval_ms, system)
}

fn run_with(
    writes: Writes,
    messages: u64,
    interval_ms: u64,
    mut system: impl FnMut(&[u64], &Run) -> (Option<Cause>, u64),
) -> Run {
    let mut isolation = Isolation::new(
        100,
        (Duration::from_millis(500), Duration::from_secs(10)),
        writes,
    );
    let start = Instant::now();
    let mut queue = (1..=messages).collect::<BTreeSet<u64>>();
    let mut run = Run::default();
    let at = |ms| start + Duration::from_millis(ms);
    let ms = |time: Duration| u64::try_from(time.as_micros().div_ceil(1_000)).unwrap();
    // All queued messages up to this one are aside.
    let mut last_aside = 0;
    while !queue.is_empty() && run.now_ms < END_MS {
        let now = at(run.now_ms);
        let (attempt, decision) = if let Some(ended) = run
            .concurrent
            .first_entry()
            .filter(|first| first.key().0 <= run.now_ms)
        {
            let attempt = ended.remove();
            let decision = isolation.retried(&attempt, now);
            (attempt, decision)
        } else if let Some(position) = isolation.hangs.next(now) {
            let attempt = run.attempt(
                &[position],
                system(&[position], &run),
                isolation.begin_postponed(position),
            );
            run.concurrent
                .insert((run.now_ms + ms(attempt.took), position), attempt);
            run.concurrent_max = run.concurrent_max.max(run.concurrent.len());
            continue;
        } else {
            let waiting = || queue.range(last_aside + 1..).copied();
            let arrived = waiting().take_while(|n| n * interval_ms <= run.now_ms);
            let new: Vec<u64> = arrived
                .filter(|n| !isolation.aside().contains(*n))
                .take(100)
                .collect();
            let (batch, is_retry): (Vec<u64>, _) = match isolation.next(new.first().copied(), now) {
                Step::Write { messages, through } => (
                    new.into_iter()
                        .take(messages)
                        .filter(|n| *n <= through)
                        .collect(),
                    false,
                ),
                Step::Retry(positions) => (positions, true),
                Step::Wait(until) => {
                    let arrival = waiting()
                        .map(|n| n * interval_ms)
                        .find(|ms| *ms > run.now_ms);
                    let ended = run.concurrent.keys().next().map(|(end_ms, _)| *end_ms);
                    let events = [until.map(|until| ms(until - start)), arrival, ended];
                    run.now_ms = events
                        .into_iter()
                        .flatten()
                        .fold(run.now_ms + CHECK_MS, u64::min);
                    continue;
                }
            };
            let deadline = isolation.deadline(batch[0], now);
            let attempt = run.attempt(&batch, system(&batch, &run), deadline);
            run.now_ms += ms(attempt.took);
            let now = at(run.now_ms);
            let decision = if is_retry {
                isolation.retried(&attempt, now)
            } else {
                isolation.written(&attempt, now)
            };
            (attempt, decision)
        };
        match decision {
            Decision::Pause => {
                isolation.hangs.interrupt(at(run.now_ms));
                run.pauses += 1;
                run.now_ms += ms(isolation.back_off());
            }
            Decision::Drop => {
                let position = attempt.messages[0].position;
                isolation.forget(position);
                run.dropped.extend(queue.take(&position));
            }
            Decision::Rewind => last_aside = 0,
            Decision::Continue | Decision::Report => {}
        }
        if !isolation.hangs.is_running() {
            run.concurrent.clear();
        }
        if attempt.cause.is_none() {
            run.passed.extend(
                attempt
                    .messages
                    .iter()
                    .filter_map(|tried| queue.take(&tried.position)),
            );
            run.last_passed_ms = run.now_ms;
        }
        let aside = queue
            .range(last_aside + 1..)
            .take_while(|n| isolation.aside().contains(**n));
        last_aside = aside.last().copied().unwrap_or(last_aside);
    }
    run
}

fn fails(cause: Cause, condition: bool) -> (Option<Cause>, u64) {
    (
        condition.then_some(cause),
        if condition && cause == Cause::TimedOut {
            TIMEOUT_MS
        } else {
            2
        },
    )
}

#[test]
fn one_bad_message_in_a_hundred_costs_no_further_pause_and_few_writes() {
    for interval_ms in [0, 1, 10] {
        let run = run(10_000, interval_ms, |batch, _| {
            fails(Cause::Unclear, batch.iter().any(|n| n % 100 == 50))
        });
        assert_eq!(
            (run.passed.len(), run.dropped.len(), run.pauses),
            (9_900, 100, 2)
        );
        assert!(run.passed.is_sorted());
        assert!(
            interval_ms > 0 || run.writes < 100 * 20,
            "{} writes",
            run.writes
        );
        assert!(
            interval_ms == 0 || run.last_passed_ms < 10_000 * interval_ms + 100,
            "{} ms",
            run.last_passed_ms
        );
    }
}

#[test]
fn any_pattern_of_bad_messages_is_dropped_and_the_others_keep_their_order() {
    for (cause, interval_ms) in [
        (Cause::Unclear, 0),
        (Cause::Unclear, 700),
        (Cause::TimedOut, 0),
    ] {
        for pattern in 0..512_u64 {
            let is_bad = |n: &u64| (pattern >> (n - 1)) & 1 == 1;
            let run = run(10, interval_ms, |batch, _| {
                fails(cause, batch.iter().any(is_bad))
            });
            assert_eq!(
                run.dropped,
                (1..=10).filter(is_bad).collect(),
                "{cause:?} {interval_ms}"
            );
            assert!(run.passed.is_sorted());
        }
    }
    let run = run(300, 0, |batch, _| fails(Cause::Unclear, batch[0] <= 250));
    assert_eq!((run.dropped.len(), run.passed.len()), (250, 50));
}

#[test]
fn a_message_is_kept_if_none_passes_after_it_or_the_system_is_only_busy() {
    for (cause, bad) in [
        (Cause::Unclear, 20),
        (Cause::TimedOut, 20),
        (Cause::Busy, 5),
    ] {
        let run = run(20, 0, |batch, _| fails(cause, batch.contains(&bad)));
        assert_eq!((run.passed.len(), run.dropped.len()), (19, 0));
        assert!(run.writes < END_MS / 9_000, "{} writes", run.writes);
    }
}

#[test]
fn an_outage_may_end_at_any_write_and_then_one_message_overtakes_at_most() {
    for (cause, end) in [Cause::Unclear, Cause::TimedOut]
        .into_iter()
        .flat_map(|cause| (0..80).map(move |end| (cause, end)))
    {
        let run = run(40, 0, |_, run| fails(cause, run.writes < end));
        assert!(
            run.passed.len() == 40 && run.passed[1..].is_sorted(),
            "{end}: {:?}",
            run.passed
        );
    }
    assert!(
        run(400, 100, |_, run| fails(
            Cause::Unclear,
            run.now_ms < 30_050
        ))
        .passed
        .is_sorted()
    );
}

#[test]
fn a_flapping_system_causes_no_drop() {
    for interval_ms in [0, 100, 3_000] {
        for (up, down) in (1..6).flat_map(|up| (1..30).map(move |down| (up, down))) {
            let by_count = run(60, interval_ms, |_, run| {
                fails(Cause::Unclear, run.writes % (up + down) < down)
            });
            let by_time = run(60, interval_ms, |_, run| {
                fails(Cause::Unclear, run.now_ms / 130 % (up + down) < down)
            });
            assert_eq!(
                (by_count.dropped.len(), by_time.dropped.len()),
                (0, 0),
                "{interval_ms} ms, up {up}, down {down}"
            );
        }
        for seed in 0..450_u64 {
            let mut state = seed;
            let run = run(60, interval_ms, |_, _| {
                state = state
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1_442_695_040_888_963_407);
                fails(Cause::Unclear, (state >> 33) % 10 <= seed % 9)
            });
            assert!(run.dropped.is_empty(), "{interval_ms} ms, seed {seed}");
        }
    }
}

#[test]
fn a_bad_message_at_the_head_does_not_hide_the_end_of_an_outage() {
    let run = run(10, 0, |batch, run| {
        fails(Cause::Unclear, run.now_ms < 60_000 || batch.contains(&1))
    });
    assert_eq!((run.passed.len(), run.dropped), (9, [1].into()));
}

#[test]
fn a_slow_system_clears_its_backlog_at_nearly_its_own_rate() {
    for (per_write_ms, per_message_ms) in [(0, 200), (0, 2_000), (8_000, 100)] {
        let run = run(1_000, 0, |batch, _| {
            let took_ms = per_write_ms + per_message_ms * batch.len() as u64;
            (
                (took_ms > TIMEOUT_MS).then_some(Cause::TimedOut),
                took_ms.min(TIMEOUT_MS),
            )
        });
        assert!(run.passed.len() == 1_000 && run.passed.is_sorted());
        assert!(
            run.now_ms < 1_200 * per_message_ms + 40 * per_write_ms,
            "{} ms",
            run.now_ms
        );
    }
}

/// True for about one number in `one_in`, without a pattern.
fn is_drawn(number: u64, one_in: u64) -> bool {
    let mixed = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    ((mixed ^ (mixed >> 32)).wrapping_mul(0xD6E8_FEB8_6659_FD93) >> 33).is_multiple_of(one_in)
}

fn hangs_if(condition: bool, otherwise_ms: u64) -> (Option<Cause>, u64) {
    if condition {
        (Some(Cause::TimedOut), TIMEOUT_MS)
    } else {
        (None, otherwise_ms)
    }
}

#[test]
fn one_hanging_message_in_a_hundred_leaves_the_others_their_rate() {
    let patterns: [fn(&u64) -> bool; 2] = [|n| n % 100 == 50, |n| is_drawn(*n, 100)];
    for (hangs, (interval_ms, write_ms)) in patterns
        .into_iter()
        .flat_map(|hangs| [(10, 2), (10, 15), (1, 1)].map(|ms| (hangs, ms)))
    {
        let messages = 120_000 / interval_ms;
        let run = run(messages, interval_ms, |batch, _| {
            hangs_if(batch.iter().any(hangs), write_ms)
        });
        assert!(
            run.passed
                .iter()
                .copied()
                .eq((1..=messages).filter(|n| !hangs(n)))
        );
        assert!(
            run.last_passed_ms < 120_000 + TIMEOUT_MS,
            "{} ms, one in {interval_ms} ms, {write_ms} ms a write",
            run.last_passed_ms
        );
        assert!(run.concurrent_max <= CONCURRENT_MAX);
    }
}

#[test]
fn a_write_that_ends_within_the_timeout_is_not_repeated() {
    for (is_slow, interval_ms) in [|n: &u64| *n == 5, |_: &u64| true]
        .into_iter()
        .flat_map(|is_slow: fn(&u64) -> bool| [0, 100, 10_000].map(|ms| (is_slow, ms)))
    {
        let mut sent = Vec::new();
        run(20, interval_ms, |batch, _| {
            sent.extend_from_slice(batch);
            let is_slow = batch.iter().any(is_slow);
            (None, if is_slow { TIMEOUT_MS - 1 } else { 2 })
        });
        assert_eq!(sent, Vec::from_iter(1..=20), "{interval_ms} ms");
    }
}

#[test]
fn a_hanging_message_delays_the_others_by_about_one_timeout_and_is_dropped_within_three() {
    for (interval_ms, hanging) in [100, 1_000, 7_000, 100_000]
        .into_iter()
        .flat_map(|interval_ms| [1, 2, 20].map(|hanging| (interval_ms, hanging)))
    {
        let mut delay_max_ms = 0;
        let mut dropped_ms = 0;
        let run = run(30, interval_ms, |batch, run| {
            let hangs = batch.contains(&hanging);
            if hangs {
                dropped_ms = run.now_ms + TIMEOUT_MS;
            } else {
                delay_max_ms = delay_max_ms.max(run.now_ms - batch[0] * interval_ms);
            }
            hangs_if(hangs, 20)
        });
        let waited_ms = dropped_ms - (hanging + 1) * interval_ms;
        assert!(
            delay_max_ms < TIMEOUT_MS + 5_000 && waited_ms < 3 * TIMEOUT_MS,
            "{interval_ms} ms, message {hanging}: {delay_max_ms} ms, {waited_ms} ms"
        );
        assert!(run.passed.len() == 29 && run.passed.is_sorted());
        assert_eq!(run.dropped, [hanging].into());
    }
}

#[test]
fn a_series_of_hanging_messages_delays_those_of_a_fast_system_by_a_timeout_and_ten_seconds() {
    for (first, write_ms, series) in [(1, 20, 4), (5, 2, 5), (5, 2, 30), (5, 20, 7)] {
        let hangs = |n: &u64| (first..first + series).contains(n);
        let run = run(series + 20, 10, |batch, _| {
            hangs_if(batch.iter().any(hangs), write_ms)
        });
        assert_eq!(run.dropped, (first..first + series).collect());
        assert!(
            run.passed.is_sorted() && run.last_passed_ms < TIMEOUT_MS + 10_000,
            "{series}, {write_ms} ms a write: {} ms",
            run.last_passed_ms
        );
    }
}

#[test]
fn an_outage_that_ends_while_the_oldest_message_hangs_keeps_the_order() {
    let mut has_ended = false;
    let mut oldest_attempts = 0;
    let run = run(300, 50, |batch, run| {
        let hangs = run.now_ms > 1_000 && !has_ended;
        oldest_attempts += u32::from(hangs && batch[0] == run.passed.len() as u64 + 1);
        has_ended = oldest_attempts == 4;
        hangs_if(hangs, 20)
    });
    assert!(run.passed.len() == 300 && run.passed.is_sorted());
}

#[test]
fn each_further_hanging_message_of_a_series_delays_the_others_by_two_seconds_at_most() {
    for series in [2, 5, 10, 20] {
        let run = run(series + 2, 0, |batch, _| {
            hangs_if(batch.iter().any(|n| *n <= series), 2)
        });
        assert_eq!(run.dropped, (1..=series).collect());
        assert!(
            run.last_passed_ms < 2 * TIMEOUT_MS + 4_000 + series * 2_000,
            "{series}: {} ms",
            run.last_passed_ms
        );
    }
}

#[test]
fn hanging_messages_before_the_first_success_do_not_cost_a_timeout_each() {
    let run = run(102, 0, |batch, _| hangs_if(batch[0] <= 100, 2));
    assert_eq!(run.dropped, (1..=100).collect());
    assert!(
        run.last_passed_ms < 200_000 + 2 * TIMEOUT_MS,
        "{} ms",
        run.last_passed_ms
    );
}

#[test]
fn hanging_messages_are_dropped_while_the_others_keep_coming() {
    let mut kept_max = 0;
    run(30_000, 10, |batch, run| {
        kept_max = kept_max.max(run.passed.len() / 99 - run.dropped.len());
        hangs_if(batch.iter().any(|n| n % 100 == 1 && *n > 1), 2)
    });
    assert!(kept_max < 100, "{kept_max} of 299");
    assert_eq!(
        run(500, 10, |batch, _| fails(
            Cause::TimedOut,
            batch.iter().any(|n| n % 100 == 50)
        ))
        .dropped
        .len(),
        5
    );
}

#[test]
fn randomly_missed_deadlines_delay_neither_good_messages_nor_drops() {
    let mut dropped = 0;
    let run = run(30_000, 10, |batch, run| {
        dropped = if run.now_ms < 300_000 {
            run.dropped.len()
        } else {
            dropped
        };
        hangs_if(
            batch.iter().any(|n| n % 100 == 50),
            if is_drawn(run.writes, 500) { 200 } else { 2 },
        )
    });
    assert!(
        run.passed.len() == 29_700 && run.last_passed_ms < 305_000,
        "{} ms",
        run.last_passed_ms
    );
    assert!(dropped > 150, "{dropped}");
}

#[test]
fn occasional_slow_answers_do_not_make_hanging_messages_cost_the_rate() {
    let run = run(20_000, 10, |batch, run| {
        hangs_if(
            batch.iter().any(|n| n % 100 == 50),
            if is_drawn(run.writes, 10) { 70 } else { 10 },
        )
    });
    assert!(
        run.passed.len() == 19_800 && run.last_passed_ms < 200_000 + TIMEOUT_MS,
        "{} ms",
        run.last_passed_ms
    );
}

#[test]
fn a_hanging_message_that_is_found_before_the_next_one_arrives_costs_no_timeout() {
    let mut delay_max_ms = 0;
    run(1_000, 100, |batch, run| {
        let hangs = batch.iter().any(|n| n % 7 == 0);
        if !hangs && batch[0] > 400 {
            delay_max_ms = delay_max_ms.max(run.now_ms - batch[0] * 100);
        }
        hangs_if(hangs, 2)
    });
    assert!(delay_max_ms < TIMEOUT_MS / 2, "{delay_max_ms} ms");
}

#[test]
fn a_system_with_few_workers_keeps_its_rate_and_a_message_that_waits_for_one_is_not_dropped() {
    for (workers, messages) in [1, 2, 8]
        .into_iter()
        .flat_map(|workers| [(workers, 1_000), (workers, 20_000)])
    {
        let mut last_good_ms = 0;
        let run = run(messages, 10, |batch, run| {
            last_good_ms = if batch.contains(&messages) {
                run.now_ms
            } else {
                last_good_ms
            };
            let is_full = run
                .concurrent
                .values()
                .filter(|attempt| attempt.messages[0].position % 100 == 50)
                .count()
                >= workers;
            hangs_if(
                is_full || batch.iter().any(|n| n % 100 == 50),
                if batch.contains(&777) { 3_000 } else { 2 },
            )
        });
        assert!(
            run.dropped.iter().all(|n| n % 100 == 50),
            "{workers} workers: {:?}",
            run.dropped
        );
        assert_eq!(
            run.passed.len() as u64,
            messages / 100 * 99,
            "{workers} workers"
        );
        assert!(
            messages == 1_000 || last_good_ms < messages * 10 * 10 / 8,
            "{workers} workers: {last_good_ms} ms"
        );
    }
}

#[test]
fn a_system_that_hangs_at_random_or_for_a_time_causes_no_drop_of_a_good_message() {
    for (interval_ms, seed) in [10, 300, 5_000]
        .into_iter()
        .flat_map(|interval_ms| (0..200).map(move |seed| (interval_ms, seed)))
    {
        let random = run(200, interval_ms, |_, run| {
            hangs_if(is_drawn(run.writes + seed * 10_000, 2 + seed % 9), 2)
        });
        assert_eq!(
            (random.passed.len(), random.dropped.len()),
            (200, 0),
            "{interval_ms} ms, seed {seed}"
        );
    }
    for begin_ms in (0..30).map(|step| 20_000 + step * 1_013) {
        let run = run(6_000, 10, |batch, run| {
            let is_down = (begin_ms..begin_ms + 600_000).contains(&run.now_ms);
            hangs_if(
                is_down || batch.iter().any(|n| n % 1_000 == 50),
                if batch.iter().any(|n| n % 700 == 0) {
                    9_000
                } else {
                    2
                },
            )
        });
        assert!(
            run.passed.len() == 5_994 && run.dropped.iter().all(|n| n % 1_000 == 50),
            "{begin_ms}: {:?}",
            run.dropped
        );
    }
}

#[test]
fn a_slow_message_is_postponed_after_a_timeout_but_never_dropped() {
    for (slow_ms, hanging) in [(100, 1), (2_000, 1), (14_000, 1), (2_000, 10)] {
        let hangs = |n: &u64| n % 100 == 50 && n / 100 < hanging;
        let run = run(2_000, 10, |batch, _| {
            match (batch.iter().any(hangs), batch.iter().any(|n| n % 100 == 0)) {
                (false, true) => (None, slow_ms),
                (hangs, _) => fails(Cause::TimedOut, hangs),
            }
        });
        assert_eq!(
            run.dropped,
            (1..=2_000).filter(hangs).collect(),
            "{slow_ms} ms"
        );
        assert_eq!(run.passed.len() as u64, 2_000 - hanging, "{slow_ms} ms");
    }
}

#[test]
fn a_system_that_hangs_for_all_messages_and_then_is_slower_keeps_their_order() {
    for (end_ms, later_ms) in
        (1..40).flat_map(|end| [2, 300, 3_000].map(|later_ms| (end * 3_700, later_ms)))
    {
        let run = run(200, 100, |_, run| match run.now_ms {
            ..2_000 => (None, 2),
            now_ms if now_ms < end_ms => fails(Cause::TimedOut, true),
            _ => (None, later_ms),
        });
        let overtaking = run
            .passed
            .windows(2)
            .filter(|pair| pair[0] > pair[1])
            .count();
        assert!(
            run.passed.len() == 200 && overtaking <= 1,
            "{end_ms}, {later_ms}: {:?}",
            run.passed
        );
    }
}

#[test]
fn a_message_that_is_set_aside_after_repeated_writes_has_been_failing_since_the_first() {
    let mut isolation = Isolation::new(
        100,
        (Duration::from_millis(500), Duration::from_secs(10)),
        Writes::Concurrent,
    );
    let start = Instant::now();
    let attempt = Run::default().attempt(&[1], (Some(Cause::Busy), 2), None);
    let is_repeated = |second: &u64| {
        isolation.written(&attempt, start + Duration::from_secs(*second)) == Decision::Pause
    };
    assert!((1..100).contains(&(0..100).take_while(is_repeated).count()));
    assert_eq!(isolation.aside().since(), Some(start));
}

#[test]
fn a_bad_last_message_does_not_keep_the_earlier_ones_queued() {
    let run = run(100, 0, |batch, _| {
        fails(Cause::Unclear, batch.iter().any(|n| n % 10 == 0))
    });
    assert_eq!(run.dropped, (1..10).map(|n| n * 10).collect());
}

#[test]
fn a_hanging_message_costs_no_timeout_if_the_next_one_arrives_after_a_pause() {
    let mut delay_max_ms = 0;
    run(200, 1_000, |batch, run| {
        let hangs = batch.iter().any(|n| n % 5 == 3);
        if !hangs && batch[0] > 100 {
            delay_max_ms = delay_max_ms.max(run.now_ms - batch[0] * 1_000);
        }
        hangs_if(hangs, 2)
    });
    assert!(delay_max_ms < 1_000, "{delay_max_ms} ms");
}

#[test]
fn rare_hanging_messages_do_not_reorder_those_of_a_system_with_varying_latency() {
    let run = run(20_000, 10, |batch, run| {
        let took_ms = if is_drawn(run.writes, 20) { 100 } else { 1 };
        hangs_if(batch.iter().any(|n| n % 3_000 == 53), took_ms)
    });
    assert!(run.passed.len() == 19_993 && run.passed.is_sorted());
}

#[test]
fn more_hanging_messages_than_concurrent_retries_stop_neither_late_messages_nor_drops() {
    let run = run(200_000, 1, |batch, run| {
        let took_ms = if is_drawn(run.writes, 50) { 15 } else { 1 };
        hangs_if(batch.iter().any(|n| n % 100 == 53), took_ms)
    });
    assert_eq!(run.passed.len(), 198_000);
    assert!(run.last_passed_ms < 205_000, "{} ms", run.last_passed_ms);
    assert!(run.dropped.len() > 100, "{}", run.dropped.len());
}

#[test]
fn a_message_that_crashes_the_system_does_not_stop_the_others() {
    let mut up_at_ms = 0;
    let run = run(20, 0, |batch, run| {
        if run.now_ms < up_at_ms {
            return (Some(Cause::Outage), 1);
        }
        if batch.contains(&3) {
            up_at_ms = run.now_ms + 3_000;
        }
        fails(Cause::Unclear, batch.contains(&3))
    });
    assert_eq!(run.passed.len(), 19);
}

#[test]
fn a_bridge_that_loses_every_other_connection_at_random_keeps_the_order() {
    for seed in 0..20 {
        let run = run_with(Writes::AnsweredInOrder, 500, 0, |_, run| {
            fails(Cause::Unclear, is_drawn(run.writes + seed * 10_000, 2))
        });
        assert!(
            run.passed.len() == 500 && run.passed.is_sorted(),
            "seed {seed}"
        );
    }
}

#[test]
fn a_bridge_that_loses_a_connection_between_refusals_keeps_the_order() {
    for lost in 2..100 {
        let mut is_lost = false;
        let run = run_with(Writes::AnsweredInOrder, 100, 0, |batch, _| {
            let is_bad = batch.iter().any(|n| n % 20 == 1);
            let loses = !is_bad && batch.contains(&lost) && !std::mem::replace(&mut is_lost, true);
            fails(Cause::Unclear, is_bad || loses)
        });
        assert!(
            run.passed.len() == 95 && run.passed.is_sorted(),
            "{lost}: {:?}",
            run.passed
        );
        // Only the first refusal and the one after the lost connection cost pauses.
        assert!(run.pauses <= 10, "{lost}: {} pauses", run.pauses);
    }
}
