//! Configures rmqtt nodes. Raft holds only their connections and subscriptions.

use std::fs;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tokio::time::timeout;
use troupemq_load::{Client, Session, Target, TargetPlan};
use troupemq_mqtt::{ProtocolVersion, QoS};

use super::{Login, NodePlan, Security};
use crate::common::measure::poll;
use crate::common::{Failure, new_runtime, slow_flush};

pub(crate) const SERVER: &str = "rmqttd";
/// The index of the node that founds the cluster, and so leads it.
pub(super) const LEADER: usize = 0;
/// Nodes that join at the same time can form a cluster that does not deliver between all of them.
pub(super) const START_INTERVAL: Duration = Duration::from_secs(4);
const DELIVERY_WITHIN: Duration = Duration::from_secs(3);
const CLUSTER_WITHIN: Duration = Duration::from_secs(30);

/// Writes a node's configuration, and returns the command that starts it.
pub(super) fn configure(program: &Path, plan: &NodePlan<'_>) -> Result<Command, Failure> {
    // A client of a failed node gets its CONNACK after this timeout. With the default of 10 s, the
    // client would give up first, and not learn that it must subscribe again.
    let cluster = format!(
        "node_grpc_client_timeout = \"5s\"\nleader_id = {}\nnode_grpc_addrs = {:?}\nraft_peer_addrs = {:?}\n",
        id(LEADER),
        with_ids(plan.native),
        with_ids(plan.cluster),
    );
    let sessions = format!(
        "storage.type = \"sled\"\nstorage.sled.path = {:?}\nstorage.sled.cache_capacity = \"1G\"\n",
        plan.home.join("sessions")
    );
    let in_memory = "storage.type = \"ram\"\n";
    for (name, text) in [
        ("rmqtt", config(plan).as_str()),
        ("rmqtt-acl", &rules(plan.security)),
        ("rmqtt-cluster-raft", &cluster),
        ("rmqtt-retainer", in_memory),
        ("rmqtt-message-storage", in_memory),
        ("rmqtt-session-storage", &sessions),
    ] {
        fs::write(plan.home.join(format!("{name}.toml")), text)?;
    }
    let mut command = slow_flush::command(program, plan.slow_flush);
    command
        .current_dir(plan.home)
        .arg("-f")
        .arg(plan.home.join("rmqtt.toml"));
    Ok(command)
}

/// The HTTP API is off, because it would listen on a fixed port of all addresses. The check for a
/// busy node is off, because it refuses clients while the load generator uses the other cores.
fn config(plan: &NodePlan<'_>) -> String {
    let listener = match plan.security {
        Some(Security { keystore, .. }) => {
            format!("[listener.tls.bench]\ncert = {keystore:?}\nkey = {keystore:?}")
        }
        None => "[listener.tcp.bench]\nallow_anonymous = true".to_owned(),
    };
    format!(
        r#"node.id = {}
node.busy.check_enable = false
rpc.server_addr = "{}"
log.to = "console"
log.level = "warn"
log.dir = {home:?}
plugins.dir = {home:?}
plugins.default_startups = ["rmqtt-cluster-raft", "rmqtt-retainer", "rmqtt-message-storage", "rmqtt-session-storage"]
plugins.disabled_default_startups = ["rmqtt-http-api"]
{listener}
addr = "{}"
nodelay = true
backlog = 4096
max_inflight = 100
max_mqueue_len = 1000000
mqueue_rate_limit = "1000000,1s"
message_retry_interval = "5s"
"#,
        id(plan.index),
        plan.native[plan.index],
        plan.mqtt,
        home = plan.home,
    )
}

/// rmqtt has no users of its own, so each password is a rule.
fn rules(security: Option<&Security>) -> String {
    let Some(Security { logins, .. }) = security else {
        return "rules = [[\"allow\", \"all\"]]\n".to_owned();
    };
    let rule = |Login { name, password }: &Login| {
        format!("[\"allow\", {{ user = {name:?}, password = {password:?} }}, \"connect\"],\n")
    };
    let logins: String = logins.iter().map(rule).collect();
    // The first rule that matches decides, so a message needs only one comparison.
    format!(
        "rules = [\n[\"allow\", \"all\", \"pubsub\", [\"#\"]],\n{logins}[\"deny\", \"all\"],\n]\n"
    )
}

fn id(index: usize) -> usize {
    index + 1
}

fn with_ids(addresses: &[SocketAddr]) -> Vec<String> {
    let with_id = |(index, address)| format!("{}@{address}", id(index));
    addresses.iter().enumerate().map(with_id).collect()
}

/// Waits until each node delivers to each other. A node accepts clients before it has joined.
pub(super) fn wait_for_cluster(mqtt: &[SocketAddr], client: TargetPlan) -> Result<(), Failure> {
    let target = Target::find(&TargetPlan {
        servers: mqtt.iter().map(ToString::to_string).collect(),
        version: ProtocolVersion::V3_1_1,
        ..client
    })?;
    let runtime = new_runtime()?;
    for from in 0..mqtt.len() {
        for to in (0..mqtt.len()).filter(|to| *to != from) {
            let what = format!("node {from} delivers to node {to}");
            poll(&what, CLUSTER_WITHIN, Duration::from_millis(200), || {
                let delivered =
                    async { timeout(DELIVERY_WITHIN, deliver(&target, from, to)).await };
                matches!(runtime.block_on(delivered), Ok(Ok(())))
            })?;
        }
    }
    Ok(())
}

async fn deliver(target: &Target, from: usize, to: usize) -> Result<(), Failure> {
    let topic = format!("bench-check-{}", rand::random::<u32>());
    let mut subscriber = Client::open(target, to, &format!("{topic}-to"), &Session::CLEAN).await?;
    subscriber.subscribe(&topic, QoS::AtLeastOnce).await?;
    let mut publisher =
        Client::open(target, from, &format!("{topic}-from"), &Session::CLEAN).await?;
    publisher.publish(&topic, NonZeroU16::MIN, b"check").await?;
    subscriber.message().await?;
    Ok(())
}
