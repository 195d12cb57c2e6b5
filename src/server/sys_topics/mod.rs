//! `$SYS/broker/…`: statistics of the whole cluster under Mosquitto's topic names.
//!
//! The leader of the first shard asks every node for its counters, and publishes the values that
//! have changed as retained messages.

mod statistics;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::MissedTickBehavior;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::cluster::Cluster;
use crate::config::{CustomSection, Rule, Section, View};
use crate::consumer::{PublishError, new_message, origin};
use crate::internal_client::InternalClient;
use crate::mqtt::{Message, QoS};
use crate::replica::{NodeId, ShardId, State};
use crate::service::ServiceContext;
use crate::telemetry::packet_type::{IncomingPacket, OutgoingPacket};
use crate::telemetry::{AddonCounter, RateLimited};

use statistics::{NodeCounters, Statistics, Stored};

const SERVICE: &str = "sys-topics";
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a node checks whether it has become the publisher.
const POLL: Duration = Duration::from_millis(250);
/// An unchanged value is published again after this time, or after three intervals if that is
/// longer.
const REFRESH_MIN_S: u32 = 300;

static FAILED: RateLimited = RateLimited::new(Duration::from_secs(60));

/// `<sys-topics>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SysTopicsSettings {
    /// 0 if the topics are off.
    interval_s: u32,
}

impl SysTopicsSettings {
    pub fn is_enabled(&self) -> bool {
        self.interval_s > 0
    }
}

impl CustomSection for SysTopicsSettings {
    fn section() -> Section {
        let rules = [
            Rule::flag(
                "enabled",
                true,
                "Publishes the topics, if `<sys-topics>` is present.",
            ),
            Rule::number(
                "interval",
                0..=86_400,
                "The time between updates. 0 turns them off.",
            )
            .default(10)
            .unit("s"),
        ];
        let intro = "Statistics of the cluster on `$SYS/broker/…`, as in Mosquitto. See [sys-topics.md](sys-topics.md).";
        Section::new("sys-topics", "$SYS topics", intro)
            .rules(rules)
            .examples(
                "<sys-topics>\n  <interval>10</interval>\n</sys-topics>",
                &[],
            )
    }

    fn read(sys: &View<'_>) -> Self {
        Self {
            interval_s: if sys.flag("enabled") {
                sys.get("interval")
            } else {
                0
            },
        }
    }
}

/// Answers the publisher's requests, and publishes whenever this node leads the first shard.
pub fn start(context: &ServiceContext, settings: SysTopicsSettings) {
    if !settings.is_enabled() {
        return;
    }
    let node = Arc::clone(context.node());
    let started_ms = clock::now().mono_ms;
    context.node().serve_calls(SERVICE, move |_, _| {
        std::future::ready(
            serde_json::to_vec(&counters(&node, started_ms))
                .map(Bytes::from)
                .map_err(|error| error.to_string()),
        )
    });
    context.spawn(
        context
            .stopping()
            .run_until_cancelled_owned(run(context.client().clone(), settings.interval_s)),
    );
}

fn counters(node: &ServerContext, started_ms: u64) -> NodeCounters {
    let metrics = &node.metrics;
    let count = |value: i64| u64::try_from(value).unwrap_or(0);
    let received = |kinds: &[IncomingPacket]| {
        count(kinds.iter().map(|kind| metrics.received_count(*kind)).sum())
    };
    let sent =
        |kinds: &[OutgoingPacket]| count(kinds.iter().map(|kind| metrics.sent_count(*kind)).sum());
    let (bytes_received, bytes_sent) = metrics.transferred_bytes();
    let totals = [
        ("bytes/received", count(bytes_received)),
        ("bytes/sent", count(bytes_sent)),
        ("messages/received", received(IncomingPacket::ALL)),
        ("messages/sent", sent(OutgoingPacket::ALL)),
        ("publish/received", received(&[IncomingPacket::Publish])),
        ("publish/sent", sent(&[OutgoingPacket::Publish])),
        (
            "publish/dropped",
            count(metrics.addon_count(AddonCounter::Dropped)),
        ),
        (
            "connections",
            received(&[IncomingPacket::ConnectMqtt3, IncomingPacket::ConnectMqtt5]),
        ),
    ];
    NodeCounters {
        uptime_ms: clock::now().mono_ms.saturating_sub(started_ms),
        connected: count(metrics.hivemq.connections_current.get()),
        totals: totals
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
    }
}

