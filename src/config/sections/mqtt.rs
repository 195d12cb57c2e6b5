//! `<mqtt>`: protocol features and limits. `keep_alive` has the `<keep-alive>` part.

use super::{U16_MAX, U32_MAX, keep_alive};
use crate::limits::REFERENCE_LEN_MAX;
use crate::mqtt::topic_name;
use crate::render::word;
use crate::schema::{Rule, Section, View};
use crate::settings::KeepAliveSettings;

#[derive(Debug, Clone, PartialEq)]
pub struct MqttSettings {
    pub session_expiry_max_s: u32,
    /// `None` means no limit, written as 4,294,967,296 in the file.
    pub message_expiry_max_s: Option<u32>,
    pub max_packet_size_bytes: u32,
    pub server_receive_maximum: u16,
    pub keep_alive: KeepAliveSettings,
    pub topic_alias_enabled: bool,
    pub topic_alias_max_per_client: u16,
    /// Whether the broker sends aliases to clients that announce a Topic Alias Maximum.
    pub topic_alias_to_clients_enabled: bool,
    pub topic_alias_to_clients_max: u16,
    /// The template for the Response Information. `${{clientid}}` stands for the client ID.
    pub response_information: Option<String>,
    pub server_reference: Option<ServerReference>,
    pub subscription_identifiers: bool,
    pub wildcard_subscriptions: bool,
    pub shared_subscriptions: bool,
    /// 0, 1 or 2.
    pub max_qos: u8,
    pub retained_messages: bool,
    /// The limit for the whole cluster.
    pub retained_messages_max: u64,
    /// The limit for the whole cluster, with message sizes counted as in a queue.
    pub retained_bytes_max: u64,
    /// Unlimited queues use it to size their windows and batches.
    pub max_queue_size: u32,
    pub discard_oldest: bool,
    pub queues: QueueSettings,
}

/// What happens when a queue is full, or its subscriber is away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueSettings {
    /// The file sets neither `max-queue-size` nor `strategy`.
    pub is_unlimited: bool,
    /// The strategy is `reject`.
    pub reject_when_full: bool,
    pub backpressure: Backpressure,
    pub max_in_flight: Option<u16>,
    pub grace_period_s: u32,
    /// How long a shared subscription keeps its queue without members.
    pub member_wait_s: u32,
}

impl Default for QueueSettings {
    fn default() -> Self {
        Self {
            is_unlimited: true,
            reject_when_full: false,
            backpressure: Backpressure::Auto,
            max_in_flight: None,
            grace_period_s: 0,
            member_wait_s: MEMBER_WAIT_DEFAULT_S,
        }
    }
}

/// `<mqtt><server-reference>`: the server that this node redirects clients to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerReference {
    pub reference: String,
    /// Whether the node redirects its clients when it shuts down.
    pub at_shutdown: bool,
    pub refuse: RefuseConnections,
}

/// Which CONNECT packets are answered with the Server Reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefuseConnections {
    Never,
    /// Those that the node cannot serve at the moment, with "Use another server".
    WhenUnavailable,
    /// All, with "Server moved".
    Always,
}

const REFUSE: &[(&str, RefuseConnections); 3] = &[
    ("never", RefuseConnections::Never),
    ("when-unavailable", RefuseConnections::WhenUnavailable),
    ("always", RefuseConnections::Always),
];
/// In-memory queues treat `reject` as `discard`.
const DISCARD_OLDEST: &[(&str, bool); 3] = &[
    ("discard", false),
    ("discard-oldest", true),
    (REJECT, false),
];
const STRATEGY: &str = "queued-messages/strategy";
const REJECT: &str = "reject";
pub(super) const BACKPRESSURE: &str = "queued-messages/backpressure";
const MAX_QUEUE_SIZE: &str = "queued-messages/max-queue-size";
const QUEUE_SIZE_DEFAULT: u32 = 1000;
pub(super) const GRACE_PERIOD: &str = "queued-messages/grace-period";
pub(super) const MAX_IN_FLIGHT: &str = "queued-messages/max-in-flight";
const MAX_IN_FLIGHT_ABSENT: &str = "50, or a larger Receive Maximum up to the queue limit";
pub(super) const MEMBER_WAIT: &str = "shared-subscriptions/member-wait";
/// Without a grace period.
const MEMBER_WAIT_DEFAULT_S: u32 = 60;
const BACKPRESSURE_MODES: &[(&str, Backpressure); 3] = &[
    ("auto", Backpressure::Auto),
    ("always", Backpressure::Always),
    ("off", Backpressure::Off),
];

