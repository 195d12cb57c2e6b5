//! Tests of the targets after a drop mark.

use std::sync::Arc;

use bytes::Bytes;

use super::excess_test::{ON, with_rules};
use crate::mqtt::QoS;
use crate::replica::Position;
use crate::replica::command::{Command, ConnectCommand, PartCommand, RoutingOptions, Target};
use crate::replica::event::{Event, Outcome};
use crate::replica::message::with_payload;
use crate::replica::outbox::OutboxEvent;
use crate::replica::records::encode;
use crate::replica::testing::{connect, group, message, subscription, to_session};
use crate::signal::shortage::Shortage;
use crate::signal::{Dropped, Receiver};

fn drops(events: &[Event]) -> Vec<Dropped> {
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
fn the_shard_stores_a_report_for_each_queue_after_the_mark_that_still_exists() {
    let mut bench = with_rules(11, 0);
    bench.connect(connect("replaced", ON));
    let shared = group("g", "t");
    let mut targets = vec![
        to_session("a"),
        Target::drop_mark(Shortage::Memory),
        to_session("b"),
        to_session("ended"),
        to_session("replaced"),
        Target::Group {
            group: shared.clone(),
            queue_limit: 10,
            discard_oldest: false,
        },
    ];
    RoutingOptions {
        newest_session: bench.index,
        is_burst: false,
    }
    .append_to(&mut targets);
    bench.connect(ConnectCommand {
        clean_start: true,
        ..connect("replaced", ON)
    });
    let stored = bench.state.outbox_len_after(Position::default());
    let message = message("t");
    let (outcome, events) = bench.run(Command::Enqueue { message, targets });

    assert_eq!(outcome, Outcome::Done);
    assert_eq!(bench.queued_seqs("a").len(), 1);
    assert_eq!(bench.state.queued_count(), 1);
    let [session, group] = &drops(&events)[..] else {
        panic!("{events:?}")
    };
    assert_eq!(session.receiver, Receiver::Client("b".into()));
    assert_eq!(group.receiver, Receiver::SharedSubscription(shared.full()));
    assert_eq!(session.reason_text(), "Memory Full");
    assert!(Arc::ptr_eq(&session.message, &group.message));
    let reloaded = bench.reloaded();
    assert_eq!(reloaded.outbox_len_after(Position::default()), stored + 2);
}

#[test]
fn an_uploaded_message_keeps_its_mark() {
    let mut bench = with_rules(11, 0);
    bench.run(Command::Subscribe {
        client: "a".into(),
        connection: ON,
        subscriptions: vec![subscription("t", QoS::AtLeastOnce)],
    });
    let bytes = Bytes::from_static(b"file");
    bench.run(Command::Part(PartCommand {
        bytes_total: 4,
        offset: 0,
        bytes: bytes.clone(),
    }));
    let command = Box::new(Command::Enqueue {
        message: with_payload(&message("t"), Bytes::new()),
        targets: vec![Target::drop_mark(Shortage::Memory), to_session("a")],
    });
    let cut = vec![0];
    let (_, events) = bench.run(Command::Whole { command, cut });
    assert_eq!(bench.state.queued_count(), 0);
    assert_eq!(drops(&events)[0].message.payload, bytes);
}

#[test]
fn the_mark_keeps_its_encoding() {
    for (shortage, number) in [(Shortage::Memory, 0), (Shortage::Disk, 1)] {
        let mark = Target::drop_mark(shortage);
        assert_eq!(encode(&mark), [1, 0, 0, 0, 0, 1, number, 0]);
        assert_eq!(mark.shortage(), Some(shortage));
    }
}
