//! Tests of the grace period, with queues of ten messages and a period of 30 s.

use super::excess_test::{ON, finish, owners, send, session, size, with_rules};
use crate::replica::command::{Command, ConnectCommand};
use crate::replica::event::Event;
use crate::replica::format::body_of;
use crate::replica::outbox::OutboxEvent;
use crate::replica::queues::{Excess, GracePeriod};
use crate::replica::records::{QueueOwner, RecordKey, encode};
use crate::replica::testing::{Bench, Disk, connect, disconnect, message};
use crate::replica::{StoredLimits, since};
use crate::signal::shortage::Shortage;

fn shard() -> Bench {
    with_rules(since::GRACE_PERIODS, 30)
}

/// A shard whose session `a` has just disconnected.
fn with_absence(discard_oldest: bool) -> Bench {
    let mut bench = shard();
    bench.connect(ConnectCommand {
        discard_oldest,
        ..connect("a", ON)
    });
    bench.run(disconnect("a", ON, false));
    bench
}

fn set_shortage(bench: &mut Bench, shortage: Option<Shortage>) {
    bench.run(Command::SetShortage(shortage));
    let clear = shortage.map(|_| Command::SetShortage(None));
    assert_eq!(bench.state.clear_shortage_command(), clear);
}

fn causes(events: &[Event]) -> Vec<Option<Shortage>> {
    let cause = |event: &Event| {
        let Event::Outbox { event, .. } = event else {
            return None;
        };
        let OutboxEvent::Dropped(dropped) = &**event else {
            return None;
        };
        Some(dropped.shortage())
    };
    events.iter().filter_map(cause).collect()
}

/// Removes all expired excess as release 0.6.0 does, and returns the number of reports.
fn make_room(bench: &mut Bench) -> usize {
    let mut reports = 0;
    for owner in Vec::from_iter(bench.state.excesses.owners().cloned()) {
        let command = Command::DropExcess { owner };
        while let causes = causes(&bench.run(command.clone()).1)
            && !causes.is_empty()
        {
            assert!(causes.iter().all(|it| *it == Some(Shortage::GraceEnded)));
            reports += causes.len();
        }
    }
    reports
}

/// One second in which the subscriber gets `sent` messages and finishes `finished`. Returns whether
/// its queue took them all.
fn second(bench: &mut Bench, owner: &QueueOwner, sent: usize, finished: usize) -> bool {
    let before = bench.state.queue_of(owner).map_or(0, |it| it.entries.len());
    let after = send(bench, owner, sent, false);
    bench.pass(1_000);
    finish(bench, owner, finished);
    after == before + sent
}

#[test]
fn no_queue_takes_room_from_another() {
    let mut bench = shard();
    let max = crate::replica::queues::Held {
        entries: 8,
        bytes: 8,
    };
    bench.run(Command::SetExcessMax(max));
    for client in ["a", "b"] {
        bench.run(disconnect(client, ON, false));
        assert_eq!(send(&mut bench, &session(client), 300, false), 300);
    }
}

#[test]
fn a_lack_of_room_stops_new_excess_and_removes_nothing() {
    for discard_oldest in [false, true] {
        let mut bench = with_absence(discard_oldest);
        send(&mut bench, &session("a"), 30, false);
        set_shortage(&mut bench, Some(Shortage::Disk));
        let events = bench.enqueue("a", &message("t"));
        assert_eq!(causes(&events), [Some(Shortage::Disk)]);
        assert_eq!(send(&mut bench, &session("b"), 20, true), 10);
        assert_eq!(make_room(&mut bench), 0);
        let owner = session("a");
        bench.run(Command::DropExcess { owner });
        assert_eq!(bench.queued_seqs("a"), Vec::from_iter(1..=30));
        set_shortage(&mut bench, None);
        assert_eq!(send(&mut bench, &session("a"), 5, false), 35);
    }
}

#[test]
fn a_subscriber_that_catches_up_needs_no_further_room() {
    let mut bench = with_absence(false);
    send(&mut bench, &session("a"), 30, false);
    set_shortage(&mut bench, Some(Shortage::Memory));
    bench.connect(connect("a", ON));
    finish(&mut bench, &session("a"), 5);
    assert_eq!(send(&mut bench, &session("a"), 20, false), 30);
}

