//! `<max-in-flight>`, and a Receive Maximum above the default.

use troupemq_mqtt::QoS::AtLeastOnce;

use super::{acknowledged, burst, expect, queues, subscriber};
use crate::harness::client::{Client, Options, publish};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

#[tokio::test]
async fn every_kind_of_session_gets_exactly_its_window() {
    let v3 = Options::v3("");
    let v5 = Options::v5("");
    let announcing = |window| v5.clone().receive_maximum(window);
    for (setting, cases) in [
        (
            "",
            [(v3.clone(), 50), (v5.clone(), 50), (announcing(600), 600)],
        ),
        (
            "<max-in-flight>600</max-in-flight>",
            [
                (v3.clone(), 600),
                (announcing(70), 70),
                (announcing(u16::MAX), 600),
            ],
        ),
        (
            "<max-in-flight>1</max-in-flight>",
            [(v3.clone(), 1), (v5.clone(), 1), (announcing(600), 1)],
        ),
    ] {
        let node = Node::ready(queues(setting));
        let mut clients = Vec::new();
        for (options, window) in cases {
            let shared = format!("$share/{}/t", clients.len());
            for (options, filter) in [
                (options.clone(), "t"),
                (options.clone().persistent(), "t"),
                (options, &shared),
            ] {
                let options = options.named(&clients.len().to_string()).manual_ack();
                clients.push((subscriber(node.mqtt(), &options, filter).await, window));
            }
        }
        acknowledged(&mut burst(node.mqtt(), "t", 700).await).await;
        let check = async |(mut client, window): (Client, usize)| {
            let first = client.message().await;
            expect(&mut client, 1..window).await;
            client.nothing().await;
            client.puback(&first).await;
            expect(&mut client, window..window + 1).await;
        };
        clients
            .into_iter()
            .map(check)
            .collect::<tokio::task::JoinSet<()>>()
            .join_all()
            .await;
    }
}

#[tokio::test]
async fn the_largest_window_never_runs_out_of_packet_identifiers() {
    let node = Node::ready(queues(
        "<max-in-flight>65535</max-in-flight><max-queue-size>100000</max-queue-size>",
    ));
    let mut loader = subscriber(node.mqtt(), &Options::v3("loader").manual_ack(), "t").await;
    acknowledged(&mut burst(node.mqtt(), "t", 32_770).await).await;
    let first = [
        loader.message().await,
        loader.message().await,
        loader.message().await,
    ];
    expect(&mut loader, 3..32_767).await;
    for message in &first {
        loader.puback(message).await;
    }
    expect(&mut loader, 32_767..32_770).await;
}

#[tokio::test]
async fn a_skipped_puback_takes_one_place_in_the_window_also_after_a_reconnect() {
    let node = Node::ready(queues("<max-queue-size>100000</max-queue-size>"));
    let options = Options::v5("worker").persistent().manual_ack();
    let mut worker = subscriber(node.mqtt(), &options.clone().receive_maximum(500), "t").await;
    acknowledged(&mut burst(node.mqtt(), "t", 32_770).await).await;
    // The positions of these two messages give the same Packet Identifier.
    let mut skipped = Vec::new();
    for number in 0..32_770 {
        let message = worker.message().await;
        assert_eq!(message.payload, number.to_string());
        if number % 32_767 == 0 {
            skipped.push((message.payload, message.packet_id, true));
        } else {
            worker.puback(&message).await;
        }
    }
    assert_ne!(skipped[0].1, skipped[1].1);
    worker.ping().await;
    worker.disconnect().await;

    let mut worker = Client::connect(node.mqtt(), &options.receive_maximum(3)).await;
    for expected in skipped {
        let message = worker.message().await;
        assert_eq!((message.payload, message.packet_id, message.dup), expected);
    }
    acknowledged(&mut burst(node.mqtt(), "t", 10).await).await;
    for number in 0..10 {
        let message = worker.message().await;
        assert_eq!(message.payload, number.to_string());
        worker.puback(&message).await;
    }
}

#[tokio::test]
async fn a_large_window_is_resent_with_dup_after_its_node_dies() {
    let mut trio = Trio::ready(Weight::Cluster);
    let options = Options::v5("loader").persistent().receive_maximum(200);
    let mut loader = subscriber(trio.mqtt(2), &options.clone().manual_ack(), "t").await;
    acknowledged(&mut burst(trio.mqtt(0), "t", 300).await).await;
    expect(&mut loader, 0..200).await;
    trio.nodes[2].kill();
    let mut loader = wait::until_async("it resumes", SOON, async || {
        Client::try_connect(trio.mqtt(0), &options).await.ok()
    })
    .await;
    for number in 0..300 {
        let message = loader.message().await;
        assert_eq!(
            (message.payload, message.dup),
            (number.to_string().into(), number < 200)
        );
    }
}

#[tokio::test]
async fn unsent_messages_expire_anywhere_in_a_large_window_and_sent_ones_do_not() {
    let node = Node::ready(crate::harness::config::Config {
        addons: true,
        ..queues("<max-in-flight>1000</max-in-flight>")
    });
    let mut reports = subscriber(node.mqtt(), &Options::v5("reports"), "$expired/#").await;
    let mut loader = subscriber(
        node.mqtt(),
        &Options::v5("loader").persistent().manual_ack(),
        "t",
    )
    .await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for payload in ["sent", "unsent"] {
        acknowledged(&mut burst(node.mqtt(), "t", 100).await).await;
        let mut expiring = publish("t", payload.as_bytes(), AtLeastOnce);
        expiring.properties.message_expiry_interval = Some(3);
        publisher.try_publish(expiring).await.unwrap();
        if payload == "sent" {
            while loader.text().await != "sent" {}
            // The loader stops reading, and this fills its socket.
            publisher
                .publish("t", &vec![0; 16 << 20], AtLeastOnce)
                .await;
        }
    }
    assert_eq!(reports.text().await, "unsent");
}
