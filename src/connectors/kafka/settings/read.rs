//! Builds the settings from the Kafka file, with the checks that involve several elements.

use std::collections::HashSet;
use std::sync::Arc;

use troupemq_config::settings::Secret;
use troupemq_config::tls::ClientTls;
use troupemq_config::{ExtensionFile, Section, View};
use troupemq_mqtt::{topic_filter, topic_name};

use super::rules::{self, ACKS, RECORD_KEYS, START_AT, TO_KAFKA};
use super::{Cluster, FromKafka, KafkaSettings, Pattern, Sasl, ToKafka, is_tls_1_3, stores_hash};
use crate::bridging::required;
use crate::kafka::conversion::{self, Conversion};
use crate::kafka::template::Template;

const LOGINS: [(&str, &str); 3] = [
    ("plain", "PLAIN"),
    ("scram-sha256", "SCRAM-SHA-256"),
    ("scram-sha512", "SCRAM-SHA-512"),
];

/// Properties that have an element of their own, or on which the guarantees depend.
const RESERVED_PROPERTIES: &[&str] = &[
    "acks",
    "auto.offset.reset",
    "bootstrap.servers",
    "delivery.report.only.error",
    "delivery.timeout.ms",
    "enable.auto.commit",
    "enable.auto.offset.store",
    "group.id",
    "message.max.bytes",
    "message.timeout.ms",
    "metadata.broker.list",
    "plugin.library.paths",
    "request.required.acks",
    "security.protocol",
    "transactional.id",
];

impl ExtensionFile for KafkaSettings {
    const FOLDER: &'static str = "hivemq-kafka-extension";
    const FILES: &'static [&'static str] = &["conf/config.xml", "kafka-configuration.xml"];
    const ROOT: &'static str = "kafka-configuration";

    fn section() -> Section {
        rules::section()
    }

    fn keeps_placeholder(name: &str) -> bool {
        Template::is_placeholder(name)
    }

    fn read(root: &View<'_>) -> Self {
        if cfg!(not(feature = "kafka")) {
            root.error(
                "this program was built without the Kafka bridge; build it with the Cargo feature `kafka`, or put a file named \
                 DISABLED into the folder hivemq-kafka-extension",
            );
        }
        for list in
            ["mqtt-to-kafka-transformers", "kafka-to-mqtt-transformers"].map(|name| root.at(name))
        {
            if list.has_children() {
                list.error(
                    "transformers are Java classes, which this broker cannot run; replace each with a mapping, or transform in Kafka",
                );
            }
        }
        let mut reader = Reader::default();
        for view in root.at("kafka-clusters").all("kafka-cluster") {
            reader.cluster(&view);
        }
        let outbound = TO_KAFKA
            .into_iter()
            .flat_map(|(list, item)| root.at(list).all(item));
        let to_kafka: Vec<_> = outbound.filter_map(|view| reader.outbound(&view)).collect();
        let inbound = root
            .at("kafka-to-mqtt-mappings")
            .all("kafka-to-mqtt-mapping");
        let (views, from_kafka): (Vec<_>, Vec<_>) = inbound
            .iter()
            .filter_map(|view| Some((view, reader.inbound(view)?)))
            .unzip();
        let settings = Self {
            to_kafka,
            from_kafka,
            clusters: reader.clusters,
        };
        for (view, mapping) in views.into_iter().zip(&settings.from_kafka) {
            if let Some(id) = settings.cycle_through(mapping) {
                view.warning(format!(
                    "messages of this mapping can return to it through the mapping {id}, and may then circulate forever; narrow the \
                     topic filters of that mapping"
                ));
            }
        }
        settings
    }
}

#[derive(Default)]
struct Reader {
    ids: HashSet<String>,
    clusters: Vec<Arc<Cluster>>,
}

impl Reader {
    fn id(&mut self, parent: &View<'_>) -> Option<String> {
        required(parent, "id")?;
        let id = parent.word("id")?;
        let view = parent.at("id");
        let is_plain = id
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-'));
        if !self.ids.insert(id.to_owned()) {
            view.error(format!(
                "the id {} is used twice; rename one of them",
                view.quote(id)
            ));
        } else if !is_plain || id.starts_with(|c: char| c.is_ascii_digit() || c == '-') {
            view.warning(
                "HiveMQ would refuse this id; it allows a-z, 0-9, _ and -, and no digit or dash at the start",
            );
        }
        Some(id.to_owned())
    }

