//! What a persistent session keeps of the patterns: QoS 2 exchanges, and its positions in stores.

use std::time::Duration;

use troupemq_mqtt::packet::{PacketId, Publish, PublishAck};
use troupemq_mqtt::{Packet, QoS, ReasonCode};

use super::{enable, grammar_address, single};
use crate::harness::client::{Client, Options, publish};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const QOS1: QoS = QoS::AtLeastOnce;
const QOS2: QoS = QoS::ExactlyOnce;
const RECOVERS_WITHIN: Duration = Duration::from_secs(90);

async fn connect(node: &Node, options: &Options) -> Client {
    Client::connect(grammar_address(node), options).await
}

/// Runs `work` on new connections until one lasts, because a busy survivor may close its clients.
async fn reconnecting<T>(
    node: &Node,
    options: &Options,
    mut work: impl AsyncFnMut(&mut Client) -> Option<T>,
) -> T {
    let attempt = async || {
        work(
            &mut Client::try_connect(grammar_address(node), options)
                .await
                .ok()?,
        )
        .await
    };
    wait::until_async("a connection lasts", RECOVERS_WITHIN, attempt).await
}

/// Sends a QoS 2 PUBLISH, and returns the code of its PUBREC without releasing it.
async fn begin(client: &mut Client, id: u16, packet: Publish) -> Option<ReasonCode> {
    client
        .send(&Packet::Publish(Box::new(Publish {
            packet_id: PacketId::new(id),
            ..packet
        })))
        .await
        .ok()?;
    match client.next_packet(SOON).await.ok()? {
        Packet::Pubrec(ack) => Some(ack.reason_code),
        Packet::Disconnect(_) => None,
        other => panic!("{other:?}"),
    }
}

async fn release(client: &mut Client, id: u16) -> Option<()> {
    client
        .send(&Packet::Pubrel(PublishAck::new(
            PacketId::new(id)?,
            ReasonCode::Success,
        )))
        .await
        .ok()?;
    matches!(client.next_packet(SOON).await.ok()?, Packet::Pubcomp(_)).then_some(())
}

async fn messages(client: &mut Client, count: usize) -> Option<Vec<Publish>> {
    let mut messages = Vec::new();
    while messages.len() < count {
        messages.push(client.try_message(SOON).await.ok()?);
    }
    Some(messages)
}

#[tokio::test]
async fn qos_2_is_stored_once_through_a_reconnect_and_a_kill() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| enable(config, "", ""));
    let options = Options::v5("sender").persistent();
    let channels = [("store/s", "store/s"), ("queues/q", "$share/g/queues/q")];
    let reader = |topic: &str| Options::v5(topic).persistent().manual_ack();
    assert_eq!(
        connect(&trio.nodes[2], &reader("store/s"))
            .await
            .subscribe("store/s", QOS1)
            .await,
        ReasonCode::GrantedQoS1
    );
    // Each message has its length as its Packet Identifier.
    let message = |id: u16| {
        publish(
            channels[usize::from(id % 2)].0,
            &vec![b'x'; usize::from(id)],
            QOS2,
        )
    };
    let send_all = async |sender: &mut Client, ids: &[u16], dup: bool| {
        for id in ids {
            let packet = Publish {
                dup,
                ..message(*id)
            };
            assert_eq!(begin(sender, *id, packet).await?, ReasonCode::Success);
        }
        Some(())
    };
    reconnecting(&trio.nodes[0], &options, async |sender| {
        send_all(sender, &[1, 2], false).await
    })
    .await;
    let mut sender = connect(&trio.nodes[0], &options).await;
    send_all(&mut sender, &[1, 2], true).await;
    // These are on their way when the node dies.
    for id in 3..=8 {
        let packet = Publish {
            packet_id: PacketId::new(id),
            ..message(id)
        };
        _ = sender.send(&Packet::Publish(Box::new(packet))).await;
    }
    _ = sender.next_packet(SOON).await;
    trio.nodes[0].kill();
    reconnecting(&trio.nodes[1], &options, async |sender| {
        send_all(sender, &[1, 2, 3, 4, 5, 6, 7, 8], true).await
    })
    .await;

    // A released identifier is free for a new message, which is large enough to travel in parts.
    let large = vec![b'x'; 1_100_000];
    for ((topic, filter), lengths) in channels
        .into_iter()
        .zip([[2, 4, 6, 8, large.len()], [1, 3, 5, 7, large.len()]])
    {
        let id = u16::try_from(lengths[0]).unwrap();
        reconnecting(&trio.nodes[1], &options, async |sender| {
            release(sender, id).await
        })
        .await;
        let code = reconnecting(&trio.nodes[1], &options, async |sender| {
            begin(sender, id, publish(topic, &large, QOS2)).await
        })
        .await;
        assert_eq!(code, ReasonCode::Success);
        let reader = reader(topic);
        let stored = reconnecting(&trio.nodes[2], &reader, async |me| {
            me.try_subscribe(filter, QOS1).await.ok()?;
            messages(me, lengths.len()).await
        });
        let mut stored: Vec<usize> = stored
            .await
            .iter()
            .map(|message| message.payload.len())
            .collect();
        stored.sort_unstable();
        assert_eq!(stored, lengths, "{topic}");
    }
}

