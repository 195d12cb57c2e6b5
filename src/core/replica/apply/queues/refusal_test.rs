//! A refused entry leaves its queue, and is reported once with its refusal.

use bytes::Bytes;

use super::*;
use crate::mqtt::{Message, QoS, SubscriptionIds};
use crate::replica::apply::queues::removal_test::with_worker;
use crate::replica::format::body_of;
use crate::replica::message::with_payload;
use crate::replica::testing::{Bench, Disk, connect, group, message, on, to_session};
use crate::replica::{Command, Event, Target};

fn refusal() -> DeliveryRefusal {
    DeliveryRefusal::new(0x99, Some("not an image".into()))
}

fn command(connection: ConnectionRef, group: Option<GroupId>) -> Command {
    Command::DropRefused {
        client: "c".into(),
        connection,
        group: group.map(Box::new),
        seq: 1,
        refusal: Box::new(refusal()),
    }
}

fn reports(bench: &mut Bench, command: Command) -> Vec<(Receiver, (DeliveryRefusal, Message))> {
    let report = |event| {
        let Event::Outbox { event, .. } = event else {
            return None;
        };
        let OutboxEvent::Dropped(dropped) = &*event else {
            return None;
        };
        Some((
            dropped.receiver.clone(),
            (
                dropped.refusal().unwrap().clone(),
                Message::clone(&dropped.message),
            ),
        ))
    };
    let (_, events) = bench.run(command);
    events.into_iter().filter_map(report).collect()
}

#[test]
fn only_the_current_connection_refuses_an_entry_of_a_session_even_one_on_disk() {
    for bytes in [10, 100_000] {
        let mut bench = Bench::new();
        let disk = Disk::default();
        let job = with_payload(&message("jobs"), Bytes::from(vec![7; bytes]));
        bench.connect(connect("c", on(1, 1, 2)));
        bench.run(Command::Enqueue {
            message: Arc::clone(&job),
            targets: vec![to_session("c")].into(),
        });
        disk.write(&mut bench.state);
        bench.state = disk.load(0);
        assert_eq!(reports(&mut bench, command(on(1, 1, 1), None)), []);
        assert_eq!(
            reports(&mut bench, command(on(1, 1, 2), None)),
            [(Receiver::Client("c".into()), (refusal(), (*job).clone()))]
        );
        assert_eq!(reports(&mut bench, command(on(1, 1, 2), None)), []);
        assert_eq!(bench.state.queued_count(), 0);
    }
}

#[test]
fn a_job_counts_for_its_group_until_it_is_refused_and_its_report_names_the_member() {
    let workers = || group("workers", "jobs");
    let queued = Target::Group {
        group: workers(),
        queue_limit: 10,
        discard_oldest: false,
    };
    let assigned = Target::Member {
        client: "c".into(),
        group: workers(),
        retain: false,
        subscription_ids: SubscriptionIds::new(),
    };
    for (target, group) in [(queued, Some(workers())), (assigned, None)] {
        let mut bench = with_worker(None, QoS::ExactlyOnce);
        let backlog = |state: &State| {
            let queued = state.group(&workers()).map(|it| it.queue.entries.len());
            queued.unwrap_or(0) + state.assigned_groups().count()
        };
        bench.run(Command::Enqueue {
            message: message("jobs"),
            targets: vec![target].into(),
        });
        assert_eq!(backlog(&bench.state), 1);
        let member = Receiver::member(workers().full(), "c".into());
        assert_eq!(
            reports(&mut bench, command(on(1, 1, 1), group)),
            [(member, (refusal(), (*message("jobs")).clone()))]
        );
        assert_eq!(backlog(&bench.state), 0);
    }
}

#[test]
fn the_command_keeps_its_encoding() {
    let command = command(on(1, 2, 3), Some(group("g", "t")));
    assert_eq!(
        body_of(&command),
        b"\x01\x19\x01c\x01\x02\x03\x01\x01g\x01t\x01\x99\x01\x0cnot an image"
    );
}
