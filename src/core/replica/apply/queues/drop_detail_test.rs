//! Tests of the causes of drops, and of publishers that claim one in a user property.

use std::sync::Arc;

use super::excess_test::{send, session, with_rules};
use crate::mqtt::Message;
use crate::replica::command::Command;
use crate::replica::event::Event;
use crate::replica::outbox::OutboxEvent;
use crate::replica::records::encode;
use crate::replica::since;
use crate::replica::testing::{message, to_session};
use crate::signal::shortage::Shortage;
use crate::signal::{DROP_DETAIL, DropCause, DropReason, Dropped};

const FULL: DropReason = DropReason::ClientMessageQueueFull;

fn with_details(details: &[&str]) -> Arc<Message> {
    let mut sent = message("t");
    let properties = details.iter().map(|it| (DROP_DETAIL.into(), (*it).into()));
    Arc::make_mut(&mut sent).user_properties.extend(properties);
    sent
}

/// Sends a message to the two full queues of a shard.
fn drops(version: u16, message: Arc<Message>) -> Vec<Dropped> {
    let mut bench = with_rules(version, 0);
    let clients = ["a", "b"];
    for client in clients {
        assert_eq!(send(&mut bench, &session(client), 10, false), 10);
    }
    let targets = Vec::from(clients.map(to_session));
    let (_, events) = bench.run(Command::Enqueue {
        message,
        targets: targets.into(),
    });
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
    let claimed = Shortage::Disk.detail();
    let cases: [(_, _, &[&str]); 2] = [
        (since::ESCAPED_DROP_DETAILS - 1, "Disk Full", &[claimed]),
        (
            since::ESCAPED_DROP_DETAILS,
            FULL.text(),
            &[claimed, FULL.text()],
        ),
    ];
    for (version, expected, stored) in cases {
        let drops = drops(version, with_details(&[claimed]));
        let reasons: Vec<_> = drops.iter().map(Dropped::reason_text).collect();
        assert_eq!(reasons, [expected; 2]);
        assert!(encode(&drops[0]).starts_with(&encode(&with_details(stored))));
    }
}

#[test]
fn the_reports_of_a_broadcast_share_the_publishers_message() {
    let sent = with_details(&[Shortage::Disk.detail()]);
    let drops = drops(since::ESCAPED_DROP_DETAILS, Arc::clone(&sent));
    let is_shared = drops.iter().map(|it| Arc::ptr_eq(&it.message, &sent));
    assert!(is_shared.eq([true; 2]));
}

#[test]
fn a_publishers_detail_changes_no_reason_and_is_not_the_last() {
    let plain = drops(since::ESCAPED_DROP_DETAILS, message("t")).remove(0);
    assert_eq!((&plain.message, plain.detail()), (&message("t"), None));
    let causes = || {
        Shortage::ALL
            .map(DropCause::Shortage)
            .into_iter()
            .chain([DropCause::Withheld])
    };
    let with_cause = |cause: DropCause| Dropped {
        reason: cause.reason(),
        cause: Some(cause),
        ..plain.clone()
    };
    for claimed in causes().map(with_cause) {
        let message = with_details(&[claimed.detail().unwrap()]);
        for reason in [
            FULL,
            DropReason::RetainedMessageLimitReached,
            DropCause::Withheld.reason(),
        ] {
            let dropped = Dropped {
                message: Arc::clone(&message),
                reason,
                ..plain.clone()
            };
            assert_eq!(dropped.reason_text(), reason.text());
            assert_eq!(dropped.detail(), Some(reason.text()));
        }
        for honest in causes().map(with_cause) {
            let dropped = Dropped {
                message: Arc::clone(&message),
                ..honest.clone()
            };
            assert_eq!(dropped.reason_text(), honest.reason_text());
            assert_eq!(dropped.detail(), honest.detail());
        }
    }
}
