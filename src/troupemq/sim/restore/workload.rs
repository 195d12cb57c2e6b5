//! The data of both clusters. It is written with the commands that clients cause, and nothing
//! consumes it.

use std::sync::Arc;

use futures_util::future::join_all;

use crate::actor::ServerContext;
use crate::cluster::Cluster;
use crate::cluster::clock::wall_ms;
use crate::cluster::random::random;
use crate::mqtt::packet::{PacketId, RetainHandling, SubscriptionOptions};
use crate::mqtt::{GroupId, Message, Origin, QoS, SubscriptionFilter, SubscriptionIds};
use crate::replica::channel::{
    Capacity, ChannelCommand, ChannelKey, Content, Delivery, Pattern, Retention,
};
use crate::replica::command::{SubscriptionRecord, TakeOver, WillRecord};
use crate::replica::consumer::{self, ConsumerAction, ConsumerCommand, Declaration};
use crate::replica::{Command, ConnectCommand, ConnectionRef, ShardId, Target};
use troupemq_admin::backup::model::ItemKind;
use troupemq_core::signal::{ConnectionFacts, Initiator};

use super::oracle::Fact;

/// Begins the client id or payload of what expires between the backup and the restore.
pub(super) const EXPIRING: &str = "expiring";
const EXPIRY_S: u32 = 60;
const QUEUE_LIMIT: u32 = 100_000;
/// Enough of these sessions are in one shard to share a backlog.
const FLEET: usize = 20;
const BROADCASTS: u64 = 12;
/// The limit of the store `small`.
const SMALL_EVENTS: u64 = 10;

/// Whether a session, queue, topic or channel is of this workload, and not of the other clients.
pub(crate) fn owns(name: &str) -> bool {
    let words = [
        "offline",
        "returned",
        "connected",
        EXPIRING,
        "archive",
        "g/jobs",
        "kept/",
        "history",
        "small",
        "mail",
    ];
    words.iter().any(|word| name.contains(word))
}

type Addressed = (Key, Command);

/// The name that selects a command's shard.
enum Key {
    Name(String),
    Channel(ChannelKey),
}

