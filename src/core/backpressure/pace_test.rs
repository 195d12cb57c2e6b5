use super::*;

const UNIT: u32 = 1000;

fn reading(messages: u32, position: u64) -> Reading {
    Reading {
        fill: messages * UNIT,
        messages,
        position,
        discards_beyond: None,
    }
}

#[test]
fn a_receiver_stays_slow_below_20_messages_a_second_in_any_batches_and_queue() {
    for (batch, every_ms, is_slow) in [
        (1, 200, true),
        (1, 60, true),
        (15, 1000, true),
        (1, 40, false),
        (35, 1500, false),
    ] {
        for messages in [15, 700] {
            let mut progress = Progress::default();
            for now_ms in (20..20_000).step_by(20) {
                progress.observe(reading(messages, now_ms / every_ms * batch), 20, UNIT);
                assert_eq!(
                    progress.stays_slow,
                    is_slow && now_ms >= 2_000,
                    "{batch} in {every_ms} ms, at {now_ms} ms"
                );
            }
        }
    }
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

#[test]
fn a_receiver_of_few_large_messages_is_not_slow() {
    let mut progress = Progress::default();
    for now_ms in (100..10_000).step_by(100) {
        progress.observe(
            Reading {
                fill: 750 * UNIT,
                ..reading(6, now_ms / 300)
            },
            100,
            UNIT,
        );
        assert_eq!(
            [true, false].map(|is_auto| progress.pace(is_auto, false)),
            [Pace::Normal; 2],
            "at {now_ms} ms"
        );
    }
}