/// When publishers wait for a full receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Backpressure {
    /// Only briefly, if another receiver of the message has room.
    #[default]
    Auto,
    /// Whenever the receiver makes progress.
    Always,
    Off,
}

/// One above the largest Message Expiry Interval.
const MESSAGE_EXPIRY_UNLIMITED: i64 = U32_MAX + 1;
/// Many clients ignore the Receive Maximum, so it is well above their own windows. It does not
/// bound memory: the broker pauses reading from a client whose messages wait to be stored.
const RECEIVE_MAXIMUM: i64 = 1024;
const PACKET_SIZE_MIN: i64 = 15;
const PACKET_SIZE_MAX: i64 = 268_435_460;
/// Stands for the client ID in a template, as in HiveMQ's permissions.
const CLIENT_ID: &str = "${{clientid}}";

pub(super) fn section() -> Section {
    Section::new(
        "mqtt",
        "MQTT",
        "Protocol features and limits. MQTT 5 clients learn about them in CONNACK. SIGHUP reloads `keep-alive` for new connections.",
    )
    .rules(limit_rules().into_iter().map(Rule::hivemq))
    .rules(keep_alive::rules())
    .rules(topic_alias_rules())
    .rules(response_rules())
    .rules(messaging_rules())
    .examples(EXAMPLE, MISTAKES)
    .cluster_wide()
}

fn limit_rules() -> Vec<Rule> {
    vec![
        Rule::number(
            "session-expiry/max-interval",
            0..=U32_MAX,
            "Caps the Session Expiry Interval. 4,294,967,295 allows sessions that never expire. Lowering it deletes nothing: \
             a stored session keeps its interval until its client connects again. `troupemq client abandoned` deletes such sessions.",
        )
        .default(U32_MAX)
        .clamped(|value| value.clamp(0, U32_MAX))
        .unit("s")
        .prints(|s| s.mqtt.session_expiry_max_s),
        Rule::number(
            "message-expiry/max-interval",
            1..=MESSAGE_EXPIRY_UNLIMITED,
            "Caps the Message Expiry Interval, also for messages that have none. The default means no limit. A lower value \
             does not apply to messages that are already stored.",
        )
        .default(MESSAGE_EXPIRY_UNLIMITED)
        .clamped(|_| MESSAGE_EXPIRY_UNLIMITED)
        .unit("s")
        .prints_or("unlimited", |s| s.mqtt.message_expiry_max_s),
        Rule::number(
            "packets/max-packet-size",
            PACKET_SIZE_MIN..=PACKET_SIZE_MAX,
            "The largest packet that the broker accepts.",
        )
        .default(PACKET_SIZE_MAX)
        .clamped(|value| {
            if (1..PACKET_SIZE_MIN).contains(&value) {
                PACKET_SIZE_MIN
            } else {
                PACKET_SIZE_MAX
            }
        })
        .unit("bytes")
        .prints(|s| s.mqtt.max_packet_size_bytes),
        Rule::number(
            "receive-maximum/server-receive-maximum",
            1..=U16_MAX,
            "The number of unacknowledged QoS 1 and 2 messages that an MQTT 5 client may send. The default in HiveMQ is 10.",
        )
        .default(RECEIVE_MAXIMUM)
        .clamped(|value| if value < 1 { RECEIVE_MAXIMUM } else { U16_MAX })
        .prints(|s| s.mqtt.server_receive_maximum),
    ]
}