#[test]
fn the_limit_in_bytes_removes_old_messages_only_after_the_period() {
    for count in [5, 25] {
        let mut bench = with_absence(true);
        bench.run(Command::SetLimits(StoredLimits {
            queue_bytes_max: count * size(),
            reject: false,
        }));
        send(&mut bench, &session("a"), 40, false);
        let events = bench.enqueue("a", &message("t"));
        assert_eq!(causes(&events), [Some(Shortage::QueueBytes)]);
        assert_eq!(bench.queued_seqs("a"), Vec::from_iter(1..=count));
        bench.pass(30_000);
        bench.enqueue("a", &message("t"));
        assert_eq!(bench.queued_seqs("a"), Vec::from_iter(2..=count + 1));
    }
}

#[test]
fn only_expired_excess_gives_way() {
    for (discard_oldest, first_seq) in [(false, 1), (true, 591)] {
        let mut bench = with_absence(discard_oldest);
        send(&mut bench, &session("a"), 600, false);
        bench.pass(29_999);
        send(&mut bench, &session("b"), 90, false);
        assert_eq!(make_room(&mut bench), 0);
        bench.pass(1);
        assert_eq!(make_room(&mut bench), 590);
        let kept = Vec::from_iter(first_seq..first_seq + 10);
        assert_eq!(bench.queued_seqs("a"), kept);
        assert_eq!(bench.queued_seqs("b").len(), 90);
        // The messages in flight stay.
        bench.pass(30_000);
        assert_eq!(make_room(&mut bench), 40);
    }
}

#[test]
fn a_queue_takes_messages_until_the_announced_end_of_its_period() {
    let owner = session("a");
    for (mut bench, finished) in [(with_absence(false), 0), (shard(), 1)] {
        send(&mut bench, &owner, 9, false);
        assert_eq!(bench.state.grace_end_ms(&owner), None, "below the limit");
        send(&mut bench, &owner, 3, false);
        let end_ms = bench.state.grace_end_ms(&owner).unwrap();
        // The connected subscriber acknowledges, but keeps falling behind.
        while bench.state.last_at_local_ms() + 1_000 < end_ms {
            assert_eq!(bench.state.grace_end_ms(&owner), Some(end_ms));
            assert!(second(&mut bench, &owner, 2, finished));
        }
        bench.pass(1_000);
        // An acknowledgement after a second more would be a return, which begins a new period.
        assert!(!second(&mut bench, &owner, 2, 0));
        assert_eq!(bench.state.grace_end_ms(&owner), None, "full");
    }
}

#[test]
fn a_queue_without_room_announces_no_end_because_it_drops_already() {
    let mut bench = with_absence(false);
    send(&mut bench, &session("a"), 30, false);
    set_shortage(&mut bench, Some(Shortage::Memory));
    assert_eq!(bench.state.grace_end_ms(&session("a")), None);
}

#[test]
fn a_return_overtakes_the_removal_and_reject_keeps_everything() {
    for reject in [false, true] {
        let mut bench = with_absence(false);
        send(&mut bench, &session("a"), 90, false);
        bench.pass(30_000);
        assert_eq!(bench.state.expired_excess(&session("a")), 80);
        if reject {
            bench.run(Command::SetLimits(StoredLimits {
                queue_bytes_max: u64::MAX,
                reject,
            }));
        } else {
            bench.connect(connect("a", ON));
        }
        let owner = session("a");
        bench.run(Command::DropExcess { owner });
        assert_eq!(bench.queued_seqs("a").len(), 90);
    }
}

#[test]
fn a_burst_stays_while_its_subscriber_acknowledges() {
    let mut bench = with_rules(since::GRACE_PERIODS, 0);
    send(&mut bench, &session("a"), 100, true);
    bench.pass(9_999);
    assert_eq!(make_room(&mut bench), 0);
    bench.pass(1);
    assert_eq!(make_room(&mut bench), 50);
}

#[test]
fn a_subscriber_that_keeps_falling_behind_uses_its_period_up() {
    for owner in owners() {
        let mut bench = shard();
        let seconds = (0..100).take_while(|_| second(&mut bench, &owner, 12, 4));
        assert_eq!(seconds.count(), 30);
        assert!(!second(&mut bench, &owner, 1, 1));
        assert_eq!(bench.state.grace(&owner), None);
        assert!(make_room(&mut bench) > 100);
        finish(&mut bench, &owner, 45);
        assert!(second(&mut bench, &owner, 40, 0));
    }
}

