//! Benchmarks of the add-on topics. The variants alternate within one run. `settings.rs` lists the
//! environment variables.

mod analyst;
mod dropped;
mod expired;
mod presence_snapshot;
mod presence_storm;
mod publishers;
mod settings;
mod storm;

use self::settings::Settings;
use crate::common::suite::{Order, Scene, Suite};

pub(crate) const SUITE: Suite = Suite {
    scenes: &[
        Scene::new(
            "storm",
            "a connect storm with `$client-events` off and on",
            |run| storm::run(&Settings::read()?, run.nodes, run.report),
        ),
        Scene::new(
            "dropped",
            "overflowing queues with `$dropped` off and on",
            |run| dropped::run(&Settings::read()?, run.nodes, run.report),
        ),
        Scene::new(
            "expired",
            "the delay from expiry to `$expired`, with many queued messages",
            |run| expired::run(&Settings::read()?, run.nodes, run.report),
        ),
        Scene::new(
            "presence-snapshot",
            "a snapshot on `$presence/#` against as many retained messages",
            |run| presence_snapshot::run(&Settings::read()?, run.nodes, run.report),
        ),
        Scene::new(
            "presence-storm",
            "a connect storm with and without a subscriber to `$presence/#`",
            |run| presence_storm::run(&Settings::read()?, run.nodes, run.report),
        ),
    ],
    order: Order::BySize,
    prepare: || Settings::read().map(drop),
    is_seeded: true,
    ..Suite::new("addons", "the cost and latency of the add-on topics")
};
