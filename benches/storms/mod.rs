//! Benchmarks of a node under stress. `settings.rs` lists the environment variables.

mod churn;
mod device;
mod growth;
mod load;
mod mass_disconnect;
mod overload;
mod settings;
mod tls;

use self::settings::Settings;
use crate::common::suite::{Scene, Suite};

pub(crate) const SUITE: Suite = Suite {
    scenes: &[
        Scene::new(
            "overload",
            "connects at ten times the allowed rate",
            |run| overload::run(&Settings::read()?, run.report),
        ),
        Scene::new("ebb", "a mass disconnect", |run| {
            mass_disconnect::run(&Settings::read()?, run.report)
        }),
        Scene::new("tls", "TLS handshakes", |run| {
            tls::run(&Settings::read()?, run.report)
        }),
        Scene::new(
            "growth",
            "how the cost of connections, subscriptions and queued messages scales",
            |run| growth::run(&Settings::read()?, run.report),
        ),
        Scene::new("churn", "half an hour of churn", |run| {
            churn::run(&Settings::read()?, run.report)
        }),
    ],
    prepare: || Settings::read().map(drop),
    ..Suite::new("storms", "connect storms, churn, and cost under growth")
};
