//! `Isolation` against models of an external system, on a virtual clock.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::isolation::{Attempt, Decision, Fate, Isolation, Step, Tried};
use super::sink::Cause;

const TIMEOUT_MS: u64 = 15_000;
const END_MS: u64 = 3_600_000;

#[derive(Default)]
struct Run {
    passed: Vec<u64>,
    dropped: BTreeSet<u64>,
    writes: u64,
    pauses: u64,
    now_ms: u64,
    last_passed_ms: u64,
}

/// Message n arrives at `n * interval_ms`. `system` returns a write's failure and duration.
fn run(messages: u64, interval_ms: u64, mut system: impl FnMut(&[u64], &Run) -> (Option<Cause>, u64)) -> Run {
    let mut isolation = Isolation::new(100, (Duration::from_millis(500), Duration::from_secs(10)), false);
    let (start, mut queue, mut run) = (Instant::now(), (1..=messages).collect::<BTreeSet<u64>>(), Run::default());
    let (at, ms) = (|ms| start + Duration::from_millis(ms), |time: Duration| u64::try_from(time.as_millis()).unwrap());
    while !queue.is_empty() && run.now_ms < END_MS {
        let arrived = queue.iter().copied().take_while(|n| n * interval_ms <= run.now_ms);
        let new: Vec<u64> = arrived.filter(|n| !isolation.aside().contains(*n)).take(100).collect();
        let (batch, is_retry) = match isolation.next(new.first().copied(), at(run.now_ms)) {
            Step::Write { messages, through } => (new.into_iter().take(messages).filter(|n| *n <= through).collect(), false),
            Step::Retry(positions) => (positions, true),
            Step::Wait(until) => {
                let arrival = queue.iter().map(|n| n * interval_ms).find(|ms| *ms > run.now_ms);
                run.now_ms = until.map(|until| ms(until - start)).into_iter().chain(arrival).min().unwrap();
                continue;
            }
        };
        let deadline_ms = isolation.deadline(batch.first().copied().filter(|_| is_retry), at(run.now_ms)).map_or(u64::MAX, ms);
        let (cause, took_ms) = system(&batch, &run);
        let is_abandoned = took_ms > deadline_ms;
        let (cause, took_ms) = if is_abandoned { (Some(Cause::TimedOut), deadline_ms) } else { (cause, took_ms) };
        (run.writes, run.now_ms) = (run.writes + 1, run.now_ms + took_ms);
        let fate = if cause.is_none() { Fate::Passed } else { Fate::Unfinished };
        let messages = batch.iter().map(|&position| Tried { position, received_at_ms: 0, fate }).collect();
        let attempt = Attempt { messages, cause, took: Duration::from_millis(took_ms), is_abandoned };
        match if is_retry { isolation.retried(&attempt, at(run.now_ms)) } else { isolation.written(&attempt, at(run.now_ms)) } {
            Decision::Pause => (run.pauses, run.now_ms) = (run.pauses + 1, run.now_ms + ms(isolation.back_off())),
            Decision::Drop => run.dropped.extend(queue.take(&batch[0])),
            Decision::Continue | Decision::Report | Decision::Rewind => {}
        }
        if cause.is_none() {
            run.passed.extend(batch.iter().filter_map(|n| queue.take(n)));
            run.last_passed_ms = run.now_ms;
        }
    }
    run
}

fn fails(cause: Cause, condition: bool) -> (Option<Cause>, u64) {
    (condition.then_some(cause), if condition && cause == Cause::TimedOut { TIMEOUT_MS } else { 2 })
}

#[test]
fn one_bad_message_in_a_hundred_costs_no_further_pause_and_few_writes() {
    for interval_ms in [0, 1, 10] {
        let run = run(10_000, interval_ms, |batch, _| fails(Cause::Unclear, batch.iter().any(|n| n % 100 == 50)));
        assert_eq!((run.passed.len(), run.dropped.len(), run.pauses), (9_900, 100, 2));
        assert!(run.passed.is_sorted());
        assert!(interval_ms > 0 || run.writes < 100 * 20, "{} writes", run.writes);
        assert!(interval_ms == 0 || run.last_passed_ms < 10_000 * interval_ms + 100, "{} ms", run.last_passed_ms);
    }
}

#[test]
fn any_pattern_of_bad_messages_is_dropped_and_the_others_keep_their_order() {
    for (cause, interval_ms) in [(Cause::Unclear, 0), (Cause::Unclear, 700), (Cause::TimedOut, 0)] {
        for pattern in 0..512_u64 {
            let is_bad = |n: &u64| (pattern >> (n - 1)) & 1 == 1;
            let run = run(10, interval_ms, |batch, _| fails(cause, batch.iter().any(is_bad)));
            assert_eq!(run.dropped, (1..=10).filter(is_bad).collect(), "{cause:?} {interval_ms}");
            assert!(run.passed.is_sorted());
        }
    }
    let run = run(300, 0, |batch, _| fails(Cause::Unclear, batch[0] <= 250));
    assert_eq!((run.dropped.len(), run.passed.len()), (250, 50));
}

