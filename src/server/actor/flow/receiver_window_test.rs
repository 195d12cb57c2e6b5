use super::*;

const UNIT: u32 = FULL / 1000;

fn reading(messages: u32, position: u64) -> QueueReading {
    QueueReading { fill: messages * UNIT, messages, position }
}

#[test]
fn the_windows_of_all_nodes_fit_above_the_ceiling() {
    for nodes in 1..=9 {
        let limits = Limits::new(nodes);
        assert_eq!(limits.ceiling + (nodes - 1) * limits.window, USABLE);
        assert_eq!(limits.allowance(limits.relaxed()), limits.window);
        assert!(!limits.admits(limits.ceiling, 0, 1));
    }
}

#[test]
fn a_small_queue_is_never_overfilled_and_never_blocked_while_empty() {
    let limits = Limits::new(1);
    for limit in 1..=20 {
        let weight = fraction(1, limit);
        for length in 0..=limit {
            let admitted = (0..).take_while(|sent| limits.admits(fraction(length, limit), sent * weight, weight)).count() as u64;
            assert!(length + admitted <= limit && (length > 0 || admitted > 0), "{length} + {admitted} of {limit}");
        }
    }
}

#[test]
fn the_pace_follows_the_progress() {
    let mut progress = Progress::default();
    let mut after = |waited_ms, position| {
        progress.observe(reading(700, position), waited_ms);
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
fn publishers_resume_in_order_as_far_as_there_is_room() {
    let (windows, counter) = (ReceiverWindows::default(), AtomicU32::new(0));
    let usage = Usage(&counter);
    assert_eq!(windows.verdict(usage, UNIT, false), None);
    assert!(windows.start(usage, USABLE).is_some() && windows.start(usage, USABLE).is_none());
    assert!(!usage.has_room(UNIT, windows.limits()));
    assert_eq!(windows.verdict(usage, UNIT, false), Some(Verdict::Wait));
    let mut turns: Vec<_> = (0..3).map(|_| windows.wait(usage)).collect();

    assert_eq!(windows.record(usage, 0, (USABLE - 16 * UNIT, Pace::Normal), UNIT), Next::Soon);
    assert_eq!(turns.iter_mut().map(|turn| turn.try_recv().ok()).collect::<Vec<_>>(), [Some(8), Some(8), None]);
    assert_eq!([true, false].map(|has_turn| windows.verdict(usage, UNIT, has_turn)), [Some(Verdict::Admit), Some(Verdict::Wait)]);

    windows.record(usage, 0, (USABLE, Pace::Stalled), UNIT);
    assert!(turns[2].try_recv().is_ok());
    assert_eq!(windows.verdict(usage, UNIT, false), Some(Verdict::Ignore));

    assert_eq!(windows.record(usage, 0, (0, Pace::Normal), UNIT), Next::Stop);
    assert!(usage.has_room(UNIT, windows.limits()) && windows.monitors.lock().is_empty());
}

#[test]
fn the_count_of_a_stalled_receiver_never_reaches_the_flags() {
    let counter = AtomicU32::new(0);
    (0..10_000).for_each(|_| Usage(&counter).add(FULL, false));
    assert_eq!(counter.load(Ordering::Relaxed) & !USED, 0);
}