    fn cluster(&mut self, view: &View<'_>) {
        let id = self.id(view);
        let bootstrap_servers = bootstrap_servers(view).unwrap_or_default();
        let sasl = sasl(&view.at("authentication"));
        let tls = tls(view);
        if tls
            .as_ref()
            .is_some_and(|tls| tls.cipher_suites.iter().any(is_tls_1_3))
        {
            view.at("tls/cipher-suites").warning(
                "applies to TLS 1.2 only; with TLS 1.3 the Kafka client offers all its AEAD suites",
            );
        }
        let properties = view
            .at("properties")
            .all("property")
            .iter()
            .filter_map(property)
            .collect();
        let stores_hash = stores_hash(tls.as_ref());
        self.clusters.extend(id.map(|id| {
            Arc::new(Cluster {
                id,
                bootstrap_servers,
                tls,
                stores_hash,
                sasl,
                properties,
            })
        }));
    }

    fn cluster_of(&self, mapping: &View<'_>) -> Option<Arc<Cluster>> {
        let id = required(mapping, "cluster-id")?;
        let found = self.clusters.iter().find(|cluster| cluster.id == id);
        if found.is_none() {
            mapping
                .at("cluster-id")
                .invalid("the <id> of a <kafka-cluster> in this file");
        }
        found.cloned()
    }

    fn outbound(&mut self, view: &View<'_>) -> Option<Arc<ToKafka>> {
        let id = self.id(view);
        let cluster = self.cluster_of(view);
        let filters = view.at("mqtt-topic-filters").all("mqtt-topic-filter");
        if filters.is_empty() {
            view.error(
                "no topic filter; add <mqtt-topic-filters><mqtt-topic-filter>..</mqtt-topic-filter></mqtt-topic-filters>",
            );
        }
        let filters = filters.iter().filter_map(|filter| {
            let is_valid =
                |text: &str| topic_filter::is_valid(text) && !text.starts_with("$share/");
            checked(filter, is_valid, "an MQTT topic filter without $share")
        });
        let filters = filters.collect();
        let topic =
            required(view, "kafka-topic").and_then(|_| kafka_topic(&view.at("kafka-topic")));
        let mapping = ToKafka {
            id: id?,
            cluster: cluster?,
            filters,
            topic: topic?,
            acks: view.choice("kafka-acks", ACKS),
            max_request_bytes: view.get("kafka-max-request-size-bytes"),
            max_queue_size: view.optional("max-queue-size"),
            key: view.choice("record-key", RECORD_KEYS),
            metadata: view.flag("record-metadata/enabled"),
        };
        #[cfg(feature = "kafka")]
        report_conflict(view, crate::kafka::client::check_producer(&mapping));
        Some(Arc::new(mapping))
    }

    fn inbound(&mut self, view: &View<'_>) -> Option<Arc<FromKafka>> {
        let id = self.id(view);
        let cluster = self.cluster_of(view);
        let names = view.at("kafka-topics").all("kafka-topic");
        let patterns = view.at("kafka-topics").all("kafka-topic-pattern");
        if names.is_empty() && patterns.is_empty() {
            view.error(
                "no Kafka topic; add <kafka-topics> with a <kafka-topic> or a <kafka-topic-pattern>",
            );
        }
        let topics = names.iter().filter_map(kafka_topic).collect();
        let pattern = |view| {
            checked(
                view,
                |text| Pattern::parse(text).is_some(),
                "a regular expression without look-around",
            )
        };
        let patterns = patterns
            .iter()
            .filter_map(|view| Pattern::parse(&pattern(view)?))
            .collect();
        if view.get::<String>("use-schema-registry") != "none" {
            view.at("use-schema-registry")
                .error(
                    "schema registries are not supported; remove this element if the values are JSON or need no decoding",
                );
        }
        let conversion = conversion(view);
        let id = id?;
        let group = view
            .optional("consumer-group")
            .unwrap_or_else(|| format!("hivemq-kafka-extension-{id}"));
        let start_at_end = view.choice("start-at", START_AT);
        let mapping = FromKafka {
            id,
            cluster: cluster?,
            topics,
            patterns,
            group,
            start_at_end,
            conversion,
        };
        #[cfg(feature = "kafka")]
        report_conflict(view, crate::kafka::client::check_consumer(&mapping));
        Some(Arc::new(mapping))
    }
}

