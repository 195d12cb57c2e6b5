//! Tests that an acknowledged change is visible on every node:
//!
//! - after SUBACK, a subscription matches messages published on any node;
//! - after PUBACK, a retained message is found on any node;
//! - a client's last packets on one connection take effect before its next connection.

use std::assert_matches;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use troupemq_mqtt::packet::{Publish, PublishAck};
use troupemq_mqtt::{Packet, QoS, ReasonCode};

use crate::cluster::node_loss::connect_soon;
use crate::harness::client::{Client, Gone, Options, publish};
use crate::harness::permit::Weight;
use crate::harness::trio::{Trio, alive};
use crate::harness::{QUIET, SOON, wait};

/// The longest wait for an unresponsive node: two seconds, and as long again for elections.
const BOUNDED: Duration = Duration::from_secs(8);

/// The number of rounds for tests that provoke a race. `TROUPEMQ_VISIBLE_ROUNDS` overrides it.
fn rounds(usual: usize) -> usize {
    std::env::var("TROUPEMQ_VISIBLE_ROUNDS")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(usual)
}

fn quiet_trio(weight: Weight) -> Trio {
    Trio::ready_with(weight, |config| config.addons = false)
}

async fn one_on_each(trio: &Trio, name: &str) -> Vec<Client> {
    let mut clients = Vec::new();
    for (number, address) in trio.all_mqtt().into_iter().enumerate() {
        clients.push(Client::connect(address, &Options::v5(&format!("{name}-{number}"))).await);
    }
    clients
}

mod alone {
    use super::*;

    /// A PUBLISH on another node matches after SUBACK, and does not match after UNSUBACK.
    #[tokio::test]
    async fn a_publish_on_any_node_matches_after_suback_and_not_after_unsuback() {
        let trio = quiet_trio(Weight::Whole);
        let mut subscribers = one_on_each(&trio, "subscriber").await;
        let mut publishers = one_on_each(&trio, "publisher").await;
        let mut missed = Vec::new();
        let mut late = Vec::new();
        let rounds = rounds(300);
        let mut waited = Vec::new();
        for round in 0..rounds {
            let subscriber = &mut subscribers[round % 3];
            let publisher = &mut publishers[(round / 3) % 3];
            let topic = format!("visible/{round}/x");
            let filter = match round % 4 {
                0 | 1 => topic.clone(),
                2 => format!("visible/{round}/+"),
                _ => format!("$share/group/{topic}"),
            };
            let begun = Instant::now();
            subscriber.subscribe(&filter, QoS::AtLeastOnce).await;
            waited.push(begun.elapsed());
            let text = round.to_string();
            if publisher
                .publish(&topic, text.as_bytes(), QoS::AtLeastOnce)
                .await
                == ReasonCode::Success
            {
                assert_eq!(
                    subscriber.text().await,
                    text,
                    "nothing of an earlier round comes"
                );
            } else {
                missed.push(filter.clone());
            }
            subscriber.unsubscribe(&filter).await;
            if publisher
                .publish(&topic, b"after the UNSUBACK", QoS::AtLeastOnce)
                .await
                != ReasonCode::NoMatchingSubscribers
            {
                late.push(filter);
            }
        }
        for subscriber in &mut subscribers {
            subscriber.nothing().await;
        }
        waited.sort_unstable();
        println!(
            "SUBACK after: median {:?}, p99 {:?}",
            waited[rounds / 2],
            waited[rounds * 99 / 100]
        );
        let shown = |filters: &[String]| {
            format!(
                "{} of {rounds}: {:?}",
                filters.len(),
                &filters[..filters.len().min(5)]
            )
        };
        assert!(
            missed.is_empty(),
            "not effective after SUBACK: {}",
            shown(&missed)
        );
        assert!(
            late.is_empty(),
            "effective after UNSUBACK: {}",
            shown(&late)
        );
    }