/// Counts the replicated state, without the sessions of the broker's own parts.
fn stored(cluster: &Cluster) -> Stored {
    let mut stored = Stored::default();
    let mut add = |state: &State| {
        stored.sessions += state.session_count() - state.stored_internal_sessions().count();
        stored.subscriptions += state.subscription_count();
        stored.subscriptions -= state
            .stored_internal_sessions()
            .map(|session| session.subscriptions.len())
            .sum::<usize>();
        stored.retained += state.retained_count();
        stored.queued += state.queued_count();
    };
    (0..cluster.shards()).for_each(|shard| _ = cluster.read(ShardId(shard), &mut add));
    stored
}

async fn collect(node: &ServerContext, cluster: &Cluster) -> Vec<(NodeId, NodeCounters)> {
    let ask = async |peer: NodeId| {
        let body = node
            .call(peer, SERVICE, Bytes::new(), CALL_TIMEOUT)
            .await
            .ok()?;
        Some((peer, serde_json::from_slice(&body).ok()?))
    };
    let mut answers = Vec::new();
    for peer in cluster.peers().into_iter().chain([cluster.node()]) {
        answers.push(ask(peer));
    }
    join_all(answers).await.into_iter().flatten().collect()
}

async fn run(client: InternalClient, interval_s: u32) {
    let Some(cluster) = client.node().cluster() else {
        return;
    };
    let is_publisher = || cluster.leads(ShardId(0)) && client.node().accepts_messages();
    loop {
        while !is_publisher() {
            tokio::time::sleep(POLL).await;
        }
        let mut statistics = Statistics::default();
        let mut published = Published::new(interval_s);
        let mut ticks = tokio::time::interval(Duration::from_secs(interval_s.into()));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.tick().await;
        while is_publisher() {
            let nodes = collect(client.node(), cluster).await;
            let values = statistics.update(nodes, stored(cluster), clock::now().mono_ms);
            if let Err(error) = published.update(&client, values).await {
                crate::warn_limited!(FAILED, %error, "cannot publish the $SYS topics");
            }
            ticks.tick().await;
        }
    }
}

/// The last value of each topic, and the monotonic ms at which it was published.
struct Published {
    values: HashMap<String, (String, u64)>,
    refresh_s: u32,
}

impl Published {
    fn new(interval_s: u32) -> Self {
        Self {
            values: HashMap::new(),
            refresh_s: REFRESH_MIN_S.max(3 * interval_s),
        }
    }

    async fn update(
        &mut self,
        client: &InternalClient,
        values: Vec<(String, String)>,
    ) -> Result<(), PublishError> {
        let now_ms = clock::now().mono_ms;
        let refresh_ms = u64::from(self.refresh_s) * 1000;
        let mut publisher = client.publisher();
        let mut receipts = Vec::new();
        for (topic, value) in values {
            if self
                .values
                .get(&topic)
                .is_some_and(|(known, at_ms)| *known == value && now_ms < at_ms + refresh_ms)
            {
                continue;
            }
            // QoS 0 keeps them out of offline queues. They expire, so that none outlives the
            // setting.
            let message = Message {
                retain: client.node().settings.session.retained_messages,
                message_expiry_interval: Some(2 * self.refresh_s),
                ..new_message(
                    format!("$SYS/broker/{topic}"),
                    value.clone().into(),
                    QoS::AtMostOnce,
                    origin(SERVICE),
                )
            };
            receipts.push((publisher.send(message).await?, topic, value));
        }
        for (receipt, topic, value) in receipts {
            receipt.await?;
            self.values.insert(topic, (value, now_ms));
        }
        Ok(())
    }
}
