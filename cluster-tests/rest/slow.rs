//! The tests that take too long for the default tier.

use std::time::{Duration, Instant};

use super::api::{self, Api};
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

const CONNECTIONS: usize = 200;

fn id(number: usize) -> String {
    format!("device-{number:06}")
}

async fn add_sessions(node: &Node, numbers: std::ops::Range<usize>) {
    let mut tasks = tokio::task::JoinSet::new();
    for first in 0..CONNECTIONS {
        let (address, numbers) = (node.mqtt(), numbers.clone());
        tasks.spawn(async move {
            for number in numbers.skip(first).step_by(CONNECTIONS) {
                // A reset leaves no socket in TIME_WAIT, so the ports do not run out.
                Client::connect(address, &Options::v5(&id(number)).persistent()).await.reset();
            }
        });
    }
    tasks.join_all().await;
}

/// Checks the whole list, and returns the shortest time of its first page.
async fn page_time(api: &Api, sessions: usize) -> Duration {
    assert!(api.texts("mqtt/clients?limit=2500", "id").await.into_iter().eq((0..sessions).map(id)));
    let mut shortest = Duration::MAX;
    for _ in 0..30 {
        let began = Instant::now();
        api.json("mqtt/clients?limit=500").await;
        shortest = shortest.min(began.elapsed());
    }
    shortest
}

#[tokio::test]
async fn a_page_costs_the_same_at_10_000_and_100_000_sessions() {
    let _permit = acquire(Weight::Whole);
    let node = api::node("");
    let api = Api::of(&node);
    add_sessions(&node, 0..10_000).await;
    let few = page_time(&api, 10_000).await;
    add_sessions(&node, 10_000..100_000).await;
    let many = page_time(&api, 100_000).await;
    assert!(many < few * 2, "{few:?} and {many:?}");
    assert_eq!(api.json("mqtt/clients?clientId=099999").await["items"][0]["id"], id(99_999));
}

#[tokio::test]
async fn schemathesis_finds_no_difference_at_the_boundaries() {
    super::openapi::check("coverage,fuzzing", 50, Duration::from_secs(1200)).await;
}