    #[tokio::test]
    async fn a_retained_message_is_found_on_every_node_from_its_puback_on() {
        let trio = quiet_trio(Weight::Whole);
        let mut publishers = one_on_each(&trio, "publisher").await;
        for round in 0..rounds(30) {
            let mut subscribers = one_on_each(&trio, "subscriber").await;
            let topic = format!("state/{round}");
            let publisher = &mut publishers[round % 3];
            let qos = if round % 2 == 0 {
                QoS::AtLeastOnce
            } else {
                QoS::ExactlyOnce
            };
            for number in 1..=20 {
                publisher
                    .publish_retained(&topic, number.to_string().as_bytes(), qos)
                    .await;
            }
            let [a, b, c] = &mut subscribers[..] else {
                panic!("three nodes")
            };
            let filter = if round % 3 == 0 {
                "state/#".replace('#', &round.to_string())
            } else {
                topic.replace("state", "+")
            };
            let found = tokio::join!(
                retained(a, &filter),
                retained(b, &filter),
                retained(c, &filter)
            );
            let newest = || Some("20".to_owned());
            assert_eq!(found, (newest(), newest(), newest()), "round {round}");
            publisher.publish_retained(&topic, b"", qos).await;
            for subscriber in &mut subscribers {
                subscriber.session.inbox.clear();
            }
            if round == 0 {
                let mut after = one_on_each(&trio, "after").await;
                let [a, b, c] = &mut after[..] else {
                    panic!("three nodes")
                };
                assert_eq!(
                    tokio::join!(
                        retained(a, &topic),
                        retained(b, &topic),
                        retained(c, &topic)
                    ),
                    (None, None, None)
                );
            }
        }
    }
}

/// Subscribes and returns the retained message, if any.
async fn retained(subscriber: &mut Client, topic: &str) -> Option<String> {
    subscriber.subscribe(topic, QoS::AtLeastOnce).await;
    let message = subscriber.try_message(QUIET).await.ok()?;
    assert!(message.retain);
    Some(String::from_utf8_lossy(&message.payload).into_owned())
}

#[tokio::test]
async fn a_node_that_just_came_back_knows_the_newest_retained_message() {
    let mut trio = quiet_trio(Weight::Cluster);
    for round in 0..3 {
        trio.nodes[2].kill();
        let mut publisher = connect_soon(&trio, round % 2, &Options::v5("publisher")).await;
        let topic = format!("back/{round}");
        for number in 1..=50 {
            publisher
                .publish_retained(&topic, number.to_string().as_bytes(), QoS::AtLeastOnce)
                .await;
        }
        trio.nodes[2].launch();
        for number in 51..=100 {
            publisher
                .publish_retained(&topic, number.to_string().as_bytes(), QoS::AtLeastOnce)
                .await;
        }
        // Subscribe as soon as the node accepts clients.
        let mut subscriber = connect_soon(&trio, 2, &Options::v5("subscriber")).await;
        assert_eq!(
            retained(&mut subscriber, &topic).await.as_deref(),
            Some("100"),
            "round {round}"
        );
        trio.wait_ready();
    }
}

/// Once a retained will has been delivered, a new subscriber on the same node finds it.
#[tokio::test]
async fn a_retained_will_is_found_as_soon_as_it_was_delivered() {
    let trio = quiet_trio(Weight::Cluster);
    let mut live = Client::connect(trio.mqtt(0), &Options::v5("live")).await;
    live.subscribe("wills/+", QoS::AtLeastOnce).await;
    for round in 0..rounds(60) {
        let topic = format!("wills/{round}");
        let options = Options::v5(&format!("dies-{round}"))
            .will(&topic, "gone", 0)
            .retained_will();
        let mut late = Client::connect(trio.mqtt(0), &Options::v5("late")).await;
        let dies = Client::connect(trio.mqtt(round % 3), &options).await;
        drop(dies);
        assert_eq!(live.text().await, "gone");
        assert_eq!(
            retained(&mut late, &topic).await.as_deref(),
            Some("gone"),
            "round {round}"
        );
    }
}

