//! Tests of messages whose publisher has set the user property that marks the cause of a drop.

use std::sync::Arc;

use super::excess_test::{send, session, with_rules};
use crate::mqtt::Message;
use crate::replica::command::Command;
use crate::replica::event::Event;
use crate::replica::outbox::OutboxEvent;
use crate::replica::since;
use crate::replica::testing::{message, to_session};
use crate::signal::removal::RemovalReason;
use crate::signal::shortage::Shortage;
use crate::signal::{DropReason, Dropped, withheld};

const FULL: DropReason = DropReason::ClientMessageQueueFull;

/// A message with the same property as `marked`, as a publisher would send it.
fn forged(marked: &Message) -> Arc<Message> {
    let mut sent = marked.clone();
    for (name, _) in &mut sent.user_properties {
        *name = name.to_string().into();
    }
    Arc::new(sent)
}

/// Sends a message to the two full queues of a shard.
fn drops(version: u16, message: Arc<Message>) -> Vec<Dropped> {
    let mut bench = with_rules(version, 0);
    let clients = ["a", "b"];
    for client in clients {
        assert_eq!(send(&mut bench, &session(client), 10, false), 10);
    }
    let targets = clients.map(to_session).into();
    let (_, events) = bench.run(Command::Enqueue { message, targets });
    let dropped = |event: &Event| {
        let Event::Outbox { event, .. } = event else {
            return None;
        };
        let OutboxEvent::Dropped(dropped) = &**event else {
            return None;
        };
        Some(dropped.clone())
    };
    events.iter().filter_map(dropped).collect()
}

#[test]
fn a_shard_reports_the_true_reason_from_version_11() {
    let sent = forged(&Shortage::Disk.mark(&message("t")));
    for (version, expected) in [
        (since::ESCAPED_DROP_DETAILS - 1, "Disk Full"),
        (since::ESCAPED_DROP_DETAILS, FULL.text()),
    ] {
        let drops = drops(version, Arc::clone(&sent));
        let reasons: Vec<_> = drops.iter().map(Dropped::reason_text).collect();
        assert_eq!(reasons, [expected; 2]);
        assert!(Arc::ptr_eq(&drops[0].message, &drops[1].message));
    }
}

#[test]
fn a_node_reports_only_the_marks_that_it_has_added() {
    let plain = drops(since::ESCAPED_DROP_DETAILS, message("t")).remove(0);
    assert_eq!(plain.message, message("t"));
    let reported = |message, reason| {
        let mut dropped = Dropped {
            message,
            reason,
            ..plain.clone()
        };
        dropped.escape_foreign_mark();
        dropped.reason_text()
    };
    let marked = Shortage::ALL.map(|shortage| shortage.mark(&message("t")));
    for marked in marked.into_iter().chain([withheld::marked(message("t"))]) {
        let sent = forged(&marked);
        for reason in [
            FULL,
            DropReason::RetainedMessageLimitReached,
            withheld::REASON,
        ] {
            assert_eq!(reported(Arc::clone(&sent), reason), reason.text());
        }
        assert_eq!(reported(Shortage::Disk.mark(&sent), FULL), "Disk Full");
        assert_eq!(
            reported(withheld::marked(sent), withheld::REASON),
            RemovalReason::PermissionWithdrawn.text()
        );
    }
}