#[tokio::test]
async fn a_resent_request_or_reply_is_not_passed_on_and_a_refusal_frees_its_identifier() {
    let _permit = acquire(Weight::Node);
    let node = single(
        "<rpc-max-pending>1</rpc-max-pending><rpc-timeout-seconds>300</rpc-timeout-seconds><queues><max-messages>1</max-messages></queues>",
    );
    let options = Options::v5("me").persistent();
    let mut request = publish("commands/x", b"x", QOS2);
    request.properties.response_topic = Some("$reply/me/in".into());
    for dup in [false, true] {
        let mut me = connect(&node, &options).await;
        if dup {
            me.subscribe("$reply/me/in", QOS1).await;
        }
        // A second request would exceed the limit, and a second reply would arrive.
        assert_eq!(
            begin(
                &mut me,
                1,
                Publish {
                    dup,
                    ..request.clone()
                }
            )
            .await,
            Some(ReasonCode::Success)
        );
        assert_eq!(
            begin(
                &mut me,
                2,
                Publish {
                    dup,
                    ..publish("$reply/me/in", b"x", QOS2)
                }
            )
            .await,
            Some(ReasonCode::Success)
        );
        assert_eq!(
            begin(
                &mut me,
                3,
                Publish {
                    dup,
                    ..publish("queues/q", b"x", QOS2)
                }
            )
            .await,
            Some(ReasonCode::Success)
        );
        assert_eq!(
            begin(&mut me, 4, request.clone()).await,
            Some(ReasonCode::QuotaExceeded)
        );
        assert_eq!(
            begin(&mut me, 5, publish("queues/q", b"x", QOS2)).await,
            Some(ReasonCode::QuotaExceeded)
        );
    }
}

#[tokio::test]
async fn a_store_subscription_continues_at_its_first_unacknowledged_event() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| enable(config, "", ""));
    let options = Options::v5("me").persistent().manual_ack();
    let mut sender = connect(&trio.nodes[2], &Options::v5("sender")).await;
    sender.publish("store/s", b"before", QOS1).await;
    let mut me = connect(&trio.nodes[0], &options).await;
    assert!(!me.subscribe("store/s", QOS2).await.is_error());
    for body in ["acknowledged", "unacknowledged"] {
        assert_eq!(
            sender.publish("store/s", body.as_bytes(), QOS1).await,
            ReasonCode::Success
        );
    }
    let first = me.message().await;
    assert_eq!(
        (&first.payload[..], first.qos, first.dup),
        (&b"acknowledged"[..], QOS1, false)
    );
    assert_eq!(me.text().await, "unacknowledged");
    me.puback(&first).await;
    me.ping().await;
    // The SUBACK follows the position in the session's shard.
    me.subscribe("events/other", QOS1).await;
    trio.nodes[0].kill();
    let away = publish("store/s", b"away", QOS1);
    let store = async |sender: &mut Client| {
        sender
            .try_publish(away.clone())
            .await
            .ok()
            .filter(|code| !code.is_error())
    };
    reconnecting(&trio.nodes[2], &Options::v5("sender"), store).await;

    let resumed = reconnecting(&trio.nodes[1], &options, async |me| messages(me, 2).await).await;
    assert_eq!(
        [&resumed[0].payload[..], &resumed[1].payload[..]],
        [&b"unacknowledged"[..], &b"away"[..]]
    );
    assert!(resumed[0].dup);
}

#[tokio::test]
async fn a_position_ends_with_its_subscription_and_with_its_session() {
    let _permit = acquire(Weight::Node);
    let node = single("");
    let options = Options::v5("me").persistent().manual_ack();
    let mut me = connect(&node, &options).await;
    for body in ["first", "after UNSUBSCRIBE", "after Clean Start"] {
        me.subscribe("store/s", QOS1).await;
        me.publish("store/s", body.as_bytes(), QOS1).await;
        let message = me.message().await;
        assert_eq!(
            (&message.payload[..], message.dup),
            (body.as_bytes(), false)
        );
        if body == "first" {
            me.unsubscribe("store/s").await;
        } else {
            me = connect(&node, &options.clone().clean_start(true)).await;
        }
    }
}
