use troupemq_core::backpressure::{FULL, Reading};

use super::*;

const UNIT: u32 = FULL / 1000;
const CEILING: u32 = FULL / 4 * 3;

fn start(windows: &ReceiverWindows, usage: Usage<'_>, fill: u32) -> bool {
    windows
        .start(usage, Monitor::new(fill, UNIT, true))
        .is_some()
}

/// Records a sample of a receiver that finishes 10 messages in each step of 0.1 s. Without a fill,
/// it is unreadable.
fn record(windows: &ReceiverWindows, usage: Usage<'_>, step: u64, fill: Option<u32>) -> Decision {
    let plan = windows.plan(usage, Request::default()).unwrap();
    let reading = fill.map(|fill| Reading {
        fill,
        messages: fill / UNIT,
        position: 10 * step,
        discards_beyond: None,
    });
    windows
        .record(
            usage,
            Sample {
                plan,
                reading,
                now: Duration::from_millis(100 * step),
            },
        )
        .unwrap()
}

#[test]
fn a_full_receiver_is_released_only_while_a_waiting_message_has_a_receiver_with_capacity() {
    for (other_fill, has_session, is_waiting) in [
        (0, true, true),
        (CEILING, true, true),
        (0, false, true),
        (0, true, false),
    ] {
        let is_released = other_fill == 0 && has_session && is_waiting;
        let route = Arc::new(ClientRoute::new(
            "other".into(),
            0,
            RouteState {
                connection: None,
                persistent: has_session,
            },
        ));
        let windows = ReceiverWindows::default();
        let counters = [0, 0].map(AtomicU32::new);
        let [full, other] = counters.each_ref().map(Usage);
        start(&windows, full, CEILING);
        start(&windows, other, other_fill);
        let others = [
            Other {
                key: full.key(),
                route: None,
            },
            Other {
                key: other.key(),
                route: Some(route),
            },
        ];
        let Wait {
            mut turn, delayed, ..
        } = windows.wait(full, [full.key()].into_iter(), &others);
        let _delayed = is_waiting.then_some(delayed);
        for step in 1..20 {
            record(&windows, full, step, Some(CEILING));
        }
        assert_eq!(windows.status(full).unwrap().held_publishers, 1);
        record(&windows, full, 20, Some(CEILING));
        assert_eq!(
            [
                turn.try_recv().is_ok(),
                windows.status(full).unwrap().is_released
            ],
            [is_released; 2]
        );
    }
}

#[test]
fn publishers_with_few_messages_fill_the_free_capacity() {
    for (free, backlog_len, expected) in [
        (81, 1, 81),
        (81, 2, 41),
        (81, 100, 11),
        (1, 1, 1),
        (0, 1, 0),
    ] {
        let windows = ReceiverWindows::default();
        let counter = AtomicU32::new(0);
        let usage = Usage(&counter);
        start(&windows, usage, CEILING);
        let waits: Vec<_> = (0..200)
            .map(|_| windows.wait(usage, std::iter::empty(), &[]))
            .collect();
        for wait in &waits {
            wait.backlog_len.store(backlog_len, Ordering::Relaxed);
        }
        record(&windows, usage, 1, Some(CEILING - free * UNIT));
        let resumed = waits
            .into_iter()
            .map_while(|mut wait| wait.turn.try_recv().ok());
        assert_eq!(resumed.count(), expected, "{backlog_len} each in {free}");
    }
}

#[test]
fn a_publisher_whose_turn_found_no_room_keeps_its_place() {
    let windows = ReceiverWindows::default();
    let counter = AtomicU32::new(0);
    let usage = Usage(&counter);
    start(&windows, usage, CEILING);
    let wait = || windows.wait(usage, std::iter::empty(), &[]);
    let (first, mut second) = (wait(), wait());
    record(&windows, usage, 1, Some(CEILING - UNIT));
    let mut again = wait();
    windows.keep_place(&mut again, first.place);
    record(&windows, usage, 2, Some(CEILING - UNIT));
    assert!(again.turn.try_recv().is_ok() && second.turn.try_recv().is_err());
}

#[test]
fn publishers_resume_in_order_up_to_the_free_capacity() {
    let windows = ReceiverWindows::default();
    let counter = AtomicU32::new(0);
    let usage = Usage(&counter);
    assert_eq!(windows.verdict(usage, UNIT, false, false, || None), None);
    assert!(start(&windows, usage, CEILING) && !start(&windows, usage, CEILING));
    assert!(!usage.has_room(UNIT, windows.window()));
    assert_eq!(
        windows.verdict(usage, UNIT, false, false, || None),
        Some(Verdict::Wait)
    );
    let mut turns: Vec<_> = (0..3)
        .map(|_| windows.wait(usage, std::iter::empty(), &[]).turn)
        .collect();

    assert!(!record(&windows, usage, 1, Some(CEILING - 16 * UNIT)).stops());
    assert_eq!(
        turns
            .iter_mut()
            .map(|turn| turn.try_recv().ok())
            .collect::<Vec<_>>(),
        [Some(8), Some(8), None]
    );
    assert_eq!(
        [true, false].map(|has_turn| windows.verdict(usage, UNIT, has_turn, false, || None)),
        [Some(Verdict::Admit), Some(Verdict::Wait)]
    );

    record(&windows, usage, 2, None);
    assert!(turns[2].try_recv().is_ok());
    assert_eq!(
        windows.verdict(usage, UNIT, false, false, || None),
        Some(Verdict::Ignore)
    );

    assert!(record(&windows, usage, 3, Some(0)).stops());
    assert!(usage.has_room(UNIT, windows.window()) && windows.monitors.lock().is_empty());
}

#[test]
fn the_count_of_a_stalled_receiver_never_reaches_the_flags() {
    let counter = AtomicU32::new(0);
    (0..10_000).for_each(|_| Usage(&counter).add(FULL, false));
    assert_eq!(counter.load(Ordering::Relaxed) & !USED, 0);
}

#[test]
fn each_reading_checks_a_part_of_the_waiting_publishers_for_closed_connections() {
    let windows = ReceiverWindows::default();
    let counter = AtomicU32::new(0);
    let usage = Usage(&counter);
    start(&windows, usage, CEILING);
    let mut waits: Vec<_> = (0..6 * SWEEP_MAX)
        .map(|_| windows.wait(usage, std::iter::empty(), &[]))
        .collect();
    let parts_left_after = |step| {
        record(&windows, usage, step, Some(CEILING));
        windows.monitors.lock()[&usage.key()].waiting.len() / SWEEP_MAX
    };
    waits.retain(|wait| wait.place % 2 == 0);
    assert_eq!([1, 2, 3, 4].map(parts_left_after), [5, 4, 3, 3]);
    drop(waits);
    assert_eq!([5, 6].map(parts_left_after), [1, 0]);
}

#[test]
fn the_counters_of_groups_that_ended_without_a_queue_do_not_pile_up() {
    let group = |number: usize| GroupId {
        share: number.to_string().into(),
        filter: "jobs".into(),
    };
    let windows = ReceiverWindows::default();
    for number in 0..1000 {
        windows.group(&group(number));
        windows.prune_groups(|it| *it == group(0));
    }
    assert!(windows.groups.read().len() <= 2);
    assert!(windows.existing_group(&group(0)).is_some());
}