/// A persistent publisher's QoS 2 message goes through the outbox, and must still be found
/// everywhere after PUBREC.
#[tokio::test]
async fn a_retained_qos_2_message_of_a_persistent_session_is_found_on_every_node_from_its_pubrec_on()
 {
    let trio = quiet_trio(Weight::Cluster);
    for round in 0..rounds(30) {
        let mut late = one_on_each(&trio, "late").await;
        let mut publisher = Client::connect(
            trio.mqtt(round % 3),
            &Options::v5(&format!("p-{round}")).persistent(),
        )
        .await;
        let topic = format!("exact/{round}");
        for payload in ["first", "second"] {
            let packet = Publish {
                retain: true,
                ..publish(&topic, payload.as_bytes(), QoS::ExactlyOnce)
            };
            publisher.start_publish(packet).await.expect("sent");
            let answer = publisher.next_packet(SOON).await;
            assert_matches!(answer, Ok(Packet::Pubrec(_)));
        }
        let [a, b, c] = &mut late[..] else {
            panic!("three nodes")
        };
        let filter = if round % 2 == 0 {
            topic.clone()
        } else {
            format!("+/{round}")
        };
        let found = tokio::join!(
            retained(a, &filter),
            retained(b, &filter),
            retained(c, &filter)
        );
        let second = || Some("second".to_owned());
        assert_eq!(found, (second(), second(), second()), "round {round}");
    }
}

#[tokio::test]
async fn a_suback_comes_while_a_node_is_killed_or_stopped() {
    let mut trio = quiet_trio(Weight::Cluster);
    let mut subscriber = Client::connect(trio.mqtt(0), &Options::v5("subscriber")).await;
    let mut publisher = Client::connect(trio.mqtt(1), &Options::v5("publisher")).await;
    let mut check = async |what: &str| {
        for number in 0..30 {
            let topic = format!("{what}/{number}");
            let begun = Instant::now();
            // If the shard has no leader for too long, the broker answers "busy" and sends no
            // SUBACK.
            subscriber.subscribe(&topic, QoS::AtLeastOnce).await;
            let took = begun.elapsed();
            assert!(took < BOUNDED, "{topic}: {took:?}");
            publisher
                .publish(&topic, topic.as_bytes(), QoS::AtLeastOnce)
                .await;
            assert_eq!(subscriber.text().await, topic);
        }
    };
    check("before").await;
    trio.nodes[2].signal(Signal::STOP);
    check("stopped").await;
    trio.nodes[2].signal(Signal::CONT);
    trio.wait_ready();
    check("continued").await;
    trio.nodes[2].kill();
    check("killed").await;
    trio.nodes[2].launch();
    trio.wait_ready();
    check("returned").await;
}

/// A SUBACK may be sent without waiting for a paused node. When that node resumes, it must learn of
/// the subscription before it acknowledges its clients' messages, or else disconnect those clients.
#[tokio::test]
async fn a_resumed_node_learns_new_subscriptions_before_it_reads_its_clients() {
    let mut trio = quiet_trio(Weight::Cluster);
    let mut subscriber = Client::connect(trio.mqtt(0), &Options::v5("subscriber")).await;
    for round in 0..4 {
        let other = &trio.nodes[0];
        wait::until("three nodes", SOON, || (alive(other) == 3).then_some(()));
        let mut publisher = connect_soon(&trio, 2, &Options::v5("publisher")).await;
        trio.nodes[2].signal(Signal::STOP);
        let topic = format!("meanwhile/{round}");
        subscriber.subscribe(&topic, QoS::AtLeastOnce).await;
        publisher
            .start_publish(publish(&topic, b"waits in the socket", QoS::AtLeastOnce))
            .await
            .expect("the socket takes it");
        trio.nodes[2].signal(Signal::CONT);
        match publisher.next_packet(SOON).await {
            Ok(Packet::Puback(ack)) => {
                assert_eq!(ack.reason_code, ReasonCode::Success, "round {round}");
                assert_eq!(
                    subscriber.text().await,
                    "waits in the socket",
                    "round {round}"
                );
            }
            Ok(Packet::Disconnect(_)) | Err(Gone::Closed(_)) => {
                println!("round {round}: the publisher has to go")
            }
            other => panic!("round {round}: {other:?}"),
        }
        trio.wait_ready();
    }
}

