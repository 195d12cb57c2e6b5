//! The `<kubemq>` section.

use std::net::SocketAddr;
use std::time::Duration;

use troupemq_config::settings::TlsSettings;
use troupemq_config::{CustomSection, Level, Rule, Section, View};
use troupemq_mqtt::QoS;
use troupemq_session::SessionSettings;
use troupemq_session::kubemq::{DefaultPattern, Grammar};

use crate::patterns::channels::ChannelLimits;

const MIB: u64 = 1024 * 1024;
const U32_MAX: i64 = u32::MAX as i64;
const I32_MAX: i64 = i32::MAX as i64;
/// The largest message that a channel stores.
const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;

const DEFAULT_PATTERNS: &[(&str, DefaultPattern); 3] = &[
    ("events", DefaultPattern::Events),
    ("store", DefaultPattern::Store),
    ("none", DefaultPattern::None),
];

const INTRO: &str = "KubeMQ's messaging patterns; see [kubemq.md](kubemq.md). MQTT clients use them on a listener with \
                     `<topic-grammar>kubemq</topic-grammar>`, and KubeMQ's SDKs on the `<grpc>` port. The `capabilities` apply to \
                     those listeners. Give all nodes the same values.";
const EXAMPLE: &str = "<kubemq>
  <default-pattern>events</default-pattern>
  <grpc><port>50000</port><bind-address>127.0.0.1</bind-address></grpc>
</kubemq>";

/// The `<kubemq>` section.
#[derive(Debug, Clone)]
pub struct KubeMqSettings {
    pub grammar: Grammar,
    /// The most unacknowledged messages of one MQTT subscription to a store or a queue.
    pub subscription_window: usize,
    pub queue_ack_timeout: Duration,
    pub rpc_timeout: Duration,
    pub rpc_pending_max: usize,
    pub cache_bytes_max: usize,
    pub capabilities: Capabilities,
    pub channels: ChannelLimits,
    /// `None` if there is no gRPC port.
    pub grpc: Option<GrpcSettings>,
}

/// The limits of listeners with the grammar.
#[derive(Debug, Clone)]
pub struct Capabilities {
    /// 0 means no limit.
    pub clients_max: usize,
    pub subscriptions_max: usize,
    pub packet_size_max_bytes: u32,
    pub receive_maximum: u16,
    pub inflight_max: u16,
    pub session_expiry_max_s: u32,
    pub message_expiry_max_s: u32,
    pub qos_max: QoS,
}

/// The `<grpc>` element.
#[derive(Debug, Clone)]
pub struct GrpcSettings {
    pub address: SocketAddr,
    pub tls: Option<TlsSettings>,
    pub connections_max: usize,
    /// The most bytes of events or requests that wait for one subscriber.
    pub subscriber_bytes_max: usize,
    /// `None` if a transaction may stay open for as long as its stream.
    pub transaction_timeout: Option<Duration>,
}

/// The settings of a node that has a listener with the grammar but no `<kubemq>` element.
impl Default for KubeMqSettings {
    fn default() -> Self {
        Self {
            grammar: Grammar::default(),
            subscription_window: 100,
            queue_ack_timeout: Duration::from_secs(30),
            rpc_timeout: Duration::from_secs(30),
            rpc_pending_max: 1024,
            cache_bytes_max: 64 * 1024 * 1024,
            capabilities: Capabilities {
                clients_max: 0,
                subscriptions_max: 10_000,
                packet_size_max_bytes: 4 * 1024 * 1024,
                receive_maximum: 1024,
                inflight_max: 8192,
                session_expiry_max_s: u32::MAX,
                message_expiry_max_s: u32::MAX,
                qos_max: QoS::ExactlyOnce,
            },
            channels: ChannelLimits::default(),
            grpc: None,
        }
    }
}

impl KubeMqSettings {
    /// The settings of a connection with the grammar. The node's own limits on sizes, expiry and
    /// QoS still apply.
    pub(crate) fn session(&self, node: &SessionSettings) -> SessionSettings {
        let own = &self.capabilities;
        SessionSettings {
            session_expiry_max_s: node.session_expiry_max_s.min(own.session_expiry_max_s),
            max_packet_size_bytes: node.max_packet_size_bytes.min(own.packet_size_max_bytes),
            max_qos: node.max_qos.min(own.qos_max),
            server_receive_maximum: own.receive_maximum,
            max_inflight: own.inflight_max,
            retained_messages: false,
            wildcard_subscriptions: true,
            shared_subscriptions: true,
            response_information: Some("$reply/${{clientid}}/response".into()),
            ..node.clone()
        }
    }
}

