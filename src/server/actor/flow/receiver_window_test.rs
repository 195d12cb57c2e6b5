use super::*;

const UNIT: u32 = FULL / 1000;

fn sample(fill: u32, pace: Pace) -> Sample {
    Sample { seen: 0, fill, pace, elapsed_ms: 100, uses_grace: true, occupancy: None }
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
fn a_full_receiver_is_released_only_while_a_waiting_message_has_a_receiver_with_capacity() {
    for (other_fill, has_session, is_waiting) in [(0, true, true), (USABLE, true, true), (0, false, true), (0, true, false)] {
        let is_released = other_fill == 0 && has_session && is_waiting;
        let route = Arc::new(ClientRoute::new("other".into(), 0, RouteState { connection: None, persistent: has_session }));
        let (windows, counters) = (ReceiverWindows::default(), [0, 0].map(AtomicU32::new));
        let [full, other] = counters.each_ref().map(Usage);
        windows.start(full, USABLE);
        windows.start(other, other_fill);
        let Wait { mut turn, delayed, .. } =
            windows.wait(full, [full.key()].into_iter(), &[(full.key(), None), (other.key(), Some(route))]);
        let _delayed = is_waiting.then_some(delayed);
        for _ in 0..19 {
            windows.record(full, sample(USABLE, Pace::Normal), UNIT);
        }
        assert_eq!(windows.status(full).unwrap().held_publishers, 1);
        windows.record(full, sample(USABLE, Pace::Normal), UNIT);
        assert_eq!([turn.try_recv().is_ok(), windows.status(full).unwrap().is_released], [is_released; 2]);
    }
}

#[test]
fn publishers_resume_in_order_up_to_the_free_capacity() {
    let (windows, counter) = (ReceiverWindows::default(), AtomicU32::new(0));
    let usage = Usage(&counter);
    assert_eq!(windows.verdict(usage, UNIT, false, false, || None), None);
    assert!(windows.start(usage, USABLE).is_some() && windows.start(usage, USABLE).is_none());
    assert!(!usage.has_room(UNIT, windows.limits()));
    assert_eq!(windows.verdict(usage, UNIT, false, false, || None), Some(Verdict::Wait));
    let mut turns: Vec<_> = (0..3).map(|_| windows.wait(usage, std::iter::empty(), &[]).turn).collect();

    assert_eq!(windows.record(usage, sample(USABLE - 16 * UNIT, Pace::Normal), UNIT), Next::Soon);
    assert_eq!(turns.iter_mut().map(|turn| turn.try_recv().ok()).collect::<Vec<_>>(), [Some(8), Some(8), None]);
    assert_eq!(
        [true, false].map(|has_turn| windows.verdict(usage, UNIT, has_turn, false, || None)),
        [Some(Verdict::Admit), Some(Verdict::Wait)]
    );

    windows.record(usage, sample(USABLE, Pace::Stalled), UNIT);
    assert!(turns[2].try_recv().is_ok());
    assert_eq!(windows.verdict(usage, UNIT, false, false, || None), Some(Verdict::Ignore));

    assert_eq!(windows.record(usage, sample(0, Pace::Normal), UNIT), Next::Stop);
    assert!(usage.has_room(UNIT, windows.limits()) && windows.monitors.lock().is_empty());
}

#[test]
fn the_count_of_a_stalled_receiver_never_reaches_the_flags() {
    let counter = AtomicU32::new(0);
    (0..10_000).for_each(|_| Usage(&counter).add(FULL, false));
    assert_eq!(counter.load(Ordering::Relaxed) & !USED, 0);
}
