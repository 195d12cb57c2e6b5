//! The elements of the Kafka file.

use troupemq_config::tls::ClientTls;
use troupemq_config::{Level, Rule, Section};

use super::{Acks, RecordKey};

pub(super) const ACKS: &[(&str, Acks); 3] =
    &[("ALL", Acks::All), ("ONE", Acks::One), ("ZERO", Acks::Zero)];
pub(super) const RECORD_KEYS: &[(&str, RecordKey); 3] = &[
    ("topic", RecordKey::Topic),
    ("client-id", RecordKey::ClientId),
    ("none", RecordKey::None),
];
/// Whether a new group starts at the end.
pub(super) const START_AT: &[(&str, bool); 2] = &[("latest", true), ("earliest", false)];

/// The list and item elements of mappings to Kafka. The second pair is from older releases of the
/// extension.
pub(super) const TO_KAFKA: [(&str, &str); 2] = [
    ("mqtt-to-kafka-mappings", "mqtt-to-kafka-mapping"),
    ("topic-mappings", "topic-mapping"),
];

const NO_TRACING: &str = "has no effect, because the broker has no distributed tracing";

pub(super) fn section() -> Section {
    let intro = "The file of HiveMQ's Kafka extension. [kafka.md](kafka.md) has examples and the guarantees.";
    let mappings = TO_KAFKA
        .into_iter()
        .flat_map(|(list, item)| to_kafka(&format!("{list}/{item}")));
    Section::new("", "Kafka", intro)
        .rules(clusters())
        .rules(mappings)
        .rules(from_kafka())
        .rules(unsupported())
}

fn clusters() -> Vec<Rule> {
    let at = |path: &str| format!("kafka-clusters/kafka-cluster/{path}");
    const LOGINS: &[&str] = &["plain", "scram-sha256", "scram-sha512"];
    let mut rules = vec![
        Rule::group("kafka-clusters/kafka-cluster", "A Kafka cluster.")
            .repeated()
            .hivemq(),
        Rule::word(
            &at("id"),
            "The name by which mappings refer to the cluster.",
        )
        .if_absent("required")
        .hivemq(),
        Rule::text(&at("bootstrap-servers"), "The brokers to contact first. The prefix `SSL://` or `SASL_SSL://` turns TLS on.")
            .format("`host:port`, separated by commas")
            .if_absent("required")
            .hivemq(),
        Rule::marker(&at("authentication/none"), "No SASL login.").hivemq(),
        Rule::text(&at("authentication/*/username"), "The SASL user.")
            .each(LOGINS)
            .if_absent("required")
            .hivemq(),
        Rule::secret(&at("authentication/*/password"), "The SASL password.")
            .each(LOGINS)
            .if_absent("required")
            .hivemq(),
        Rule::flag(
            &at("authentication/*/token-auth"),
            false,
            "Delegation tokens. `true` is not supported.",
        )
        .each(&["scram-sha256", "scram-sha512"])
        .hivemq(),
        Rule::any(&at("authentication/*"), "Not supported.")
            .each(&["gssapi", "microsoft-entra-id"])
            .notice(
                Level::Error,
                "this login method is not supported; use <plain>, <scram-sha256>, <scram-sha512> or a TLS key store",
            )
            .hivemq(),
        Rule::group(
            &at("properties/property"),
            "A property of the client library, librdkafka.",
        )
        .repeated(),
        Rule::text(
            &at("properties/property/key"),
            "Its name, such as `compression.type`.",
        )
        .if_absent("required"),
        Rule::secret(&at("properties/property/value"), "Its value.").if_absent("empty"),
    ];
    rules.extend(ClientTls::rules(&at("tls")));
    rules
}

fn identity(mapping: &str) -> [Rule; 4] {
    [
        Rule::group(mapping, "A mapping.").repeated().hivemq(),
        Rule::word(
            &format!("{mapping}/id"),
            "The name of the mapping in logs and metrics.",
        )
        .if_absent("required")
        .hivemq(),
        Rule::word(&format!("{mapping}/cluster-id"), "The `id` of a cluster.")
            .if_absent("required")
            .hivemq(),
        Rule::any(&format!("{mapping}/tracing"), "No effect.")
            .notice(Level::Warning, NO_TRACING)
            .hivemq(),
    ]
}