fn topic_alias_rules() -> Vec<Rule> {
    vec![
        Rule::flag(
            "topic-alias/enabled",
            true,
            "Accepts Topic Aliases from clients.",
        )
        .hivemq()
        .prints(|s| s.mqtt.topic_alias_enabled),
        Rule::number(
            "topic-alias/max-per-client",
            1..=U16_MAX,
            "The broker's Topic Alias Maximum.",
        )
        .default(5)
        .clamped(|value| value.clamp(1, U16_MAX))
        .hivemq()
        .prints(|s| s.mqtt.topic_alias_max_per_client),
        Rule::flag(
            "topic-alias/to-clients/enabled",
            true,
            "Sends Topic Aliases to clients that announce a Topic Alias Maximum.",
        )
        .prints(|s| s.mqtt.topic_alias_to_clients_enabled),
        Rule::number(
            "topic-alias/to-clients/max-per-client",
            1..=U16_MAX,
            "The most aliases that the broker uses for one client.",
        )
        .default(16)
        .prints(|s| s.mqtt.topic_alias_to_clients_max),
    ]
}

fn response_rules() -> Vec<Rule> {
    vec![
        Rule::text(
            "response-information/template",
            "The Response Information for clients that request it, such as `responses/${{clientid}}`.",
        )
        .format("a topic name prefix")
        .if_absent("none")
        .prints_or("none", |s| s.mqtt.response_information.clone()),
        Rule::text(
            "server-reference/reference",
            "The Server Reference that redirected clients receive.",
        )
        .format(format!(
            "`host` or `host:port` entries separated by spaces, up to {REFERENCE_LEN_MAX} bytes"
        ))
        .if_absent("required in `server-reference`")
        .per_node()
        .prints_or("none", |s| {
            Some(s.mqtt.server_reference.as_ref()?.reference.clone())
        }),
        Rule::flag(
            "server-reference/at-shutdown",
            true,
            "Redirects clients when the node shuts down.",
        )
        .per_node()
        .prints_if(|s| Some(s.mqtt.server_reference.as_ref()?.at_shutdown)),
        Rule::choice(
            "server-reference/refuse-connections",
            REFUSE,
            "When to redirect new connections: never, with Use another server (0x9C) while the node cannot serve them, or always with Server moved (0x9D).",
        )
        .per_node()
        .prints_if(|s| Some(word(REFUSE, &s.mqtt.server_reference.as_ref()?.refuse))),
    ]
}

