//! Benchmarks a connection's in-memory queue at several lengths.

use std::assert_matches;
use std::sync::Arc;

use criterion::{BenchmarkId, Criterion, Throughput};
use troupemq_core::queue::{ClientQueue, Pop, Push, QueueLimits};
use troupemq_mqtt::{Delivery, QoS, Source, SubscriptionIds};

use crate::make;

const LIMITS: QueueLimits = QueueLimits {
    max_queue_size: 1_000_000,
    discard_oldest: false,
    qos0_bytes_max: 1 << 30,
};

pub(crate) fn all(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("queue: push and pop, by queue length");
    group.throughput(Throughput::Elements(1));
    let message = make::message(QoS::AtLeastOnce);
    for waiting in [1_usize, 1_000, 10_000, 100_000] {
        let mut queue = ClientQueue::new();
        let delivery = || Delivery {
            message: Arc::clone(&message),
            qos: QoS::AtLeastOnce,
            retain: false,
            subscription_ids: SubscriptionIds::new(),
            dup: false,
            earlier_deliveries: 0,
            source: Source::Local,
        };
        for _ in 0..waiting {
            assert_eq!(queue.push(delivery(), false, 0, &LIMITS), Push::Accepted);
        }
        group.bench_with_input(
            BenchmarkId::from_parameter(waiting),
            &waiting,
            |bench, _| {
                bench.iter(|| {
                    queue.push(delivery(), false, 0, &LIMITS);
                    assert_matches!(queue.pop(50, make::NOW_MS), Pop::Deliver(_));
                });
            },
        );
    }
    group.finish();
}