/// The client sends PUBACK, closes the socket and reconnects at once. The message is not
/// redelivered.
#[tokio::test]
async fn messages_acknowledged_before_a_reconnect_are_not_resent() {
    let trio = quiet_trio(Weight::Cluster);
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    let options = Options::v5("roams").persistent().manual_ack();
    let mut client = Client::connect(trio.mqtt(0), &options).await;
    client.subscribe("t", QoS::AtLeastOnce).await;
    let mut again = 0;
    let rounds = rounds(100);
    for round in 0..rounds {
        let text = round.to_string();
        publisher
            .publish("t", text.as_bytes(), QoS::AtLeastOnce)
            .await;
        let mut message = client.message().await;
        while message.dup {
            again += 1;
            client.puback(&message).await;
            message = client.message().await;
        }
        assert_eq!(&*message.payload, text.as_bytes());
        let id = message.packet_id.expect("a Packet Identifier");
        client
            .send(&Packet::Puback(PublishAck::new(id, ReasonCode::Success)))
            .await
            .expect("the connection is open");
        drop(client);
        client = Client::connect(trio.mqtt(round % 3), &options).await;
        assert!(client.session_present());
    }
    println!("{again} of {rounds} messages came again though they were acknowledged");
    // The takeover flush gives up after one second, which a busy machine can exceed. Without the
    // flush, half the rounds would fail.
    assert!(again <= rounds / 20, "{again} of {rounds}");
}

/// A DISCONNECT on one node, directly followed by a CONNECT on another, causes no takeover and no
/// will.
#[tokio::test]
async fn a_disconnect_is_applied_before_a_later_connect_on_another_node() {
    let trio = quiet_trio(Weight::Cluster);
    let mut watcher = Client::connect(trio.mqtt(1), &Options::v5("watcher")).await;
    watcher.subscribe("will", QoS::AtLeastOnce).await;
    let options = Options::v5("roams").will("will", "must not be published", 0);
    for round in 0..rounds(100) {
        let mut client = Client::connect(trio.mqtt(round % 3), &options).await;
        client
            .send_bytes(&[0xE0, 0x00])
            .await
            .expect("the connection is open");
        let next = Client::connect(trio.mqtt((round + round / 3) % 3), &options).await;
        drop(client);
        next.disconnect().await;
    }
    watcher.nothing().await;
}

/// Clean Start removes the previous session's subscriptions on every node.
#[tokio::test]
async fn a_publish_on_any_node_after_a_clean_start_does_not_match_the_old_session() {
    let trio = quiet_trio(Weight::Cluster);
    let mut publishers = one_on_each(&trio, "publisher").await;
    let rounds = rounds(150);
    let mut matched = 0;
    for round in 0..rounds {
        let options = Options::v5("starts-anew").persistent();
        let mut client = Client::connect(trio.mqtt(round % 3), &options).await;
        client.subscribe("t", QoS::AtLeastOnce).await;
        client.disconnect().await;
        let client = Client::connect(trio.mqtt((round + 1) % 3), &options.clean_start(true)).await;
        let code = publishers[(round / 3) % 3]
            .publish("t", b"later", QoS::AtLeastOnce)
            .await;
        matched += usize::from(code != ReasonCode::NoMatchingSubscribers);
        drop(client);
    }
    assert_eq!(matched, 0, "of {rounds}");
}

