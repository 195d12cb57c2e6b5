//! Tests that the entries which members hold do not count towards the limits of a shared queue.

use crate::replica::StoredLimits;
use crate::replica::command::{Command, Target};
use crate::replica::format::body_of;
use crate::replica::queues::{Held, QueueStep};
use crate::replica::records::{RecordKey, encode};
use crate::replica::testing::{Bench, group, message};

/// Sends ten messages to a queue with this limit, and returns its length.
fn fill(bench: &mut Bench, queue_limit: u32) -> usize {
    for _ in 0..10 {
        let targets = vec![Target::Group {
            group: group("g", "t"),
            queue_limit,
            discard_oldest: false,
        }];
        bench.run(Command::Enqueue {
            message: message("t"),
            targets: targets.into(),
        });
    }
    bench
        .state
        .group(&group("g", "t"))
        .unwrap()
        .queue
        .entries
        .len()
}

fn exempt(bench: &mut Bench, entries: u32) {
    let held = Held {
        entries,
        bytes: u64::from(entries) * message("t").size_bytes() as u64,
    };
    bench.run(Command::ExemptHeld {
        group: group("g", "t"),
        held,
    });
}

#[test]
fn held_entries_extend_both_limits_until_the_queue_drains() {
    let three_messages = 3 * message("t").size_bytes() as u64;
    for (limit, queue_bytes_max, reject) in [
        (3, u64::MAX, false),
        (100, three_messages, false),
        (3, u64::MAX, true),
    ] {
        let mut bench = Bench::new();
        bench.run(Command::SetLimits(StoredLimits {
            queue_bytes_max,
            reject,
        }));
        assert_eq!(fill(&mut bench, limit), 3);
        exempt(&mut bench, 50);
        assert!(
            !bench
                .state
                .group_would_reject(&group("g", "t"), &message("t"))
        );
        bench.state = bench.reloaded();
        assert_eq!(
            fill(&mut bench, limit),
            6,
            "no more is exempt than was queued"
        );

        let steps = (1..=5).map(|seq| (seq, QueueStep::Completed)).collect();
        bench.run(Command::AcknowledgeShared {
            group: group("g", "t"),
            steps,
        });
        assert_eq!(fill(&mut bench, limit), 4);
        let steps = (6..=9).map(|seq| (seq, QueueStep::Completed)).collect();
        bench.run(Command::AcknowledgeShared {
            group: group("g", "t"),
            steps,
        });
        assert_eq!(fill(&mut bench, limit), 3);
        assert!(bench.reloaded().groups.held.is_empty());
    }
}

#[test]
fn the_exemption_ends_with_its_queue() {
    let mut bench = Bench::new();
    fill(&mut bench, 3);
    exempt(&mut bench, 3);
    bench.run(Command::RemoveGroup {
        group: group("g", "t"),
        next_seq: 4,
    });
    exempt(&mut bench, 3);
    assert!(bench.reloaded().groups.held.is_empty());
}

#[test]
fn an_exemption_keeps_its_bytes() {
    let held = Held {
        entries: 2,
        bytes: 3,
    };
    assert_eq!(
        RecordKey::Held(group("g", "t")).encode(),
        b"\x28\x00\x00\x00\x01gt"
    );
    assert_eq!(encode(&held), [1, 2, 3]);
    assert_eq!(
        body_of(&Command::ExemptHeld {
            group: group("g", "t"),
            held
        }),
        [1, 5, 1, b'g', 1, b't', 2, 3]
    );
}