fn mqtt_rules(defaults: &KubeMqSettings) -> Vec<Rule> {
    let own = &defaults.capabilities;
    vec![
        Rule::choice(
            "default-pattern",
            DEFAULT_PATTERNS,
            "The pattern of an MQTT topic without a prefix. `none` refuses it.",
        ),
        Rule::number(
            "sub-buff-size",
            1..=10_000,
            "The most unacknowledged messages of one MQTT subscription to a store or queue.",
        )
        .default(defaults.subscription_window),
        Rule::number(
            "queue-ack-timeout-seconds",
            1..=I32_MAX,
            "A queue message without a PUBACK goes back to the queue after this time. Each PUBACK for an earlier \
             message restarts it.",
        )
        .default(defaults.queue_ack_timeout.as_secs())
        .unit("s"),
        Rule::number(
            "rpc-timeout-seconds",
            1..=I32_MAX / 1000,
            "How long a command or query from an MQTT client waits for its response.",
        )
        .default(defaults.rpc_timeout.as_secs())
        .unit("s"),
        Rule::number(
            "rpc-max-pending",
            1..=1_000_000,
            "The most commands and queries, from MQTT and gRPC together, that wait on one node. An eighth more is \
             reserved for channels with few of them.",
        )
        .default(defaults.rpc_pending_max),
        Rule::bytes(
            "query-cache-max-bytes",
            0,
            "The size of one node's query cache.",
        )
        .default(defaults.cache_bytes_max),
        Rule::group(
            "capabilities",
            "The limits of listeners with KubeMQ's topic grammar.",
        ),
        Rule::number(
            "capabilities/max-clients",
            0..=U32_MAX,
            "The most such connections on one node. 0 means no limit.",
        )
        .default(own.clients_max),
        Rule::number(
            "capabilities/max-subscriptions-per-client",
            1..=1_000_000,
            "The most subscriptions of one client.",
        )
        .default(own.subscriptions_max),
        Rule::number(
            "capabilities/max-packet-size-bytes",
            15..=268_435_460,
            "The largest packet that a client may send.",
        )
        .default(own.packet_size_max_bytes)
        .unit("bytes"),
        Rule::number(
            "capabilities/receive-maximum",
            1..=65_535,
            "The most unacknowledged messages that a client may send.",
        )
        .default(own.receive_maximum),
        Rule::number(
            "capabilities/max-inflight",
            1..=32_000,
            "The most unacknowledged messages that are sent to one client.",
        )
        .default(own.inflight_max),
        Rule::number(
            "capabilities/max-session-expiry-seconds",
            0..=U32_MAX,
            "The longest Session Expiry Interval. 4,294,967,295 allows sessions that never expire.",
        )
        .default(own.session_expiry_max_s)
        .unit("s"),
        Rule::number(
            "capabilities/max-message-expiry-seconds",
            1..=U32_MAX,
            "The longest Message Expiry Interval that a client may set.",
        )
        .default(own.message_expiry_max_s)
        .unit("s"),
        Rule::number("capabilities/max-qos", 0..=2, "The highest QoS.").default(own.qos_max as u8),
        Rule::number(
            "capabilities/min-protocol-version",
            4..=5,
            "4 accepts MQTT 3.1.1 and 5.0, and 5 only MQTT 5.0.",
        )
        .default(4),
    ]
}

/// KubeMQ's settings for its MQTT ports, which are listeners here.
fn listener_rules() -> [Rule; 4] {
    [
        Rule::any("enable", "KubeMQ's switch for MQTT.")
            .notice(
                Level::Error,
                "cannot turn the topic grammar off; remove this element, and <topic-grammar> from the listeners",
            )
            .unless("true"),
        Rule::any("port", "KubeMQ's MQTT port.").notice(
            Level::Warning,
            "opens no port; use a <tcp-listener> with <topic-grammar>kubemq</topic-grammar>, or <kubemq><grpc><port> for gRPC",
        ),
        Rule::any("tls-port", "KubeMQ's port for MQTT over TLS.").notice(
            Level::Warning,
            "opens no port; use a <tls-tcp-listener> with <topic-grammar>kubemq</topic-grammar>",
        ),
        Rule::any("ws-port", "KubeMQ's port for MQTT over WebSocket.").notice(
            Level::Warning,
            "opens no port; use a <websocket-listener> with <topic-grammar>kubemq</topic-grammar>",
        ),
    ]
}