fn messaging_rules() -> Vec<Rule> {
    vec![
        Rule::flag(
            "subscription-identifier/enabled",
            true,
            "Allows Subscription Identifiers.",
        )
        .hivemq()
        .prints(|s| s.mqtt.subscription_identifiers),
        Rule::flag(
            "wildcard-subscriptions/enabled",
            true,
            "Allows `+` and `#` in topic filters.",
        )
        .hivemq()
        .prints(|s| s.mqtt.wildcard_subscriptions),
        Rule::flag(
            "shared-subscriptions/enabled",
            true,
            "Allows `$share/` subscriptions.",
        )
        .hivemq()
        .prints(|s| s.mqtt.shared_subscriptions),
        Rule::number(
            MEMBER_WAIT,
            0..=86_400,
            "How long a shared subscription [keeps its queue](shared-subscriptions.md#when-a-shared-subscription-ends) \
             after its last member has left. With 0, it does not wait.",
        )
        .if_absent("the grace period, or 60 without one")
        .unit("s")
        .per_node()
        .prints(|s| s.mqtt.queues.member_wait_s),
        Rule::number(
            "quality-of-service/max-qos",
            0..=2,
            "The highest QoS for messages and subscriptions.",
        )
        .default(2)
        .clamped(|_| 2)
        .hivemq()
        .prints(|s| s.mqtt.max_qos),
        Rule::flag(
            "retained-messages/enabled",
            true,
            "Allows retained messages.",
        )
        .hivemq()
        .prints(|s| s.mqtt.retained_messages),
        Rule::number(
            "retained-messages/max-messages",
            1..=i64::MAX,
            "The number of retained messages in the whole cluster. Every node keeps all of them in memory.",
        )
        .default(1_000_000)
        .prints(|s| s.mqtt.retained_messages_max),
        Rule::number(
            "retained-messages/max-bytes",
            1..=i64::MAX,
            "The total size of retained messages, in bytes.",
        )
        .default(1_073_741_824)
        .prints(|s| s.mqtt.retained_bytes_max),
        // HiveMQ accepts 64 bits, but queue lengths have 32 bits here.
        Rule::number(
            MAX_QUEUE_SIZE,
            1..=U32_MAX,
            "The number of QoS 1 and 2 messages queued for one session or shared subscription. Without it and `strategy`, \
             a stored queue keeps every acknowledged message.",
        )
        .if_absent("no limit, or 1000 if `strategy` is set")
        .clamped(|value| if value < 1 { 1000 } else { U32_MAX })
        .hivemq()
        .prints_or("unlimited", |s| {
            (!s.mqtt.queues.is_unlimited).then_some(s.mqtt.max_queue_size)
        })
        // Nodes of 0.6.0 report their default.
        .compares(|s| s.mqtt.max_queue_size.to_string()),
        Rule::choice(
            STRATEGY,
            DISCARD_OLDEST,
            "Whether a queue at `max-queue-size` drops the new or the oldest message. Either is reported on `$dropped`. With `reject`, which \
             HiveMQ lacks, a full stored queue drops the new message and its publisher gets Quota exceeded (0x97).",
        )
        .without_default()
        .if_absent("none, or `discard` if `max-queue-size` is set")
        .hivemq()
        .prints(|s| {
            if s.mqtt.queues.is_unlimited {
                "none"
            } else if s.mqtt.queues.reject_when_full {
                REJECT
            } else {
                word(DISCARD_OLDEST, &s.mqtt.discard_oldest)
            }
        })
        // Nodes of 0.6.0 report `reject` as `discard`.
        .compares(|s| word(DISCARD_OLDEST, &s.mqtt.discard_oldest).to_owned()),
        Rule::choice(
            BACKPRESSURE,
            BACKPRESSURE_MODES,
            "When publishers [wait for a full subscriber](queues.md#backpressure). `auto`: for at most 2 s if another \
             receiver has room. `always`: as long as it makes progress. `off`: never, as in HiveMQ and Mosquitto.",
        )
        .per_node()
        .prints(|s| word(BACKPRESSURE_MODES, &s.mqtt.queues.backpressure)),
        Rule::number(
            GRACE_PERIOD,
            0..=604_800,
            "How long a subscriber may be away while its stored queue [may exceed `max-queue-size`](queues.md#the-grace-period). \
             With 0, `max-queue-size` always applies. The built-in configuration has 300. It is also the default of `member-wait`.",
        )
        .default(0)
        .unit("s")
        .per_node()
        .prints(|s| s.mqtt.queues.grace_period_s),
        Rule::number(
            MAX_IN_FLIGHT,
            1..=U16_MAX,
            "The number of unacknowledged QoS 1 and 2 messages that the broker \
             [sends to one subscriber](queues.md#the-in-flight-window). A smaller Receive Maximum applies instead.",
        )
        .if_absent(MAX_IN_FLIGHT_ABSENT)
        .per_node()
        .prints_or(MAX_IN_FLIGHT_ABSENT, |s| s.mqtt.queues.max_in_flight),
    ]
}

pub(super) fn read(mqtt: &View<'_>) -> MqttSettings {
    MqttSettings {
        session_expiry_max_s: mqtt.get("session-expiry/max-interval"),
        // `MESSAGE_EXPIRY_UNLIMITED` does not fit in a `u32` and reads as `None`.
        message_expiry_max_s: mqtt.optional("message-expiry/max-interval"),
        max_packet_size_bytes: mqtt.get("packets/max-packet-size"),
        server_receive_maximum: mqtt.get("receive-maximum/server-receive-maximum"),
        keep_alive: keep_alive::read(&mqtt.at("keep-alive")),
        topic_alias_enabled: mqtt.flag("topic-alias/enabled"),
        topic_alias_max_per_client: mqtt.get("topic-alias/max-per-client"),
        topic_alias_to_clients_enabled: mqtt.flag("topic-alias/to-clients/enabled"),
        topic_alias_to_clients_max: mqtt.get("topic-alias/to-clients/max-per-client"),
        response_information: response_information(&mqtt.at("response-information")),
        server_reference: server_reference(&mqtt.at("server-reference")),
        subscription_identifiers: mqtt.flag("subscription-identifier/enabled"),
        wildcard_subscriptions: mqtt.flag("wildcard-subscriptions/enabled"),
        shared_subscriptions: mqtt.flag("shared-subscriptions/enabled"),
        max_qos: mqtt.get("quality-of-service/max-qos"),
        retained_messages: mqtt.flag("retained-messages/enabled"),
        retained_messages_max: mqtt.get("retained-messages/max-messages"),
        retained_bytes_max: mqtt.get("retained-messages/max-bytes"),
        max_queue_size: mqtt.optional(MAX_QUEUE_SIZE).unwrap_or(QUEUE_SIZE_DEFAULT),
        discard_oldest: mqtt.choice(STRATEGY, DISCARD_OLDEST),
        queues: queues(mqtt),
    }
}

