//! Tests of the targets that drop a message.

use std::sync::Arc;

use bytes::Bytes;

use super::excess_test::{ON, with_rules};
use crate::mqtt::QoS;
use crate::replica::Position;
use crate::replica::command::{
    Command, ConnectCommand, PartCommand, RoutingOptions, Target, Targets,
};
use crate::replica::event::{Event, Outcome};
use crate::replica::message::with_payload;
use crate::replica::outbox::OutboxEvent;
use crate::replica::queues::StoredLimits;
use crate::replica::records::{decode, encode};
use crate::replica::testing::{Disk, connect, group, message, subscription, to_session};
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
fn the_shard_stores_a_report_for_each_dropping_queue_that_still_exists() {
    let mut bench = with_rules(11, 0);
    bench.connect(connect("replaced", ON));
    let shared = group("g", "t");
    let mut targets = Targets::from(vec![to_session("a")]);
    let dropped = vec![
        to_session("b"),
        to_session("ended"),
        to_session("replaced"),
        Target::Group {
            group: shared.clone(),
            queue_limit: 10,
            discard_oldest: false,
        },
    ];
    targets.set_dropped(Shortage::Memory, dropped);
    targets.options = Some(RoutingOptions {
        newest_session: bench.index,
        is_burst: false,
    });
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
fn an_uploaded_message_is_dropped_too() {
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
    let mut targets = Targets::default();
    targets.set_dropped(Shortage::Memory, vec![to_session("a")]);
    let command = Box::new(Command::Enqueue {
        message: with_payload(&message("t"), Bytes::new()),
        targets,
    });
    let cut = vec![0];
    let (_, events) = bench.run(Command::Whole { command, cut });
    assert_eq!(bench.state.queued_count(), 0);
    assert_eq!(drops(&events)[0].message.payload, bytes);
}

#[test]
fn the_dropped_targets_keep_their_encoding() {
    for (shortage, number) in [(Shortage::Memory, 0), (Shortage::Disk, 1)] {
        let mut targets = Targets::default();
        targets.set_dropped(shortage, Vec::new());
        assert_eq!(encode(&targets), [1, 1, 0, 0, 0, 0, 1, number, 0]);
        assert_eq!(decode(b"", &encode(&targets)), Ok(targets));
    }
}

#[test]
fn reports_that_share_a_stored_message_are_loaded_with_their_cause() {
    let mut bench = with_rules(11, 0);
    bench.run(Command::SetLimits(StoredLimits {
        queue_bytes_max: u64::MAX,
        reject: false,
    }));
    let mut message = message("t");
    let property = ("k".into(), "v".repeat(60_000).into());
    Arc::make_mut(&mut message).user_properties.push(property);
    let mut targets = Targets::default();
    targets.set_dropped(
        Shortage::Disk,
        vec![to_session("a"), to_session("b"), to_session("a")],
    );
    let (_, events) = bench.run(Command::Enqueue { message, targets });
    let digest = bench.state.digest();
    let disk = Disk::default();
    disk.write(&mut bench.state);
    assert_eq!(bench.state.stored_payload_count(), 1);

    let loaded = disk.load(0);
    let outbox = loaded.outbox_after(Position::default(), 100).into_iter();
    let outbox: Vec<_> = outbox
        .map(|(position, event)| Event::Outbox { position, event })
        .collect();
    let reports = drops(&outbox);
    assert_eq!((reports.len(), &reports), (3, &drops(&events)));
    assert!(Arc::ptr_eq(&reports[0].message, &reports[2].message));
    assert_eq!([bench.state.digest(), loaded.digest()], [digest; 2]);
}