#[test]
fn a_message_is_kept_if_none_passes_after_it_or_the_system_is_only_busy() {
    for (cause, bad) in [(Cause::Unclear, 20), (Cause::TimedOut, 20), (Cause::Busy, 5)] {
        let run = run(20, 0, |batch, _| fails(cause, batch.contains(&bad)));
        assert_eq!((run.passed.len(), run.dropped.len()), (19, 0));
        assert!(run.writes < END_MS / 9_000, "{} writes", run.writes);
    }
}

#[test]
fn an_outage_may_end_at_any_write_and_then_one_message_overtakes_at_most() {
    for (cause, end) in [Cause::Unclear, Cause::TimedOut].into_iter().flat_map(|cause| (0..80).map(move |end| (cause, end))) {
        let run = run(40, 0, |_, run| fails(cause, run.writes < end));
        assert!(run.passed.len() == 40 && run.passed[1..].is_sorted(), "{end}: {:?}", run.passed);
    }
    assert!(run(400, 100, |_, run| fails(Cause::Unclear, run.now_ms < 30_050)).passed.is_sorted());
}

#[test]
fn a_flapping_system_causes_no_drop() {
    for interval_ms in [0, 100, 3_000] {
        for (up, down) in (1..6).flat_map(|up| (1..30).map(move |down| (up, down))) {
            let by_count = run(60, interval_ms, |_, run| fails(Cause::Unclear, run.writes % (up + down) < down));
            let by_time = run(60, interval_ms, |_, run| fails(Cause::Unclear, run.now_ms / 130 % (up + down) < down));
            assert_eq!((by_count.dropped.len(), by_time.dropped.len()), (0, 0), "{interval_ms} ms, up {up}, down {down}");
        }
        for seed in 0..450_u64 {
            let mut state = seed;
            let run = run(60, interval_ms, |_, _| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                fails(Cause::Unclear, (state >> 33) % 10 <= seed % 9)
            });
            assert!(run.dropped.is_empty(), "{interval_ms} ms, seed {seed}");
        }
    }
}

#[test]
fn a_bad_message_at_the_head_does_not_hide_the_end_of_an_outage() {
    let run = run(10, 0, |batch, run| fails(Cause::Unclear, run.now_ms < 60_000 || batch.contains(&1)));
    assert_eq!((run.passed.len(), run.dropped), (9, [1].into()));
}

#[test]
fn a_slow_system_clears_its_backlog_at_nearly_its_own_rate() {
    for (per_write_ms, per_message_ms) in [(0, 200), (0, 2_000), (8_000, 100)] {
        let run = run(1_000, 0, |batch, _| {
            let took_ms = per_write_ms + per_message_ms * batch.len() as u64;
            ((took_ms > TIMEOUT_MS).then_some(Cause::TimedOut), took_ms.min(TIMEOUT_MS))
        });
        assert!(run.passed.len() == 1_000 && run.passed.is_sorted());
        assert!(run.now_ms < 1_200 * per_message_ms + 40 * per_write_ms, "{} ms", run.now_ms);
    }
}

#[test]
fn one_hanging_message_in_a_hundred_leaves_the_others_their_rate() {
    for (messages, hanging) in [(3_000, 30), (30_000, 300)] {
        let run = run(messages, 10, |batch, _| fails(Cause::TimedOut, batch.iter().any(|n| n % 100 == 50)));
        assert!(run.passed.len() as u64 == messages - hanging && run.passed.is_sorted());
        assert!(run.last_passed_ms * 8 < messages * 10 * 10, "{} ms for {messages}", run.last_passed_ms);
        assert!(run.dropped.iter().all(|n| n % 100 == 50));
    }
    assert_eq!(run(500, 10, |batch, _| fails(Cause::TimedOut, batch.iter().any(|n| n % 100 == 50))).dropped.len(), 5);
}

#[test]
fn a_slow_message_is_postponed_after_a_timeout_but_never_dropped() {
    for (slow_ms, hanging) in [(100, 1), (2_000, 1), (14_000, 1), (2_000, 10)] {
        let hangs = |n: &u64| n % 100 == 50 && n / 100 < hanging;
        let run = run(2_000, 10, |batch, _| match (batch.iter().any(hangs), batch.iter().any(|n| n % 100 == 0)) {
            (false, true) => (None, slow_ms),
            (hangs, _) => fails(Cause::TimedOut, hangs),
        });
        assert_eq!(run.dropped, (1..=2_000).filter(hangs).collect(), "{slow_ms} ms");
        assert_eq!(run.passed.len() as u64, 2_000 - hanging, "{slow_ms} ms");
    }
}

#[test]
fn a_system_that_hangs_for_all_messages_and_then_is_slower_keeps_their_order() {
    for (end_ms, later_ms) in (1..40).flat_map(|end| [2, 300, 3_000].map(|later_ms| (end * 3_700, later_ms))) {
        let run = run(200, 100, |_, run| match run.now_ms {
            ..2_000 => (None, 2),
            now_ms if now_ms < end_ms => fails(Cause::TimedOut, true),
            _ => (None, later_ms),
        });
        let overtaking = run.passed.windows(2).filter(|pair| pair[0] > pair[1]).count();
        assert!(run.passed.len() == 200 && overtaking <= 1, "{end_ms}, {later_ms}: {:?}", run.passed);
    }
}