fn to_kafka(mapping: &str) -> Vec<Rule> {
    let at = |path: &str| format!("{mapping}/{path}");
    let specific = [
        Rule::text(
            &at("mqtt-topic-filters/mqtt-topic-filter"),
            "Selects the messages to forward.",
        )
        .repeated()
        .if_absent("required")
        .hivemq(),
        Rule::text(&at("kafka-topic"), "The topic to write to.")
            .if_absent("required")
            .hivemq(),
        Rule::choice(
            &at("kafka-acks"),
            ACKS,
            "The replicas that must confirm a record. Only `ALL` rules out loss.",
        )
        .hivemq(),
        Rule::number(
            &at("kafka-max-request-size-bytes"),
            1..=i64::from(i32::MAX),
            "A larger record becomes a dead letter.",
        )
        .default(1_048_576)
        .unit("bytes")
        .hivemq(),
        Rule::any(&at("kafka-record-headers"), "No effect.")
            .notice(
                Level::Warning,
                "has no effect; <record-metadata> adds headers",
            )
            .hivemq(),
        Rule::any(&at("kafka-partition-strategy"), "No effect.")
            .notice(
                Level::Warning,
                "has no effect; <record-key> selects the partition",
            )
            .hivemq(),
        Rule::number(
            &at("max-queue-size"),
            1..=i64::from(u32::MAX),
            "The most messages that wait for Kafka.",
        )
        .if_absent(crate::queue_settings::NO_LIMIT),
        Rule::choice(
            &at("record-key"),
            RECORD_KEYS,
            "The key of each record, which selects its partition.",
        ),
        Rule::flag(
            &at("record-metadata/enabled"),
            false,
            "Adds the `mqtt-*` headers, including `mqtt-message-id`.",
        ),
    ];
    identity(mapping).into_iter().chain(specific).collect()
}

fn from_kafka() -> Vec<Rule> {
    const MAPPING: &str = "kafka-to-mqtt-mappings/kafka-to-mqtt-mapping";
    let at = |path: &str| format!("{MAPPING}/{path}");
    let field = |name: &str, description: &str, absent: &str| {
        Rule::text(&at(&format!("mqtt-publish-fields/{name}")), description)
            .if_absent(absent)
            .hivemq()
    };
    let specific = [
        Rule::text(&at("kafka-topics/kafka-topic"), "A topic to read.")
            .repeated()
            .if_absent("none")
            .hivemq(),
        Rule::text(
            &at("kafka-topics/kafka-topic-pattern"),
            "A regular expression for whole topic names.",
        )
        .repeated()
        .if_absent("none")
        .hivemq(),
        Rule::text(
            &at("mqtt-topics/mqtt-topic"),
            "A topic to publish each record to.",
        )
        .repeated()
        .if_absent("the name of the Kafka topic")
        .hivemq(),
        Rule::any(
            &at("mqtt-payload"),
            "The payload, as text with placeholders. If absent, the record's value.",
        )
        .hivemq(),
        field("qos", "0, 1 or 2.", "1"),
        field("retained-flag", "`true` or `false`.", "false"),
        field(
            "payload-format-indicator",
            "`UTF-8` or `UNSPECIFIED`.",
            "none",
        ),
        field(
            "message-expiry-interval",
            "The Message Expiry Interval in seconds.",
            "none",
        ),
        field("response-topic", "The Response Topic.", "none"),
        field("correlation-data", "The Correlation Data.", "none"),
        field("content-type", "The Content Type.", "none"),
        Rule::group(
            &at("mqtt-publish-fields/user-properties/user-property"),
            "A user property, added after the record's headers.",
        )
        .repeated()
        .hivemq(),
        field("user-properties/user-property/key", "Its name.", "required"),
        Rule::any(
            &at("mqtt-publish-fields/user-properties/user-property/value"),
            "Its value.",
        )
        .hivemq(),
        Rule::choice(
            &at("use-schema-registry"),
            &[("none", ()), ("local", ()), ("confluent", ())],
            "Only `none` is supported.",
        )
        .hivemq(),
        Rule::text(&at("consumer-group"), "The consumer group.")
            .if_absent("`hivemq-kafka-extension-<id>`"),
        Rule::choice(
            &at("start-at"),
            START_AT,
            "Where a new consumer group starts.",
        ),
    ];
    identity(MAPPING).into_iter().chain(specific).collect()
}

fn unsupported() -> [Rule; 3] {
    [
        Rule::any("*", "Not supported: transformers are Java classes.")
            .each(&["mqtt-to-kafka-transformers", "kafka-to-mqtt-transformers"])
            .hivemq(),
        Rule::any("schema-registries", "No effect.")
            .notice(
                Level::Warning,
                "has no effect, because records are not validated; placeholders read JSON without a registry",
            )
            .hivemq(),
        Rule::any("internal", "No effect.")
            .notice(
                Level::Warning,
                "has no effect; set properties of the Kafka client in a cluster's <properties>",
            )
            .hivemq(),
    ]
}
