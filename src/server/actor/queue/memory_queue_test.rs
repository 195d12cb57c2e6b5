use std::assert_matches;
use std::cell::RefCell;
use std::rc::Rc;

use super::*;
use crate::actor::fixture::{local_with, message};
use crate::actor::publish::delivery;
use crate::config::ResourceSettings;
use crate::mqtt::SubscriptionIds;

const MIB: usize = 1024 * 1024;
const SIZE: usize = 500_000;
const BLOCKED: Receiving = Receiving {
    is_ready: false,
    in_flight: 0,
    window: 50,
};

/// A node whose queues may hold 6 MiB each and 32 MiB together.
fn node(discard_oldest: bool) -> Rc<Local> {
    let resources = ResourceSettings {
        memory_budget: Some(96 * MIB as u64),
        ..ResourceSettings::default()
    };
    local_with(&resources, |settings| {
        settings.mqtt.discard_oldest = discard_oldest
    })
}

/// Pushes a QoS 1 message with `number` as its arrival time. Returns the numbers of those dropped.
fn push(queue: &mut MemoryQueue, local: &Local, number: u64) -> Vec<u64> {
    let message = Arc::new(Message {
        received_at_ms: number,
        ..Message::clone(&message(SIZE))
    });
    let given = Box::new(delivery(
        &message,
        QoS::AtLeastOnce,
        false,
        SubscriptionIds::new(),
    ));
    let lost = RefCell::new(Vec::new());
    queue.push(local, (given, false), BLOCKED, |delivery, _, _| {
        lost.borrow_mut().push(delivery.message.received_at_ms)
    });
    lost.into_inner()
}

fn used(local: &Local) -> usize {
    local.ledger.report(local.node().memory());
    local.node().memory().queued_bytes()
}

#[test]
fn the_byte_limit_of_a_queue_drops_by_its_strategy() {
    for (discard_oldest, expected) in [(false, [12, 13, 14]), (true, [0, 1, 2])] {
        let local = node(discard_oldest);
        let mut queue = MemoryQueue::default();
        let lost: Vec<u64> = (0..15)
            .flat_map(|number| push(&mut queue, &local, number))
            .collect();
        assert_eq!(lost, expected);
        assert_eq!(used(&local), 12 * message(SIZE).size_bytes());
        assert_eq!(queue.percent_of_bytes(&local), 95);
        queue.clear(&local, 1);
        assert_eq!((used(&local), queue.weight, queue.waiting_bytes), (0, 0, 0));
    }
}

#[test]
fn thousands_of_short_queues_stay_within_the_available_memory() {
    let local = node(false);
    local.node().fit_buffers(6 << 20);
    let push = |queue: &mut MemoryQueue, receiving| {
        let given = delivery(
            &message(8000),
            QoS::AtLeastOnce,
            false,
            SubscriptionIds::new(),
        );
        queue.push(&local, (Box::new(given), false), receiving, |_, _, _| {})
    };
    let mut queues: Vec<_> = (0..2000).map(|_| MemoryQueue::default()).collect();
    for queue in &mut queues {
        push(queue, BLOCKED);
    }
    assert_eq!(used(&local) / MIB, 4);
    let ready = Receiving {
        is_ready: true,
        ..BLOCKED
    };
    let mut healthy = MemoryQueue::default();
    assert!(push(&mut healthy, ready));
    for queue in &mut queues {
        (0..STALLED_TICKS).for_each(|_| queue.tick(&local, 1, |_, _, _| {}));
    }
    assert!(used(&local) <= 2 * MIB, "{}", used(&local));
    assert!(push(&mut healthy, BLOCKED));
}

#[test]
fn a_message_counts_until_it_is_written() {
    let local = node(false);
    let mut queue = MemoryQueue::default();
    push(&mut queue, &local, 0);
    assert_matches!(queue.pop(&local, 1, 0, |_, _| true), Pop::Deliver(_));
    assert_eq!(
        (used(&local), queue.weight),
        (message(SIZE).size_bytes(), message(SIZE).size_bytes())
    );
    queue.written(&local);
    assert_eq!((used(&local), queue.weight), (0, 0));
}

#[test]
fn stalled_queues_give_memory_back_and_a_healthy_queue_gets_it() {
    let local = node(false);
    let mut stalled: Vec<MemoryQueue> = (0..10).map(|_| MemoryQueue::default()).collect();
    for number in 0..200 {
        push(&mut stalled[number as usize % 10], &local, number);
        assert!(used(&local) <= 32 * MIB);
    }
    let filled = used(&local);
    assert!(filled > 28 * MIB, "{filled}");
    let shed = RefCell::new(0);
    for _ in 0..4 {
        stalled
            .iter_mut()
            .for_each(|queue| queue.tick(&local, 1, |_, _, _| *shed.borrow_mut() += 1));
    }
    assert!(used(&local) <= 22 * MIB, "{}", used(&local));
    assert_eq!(
        filled - used(&local),
        *shed.borrow() * message(SIZE).size_bytes(),
        "each is reported"
    );
    assert_eq!(push(&mut stalled[0], &local, 200), [200]);
    let mut healthy = MemoryQueue::default();
    assert!((0..10).all(|number| push(&mut healthy, &local, number).is_empty()));
}

#[test]
fn a_queue_is_listed_while_it_has_a_backlog() {
    let local = node(false);
    let mut queue = MemoryQueue::default();
    let listed = |queue: &mut MemoryQueue| {
        queue.list(&local, 7, &"c".into(), 2);
        local
            .node()
            .memory()
            .queues()
            .iter()
            .map(|queue| (queue.messages, queue.percent))
            .collect::<Vec<_>>()
    };
    assert_eq!(listed(&mut queue), []);
    (0..6).for_each(|number| drop(push(&mut queue, &local, number)));
    assert_eq!(listed(&mut queue), [(8, 47)]);
    while queue.pop(&local, 1, 0, |_, _| true) != Pop::Empty {}
    assert_eq!(listed(&mut queue), []);
    queue.tick(&local, 7, |_, _, _| {});
    assert!(!queue.needs_tick());
}
