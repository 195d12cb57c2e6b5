//! Benchmarks of the byte bounds: memory, disk and bytes written under large messages, expiry,
//! stalled subscribers, a full volume and a memory limit, and the rate under backpressure. Each
//! scene runs on one node and on three.
//!
//! `common/environment.rs` lists the environment variables. The scenes `volume` and `limit` need
//! root, and are reported as not run without it.

mod limit;
mod loads;
mod scenes;
mod volume;

use crate::common::environment::pick;
use crate::common::suite::{Order, Scene, Suite};

pub(crate) const SUITE: Suite = Suite {
    scenes: &[
        Scene::new(
            "firmware",
            "one large message for many offline sessions",
            scenes::firmware,
        ),
        Scene::new(
            "expiry",
            "the expiry of many queued messages",
            scenes::expiry,
        ),
        Scene::new("stalled", "stalled subscribers", scenes::stalled),
        Scene::new("volume", "a full volume", volume::run),
        Scene::new(
            "backpressure",
            "the rate under backpressure",
            scenes::backpressure,
        ),
        Scene::new("watcher", "the rate beside a slow watcher", scenes::watcher),
        Scene::new("writes", "bytes written to storage", scenes::writes),
        Scene::new("limit", "all loads under a memory limit", limit::run),
    ],
    order: Order::ByScene,
    continues_on_error: true,
    ..Suite::new(
        "bounds",
        "memory, disk and backpressure under large messages and slow receivers",
    )
};

const QUEUE_MAX: usize = 1_000;

/// Divides the numbers of sessions and messages.
fn divisor() -> usize {
    pick(1, 10)
}
