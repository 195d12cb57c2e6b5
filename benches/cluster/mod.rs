//! Benchmarks of a local three-node cluster. `settings.rs` lists the environment variables.
//! `TROUPEMQ_BENCH_BASE` names a second binary, which alternates with the one under test.

mod elections;
mod failover;
mod replicated;
mod restart;
mod settings;

use self::settings::Settings;
use crate::common::suite::{Scene, Suite};

pub(crate) const SUITE: Suite = Suite {
    scenes: &[
        Scene::new("kill", "failover after a kill", |run| {
            failover::kill(&Settings::read()?, run.report)
        }),
        Scene::new("silence", "failover after silence", |run| {
            failover::silence(&Settings::read()?, run.report)
        }),
        Scene::new("restart", "a restart of all nodes", |run| {
            restart::run(&Settings::read()?, run.report)
        }),
        Scene::new("replicated", "replicated acknowledgements", |run| {
            replicated::run(&Settings::read()?, run.report)
        }),
        Scene::new("calm", "leadership stability under load", |run| {
            elections::run(&Settings::read()?, run.report)
        }),
    ],
    prepare: || Settings::read().map(drop),
    variables: &["KILLS", "STOPS", "SESSIONS"],
    ..Suite::new(
        "cluster",
        "failover, restart and replicated messages on three nodes",
    )
};
