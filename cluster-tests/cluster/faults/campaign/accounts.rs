//! Queues that fill during all faults of a campaign, and then end in different ways.
//!
//! They end after the last fault, because a node's counters end with its process. Their clients are
//! not in the history, whose rules know no session that ends with messages.

use std::time::{Duration, Instant};

use tokio::task::block_in_place;
use troupemq_mqtt::QoS::AtLeastOnce;

use crate::cluster::faults::history::Record;
use crate::cluster::faults::kit::{messages_within, resume};
use crate::cluster::faults::verifier::{Account, Fault, Lives};
use crate::harness::SOON;
use crate::harness::client::{Client, Options, Session};
use crate::harness::trio::Trio;

/// It has a persistent session and uses QoS 2.
const PUBLISHER: &str = "p2";
/// The client id, its filter, and the reason with which its queue ends.
const QUEUES: [(&str, &str, &str); 3] = [
    ("starts-clean", "numbers/p2", "clean-start"),
    ("expires", "numbers/p2", "session-expired"),
    (
        "last-member",
        "$share/ending/numbers/p2",
        "shared-subscription-ended",
    ),
];
const DELIVERED: u64 = 5;

async fn connect(trio: &Trio, options: &Options) -> Client {
    resume(trio, &[0, 1, 2], options, Session::default()).await
}

/// Call it before the publisher starts.
pub(crate) async fn open(trio: &Trio) {
    for (id, filter, _) in QUEUES {
        let mut client = connect(trio, &Options::v5(id).persistent()).await;
        client.subscribe(filter, AtLeastOnce).await;
        client.disconnect().await;
    }
}

/// Takes a few messages from each queue, ends it, and checks its account. The publisher must have
/// finished.
pub(crate) async fn close(trio: &Trio, records: &[Record]) -> Vec<Fault> {
    let published = |lives: Lives| {
        lives.clients[PUBLISHER]
            .published
            .iter()
            .filter(|published| published.acknowledged)
            .count()
    };
    let accepted = block_in_place(|| published(Lives::of(records))) as u64;
    let mut faults = Vec::new();
    for (queue, filter, reason) in QUEUES {
        let name = format!("troupemq_messages_removed_total{{reason=\"{reason}\"}}");
        let counted = || {
            block_in_place(|| {
                trio.nodes
                    .iter()
                    .map(|node| node.metric(&name))
                    .sum::<f64>()
            }) as u64
        };
        let before = counted();
        let options = Options::v5(queue)
            .persistent()
            .manual_ack()
            .receive_maximum(1);
        let mut client = connect(
            trio,
            &if reason == "clean-start" {
                options
            } else {
                options.expiry(1)
            },
        )
        .await;
        for _ in 0..DELIVERED {
            let message = client.message().await;
            client.puback(&message).await;
        }
        // The next message shows that the last PUBACK has arrived.
        client.message().await;
        client.disconnect().await;
        if reason == "clean-start" {
            connect(trio, &Options::v5(queue)).await.disconnect().await;
        }
        let mut account = Account {
            queue,
            accepted,
            delivered: DELIVERED,
            waiting: 0,
            reported: 0,
        };
        let began = Instant::now();
        while account.check().is_some() && began.elapsed() < SOON {
            tokio::time::sleep(Duration::from_millis(100)).await;
            account.reported = counted() - before;
        }
        let mut client = connect(trio, &Options::v5(queue).clean_start(false)).await;
        client.subscribe(filter, AtLeastOnce).await;
        account.waiting = messages_within(&mut client, Duration::from_millis(200))
            .await
            .len() as u64;
        client.disconnect().await;
        println!("{account:?}");
        faults.extend(account.check());
    }
    faults
}
