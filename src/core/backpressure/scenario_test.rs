//! What publishers and receivers observe under load. These tests show what each threshold is for.

use super::Window;
use super::model_test::{Node, Receiver};

fn healthy() -> Receiver {
    Receiver::clean(|_| 100_000)
}

/// A flood for a healthy subscriber and a slow one, which has used its allowance.
fn released(watcher: Receiver) -> Node<2> {
    let mut node = Node::new(|_| 5_000, [watcher, healthy()]);
    node.run(3_000);
    node
}

fn watchers() -> [Receiver; 2] {
    [Receiver::clean(|_| 40), Receiver::persistent(|_| 40)]
}

#[test]
fn a_lone_receiver_of_a_flood_keeps_its_rate_and_loses_nothing() {
    for nodes in [1, 3] {
        for receiver in [
            Receiver::clean(|_| 20_000),
            Receiver::persistent(|_| 20_000),
        ] {
            let mut node = Node::new(|_| 100_000, [receiver]);
            node.window = Window::new(nodes);
            let [counts] = node.run(1_000);
            assert!(counts.received > 18_000 && counts.lost() == 0, "{counts:?}");
        }
    }
}

#[test]
fn a_lone_slow_worker_loses_nothing_and_costs_few_commits() {
    let [worker] = Node::new(|_| 5_000, [Receiver::persistent(|_| 5)]).run(10_000);
    assert!(
        worker.lost() == 0 && worker.commits < 300 && worker.reported_ms > 9_000,
        "{worker:?}"
    );
}

#[test]
fn a_publisher_resumes_soon_after_a_worker_ends_its_pause() {
    for pause_ms in (1_000..1_100).step_by(20) {
        let mut node = Node::new(|_| 5_000, [Receiver::clean(|_| 0)]);
        node.run(pause_ms);
        node.receivers[0].rate = |_| 100_000;
        let [worker] = node.run(200);
        assert!(worker.waited_ms < 50, "{worker:?}");
    }
}

#[test]
fn a_burst_waits_for_the_slower_receiver() {
    let burst = |ms| if ms < 1_500 { 2_000 } else { 0 };
    let [slower, _] = Node::new(burst, [Receiver::clean(|_| 500), healthy()]).run(3_000);
    assert!(slower.lost() == 0 && slower.waited_ms > 500, "{slower:?}");
}

#[test]
fn a_fast_receiver_with_short_pauses_loses_nothing_and_is_not_reported() {
    let pausing = Receiver::clean(|ms| if ms % 200 < 120 { 0 } else { 50_000 });
    let [pausing, _] = Node::new(|_| 10_000, [pausing, healthy()]).run(15_000);
    assert!(
        pausing.lost() == 0 && pausing.reported_ms == 0,
        "{pausing:?}"
    );
}

#[test]
fn a_persistent_receiver_that_is_paced_by_commits_loses_nothing_beside_a_clean_one() {
    let persistent = Receiver::persistent(|ms| if ms.is_multiple_of(25) { 50_000 } else { 0 });
    let [persistent, _] = Node::new(|_| 5_000, [persistent, healthy()]).run(10_000);
    assert_eq!(persistent.lost(), 0);
}

#[test]
fn a_receiver_that_empties_its_queue_in_batches_gets_one_allowance() {
    let batching = Receiver::clean(|ms| if ms.is_multiple_of(700) { 1_000_000 } else { 0 });
    let [batching, _] = Node::new(|_| 5_000, [batching, healthy()]).run(15_000);
    assert!(batching.waited_ms < 3_000, "{batching:?}");
}

#[test]
fn a_receiver_that_is_slow_and_fast_in_turn_delays_the_others_for_a_small_part_of_the_time() {
    let alternating = Receiver::clean(|ms| if ms % 2_500 < 1_500 { 40 } else { 50_000 });
    let [alternating, _] = Node::new(|_| 2_000, [alternating, healthy()]).run(60_000);
    assert!(alternating.waited_ms < 8_000, "{alternating:?}");
}

#[test]
fn a_slow_receiver_with_a_short_queue_is_released() {
    let short = Receiver::clean(|ms| if ms.is_multiple_of(80) { 20_000 } else { 0 }).with_limit(20);
    let [short, _] = Node::new(|_| 1_000, [short, healthy()]).run(10_000);
    assert!(short.waited_ms < 5_000, "{short:?}");
}

#[test]
fn a_watcher_gets_no_new_allowance_by_reconnecting() {
    let mut node = released(Receiver::persistent(|_| 40));
    node.receivers[0].reconnect();
    let [watcher, _] = node.run(3_000);
    assert!(watcher.waited_ms < 200, "{watcher:?}");
}

#[test]
fn a_released_watcher_delays_nobody_and_gets_only_what_fits() {
    for watcher in watchers() {
        let [watcher, other] = released(watcher).run(5_000);
        assert_eq!((other.received, other.lost()), (25_000, 0));
        assert!(
            watcher.received == 200 && watcher.dropped_by_queue < 100 && watcher.commits < 50,
            "{watcher:?}"
        );
    }
}

#[test]
fn early_drops_outlast_the_pauses_of_a_flood_and_end_at_a_low_rate() {
    let mut node = released(Receiver::persistent(|_| 40));
    node.rate = |ms| if ms % 400 < 200 { 5_000 } else { 0 };
    let [watcher, _] = node.run(4_000);
    assert!(watcher.dropped_by_queue < 100, "{watcher:?}");

    node.rate = |_| 50;
    node.run(1_000);
    let [watcher, _] = node.run(4_000);
    assert!(watcher.commits == 0 && watcher.readings < 50, "{watcher:?}");
}

#[test]
fn early_drops_end_half_a_second_after_the_last_reading() {
    for watcher in watchers() {
        let mut node = released(watcher);
        node.receivers[0].latency_ms = 5_000;
        assert!(node.run(500)[0].dropped_by_node > 0);
        assert_eq!(node.run(500)[0].dropped_by_node, 0);
    }
}

#[test]
fn a_released_receiver_that_becomes_fast_does_not_run_out_of_messages() {
    for limit in [100, 1_000] {
        let mut node = released(Receiver::clean(|_| 40).with_limit(limit));
        node.rate = |_| 60_000;
        node.receivers[0].rate = |ms| if ms.is_multiple_of(5) { 100_000 } else { 0 };
        let [fast, _] = node.run(1_000);
        assert!(fast.received > 19_500, "{limit}: {fast:?}");
    }
}