/// Not fatal, because the node and the other mappings can run.
#[cfg(feature = "kafka")]
fn report_conflict(mapping: &View<'_>, checked: Result<(), String>) {
    if let Err(problem) = checked {
        mapping.non_fatal_error(&format!(
            "this mapping will never run, because {problem}; correct the <properties> of its cluster"
        ));
    }
}

/// The element's text, or `None` after reporting that it is invalid.
fn checked(view: &View<'_>, is_valid: impl Fn(&str) -> bool, allowed: &str) -> Option<String> {
    let text = view.content()?;
    if !is_valid(text) {
        view.invalid(allowed);
        return None;
    }
    Some(text.to_owned())
}

fn kafka_topic(view: &View<'_>) -> Option<String> {
    let is_valid = |name: &str| {
        name.len() <= 249
            && !matches!(name, "." | "..")
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    checked(
        view,
        is_valid,
        "a Kafka topic name of up to 249 letters, digits, dots, dashes and underscores",
    )
}

fn bootstrap_servers(cluster: &View<'_>) -> Option<String> {
    let list =
        required(cluster, "bootstrap-servers")?.split(|c: char| c == ',' || c.is_whitespace());
    // The client takes no listener name such as `SASL_SSL://`.
    let servers: Vec<&str> = list
        .filter(|item| !item.is_empty())
        .map(|item| item.split_once("://").map_or(item, |(_, rest)| rest))
        .collect();
    let is_valid = |server: &&str| {
        server.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty()
                && !host.contains(['@', '/'])
                && port.parse::<u16>().is_ok_and(|port| port > 0)
        })
    };
    if servers.is_empty() || !servers.iter().all(is_valid) {
        // The text is not quoted, because a URL may contain a password.
        cluster
            .at("bootstrap-servers")
            .error("invalid address; allowed: host:port, separated by commas; correct the value");
        return None;
    }
    Some(servers.join(","))
}

/// The prefix `SSL://` or `SASL_SSL://` turns TLS on, as an empty `<tls>` does.
fn tls(cluster: &View<'_>) -> Option<ClientTls> {
    let element = cluster.at("tls");
    let written = ClientTls::read(&element);
    let servers = cluster.at("bootstrap-servers");
    let has_prefix = servers
        .content()
        .is_some_and(|text| text.to_ascii_uppercase().contains("SSL://"));
    if written.is_some() || !has_prefix {
        return written;
    }
    if element.exists() {
        servers.error(
            "the prefix SSL:// or SASL_SSL:// turns TLS on, but <tls> is disabled; remove the prefix, or enable <tls>",
        );
    } else {
        servers.info(
            "the prefix SSL:// or SASL_SSL:// turns TLS on; remove it if these brokers have no TLS",
        );
    }
    Some(ClientTls::default())
}

fn sasl(authentication: &View<'_>) -> Option<Sasl> {
    let methods = ["none", "gssapi", "microsoft-entra-id"]
        .into_iter()
        .chain(LOGINS.map(|(element, _)| element));
    match methods
        .filter(|method| authentication.at(method).exists())
        .count()
    {
        1 => {}
        0 if !authentication.has_children() => {}
        _ => authentication
            .error("allowed: exactly one of <none/>, <plain>, <scram-sha256> and <scram-sha512>"),
    }
    let (element, mechanism) = LOGINS
        .into_iter()
        .find(|(element, _)| authentication.at(element).exists())?;
    let login = authentication.at(element);
    if element != "plain" && login.flag("token-auth") {
        login.at("token-auth").error(
            "delegation tokens are not supported; log in with a SCRAM user and remove this element",
        );
    }
    let username = required(&login, "username");
    let password = login.secret("password");
    if password.is_none() {
        login.error("the password is missing or empty; add <password>..</password>");
    }
    Some(Sasl {
        mechanism,
        username: username?.to_owned(),
        password: password?,
    })
}

fn property(view: &View<'_>) -> Option<(String, Secret)> {
    let key = required(view, "key")?;
    let value = view.secret("value").unwrap_or_default();
    // librdkafka also accepts its topic properties with this prefix.
    if RESERVED_PROPERTIES.contains(&key.strip_prefix("topic.").unwrap_or(key)) {
        view.at("key").error(format!(
            "the bridge sets {key} itself; remove this property"
        ));
    }
    #[cfg(feature = "kafka")]
    if let Err(problem) = crate::kafka::client::check_property(key, value.expose()) {
        view.error(problem);
    }
    Some((key.to_owned(), value))
}