fn queues(mqtt: &View<'_>) -> QueueSettings {
    let grace_period_s = mqtt.get(GRACE_PERIOD);
    let member_wait_s = match grace_period_s {
        0 => MEMBER_WAIT_DEFAULT_S,
        seconds => seconds,
    };
    QueueSettings {
        is_unlimited: !mqtt.at(MAX_QUEUE_SIZE).exists() && !mqtt.at(STRATEGY).exists(),
        reject_when_full: mqtt.at(STRATEGY).effective().as_deref() == Some(REJECT),
        backpressure: mqtt.choice(BACKPRESSURE, BACKPRESSURE_MODES),
        max_in_flight: mqtt.optional(MAX_IN_FLIGHT),
        grace_period_s,
        member_wait_s: mqtt.optional(MEMBER_WAIT).unwrap_or(member_wait_s),
    }
}

fn response_information(section: &View<'_>) -> Option<String> {
    let template = section.at("template");
    if section.exists() && !template.exists() {
        section.error(format!(
            "the element <template> is missing; add <template>responses/{CLIENT_ID}</template>, or remove the section"
        ));
    }
    let text = template.content()?;
    let sample = text.replace(CLIENT_ID, "client");
    if sample.contains("${") || !topic_name::is_valid(&sample) || topic_name::is_reserved(&sample) {
        template.invalid(&format!(
            "a topic name prefix that clients may publish to, with no placeholder other than {CLIENT_ID}"
        ));
        return None;
    }
    Some(text.to_owned())
}

fn server_reference(section: &View<'_>) -> Option<ServerReference> {
    let reference = section.at("reference");
    if section.exists() && !reference.exists() {
        section.error(
            "the element <reference> is missing; add <reference>other-host:1883</reference>, or remove the section",
        );
    }
    let text = reference.content()?;
    if text.len() > REFERENCE_LEN_MAX || text.contains(char::is_control) {
        reference.invalid(&format!(
            "up to {REFERENCE_LEN_MAX} bytes of host or host:port entries, separated by spaces"
        ));
        return None;
    }
    let at_shutdown = section.flag("at-shutdown");
    let refuse = section.choice("refuse-connections", REFUSE);
    Some(ServerReference {
        reference: text.to_owned(),
        at_shutdown,
        refuse,
    })
}

const EXAMPLE: &str = "\
<mqtt>
  <session-expiry><max-interval>604800</max-interval></session-expiry>
  <message-expiry><max-interval>86400</max-interval></message-expiry>
  <packets><max-packet-size>1048576</max-packet-size></packets>
  <keep-alive>
    <policy>emqx</policy>
    <server-keep-alive>60</server-keep-alive>
    <multiplier>2</multiplier>
  </keep-alive>
  <response-information><template>responses/${{clientid}}</template></response-information>
  <server-reference><reference>mqtt-b.example.com:1883</reference></server-reference>
  <queued-messages>
    <max-queue-size>5000</max-queue-size>
    <strategy>discard-oldest</strategy>
  </queued-messages>
</mqtt>";

const MISTAKES: &[&str] = &[
    "<mqtt><keep-alive><server-keep-alive>60</server-keep-alive></keep-alive></mqtt>",
    "<mqtt><keep-alive><policy>emqx</policy><max-keep-alive>60</max-keep-alive></keep-alive></mqtt>",
    "<mqtt><keep-alive><policy>mosquitto</policy><allow-unlimited>false</allow-unlimited></keep-alive></mqtt>",
    "<mqtt><response-information><template>responses/+</template></response-information></mqtt>",
    "<mqtt><server-reference><at-shutdown>true</at-shutdown></server-reference></mqtt>",
    "<mqtt><queued-messages><strategy>drop</strategy></queued-messages></mqtt>",
];