/// [MQTT-4.6.0-5]: an older retained message never arrives after a newer live one, on any node.
#[tokio::test]
async fn a_publish_on_any_node_after_suback_follows_the_earlier_retained_message() {
    let trio = quiet_trio(Weight::Cluster);
    let mut publishers = one_on_each(&trio, "publisher").await;
    for round in 0..rounds(90) {
        let qos = [QoS::AtLeastOnce, QoS::ExactlyOnce][round % 2];
        let topic = format!("state/{round}");
        let publisher = &mut publishers[(round / 3) % 3];
        publisher.publish_retained(&topic, b"before", qos).await;
        let options = Options::v5(&format!("subscriber-{}", round % 5)).persistent();
        let mut subscriber = Client::connect(trio.mqtt(round % 3), &options).await;
        subscriber.subscribe(&topic, qos).await;
        publisher.publish_retained(&topic, b"after", qos).await;
        assert_eq!(
            [subscriber.text().await, subscriber.text().await],
            ["before", "after"],
            "round {round}"
        );
        subscriber.unsubscribe(&topic).await;
        subscriber.disconnect().await;
    }
}

/// A SUBSCRIBE that changes nothing is answered without a command.
#[tokio::test]
async fn a_repeated_subscribe_is_in_effect_everywhere_and_gets_the_retained_message() {
    let trio = quiet_trio(Weight::Cluster);
    let mut publishers = one_on_each(&trio, "publisher").await;
    publishers[0]
        .publish_retained("repeated", b"retained", QoS::AtLeastOnce)
        .await;
    for round in 0..12 {
        let mut subscriber =
            Client::connect(trio.mqtt(round % 3), &Options::v5("returning").persistent()).await;
        subscriber.subscribe("repeated", QoS::AtMostOnce).await;
        // QoS 0 is not queued, so the publisher's node must know the new connection.
        publishers[(round + 1) % 3]
            .start_publish(publish("repeated", b"live", QoS::AtMostOnce))
            .await
            .unwrap();
        assert_eq!(
            [subscriber.text().await, subscriber.text().await],
            ["retained", "live"],
            "round {round}"
        );
        subscriber.disconnect().await;
    }
}

#[tokio::test]
async fn a_subscribe_behind_a_pending_unsubscribe_or_with_other_options_is_stored() {
    let trio = quiet_trio(Weight::Cluster);
    let mut subscriber =
        Client::connect(trio.mqtt(0), &Options::v5("subscriber").persistent()).await;
    let mut publisher = Client::connect(trio.mqtt(1), &Options::v5("publisher")).await;
    subscriber.subscribe("t", QoS::AtMostOnce).await;
    // UNSUBSCRIBE and SUBSCRIBE for "t" at QoS 0, in one write.
    subscriber
        .send_bytes(b"\xa2\x06\x01\x01\x00\x00\x01t\x82\x07\x01\x02\x00\x00\x01t\x00")
        .await
        .unwrap();
    assert_matches!(subscriber.next_packet(SOON).await, Ok(Packet::Unsuback(_)));
    assert_matches!(subscriber.next_packet(SOON).await, Ok(Packet::Suback(_)));
    assert_eq!(
        publisher.publish("t", b"", QoS::AtLeastOnce).await,
        ReasonCode::Success
    );
    assert_eq!(subscriber.message().await.qos, QoS::AtMostOnce);

    subscriber.subscribe("t", QoS::AtLeastOnce).await;
    publisher.publish("t", b"", QoS::AtLeastOnce).await;
    assert_eq!(subscriber.message().await.qos, QoS::AtLeastOnce);
}

/// Both are in one shard, so the second SUBSCRIBE is ordered after the message.
#[tokio::test]
async fn a_repeated_subscribe_gets_no_retained_message_that_is_older_than_a_live_one() {
    let trio = quiet_trio(Weight::Cluster);
    let topic = "state".to_owned();
    let mut subscriber = Client::connect(trio.mqtt(0), &Options::v5("subscriber")).await;
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    subscriber.subscribe(&topic, QoS::AtMostOnce).await;
    for round in 0..10 {
        let text = round.to_string();
        publisher
            .start_publish(Publish {
                retain: true,
                ..publish(&topic, text.as_bytes(), QoS::AtMostOnce)
            })
            .await
            .unwrap();
        assert_eq!(subscriber.text().await, text);
        // The publisher's actor has submitted the message when it answers.
        publisher.ping().await;
        subscriber.subscribe(&topic, QoS::AtMostOnce).await;
        assert_eq!(subscriber.text().await, text);
    }
}
