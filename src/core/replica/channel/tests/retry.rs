//! The delay of a message that returns again and again.

use super::*;
use crate::replica::channel::record::{Place, Progress};
use crate::replica::records::encode;
use crate::replica::since::RETRY_DELAYS;

fn rig_of_version(version: u16) -> Rig {
    let mut rig = Rig::new();
    let grace_s = 0;
    rig.apply(LEADER, Command::Configure { version, grace_s });
    rig
}

/// Receives the first message, and settles it.
fn fail(rig: &mut Rig, settlement: Settlement) {
    let (lease, messages) = rig.receive(1, 1, 0);
    assert_eq!(messages.len(), 1);
    rig.settle(lease, None, settlement);
}

/// A queue whose only message is in its first delay.
fn rig_with_retry() -> Rig {
    let mut rig = rig_of_version(RETRY_DELAYS);
    rig.send_all(&["a"]);
    (0..3).for_each(|_| fail(&mut rig, Settlement::Return));
    let summary = rig.bench.state.channel_summary(&queue("q")).unwrap();
    assert_eq!((summary.waiting, summary.delayed), (0, 1));
    rig
}

#[test]
fn the_delay_starts_after_the_third_delivery_and_doubles_up_to_30_seconds() {
    for settlement in [Settlement::Reject, Settlement::Return] {
        let mut rig = rig_of_version(RETRY_DELAYS);
        rig.send_all(&["a"]);
        let delays = [
            0, 0, 100, 200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 30_000, 30_000,
        ];
        for delay_ms in delays {
            fail(&mut rig, settlement.clone());
            if delay_ms > 0 {
                rig.pass(delay_ms - 1);
                assert_eq!(rig.peek("q"), [""; 0], "{delay_ms} ms");
                rig.pass(1);
            }
        }
        assert_eq!(rig.peek("q").len(), 1);
    }
}

#[test]
fn a_message_without_a_limit_outlasts_any_number_of_rejections() {
    let mut rig = rig_of_version(RETRY_DELAYS);
    rig.restarts = false;
    rig.send_all(&["a"]);
    for _ in 0..1_100 {
        fail(&mut rig, Settlement::Reject);
        assert_eq!(outbox_of(&rig.pass(30_000)), [""; 0]);
    }
    assert_eq!(rig.peek("q"), ["a#1101/1100"]);
}

#[test]
fn other_messages_pass_a_delayed_one() {
    let mut rig = rig_with_retry();
    rig.send_all(&["b", "c"]);
    assert_eq!(rig.receive(1, 1, 0).1, ["b#2/1"]);
    rig.pass(100);
    assert_eq!(rig.peek("q"), ["a#1/3", "c#3/0"]);
}

#[test]
fn the_last_allowed_delivery_is_followed_by_no_delay() {
    let mut rig = rig_of_version(RETRY_DELAYS);
    let delivery = Delivery {
        receives_max: 3,
        ..Delivery::default()
    };
    rig.send("a", delivery);
    (0..3).for_each(|_| fail(&mut rig, Settlement::Reject));
    assert_eq!(outbox_of(&rig.pass(0)), ["drop queues/q"]);
}

#[test]
fn an_older_cluster_has_no_delay() {
    let mut rig = rig_of_version(RETRY_DELAYS - 1);
    rig.send_all(&["a"]);
    (0..5).for_each(|_| fail(&mut rig, Settlement::Reject));
    assert_eq!(rig.peek("q"), ["a#6/5"]);
}

#[test]
fn a_purge_and_a_deletion_remove_a_message_in_its_delay() {
    let mut rig = rig_with_retry();
    let purge = ChannelCommand::Purge {
        name: "q".into(),
        before: u64::MAX,
    };
    let purged = ChannelOutcome::Purged {
        messages: 1,
        rest_before: None,
    };
    assert_eq!(rig.run(purge), purged);
    assert_eq!(rig.bench.state.stored_bytes(), 0);

    let mut rig = rig_with_retry();
    rig.run(ChannelCommand::Delete { key: queue("q") });
    rig.pass(0);
    assert_eq!(rig.bench.state.stored_bytes(), 0);
}

#[test]
fn a_backup_restores_a_message_in_its_delay_as_waiting() {
    let rig = rig_with_retry();
    let mut restored = Rig::new();
    let mut exporter = Exporter::default();
    for (key, value) in &rig.disk.records() {
        restored.run(match exporter.record(key, value).unwrap() {
            None | Some(Exported::Accepted(_)) => ChannelCommand::Sync,
            Some(Exported::Channel(channel)) => ChannelCommand::Restore(channel),
            Some(Exported::Message { key, message, .. }) => ChannelCommand::Import { key, message },
        });
    }
    assert_eq!(restored.peek("q"), ["a#1/3"]);
}

#[test]
fn the_record_of_a_delay_keeps_its_bytes() {
    let progress = Progress {
        sequence: 7,
        receives: 3,
        place: Place::Retrying { at_ms: 100 },
    };
    assert_eq!(encode(&progress), [1, 7, 3, 4, 100]);
}
