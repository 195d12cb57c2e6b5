use std::time::Duration;

use troupemq_core::backpressure::{Reading, Request, Sample};

use super::*;
use crate::actor::fixture::{local_with, message};
use crate::config::ResourceSettings;
use crate::mqtt::{GroupId, SubscriptionIds};
use crate::routing::{ClientMatch, ClientRoute, GroupMatch, RouteState};

/// A client on the peer with this number.
fn client(peer: u64) -> ClientMatch {
    let state = RouteState {
        connection: Some((peer, 1, 1)),
        persistent: false,
    };
    let route = Arc::new(ClientRoute::new(format!("on-{peer}").into(), 0, state));
    ClientMatch {
        route,
        qos: QoS::AtLeastOnce,
        retain_as_published: false,
        subscription_ids: SubscriptionIds::new(),
    }
}

fn qos_1() -> Arc<Message> {
    Arc::new(Message {
        qos: QoS::AtLeastOnce,
        ..Message::clone(&message(10))
    })
}

/// Releases a receiver, with a queue that a flood has filled.
fn drop_early(node: &ServerContext, matches: &Matches, index: usize) {
    let windows = &node.limits.windows;
    let (receiver, _) = Watched::at(node, matches, index).unwrap();
    let usage = receiver.usage();
    let owner = receiver.state();
    windows.start(usage, Monitor::new(FULL, unit(node), true));
    windows.release(usage, 10_000);
    for _ in 0..2 {
        (0..100).for_each(|_| _ = windows.verdict(usage, 1, false, true, || Some((owner, 0))));
        let plan = windows
            .plan(
                usage,
                Request {
                    owner,
                    ..Request::default()
                },
            )
            .unwrap();
        let reading = Reading {
            fill: FULL,
            messages: 1_000,
            position: 0,
            discards_beyond: plan.needs_limit.then_some(1_000),
        };
        windows.record(
            usage,
            Sample {
                plan,
                reading: Some(reading),
                now: Duration::ZERO,
            },
        );
    }
}

#[test]
fn an_early_drop_for_a_client_is_counted_without_an_allocation() {
    for has_addons in [false, true] {
        let local = local_with(&ResourceSettings::default(), |it| {
            it.addons.dropped = has_addons;
            it.addons.dead = has_addons;
        });
        let node = local.node();
        let message = qos_1();
        let matches = Matches {
            clients: vec![client(1), client(2)],
            groups: Vec::new(),
            any: true,
        };
        drop_early(node, &matches, 1);
        let offer = Offer {
            node,
            has_turn: false,
            behind: &[],
            now_ms: 0,
        };
        let publish = || {
            check(offer, &message, &matches, false)
                .unwrap()
                .report(node, &message, &matches, &[1])
        };
        // The first drop is logged.
        publish();
        assert_eq!(
            allocation_counter::measure(|| (0..99).for_each(|_| publish())).count_total,
            0
        );
        assert_eq!(node.metrics.hivemq.dropped_queue_full.get(), 100);
    }
}

#[test]
fn only_receivers_with_early_drops_are_left_out_and_their_windows_stay_unused() {
    let local = local_with(&ResourceSettings::default(), |_| {});
    let node = local.node();
    let message = qos_1();
    let group = |(share, qos): (&str, _)| GroupMatch {
        group: GroupId {
            share: share.into(),
            filter: "t".into(),
        },
        qos,
    };
    let matches = Matches {
        clients: vec![
            ClientMatch {
                qos: QoS::AtMostOnce,
                ..client(1)
            },
            client(1),
            client(2),
            client(3),
        ],
        groups: [
            ("a", QoS::AtMostOnce),
            ("b", QoS::AtLeastOnce),
            ("c", QoS::AtLeastOnce),
        ]
        .map(group)
        .into(),
        any: true,
    };
    [1, 3, 6]
        .into_iter()
        .for_each(|index| drop_early(node, &matches, index));
    let offer = Offer {
        node,
        has_turn: false,
        behind: &[],
        now_ms: 0,
    };
    let early_drops = check(offer, &message, &matches, false).unwrap();
    assert_eq!(
        (0..7)
            .filter(|index| early_drops.has(*index))
            .collect::<Vec<_>>(),
        [1, 3, 6]
    );
    let used: Vec<_> = all(node, &matches)
        .map(|(receiver, _)| receiver.usage().used() / unit(node))
        .collect();
    assert_eq!(used, [0, 0, 1, 0, 0, 1, 0]);

    // Peer 1 gets the message for its other client, and reports the drop itself.
    early_drops.report(node, &message, &matches, &[1, 2]);
    assert_eq!(node.metrics.vitals.backpressure_early_drops_total.get(), 2);

    let via_outbox = check(offer, &message, &matches, true).unwrap();
    assert!((0..7).all(|index| !via_outbox.has(index)));
}

#[test]
fn a_message_has_a_single_client_only_if_it_is_dropped_early_for_all_others() {
    let group = GroupMatch {
        group: GroupId {
            share: "g".into(),
            filter: "t".into(),
        },
        qos: QoS::AtLeastOnce,
    };
    let matches = Matches {
        clients: vec![client(1), client(2), client(3)],
        groups: vec![group],
        any: true,
    };
    for (left_out, expected) in [
        (&[1, 2, 3][..], Some(0)),
        (&[0, 2, 3], Some(1)),
        (&[0, 1, 3], Some(2)),
        (&[0, 1, 2], None),
        (&[0, 3], None),
        (&[], None),
    ] {
        let mut early_drops = EarlyDrops::default();
        left_out
            .iter()
            .for_each(|index| early_drops.push(*index, 0));
        let only = early_drops.only_client(&matches).map(std::ptr::from_ref);
        assert_eq!(
            only,
            expected.map(|index: usize| std::ptr::from_ref(&matches.clients[index])),
            "{left_out:?}"
        );
    }
}
