//! The limits on a client's topic levels and subscriptions.

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{GrantedQoS1, QuotaExceeded, TopicFilterInvalid, TopicNameInvalid};
use troupemq_mqtt::packet::{
    PacketId, RetainHandling, Subscribe, SubscriptionOptions, SubscriptionRequest,
};
use troupemq_mqtt::{Packet, ReasonCode, UserProperties};

use crate::harness::client::{Client, ConnectError, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::integrations::kubemq;

async fn send_subscribe(
    client: &mut Client,
    filters: impl IntoIterator<Item = String>,
) -> PacketId {
    let options = SubscriptionOptions {
        qos: AtLeastOnce,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::DoNotSend,
    };
    let filters = filters
        .into_iter()
        .map(|filter| SubscriptionRequest {
            filter: filter.into(),
            options,
        })
        .collect();
    let packet_id = client.session.next_id();
    let subscribe = Subscribe {
        packet_id,
        filters,
        subscription_identifier: None,
        user_properties: UserProperties::new(),
    };
    client
        .send(&Packet::Subscribe(subscribe.into()))
        .await
        .unwrap();
    packet_id
}

async fn suback(client: &mut Client, packet_id: PacketId) -> Vec<ReasonCode> {
    let Ok(Packet::Suback(suback)) = client.answer(packet_id).await else {
        panic!("no SUBACK")
    };
    suback.reason_codes
}

/// Subscribes with one packet.
pub(crate) async fn subscribe_all(client: &mut Client, filters: impl IntoIterator<Item = String>) {
    let packet_id = send_subscribe(client, filters).await;
    assert!(
        suback(client, packet_id)
            .await
            .iter()
            .all(|code| *code == GrantedQoS1)
    );
}

#[tokio::test]
async fn a_topic_has_at_most_1000_levels_by_default() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let deepest = "/".repeat(999);
    let too_deep = "/".repeat(1000);
    let mut client = Client::connect(node.mqtt(), &Options::v5("c").will(&deepest, "", 0)).await;
    client.subscribe(&deepest, AtLeastOnce).await;
    client.publish(&deepest, b"allowed", AtLeastOnce).await;
    assert_eq!(client.text().await, "allowed");
    client
        .start_publish(publish(&too_deep, b"", AtLeastOnce))
        .await
        .unwrap();
    assert_eq!(client.closed().await, Some(TopicNameInvalid));
    let mut client = Client::connect(node.mqtt(), &Options::v5("c")).await;
    send_subscribe(&mut client, [too_deep.clone()]).await;
    assert_eq!(client.closed().await, Some(TopicFilterInvalid));
    let Err(ConnectError::Refused(connack)) =
        Client::try_connect(node.mqtt(), &Options::v5("c").will(&too_deep, "", 0)).await
    else {
        panic!("the Will is accepted")
    };
    assert_eq!(connack.reason_code, TopicNameInvalid);
    assert!(
        connack
            .properties
            .reason_string
            .unwrap()
            .contains("max-topic-levels")
    );
}

#[tokio::test]
async fn a_session_gets_exactly_its_subscriptions_even_if_it_does_not_wait_for_subacks() {
    let _permit = acquire(Weight::Node);
    let more = "<restrictions><per-client><max-subscriptions>5</max-subscriptions></per-client></restrictions>".to_owned();
    let node = Node::ready(Config {
        more,
        ..Config::default()
    });
    let options = Options::v5("c").persistent();
    let mut client = Client::connect(node.mqtt(), &options).await;
    let mut sent = Vec::new();
    for number in 0..8 {
        sent.push(send_subscribe(&mut client, [format!("t/{number}")]).await);
    }
    for (number, packet_id) in sent.into_iter().enumerate() {
        assert_eq!(
            suback(&mut client, packet_id).await,
            [if number < 5 {
                GrantedQoS1
            } else {
                QuotaExceeded
            }],
            "{number}"
        );
    }
    client.disconnect().await;
    let mut client = Client::connect(node.mqtt(), &options).await;
    assert_eq!(
        [
            client.subscribe("t/0", AtLeastOnce).await,
            client.subscribe("new", AtLeastOnce).await
        ],
        [GrantedQoS1, QuotaExceeded]
    );
    client.unsubscribe("t/0").await;
    assert_eq!(client.subscribe("new", AtLeastOnce).await, GrantedQoS1);
}

#[tokio::test]
async fn the_limit_on_subscriptions_holds_with_the_kubemq_grammar() {
    let _permit = acquire(Weight::Node);
    let more = "<restrictions><per-client><max-subscriptions>1</max-subscriptions></per-client></restrictions>".to_owned();
    let mut config = Config {
        more,
        ..Config::default()
    };
    kubemq::enable(&mut config, "", "");
    let node = Node::ready(config);
    let mut client = Client::connect(kubemq::grammar_address(&node), &Options::v5("c")).await;
    assert!(!client.subscribe("events/a", AtLeastOnce).await.is_error());
    assert_eq!(
        client.subscribe("events/b", AtLeastOnce).await,
        QuotaExceeded
    );
}

#[tokio::test]
async fn a_filter_of_1000_levels_counts_as_63_subscriptions() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let deep = |number: usize| format!("{}{number}", "/".repeat(999));
    let fitting = 100_000 / 63;
    let mut client = Client::connect(node.mqtt(), &Options::v5("c")).await;
    let mut sent = Vec::new();
    for numbers in [0..800, 800..fitting, fitting..fitting + 1, 0..1] {
        sent.push(send_subscribe(&mut client, numbers.map(deep)).await);
    }
    for (packet_id, code) in
        sent.into_iter()
            .zip([GrantedQoS1, GrantedQoS1, QuotaExceeded, GrantedQoS1])
    {
        assert_eq!(suback(&mut client, packet_id).await[0], code);
    }
    client.unsubscribe(&deep(0)).await;
    subscribe_all(&mut client, [deep(fitting)]).await;
}

#[tokio::test]
async fn an_unsubscribe_of_too_many_filters_ends_the_connection() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut client = Client::connect(node.mqtt(), &Options::v5("c")).await;
    // The Remaining Length is 1,048,572, so the packet has exactly 1 MiB.
    let mut packet = vec![0xA2, 0xFC, 0xFF, 0x3F, 0, 1, 0];
    packet.extend(b"\0\x01a".repeat(349_523));
    client.send_bytes(&packet).await.unwrap();
    assert_eq!(client.closed().await, Some(ReasonCode::PacketTooLarge));
}
