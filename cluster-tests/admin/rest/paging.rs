//! Paging through many sessions.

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
        let address = node.mqtt();
        let numbers = numbers.clone();
        tasks.spawn(async move {
            for number in numbers.skip(first).step_by(CONNECTIONS) {
                // A reset leaves no socket in TIME_WAIT, so the ports do not run out.
                Client::connect(address, &Options::v5(&id(number)).persistent())
                    .await
                    .reset();
            }
        });
    }
    tasks.join_all().await;
}

/// Checks the whole list, and returns the shortest time of its first page.
async fn page_time(api: &Api, sessions: usize) -> Duration {
    assert!(
        api.texts("mqtt/clients?limit=2500", "id")
            .await
            .into_iter()
            .eq((0..sessions).map(id))
    );
    let mut shortest = Duration::MAX;
    for _ in 0..30 {
        let began = Instant::now();
        api.json("mqtt/clients?limit=500").await;
        shortest = shortest.min(began.elapsed());
    }
    shortest
}

async fn a_page_costs_the_same_at_ten_times(few_sessions: usize) {
    let _permit = acquire(Weight::Whole);
    let node = api::node("");
    let api = Api::of(&node);
    let many_sessions = 10 * few_sessions;
    add_sessions(&node, 0..few_sessions).await;
    let few = page_time(&api, few_sessions).await;
    add_sessions(&node, few_sessions..many_sessions).await;
    let many = page_time(&api, many_sessions).await;
    assert!(many < few * 2, "{few:?} and {many:?}");
    let last = many_sessions - 1;
    assert_eq!(
        api.json(&format!("mqtt/clients?clientId={last:06}")).await["items"][0]["id"],
        id(last)
    );
}

mod alone {
    use super::*;

    #[tokio::test]
    async fn a_page_costs_the_same_at_600_and_6_000_sessions() {
        a_page_costs_the_same_at_ten_times(600).await;
    }

    mod slow {
        /// Only at this size would a scan of all sessions outweigh the cost of the page itself.
        #[tokio::test]
        async fn a_page_costs_the_same_at_10_000_and_100_000_sessions() {
            super::a_page_costs_the_same_at_ten_times(10_000).await;
        }
    }
}
