//! Tests of message routing between nodes.

use std::time::{Duration, Instant};

use troupemq_mqtt::{ProtocolVersion, QoS};

use crate::harness::client::{Client, Options, publish};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{QUIET, SOON, wait};

const LEVELS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];

#[tokio::test]
async fn a_message_published_at_any_node_reaches_subscribers_of_all_nodes() {
    let trio = Trio::ready(Weight::Cluster);
    let mut subscribers = Vec::new();
    for node in 0..3 {
        for (name, options) in [
            ("clean5", Options::v5(&format!("clean5-{node}"))),
            ("kept5", Options::v5(&format!("kept5-{node}")).persistent()),
            (
                "clean3",
                Options::of(ProtocolVersion::V3_1_1, &format!("clean3-{node}")),
            ),
        ] {
            let mut client = Client::connect(trio.mqtt(node), &options).await;
            client.subscribe("all/+/#", QoS::ExactlyOnce).await;
            client
                .subscribe(&format!("only/{name}-{node}"), QoS::ExactlyOnce)
                .await;
            subscribers.push((format!("{name}-{node}"), client));
        }
    }
    for node in 0..3 {
        let mut publisher =
            Client::connect(trio.mqtt(node), &Options::v5(&format!("publisher-{node}"))).await;
        for (name, subscriber) in &mut subscribers {
            publisher.reaches(subscriber, &format!("only/{name}")).await;
        }
        for qos in LEVELS {
            let payload = format!("{node} {qos:?}");
            publisher
                .publish("all/of/them", payload.as_bytes(), qos)
                .await;
            for (name, subscriber) in &mut subscribers {
                let message = subscriber.message().await;
                assert_eq!(
                    (
                        String::from_utf8_lossy(&message.payload).as_ref(),
                        message.qos
                    ),
                    (payload.as_str(), qos),
                    "{name}"
                );
            }
        }
        for (name, subscriber) in &mut subscribers {
            publisher
                .publish(&format!("only/{name}"), name.as_bytes(), QoS::AtLeastOnce)
                .await;
            assert_eq!(subscriber.text().await, *name);
        }
    }
    for (_, subscriber) in &mut subscribers {
        subscriber.ping().await;
        assert!(
            subscriber.session.inbox.is_empty(),
            "nothing comes twice: {:?}",
            subscriber.session.inbox
        );
    }
}

#[tokio::test]
async fn retained_messages_and_shared_subscriptions_span_the_nodes() {
    let trio = Trio::ready(Weight::Cluster);
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    publisher
        .publish_retained("retained", b"kept", QoS::AtLeastOnce)
        .await;
    let mut members = Vec::new();
    for node in 0..3 {
        let mut late =
            Client::connect(trio.mqtt(node), &Options::v5(&format!("late-{node}"))).await;
        // The local replica may apply the message after the publisher's node. Each new SUBSCRIBE
        // looks it up again.
        let message = wait::until_async("the retained message is there", SOON, async || {
            late.subscribe("retained", QoS::AtLeastOnce).await;
            late.try_message(QUIET).await.ok()
        })
        .await;
        assert_eq!((&*message.payload, message.retain), (&b"kept"[..], true));
        let mut member =
            Client::connect(trio.mqtt(node), &Options::v5(&format!("member-{node}"))).await;
        member
            .subscribe("$share/group/work/#", QoS::AtLeastOnce)
            .await;
        members.push(member);
    }
    const JOBS: usize = 60;
    for number in 0..JOBS {
        publisher
            .publish(
                &format!("work/{}", number % 7),
                number.to_string().as_bytes(),
                QoS::AtLeastOnce,
            )
            .await;
    }
    let mut done = Vec::new();
    let mut shares = Vec::new();
    for member in &mut members {
        let before = done.len();
        while let Ok(message) = member.try_message(QUIET).await {
            done.push(
                String::from_utf8_lossy(&message.payload)
                    .parse::<usize>()
                    .expect("a number"),
            );
        }
        shares.push(done.len() - before);
    }
    done.sort_unstable();
    assert_eq!(
        done,
        (0..JOBS).collect::<Vec<_>>(),
        "each job once; shares {shares:?}"
    );
    assert!(
        shares.iter().all(|share| *share > 0),
        "every member works: {shares:?}"
    );
}

mod alone {
    use super::*;

    /// The goal is 50 ms at p99 on an idle machine. Other tests share this one, so the limit is
    /// generous and the figure is printed.
    #[tokio::test]
    async fn an_acknowledged_subscription_is_soon_effective_on_the_other_nodes() {
        const ROUNDS: usize = 100;
        const LIMIT: Duration = Duration::from_millis(250);
        let trio = Trio::ready(Weight::Whole);
        let mut subscriber = Client::connect(trio.mqtt(0), &Options::v5("subscriber")).await;
        let mut publishers = Vec::new();
        for node in 1..3 {
            publishers.push(
                Client::connect(trio.mqtt(node), &Options::v5(&format!("publisher-{node}"))).await,
            );
        }
        let mut took = Vec::new();
        for round in 0..ROUNDS {
            let topic = format!("effective/{round}");
            subscriber.subscribe(&topic, QoS::AtMostOnce).await;
            let acknowledged = Instant::now();
            let publisher = &mut publishers[round % 2];
            // Messages are sent 1 ms apart. The first one that arrives shows when the subscription
            // took effect.
            let mut sent_at = Vec::new();
            let first = loop {
                sent_at.push(acknowledged.elapsed());
                let number = (sent_at.len() - 1).to_string();
                publisher
                    .start_publish(publish(&topic, number.as_bytes(), QoS::AtMostOnce))
                    .await
                    .expect("sent");
                if let Ok(message) = subscriber.try_message(Duration::from_millis(1)).await
                    && *message.topic == *topic
                {
                    break String::from_utf8_lossy(&message.payload)
                        .parse::<usize>()
                        .expect("a number");
                }
                assert!(
                    acknowledged.elapsed() < Duration::from_secs(10),
                    "not effective within 10 s"
                );
            };
            took.push(sent_at[first]);
            subscriber.unsubscribe(&topic).await;
            subscriber.session.inbox.clear();
        }
        took.sort_unstable();
        let median = took[ROUNDS / 2];
        let p99 = took[ROUNDS * 99 / 100 - 1];
        let most = took[ROUNDS - 1];
        println!(
            "subscription effective on other nodes after: median {median:?}, p99 {p99:?}, most {most:?}"
        );
        assert!(p99 < LIMIT, "p99 {p99:?}");
    }
}