fn conversion(mapping: &View<'_>) -> Conversion {
    let fields = mapping.at("mqtt-publish-fields");
    let field = |name: &str, is_valid: fn(&str) -> bool, allowed: &str| {
        let view = fields.at(name);
        let template = template(&view)?;
        if template.constant().is_some_and(|text| !is_valid(text)) {
            view.invalid(&format!("{allowed}, or a placeholder"));
        }
        Some(template)
    };
    let mut topics: Vec<_> = mapping
        .at("mqtt-topics")
        .all("mqtt-topic")
        .iter()
        .filter_map(mqtt_topic)
        .collect();
    if topics.is_empty() {
        topics.push(Template::topic_name());
    }
    let user_property = |view: &View<'_>| {
        required(view, "key")?;
        Some((
            template(&view.at("key"))?,
            template(&view.at("value")).or_else(|| Template::parse(""))?,
        ))
    };
    Conversion {
        topics,
        payload: template(&mapping.at("mqtt-payload")),
        qos: field(
            "qos",
            |text| conversion::parse_qos(text).is_some(),
            "0, 1, 2",
        ),
        retain: field(
            "retained-flag",
            |text| conversion::parse_flag(text).is_some(),
            "true, false",
        ),
        payload_format_indicator: field(
            "payload-format-indicator",
            |text| conversion::parse_format(text).is_some(),
            "UTF-8, UNSPECIFIED",
        ),
        message_expiry_interval: field(
            "message-expiry-interval",
            |text| conversion::parse_seconds(text).is_some(),
            "0 to 4294967295",
        ),
        response_topic: field(
            "response-topic",
            topic_name::is_valid,
            "a topic without wildcards",
        ),
        correlation_data: template(&fields.at("correlation-data")),
        content_type: template(&fields.at("content-type")),
        user_properties: fields
            .at("user-properties")
            .all("user-property")
            .iter()
            .filter_map(user_property)
            .collect(),
    }
}

fn template(view: &View<'_>) -> Option<Template> {
    if view.has_children() {
        view.error("found an element; allowed: text; write < as &lt;, or use CDATA");
    }
    let template = Template::parse(view.exists().then(|| view.content().unwrap_or_default())?);
    if template.is_none() {
        view.invalid("text in which each path has the form ${//a/b[0]/c}");
    }
    template
}

fn mqtt_topic(view: &View<'_>) -> Option<Template> {
    let template = template(view)?;
    if view.content().is_some() && !conversion::is_publishable(&template.sample("x", "x")) {
        view.invalid("an MQTT topic without wildcards that does not begin with $");
    }
    Some(template)
}

impl KafkaSettings {
    /// Returns the id of the last mapping to Kafka on a path from `start` back to itself.
    ///
    /// A placeholder counts as one topic level. The path leaves out the direct way back into the
    /// topic that a record came from, which the bridge prevents, and includes `$dead`.
    fn cycle_through(&self, start: &FromKafka) -> Option<&str> {
        let reads = |inbound: &FromKafka, outbound: &ToKafka| {
            inbound.cluster.is_same(&outbound.cluster) && inbound.reads(&outbound.topic)
        };
        let follows = |from: &ToKafka, through: &FromKafka, to: &ToKafka| {
            let goes_back = from.topic == to.topic && from.cluster.is_same(&to.cluster);
            let takes = |topic: &str| {
                to.filters
                    .iter()
                    .any(|filter| topic_filter::matches(filter, topic))
            };
            let mut topics = through
                .conversion
                .topics
                .iter()
                .map(|template| template.sample(&from.topic, "x"));
            reads(through, from)
                && topics
                    .any(|topic| !goes_back && takes(&topic) || takes(&format!("$dead/{topic}")))
        };
        self.to_kafka.iter().find_map(|first| {
            let mut reached: Vec<&ToKafka> = self
                .to_kafka
                .iter()
                .map(Arc::as_ref)
                .filter(|to| follows(first, start, to))
                .collect();
            let mut next = 0;
            while let Some(&from) = reached.get(next) {
                for to in &self.to_kafka {
                    if !reached.iter().any(|known| known.id == to.id)
                        && self
                            .from_kafka
                            .iter()
                            .any(|through| follows(from, through, to))
                    {
                        reached.push(to);
                    }
                }
                next += 1;
            }
            reached
                .iter()
                .any(|known| known.id == first.id)
                .then_some(first.id.as_str())
        })
    }
}