impl Key {
    fn shard(&self, cluster: &Cluster) -> ShardId {
        match self {
            Self::Name(name) => ShardId::of(name, cluster.shards()),
            Self::Channel(key) => key.shard(cluster.shards()),
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Workload {
    /// Channel messages have ids like the broker's. Otherwise all have the same.
    pub has_generated_ids: bool,
    /// The messages of the longest queues.
    pub messages: u64,
}

impl Workload {
    pub(super) async fn write_older(self, node: &ServerContext) {
        let cluster = node.cluster().expect("a started node");
        let group = GroupId {
            share: "g".into(),
            filter: "jobs".into(),
        };
        let mut sessions = Vec::new();
        for client in ["offline", "returned"] {
            let mut commands = visit(
                cluster,
                client,
                u32::MAX,
                plain(QoS::ExactlyOnce),
                Some("old"),
            );
            let connection = connection_of(cluster);
            let packet_id = PacketId::new(7).expect("not 0");
            let receive = Command::Receive {
                client: client.into(),
                connection,
                packet_id,
                message: message("none", ""),
                dead: true,
            };
            commands.insert(2, (key_of(client), receive));
            sessions.extend(commands);
        }
        sessions.extend(visit(
            cluster,
            "connected",
            u32::MAX,
            plain(QoS::AtLeastOnce),
            None,
        ));
        // The group's only member has expired at the restore, so its queue must wait.
        let shared = SubscriptionFilter {
            share: Some(group.share.clone()),
            filter: group.filter.clone(),
        };
        sessions.extend(visit(
            cluster,
            EXPIRING,
            EXPIRY_S,
            SubscriptionRecord {
                filter: shared,
                ..plain(QoS::AtLeastOnce)
            },
            None,
        ));
        for client in fleet() {
            let subscription = plain(QoS::AtLeastOnce);
            sessions.extend(visit(cluster, &client, u32::MAX, subscription, None));
        }
        sessions.push(connector(u64::MAX));
        write(cluster, sessions).await;

        let mut commands = Vec::new();
        for number in 0..self.messages {
            let text = format!("old {number}");
            commands.extend([enqueue("offline", &text), self.append("history", &text)]);
            if number < BROADCASTS {
                commands.extend(broadcast(cluster, &text));
                commands.push(enqueue("offline-fleet-0", &format!("own {number}")));
            }
            if number < 40 {
                commands.extend(["returned", "connected"].map(|client| enqueue(client, &text)));
                commands.push(enqueue(&consumer::client_id("archive"), &text));
                let targets = vec![Target::Group {
                    group: group.clone(),
                    queue_limit: QUEUE_LIMIT,
                    discard_oldest: false,
                }];
                commands.push((
                    key_of(&group.full()),
                    Command::Enqueue {
                        message: message("jobs", &text),
                        targets: targets.into(),
                    },
                ));
                commands.extend([
                    self.append("small", &text),
                    self.send("mail", &text, 0),
                    retain(&format!("kept/{number}"), &text),
                ]);
            }
        }
        commands.extend(broadcast(cluster, EXPIRING));
        commands.extend([
            enqueue("offline", EXPIRING),
            enqueue(EXPIRING, "old"),
            self.send("mail", EXPIRING, EXPIRY_S),
        ]);
        write(cluster, commands).await;
    }

    pub(super) async fn write_newer(self, node: &ServerContext) {
        let cluster = node.cluster().expect("a started node");
        let mut commands = visit(
            cluster,
            "returned",
            86_400,
            plain(QoS::AtLeastOnce),
            Some("new"),
        );
        // It stays connected until its node fails.
        commands.extend(
            visit(cluster, "connected", 0, plain(QoS::AtLeastOnce), None)
                .into_iter()
                .take(1),
        );
        commands.push(connector(20 * message("b", "old 10").size_bytes() as u64));
        for number in 0..3 {
            let text = format!("new {number}");
            commands.extend([
                enqueue("returned", &text),
                enqueue(&consumer::client_id("archive"), &text),
            ]);
            commands.extend([
                self.append("history", &text),
                self.append("small", &text),
                self.send("mail", &text, 0),
            ]);
            commands.push(retain(&format!("kept/{number}"), &text));
        }
        write(cluster, commands).await;
    }

    /// Returns the message once it is acknowledged.
    pub(super) async fn send_newer(self, node: &ServerContext, number: u64) -> Option<Fact> {
        let text = format!("live {number}");
        let (kind, name, (key, command)) = match number % 3 {
            0 => (
                ItemKind::ChannelMessage,
                "store/history",
                self.append("history", &text),
            ),
            1 => (
                ItemKind::ChannelMessage,
                "queues/mail",
                self.send("mail", &text, 0),
            ),
            _ => (
                ItemKind::QueuedMessage,
                "returned",
                enqueue("returned", &text),
            ),
        };
        let cluster = node.cluster()?;
        cluster
            .submit(key.shard(cluster), command)
            .await
            .ok()
            .map(|_| (kind, name.to_owned(), text))
    }

    fn content(self, text: &str) -> Arc<Content> {
        let id = if self.has_generated_ids {
            format!("{:016x}{:016x}", random::<u64>(), random::<u64>())
        } else {
            "1".to_owned()
        };
        Arc::new(Content {
            id: id.into(),
            body: text.to_owned().into(),
            ..Content::default()
        })
    }

    fn append(self, store: &str, text: &str) -> Addressed {
        let retention = Retention {
            messages: if store == "small" { SMALL_EVENTS } else { 0 },
            ..Retention::default()
        };
        let command = ChannelCommand::Append {
            name: store.into(),
            content: self.content(text),
            retention,
            channels_max: u32::MAX,
        };
        (
            Key::Channel(ChannelKey::new(Pattern::Store, store)),
            command.into(),
        )
    }

    fn send(self, queue: &str, text: &str, expiration_s: u32) -> Addressed {
        let content = self.content(text);
        let delivery = Delivery {
            expiration_s,
            ..Delivery::default()
        };
        let command = ChannelCommand::Send {
            name: queue.into(),
            content,
            delivery,
            capacity: Capacity::default(),
            channels_max: u32::MAX,
        };
        (
            Key::Channel(ChannelKey::new(Pattern::Queues, queue)),
            command.into(),
        )
    }
}

async fn write(cluster: &Cluster, commands: Vec<Addressed>) {
    for chunk in commands.chunks(200) {
        let outcomes = join_all(
            chunk
                .iter()
                .map(|(key, command)| cluster.submit(key.shard(cluster), command.clone())),
        )
        .await;
        assert!(
            outcomes.iter().all(Result::is_ok),
            "a cluster without faults takes every command: {outcomes:?}"
        );
    }
}

fn key_of(name: &str) -> Key {
    Key::Name(name.to_owned())
}

fn message(topic: &str, text: &str) -> Arc<Message> {
    Arc::new(Message {
        topic: topic.into(),
        payload: text.to_owned().into(),
        qos: QoS::AtLeastOnce,
        retain: topic.starts_with("kept/"),
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: Vec::new(),
        message_expiry_interval: match text {
            EXPIRING => Some(EXPIRY_S),
            // Only the time of a message that can expire depends on the clock skew.
            _ => text.ends_with(['1', '5']).then_some(86_400),
        },
        received_at_ms: wall_ms(),
        origin: Origin::Client("publisher".into()),
    })
}

fn plain(qos: QoS) -> SubscriptionRecord {
    let options = SubscriptionOptions {
        qos,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::Send,
    };
    SubscriptionRecord {
        filter: SubscriptionFilter {
            share: None,
            filter: "b".into(),
        },
        options,
        identifier: None,
    }
}

fn connection_of(cluster: &Cluster) -> ConnectionRef {
    ConnectionRef {
        node: cluster.node(),
        incarnation: cluster.incarnation(),
        connection: 1,
    }
}

/// A client connects, subscribes and loses its connection. Its Will stays pending.
fn visit(
    cluster: &Cluster,
    client: &str,
    expiry_s: u32,
    subscription: SubscriptionRecord,
    will: Option<&str>,
) -> Vec<Addressed> {
    let connection = connection_of(cluster);
    let client = bytestring::ByteString::from(client);
    let facts = ConnectionFacts {
        listener_port: Some(1883),
        ..ConnectionFacts::clone(&consumer::internal_facts(&client, wall_ms()))
    };
    let connect = ConnectCommand {
        connection,
        clean_start: true,
        session_expiry_interval_s: expiry_s,
        will: will.map(|text| WillRecord {
            message: message("last", text),
            delay_interval_s: 80_000,
        }),
        facts: Arc::new(facts),
        user_properties: Vec::new(),
        queue_limit: QUEUE_LIMIT,
        discard_oldest: false,
        lifecycle: false,
        take_over: TakeOver::Any,
        is_for_owner: false,
    };
    let disconnect = Command::Disconnect {
        client: client.clone(),
        connection,
        initiator: Initiator::Unspecified,
        reason_code: None,
        will: true,
        session_expiry_interval_s: None,
        sent_seq: 0,
    };
    let subscribe = Command::Subscribe {
        client: client.clone(),
        connection,
        subscriptions: vec![subscription],
    };
    [Command::Connect(Arc::new(connect)), subscribe, disconnect]
        .map(|command| (key_of(&client), command))
        .into()
}

fn connector(bytes_max: u64) -> Addressed {
    let declaration = Declaration {
        filters: vec!["b".into()],
        no_local: false,
        messages_max: QUEUE_LIMIT,
        bytes_max,
        discard_oldest: true,
    };
    let command = ConsumerCommand {
        name: "archive".into(),
        action: ConsumerAction::Declare(declaration),
        drop_detail: None,
    };
    (
        key_of(&consumer::client_id("archive")),
        Command::Consumer(Box::new(command)),
    )
}

fn fleet() -> impl Iterator<Item = String> {
    (0..FLEET).map(|number| format!("offline-fleet-{number}"))
}

/// One command for each shard that has sessions of the fleet.
fn broadcast(cluster: &Cluster, text: &str) -> Vec<Addressed> {
    let mut clients: Vec<String> = fleet().collect();
    let shard = |client: &String| key_of(client).shard(cluster);
    clients.sort_by_key(shard);
    let of_shards = clients.chunk_by(|one, next| shard(one) == shard(next));
    of_shards.map(|it| enqueue_for(it, text)).collect()
}

fn enqueue(client: &str, text: &str) -> Addressed {
    enqueue_for(&[client.to_owned()], text)
}

/// The clients must be in one shard.
fn enqueue_for(clients: &[String], text: &str) -> Addressed {
    let target = |client: &String| Target::Session {
        client: client.as_str().into(),
        qos: QoS::AtLeastOnce,
        retain: false,
        subscription_ids: SubscriptionIds::new(),
        retained_origin: false,
        routing_ns: None,
    };
    let targets: Vec<Target> = clients.iter().map(target).collect();
    (
        key_of(&clients[0]),
        Command::Enqueue {
            message: message("b", text),
            targets: targets.into(),
        },
    )
}

fn retain(topic: &str, text: &str) -> Addressed {
    (
        key_of(topic),
        Command::Retain {
            message: message(topic, text),
        },
    )
}