#[test]
fn reconnecting_does_not_prolong_the_period() {
    let mut bench = shard();
    let owner = session("a");
    let seconds = (0..100).take_while(|_| {
        bench.run(disconnect("a", ON, false));
        bench.connect(connect("a", ON));
        second(&mut bench, &owner, 12, 4)
    });
    assert!((30..=33).contains(&seconds.count()));
}

#[test]
fn a_subscriber_that_catches_up_slowly_keeps_its_period() {
    for owner in owners() {
        let mut bench = shard();
        assert!((0..29).all(|_| {
            let before = bench
                .state
                .queue_of(&owner)
                .map_or(0, |it| it.entries.len());
            bench.pass(1_000);
            send(&mut bench, &owner, 10, false) == before + 10
        }));
        bench.pass(1_000);
        finish(&mut bench, &owner, 5);
        assert!((0..100).all(|_| second(&mut bench, &owner, 4, 5)));
        assert_eq!(make_room(&mut bench), 0);
        // It hangs again, and gets a whole period.
        bench.pass(29_000);
        assert!(second(&mut bench, &owner, 200, 0));
    }
}

#[test]
fn a_second_absence_gets_a_whole_period_once_the_backlog_has_shrunk() {
    let mut bench = with_absence(false);
    let owner = session("a");
    send(&mut bench, &owner, 80, false);
    bench.pass(29_000);
    bench.connect(connect("a", ON));
    assert!((0..20).all(|_| second(&mut bench, &owner, 1, 2)));
    bench.run(disconnect("a", ON, false));
    bench.pass(29_000);
    assert_eq!(send(&mut bench, &owner, 100, false), 160);
}

#[test]
fn excess_of_cluster_version_9_keeps_the_rest_of_its_period() {
    let mut bench = with_rules(since::QUEUE_EXCESS, 30);
    bench.run(disconnect("a", ON, false));
    send(&mut bench, &session("a"), 30, false);
    bench.pass(29_000);
    let (version, grace_s) = (since::GRACE_PERIODS, 30);
    bench.run(Command::Configure { version, grace_s });
    assert_eq!(send(&mut bench, &session("a"), 30, false), 60);
    bench.pass(1_000);
    assert_eq!(send(&mut bench, &session("a"), 30, false), 60);
    assert_eq!(make_room(&mut bench), 50);
}

#[test]
fn each_change_is_written() {
    let mut bench = shard();
    let disk = Disk::default();
    for step in 0..50 {
        match step {
            15 => set_shortage(&mut bench, Some(Shortage::Disk)),
            17 => set_shortage(&mut bench, Some(Shortage::Memory)),
            19 => set_shortage(&mut bench, None),
            22 => _ = bench.run(disconnect("a", ON, false)),
            24 => _ = bench.connect(connect("a", ON)),
            0..25 => _ = bench.enqueue("a", &message("t")),
            _ => finish(&mut bench, &session("a"), 1),
        }
        disk.write(&mut bench.state);
        assert_eq!(disk.load_whole().digest(), bench.state.digest(), "{step}");
    }
    assert!(bench.state.excesses.is_empty());
}

#[test]
fn the_encodings_never_change() {
    let excess = Excess {
        active_ms: 9,
        period: Some(GracePeriod {
            began_ms: 2,
            behind_ms: 3,
            peak: 4,
            has_returned: true,
            is_used_up: false,
        }),
        ..Excess::default()
    };
    let bytes = [6, 1, 2, 3, 4, 1, 0, 1, 9, 0, 0, 0, 0, 0, 0];
    assert_eq!(excess.encode(), bytes);
    assert_eq!(Excess::decode(b"", &bytes), Ok(excess));
    assert_eq!(RecordKey::Shortage.encode(), [7]);
    assert_eq!(encode(&Shortage::ALL), [1, 0, 1, 2, 3, 4, 5]);
    let command = Command::SetShortage(Some(Shortage::Disk));
    assert_eq!(body_of(&command), [1, 23, 1, 1]);
}
