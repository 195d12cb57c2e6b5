//! What the clients do. Each script returns what they saw, as text. Reason Codes are hexadecimal.

use std::net::SocketAddr;
use std::time::Duration;

use troupemq_mqtt::ProtocolVersion::{self, V3_1_1, V5};
use troupemq_mqtt::QoS::{self, AtLeastOnce, AtMostOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode;
use troupemq_mqtt::packet::{ConnackProperties, Publish};

use super::broker::Broker;
use crate::deploy::migration::site::local;
use crate::harness::client::{Client, ConnectError, Gone, Options, publish};
use crate::harness::{SOON, wait};

/// The payload of the message that ends a script, and its usual topic.
const END: &str = "end";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Script {
    /// The limits in CONNACK, for a Keep Alive of 600 s and a session of a day.
    Connack,
    ReceiveMaximum,
    /// The first four characters of an assigned client id.
    AssignedId,
    /// The CONNACK codes in MQTT 3 and 5 for a client id, a user name and a password. An empty name
    /// means none.
    Login(&'static str, &'static str, &'static str),
    /// The CONNACK code for a retained will with QoS 2.
    Will(ProtocolVersion),
    /// The CONNACK code of a third connection.
    ThirdConnection,
    /// The answer to a message with this topic and payload size, and the number of copies that a
    /// subscriber gets.
    Message(ProtocolVersion, &'static str, usize),
    /// The answers to a retained message, one with QoS 2, one with this Topic Alias, and one
    /// without subscribers.
    Retained(ProtocolVersion),
    Qos2(ProtocolVersion),
    Alias(u16),
    Unmatched,
    /// The SUBACK code for QoS 2, and the QoS with which a message of this QoS arrives.
    Delivery(QoS),
    /// The number of three messages that have a Topic Alias.
    AliasesToClient,
    /// The QoS of each copy, for `a/#` with QoS 1 and `a/+` with this QoS.
    Overlap(ProtocolVersion, QoS),
    /// How many of 70 messages arrive without an acknowledgement, with this Receive Maximum.
    Window(ProtocolVersion, Option<u16>),
    /// How many of 40 messages arrive if the subscriber acknowledges only after the last was
    /// published.
    Stalled,
    /// The messages that an offline session gets, of `0` with QoS 0 and `1` to `6` with QoS 1.
    Offline,
    /// How many of four messages the connected member of a shared subscription gets while the other
    /// is offline.
    OfflineMember,
    /// The wills that are published when a second connection resumes a session.
    Takeover,
    /// The QoS of a `$SYS` message for a subscription with QoS 1.
    Sys,
    /// Session Present, and the queued and retained messages, after a restart.
    Restart,
    /// The SUBACK code for this filter, and which of `ann`'s messages to `jobs/1` and `jobs/secret`
    /// arrive.
    Jobs(&'static str),
    /// Which of these devices of `fleet.sh` are admitted.
    Admitted(&'static [&'static str]),
    /// Whether a shell command succeeds.
    Shell(&'static str),
}

impl Script {
    pub(crate) async fn run(self, broker: &mut Broker) -> String {
        let address = local(broker.port);
        match self {
            Self::Connack => limits(
                &connack(
                    address,
                    &client(V5, "limits").keep_alive(600).expiry(86_400),
                )
                .await,
            ),
            Self::ReceiveMaximum => connack(address, &client(V5, "limits"))
                .await
                .receive_maximum
                .unwrap_or(u16::MAX)
                .to_string(),
            Self::AssignedId => {
                let id = connack(address, &client(V5, ""))
                    .await
                    .assigned_client_identifier
                    .expect("an assigned id");
                id.chars().take(4).collect()
            }
            Self::Login(id, user, password) => login(address, id, user, password).await,
            Self::Will(version) => {
                let options = client(version, "will").will("will", "m", 0).retained_will();
                admission(
                    address,
                    &options
                        .with(|connect| connect.will.as_mut().expect("a will").qos = ExactlyOnce),
                )
                .await
            }
            Self::ThirdConnection => third_connection(address).await,
            Self::Message(version, topic, size) => message(address, version, topic, size).await,
            Self::Retained(version) => {
                answer(
                    address,
                    version,
                    Publish {
                        retain: true,
                        ..publish("kept", b"m", AtLeastOnce)
                    },
                )
                .await
            }
            Self::Qos2(version) => answer(address, version, publish("a", b"m", ExactlyOnce)).await,
            Self::Alias(alias) => {
                let _reader = subscriber(address, &client(V3_1_1, "reader"), "aliased").await;
                let mut packet = publish("aliased", b"m", AtLeastOnce);
                packet.properties.topic_alias = Some(alias);
                answer(address, V5, packet).await
            }
            Self::Unmatched => answer(address, V5, publish("unmatched", b"m", AtLeastOnce)).await,
            Self::Delivery(qos) => delivery(address, qos).await,
            Self::AliasesToClient => aliases_to_client(address).await,
            Self::Overlap(version, qos) => overlap(address, version, qos).await,
            Self::Window(version, announced) => {
                let options = client(version, "window")
                    .with(|connect| connect.properties.receive_maximum = announced);
                unacknowledged(address, options, 70)
                    .await
                    .1
                    .len()
                    .to_string()
            }
            Self::Stalled => stalled(address).await,
            Self::Offline => offline(address).await,
            Self::OfflineMember => offline_member(address).await,
            Self::Takeover => takeover(address).await,
            Self::Sys => {
                let mut reader =
                    subscriber(address, &client(V3_1_1, "reader"), "$SYS/broker/uptime").await;
                (reader.message().await.qos as u8).to_string()
            }
            Self::Restart => restart(broker).await,
            Self::Jobs(filter) => jobs(address, filter).await,
            Self::Admitted(devices) => broker.site.admitted(broker.port, devices),
            Self::Shell(command) => {
                let finished = broker
                    .site
                    .try_shell(&command.replace("PORT", &broker.port.to_string()));
                (if finished.code == Some(0) {
                    "succeeds"
                } else {
                    "fails"
                })
                .to_owned()
            }
        }
    }
}

/// Has a Keep Alive, because versions of Mosquitto differ in how they treat 0.
fn client(version: ProtocolVersion, id: &str) -> Options {
    Options::of(version, id).keep_alive(60)
}

fn hex(code: ReasonCode) -> String {
    format!("{:02x}", code as u8)
}

fn payloads(messages: &[Publish]) -> String {
    messages
        .iter()
        .map(|message| String::from_utf8_lossy(&message.payload))
        .collect::<Vec<_>>()
        .join(" ")
}

async fn writer(address: SocketAddr) -> Client {
    Client::connect(address, &client(V3_1_1, "writer")).await
}

/// Subscribes to the filter and to [`END`].
async fn subscriber(address: SocketAddr, options: &Options, filter: &str) -> Client {
    let mut reader = Client::connect(address, options).await;
    reader.subscribe(filter, AtLeastOnce).await;
    reader.subscribe(END, AtLeastOnce).await;
    reader
}

/// Returns the messages before a marker. The marker is repeated, because a full queue drops it.
async fn drain(writer: &mut Client, reader: &mut Client, topic: &str) -> Vec<Publish> {
    let mut messages = Vec::new();
    wait::until_async("the marker arrives", SOON, async || {
        writer.publish(topic, END.as_bytes(), AtLeastOnce).await;
        while let Ok(message) = reader.try_message(Duration::from_millis(100)).await {
            if message.payload == END {
                return Some(());
            }
            messages.push(message);
        }
        None
    })
    .await;
    messages
}

async fn connack(address: SocketAddr, options: &Options) -> ConnackProperties {
    Client::connect(address, options)
        .await
        .connack
        .expect("a CONNACK")
        .properties
}

fn limits(properties: &ConnackProperties) -> String {
    let all = [
        ("aliases", properties.topic_alias_maximum.map(u32::from)),
        ("expiry", properties.session_expiry_interval),
        (
            "identifiers",
            properties.subscription_identifiers_available.map(u32::from),
        ),
        ("keep-alive", properties.server_keep_alive.map(u32::from)),
        ("qos", properties.maximum_qos.map(|qos| qos as u32)),
        ("retain", properties.retain_available.map(u32::from)),
        (
            "shared",
            properties.shared_subscription_available.map(u32::from),
        ),
        ("size", properties.maximum_packet_size),
        (
            "wildcards",
            properties.wildcard_subscription_available.map(u32::from),
        ),
    ];
    all.into_iter()
        .filter_map(|(name, value)| value.map(|value| format!("{name}={value}")))
        .collect::<Vec<_>>()
        .join(" ")
}

/// An MQTT 3 return code appears as the corresponding Reason Code.
async fn admission(address: SocketAddr, options: &Options) -> String {
    match Client::try_connect(address, options).await {
        Ok(_) => hex(ReasonCode::Success),
        Err(ConnectError::Refused(connack)) => hex(connack.reason_code),
        Err(ConnectError::Socket(_)) => "closed".to_owned(),
    }
}

async fn login(address: SocketAddr, id: &str, user: &str, password: &str) -> String {
    let mut codes = Vec::new();
    for version in [V3_1_1, V5] {
        let options = client(version, id);
        let options = if user.is_empty() {
            options
        } else {
            options.username(user).password(password)
        };
        codes.push(admission(address, &options).await);
    }
    codes.join(" ")
}

async fn third_connection(address: SocketAddr) -> String {
    let mut connected = Vec::new();
    for id in ["first", "second"] {
        connected.push(Client::connect(address, &client(V5, id)).await);
    }
    let code = admission(address, &client(V5, "third")).await;
    for mut earlier in connected {
        earlier.ping().await;
    }
    code
}

async fn answer(address: SocketAddr, version: ProtocolVersion, packet: Publish) -> String {
    let mut publisher = Client::connect(address, &client(version, "publisher")).await;
    let outcome = publisher.try_publish(packet).await;
    match (outcome, publisher.disconnect.as_ref()) {
        (Ok(code), _) => hex(code),
        (Err(Gone::Timeout), _) => "no answer".to_owned(),
        (Err(Gone::Closed(_)), None) => "closed".to_owned(),
        (Err(Gone::Closed(_)), Some(disconnect)) => {
            format!("closed with {}", hex(disconnect.reason_code))
        }
    }
}

async fn message(
    address: SocketAddr,
    version: ProtocolVersion,
    topic: &str,
    size: usize,
) -> String {
    let mut reader = subscriber(address, &client(V3_1_1, "reader"), topic).await;
    let answered = answer(
        address,
        version,
        publish(topic, "x".repeat(size).as_bytes(), AtLeastOnce),
    )
    .await;
    let mut writer = writer(address).await;
    format!(
        "{answered}, {}",
        drain(&mut writer, &mut reader, END).await.len()
    )
}

async fn delivery(address: SocketAddr, qos: QoS) -> String {
    let mut reader = Client::connect(address, &client(V5, "reader")).await;
    let granted = hex(reader.subscribe("delivery", ExactlyOnce).await);
    let mut writer = writer(address).await;
    writer.publish("delivery", b"m", qos).await;
    format!("{granted}, {}", reader.message().await.qos as u8)
}

async fn aliases_to_client(address: SocketAddr) -> String {
    const TOPIC: &str = "a/topic/that/is/longer/than/its/alias";
    let options =
        client(V5, "reader").with(|connect| connect.properties.topic_alias_maximum = Some(5));
    let mut reader = subscriber(address, &options, TOPIC).await;
    let mut writer = writer(address).await;
    let mut aliased = 0;
    for _ in 0..3 {
        writer.publish(TOPIC, b"m", AtLeastOnce).await;
        aliased += usize::from(reader.message().await.properties.topic_alias.is_some());
    }
    aliased.to_string()
}

async fn overlap(address: SocketAddr, version: ProtocolVersion, qos: QoS) -> String {
    let mut reader = subscriber(address, &client(version, "reader"), "a/#").await;
    reader.subscribe("a/+", qos).await;
    let mut writer = writer(address).await;
    writer.publish("a/b", b"m", AtLeastOnce).await;
    let copies = drain(&mut writer, &mut reader, END).await;
    copies
        .iter()
        .map(|copy| (copy.qos as u8).to_string())
        .collect::<Vec<_>>()
        .join(" ")
}

/// Publishes to a subscriber that does not acknowledge, and returns it with the messages that it
/// got.
async fn unacknowledged(
    address: SocketAddr,
    options: Options,
    count: usize,
) -> (Client, Vec<Publish>) {
    let mut reader = subscriber(address, &options.manual_ack(), "window").await;
    let mut writer = writer(address).await;
    for _ in 0..count {
        writer.publish("window", b"m", AtLeastOnce).await;
    }
    // QoS 0 does not wait for the window.
    writer.publish(END, END.as_bytes(), AtMostOnce).await;
    while !reader
        .session
        .inbox
        .iter()
        .any(|message| message.payload == END)
    {
        reader.step(SOON).await.expect("the marker");
    }
    reader.ping().await;
    let messages = reader
        .session
        .inbox
        .drain(..)
        .filter(|message| message.payload != END)
        .collect();
    (reader, messages)
}

async fn stalled(address: SocketAddr) -> String {
    let (mut reader, first) = unacknowledged(address, client(V3_1_1, "stalled"), 40).await;
    reader.auto_ack = true;
    for message in &first {
        reader.puback(message).await;
    }
    let mut writer = writer(address).await;
    (first.len() + drain(&mut writer, &mut reader, END).await.len()).to_string()
}

async fn offline(address: SocketAddr) -> String {
    let options = client(V3_1_1, "offline").persistent();
    subscriber(address, &options, "queue")
        .await
        .disconnect()
        .await;
    let mut writer = writer(address).await;
    writer.publish("queue", b"0", AtMostOnce).await;
    for number in 1..=6 {
        writer
            .publish("queue", number.to_string().as_bytes(), AtLeastOnce)
            .await;
    }
    let mut reader = Client::connect(address, &options).await;
    payloads(&drain(&mut writer, &mut reader, END).await)
}

async fn offline_member(address: SocketAddr) -> String {
    const FILTER: &str = "$share/group/tasks";
    subscriber(address, &client(V3_1_1, "absent").persistent(), FILTER)
        .await
        .disconnect()
        .await;
    let mut reader = subscriber(address, &client(V3_1_1, "reader"), FILTER).await;
    let mut writer = writer(address).await;
    for _ in 0..4 {
        writer.publish("tasks", b"m", AtLeastOnce).await;
    }
    drain(&mut writer, &mut reader, "tasks")
        .await
        .len()
        .to_string()
}

async fn takeover(address: SocketAddr) -> String {
    let mut reader = subscriber(address, &client(V3_1_1, "reader"), "wills").await;
    let options = client(V3_1_1, "device").persistent();
    let _first = Client::connect(address, &options.clone().will("wills", "gone", 0)).await;
    let mut second = Client::connect(address, &options).await;
    payloads(&drain(&mut second, &mut reader, END).await)
}

async fn restart(broker: &mut Broker) -> String {
    let address = local(broker.port);
    let options = client(V3_1_1, "restart").persistent();
    subscriber(address, &options, "restart/queued")
        .await
        .disconnect()
        .await;
    let mut before = writer(address).await;
    before
        .publish("restart/queued", b"queued", AtLeastOnce)
        .await;
    before
        .publish_retained("restart/retained", b"retained", AtLeastOnce)
        .await;
    before.disconnect().await;
    broker.restart();
    let mut reader = subscriber(address, &options, "restart/retained").await;
    let mut after = writer(address).await;
    let messages = drain(&mut after, &mut reader, END).await;
    format!("{}, {}", reader.session_present(), payloads(&messages))
}

async fn jobs(address: SocketAddr, filter: &str) -> String {
    let mut reader = Client::connect(address, &client(V5, "reader")).await;
    let granted = reader.subscribe(filter, AtLeastOnce).await;
    if granted.is_error() {
        return hex(granted);
    }
    let mut ann = Client::connect(
        address,
        &client(V3_1_1, "writer").username("ann").password("word"),
    )
    .await;
    for topic in ["jobs/secret", "jobs/1"] {
        ann.publish(topic, topic.as_bytes(), AtLeastOnce).await;
    }
    format!(
        "{}, {}",
        hex(granted),
        payloads(&drain(&mut ann, &mut reader, "jobs/end").await)
    )
}