fn channel_rules(limits: &ChannelLimits) -> Vec<Rule> {
    let seconds = |path, default: u32, text| {
        Rule::number(path, 1..=I32_MAX, text)
            .default(default)
            .unit("s")
    };
    vec![
        Rule::number(
            "max-channels",
            1..=U32_MAX,
            "The most channels of each pattern.",
        )
        .default(limits.channels_max),
        Rule::bytes(
            "max-message-size",
            1024,
            "The largest gRPC message, at most 16 MiB. A stored message may have 511/512 of it.",
        )
        .default(limits.message_bytes_max),
        Rule::number(
            "max-waiting",
            1..=U32_MAX,
            "The most store subscriptions and waiting queue receivers on one node, and again the most other gRPC subscriptions.",
        )
        .default(limits.waiting_max),
        Rule::group(
            "store",
            "The retention of each events store channel. The oldest events are removed first.",
        ),
        Rule::number(
            "store/max-age-seconds",
            0..=U32_MAX,
            "The age at which an event is removed. 0 means no limit.",
        )
        .default(limits.retention_age_s)
        .unit("s"),
        Rule::number(
            "store/max-messages",
            0..=i64::MAX,
            "The most events. 0 means no limit.",
        )
        .default(limits.retention_messages),
        Rule::bytes(
            "store/max-bytes",
            0,
            "The size of the events. 0 means no limit.",
        )
        .default(limits.retention_bytes),
        Rule::group("queues", "The limits of each queue channel."),
        Rule::number(
            "queues/max-messages",
            0..=i64::MAX,
            "A queue with this many messages refuses more. 0 means no limit.",
        )
        .default(limits.queue_messages_max),
        Rule::bytes(
            "queues/max-bytes",
            0,
            "A queue of this size refuses more. 0 means no limit.",
        )
        .default(limits.queue_bytes_max),
        Rule::number(
            "queues/max-number-of-messages",
            1..=4096,
            "The most messages in one response.",
        )
        .default(limits.receive_messages_max),
        Rule::number(
            "queues/max-receive-count",
            1..=I32_MAX,
            "The most deliveries of a message. A sender can set fewer.",
        )
        .if_absent("no limit; 1024 with a dead-letter queue"),
        seconds(
            "queues/max-wait-timeout-seconds",
            limits.wait_max_s,
            "The longest wait of a receiver.",
        ),
        seconds(
            "queues/max-expiration-seconds",
            limits.expiration_max_s,
            "The longest expiration of a message.",
        ),
        seconds(
            "queues/max-delay-seconds",
            limits.delay_max_s,
            "The longest delay of a message.",
        ),
        seconds(
            "queues/max-visibility-seconds",
            limits.visibility_max_s,
            "The longest visibility timeout.",
        ),
    ]
}

fn grpc_rules() -> Vec<Rule> {
    let mut rules = vec![
        Rule::group("grpc", "Opens the port for KubeMQ's SDKs."),
        Rule::port("grpc/port", "The port.").default(50_000),
        Rule::address("grpc/bind-address", "127.0.0.1", "The local address."),
        Rule::number(
            "grpc/max-connections",
            1..=1_000_000,
            "Further connections wait to be accepted.",
        )
        .default(4096),
        Rule::bytes(
            "grpc/subscriber-max-bytes",
            1024,
            "The size of the events or requests that wait for one subscriber.",
        )
        .default(16 * MIB),
        Rule::number(
            "grpc/transaction-timeout-seconds",
            0..=I32_MAX,
            "The messages of a queue transaction go back to the queue after this time. 0 means no limit.",
        )
        .default(0)
        .unit("s"),
    ];
    rules.extend(TlsSettings::rules("grpc/tls"));
    rules
}

fn read_channels(kubemq: &View<'_>) -> ChannelLimits {
    let message_bytes_max = kubemq.get("max-message-size");
    if message_bytes_max > MESSAGE_BYTES_MAX {
        kubemq.at("max-message-size").invalid("at most 16 MiB");
    }
    let store = kubemq.at("store");
    let queues = kubemq.at("queues");
    ChannelLimits {
        channels_max: kubemq.get("max-channels"),
        message_bytes_max,
        waiting_max: kubemq.get("max-waiting"),
        retention_age_s: store.get("max-age-seconds"),
        retention_messages: store.get("max-messages"),
        retention_bytes: store.get("max-bytes"),
        queue_messages_max: queues.get("max-messages"),
        queue_bytes_max: queues.get("max-bytes"),
        receive_messages_max: queues.get("max-number-of-messages"),
        wait_max_s: queues.get("max-wait-timeout-seconds"),
        expiration_max_s: queues.get("max-expiration-seconds"),
        delay_max_s: queues.get("max-delay-seconds"),
        receive_count_max: queues.optional("max-receive-count"),
        visibility_max_s: queues.get("max-visibility-seconds"),
    }
}

fn read_grpc(grpc: &View<'_>) -> GrpcSettings {
    let address = SocketAddr::new(grpc.address("bind-address"), grpc.get("port"));
    grpc.serves_clients_on(address.ip(), address.port());
    if cfg!(not(feature = "grpc")) {
        grpc.error(
            "this program was built without the feature `grpc`; remove the element, or use a full build",
        );
    }
    GrpcSettings {
        address,
        tls: TlsSettings::read(&grpc.at("tls")),
        connections_max: grpc.get("max-connections"),
        subscriber_bytes_max: grpc.get("subscriber-max-bytes"),
        transaction_timeout: Some(Duration::from_secs(grpc.get("transaction-timeout-seconds")))
            .filter(|time| !time.is_zero()),
    }
}

