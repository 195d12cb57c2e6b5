use super::*;

const UNIT: u32 = 1000;

fn reading(messages: u32, position: u64) -> QueueReading {
    QueueReading { fill: messages * UNIT, messages, position }
}

#[test]
fn the_pace_follows_the_progress() {
    let mut progress = Progress::default();
    let mut after = |waited_ms, position| {
        progress.observe(reading(700, position), waited_ms, UNIT);
        progress.pace
    };
    assert_eq!(
        [after(0, 0), after(400, 10), after(400, 19), after(100, 19)],
        [Pace::Normal, Pace::Normal, Pace::Normal, Pace::Slow]
    );
    assert_eq!(
        [after(1_800, 19), after(100, 19), after(100, 20), after(100, 30)],
        [Pace::Slow, Pace::Stalled, Pace::Slow, Pace::Normal]
    );
}

#[test]
fn a_receiver_stays_slow_below_20_messages_a_second_in_any_batches_and_queue() {
    for (batch, every_ms, is_slow) in [(1, 200, true), (1, 60, true), (15, 1000, true), (1, 40, false), (35, 1500, false)] {
        for messages in [15, 700] {
            let mut progress = Progress::default();
            for now_ms in (20..20_000).step_by(20) {
                progress.observe(reading(messages, now_ms / every_ms * batch), 20, UNIT);
                assert_eq!(progress.stays_slow, is_slow && now_ms >= 2_000, "{batch} in {every_ms} ms, at {now_ms} ms");
            }
        }
    }
}

#[test]
fn the_grace_counts_only_while_others_are_delayed_and_returns_at_half_empty() {
    let mut grace = Grace::default();
    grace.on_full(60_000, false);
    grace.on_full(1_900, true);
    assert!(!grace.is_released());
    grace.on_full(100, true);
    for _ in 0..5 {
        grace.on_half_empty(100, 1000);
        assert!(grace.is_released());
    }
    grace.on_half_empty(100, 1000);
    assert!(!grace.is_released());
    grace.on_half_empty(30_000, 1000);
    assert!(grace.is_unused());
}

#[test]
fn batches_do_not_renew_the_grace_and_a_fast_receiver_keeps_it() {
    for (full_ms, queue_len_max, is_released) in [(500, 1000, true), (80, 1000, false), (80, 20, true)] {
        let mut grace = Grace::default();
        for _ in 0..100 {
            grace.on_full(full_ms, true);
            grace.on_half_empty(5, queue_len_max);
        }
        assert_eq!(grace.is_released(), is_released, "{full_ms} ms, {queue_len_max} messages");
    }
}

#[test]
fn a_receiver_that_is_left_alone_is_waited_for_again_without_a_new_grace() {
    let mut grace = Grace::after_overflow();
    grace.on_full(100, true);
    for _ in 0..3 {
        grace.on_shared_message();
        grace.on_full(9_000, false);
        assert!(grace.is_released());
    }
    grace.on_full(1_000, false);
    assert!(!grace.is_released());
    grace.on_full(1, true);
    assert!(grace.is_released());
}

#[test]
fn a_receiver_that_fills_and_empties_in_turn_delays_others_for_less_than_a_tenth_of_the_time() {
    let (mut grace, mut delayed) = (Grace::default(), 0);
    for step in 0..3_000 {
        grace.on_shared_message();
        if step % 20 < 10 {
            grace.on_half_empty(100, 1000);
        } else {
            delayed += u32::from(!grace.is_released());
            grace.on_full(100, !grace.is_released());
        }
    }
    assert!((20..300).contains(&delayed), "{delayed} of 3,000");
}

#[test]
fn only_a_steady_thousand_messages_a_second_are_fast() {
    for (batch, every_ms, is_fast) in [(50, 20, true), (50, 100, false), (750, 500, false)] {
        let mut progress = Progress::default();
        let fast = (0..10_000).step_by(10).filter(|now_ms| {
            progress.observe(reading(700, now_ms / every_ms * batch), 10, UNIT);
            progress.is_fast(10)
        });
        assert_eq!(fast.count() > 300, is_fast, "{batch} in {every_ms} ms");
    }
}