impl CustomSection for KubeMqSettings {
    fn section() -> Section {
        let defaults = Self::default();
        Section::new("kubemq", "KubeMQ", INTRO)
            .rules(
                mqtt_rules(&defaults)
                    .into_iter()
                    .chain(channel_rules(&defaults.channels))
                    .chain(grpc_rules())
                    .chain(listener_rules()),
            )
            .examples(
                EXAMPLE,
                &["<kubemq><default-pattern>queues</default-pattern></kubemq>"],
            )
    }

    fn read(kubemq: &View<'_>) -> Self {
        let own = kubemq.at("capabilities");
        let grpc = kubemq.at("grpc");
        Self {
            grammar: Grammar {
                default_pattern: kubemq.choice("default-pattern", DEFAULT_PATTERNS),
                requires_v5: own.get::<u8>("min-protocol-version") == 5,
            },
            subscription_window: kubemq.get("sub-buff-size"),
            queue_ack_timeout: Duration::from_secs(kubemq.get("queue-ack-timeout-seconds")),
            rpc_timeout: Duration::from_secs(kubemq.get("rpc-timeout-seconds")),
            rpc_pending_max: kubemq.get("rpc-max-pending"),
            cache_bytes_max: kubemq.get("query-cache-max-bytes"),
            capabilities: Capabilities {
                clients_max: own.get("max-clients"),
                subscriptions_max: own.get("max-subscriptions-per-client"),
                packet_size_max_bytes: own.get("max-packet-size-bytes"),
                receive_maximum: own.get("receive-maximum"),
                inflight_max: own.get("max-inflight"),
                session_expiry_max_s: own.get("max-session-expiry-seconds"),
                message_expiry_max_s: own.get("max-message-expiry-seconds"),
                qos_max: QoS::from_bits(own.get("max-qos")).unwrap_or(QoS::ExactlyOnce),
            },
            channels: read_channels(kubemq),
            grpc: grpc.exists().then(|| read_grpc(&grpc)),
        }
    }
}

#[cfg(test)]
mod tests {
    use troupemq_config::Schema;

    use super::*;

    fn parse(section: &str) -> Result<KubeMqSettings, String> {
        let listener =
            "<tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener>";
        let file = format!("<hivemq><listeners>{listener}</listeners>{section}</hivemq>");
        match Schema::new()
            .with::<KubeMqSettings>()
            .parse(file.as_bytes(), "c.xml", &|_| None)
        {
            Ok(config) => Ok(config.section::<KubeMqSettings>().unwrap().clone()),
            Err(failed) => Err(failed.errors[0].to_string()),
        }
    }

    #[test]
    fn an_empty_section_has_the_defaults_of_an_absent_one() {
        assert_eq!(Schema::new().with::<KubeMqSettings>().mistakes(), [""; 0]);
        assert_eq!(
            format!("{:?}", parse("<kubemq/>").unwrap()),
            format!("{:?}", KubeMqSettings::default())
        );
    }

    #[test]
    fn only_explicit_values_end_acknowledged_messages() {
        let limits = |section: &str| {
            let settings = parse(section).unwrap();
            (
                settings.capabilities.session_expiry_max_s,
                settings.capabilities.message_expiry_max_s,
                settings.channels.receive_count_max,
            )
        };
        assert_eq!(limits("<kubemq/>"), (u32::MAX, u32::MAX, None));
        let explicit = "<kubemq><capabilities><max-session-expiry-seconds>3600</max-session-expiry-seconds>\
            <max-message-expiry-seconds>60</max-message-expiry-seconds></capabilities>\
            <queues><max-receive-count>7</max-receive-count></queues></kubemq>";
        assert_eq!(limits(explicit), (3600, 60, Some(7)));
    }

    #[test]
    fn bad_values_are_named() {
        for (element, expected) in [
            (
                "<default-pattern>queues</default-pattern>",
                "<kubemq/default-pattern>",
            ),
            (
                "<sub-buff-size>10001</sub-buff-size>",
                "<kubemq/sub-buff-size>",
            ),
            (
                "<rpc-max-pending>0</rpc-max-pending>",
                "<kubemq/rpc-max-pending>",
            ),
            (
                "<max-message-size>17MiB</max-message-size>",
                "at most 16 MiB",
            ),
            ("<grpc><port>1883</port></grpc>", "<kubemq/grpc>"),
        ] {
            let error = parse(&format!("<kubemq>{element}</kubemq>")).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
