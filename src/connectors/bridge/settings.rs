//! The file of HiveMQ's bridge extension.

use std::collections::HashSet;
use std::sync::Arc;

use troupemq_config::settings::Secret;
use troupemq_config::tls::ClientTls;
use troupemq_config::{ExtensionFile, Level, Rule, Section, View};
use troupemq_mqtt::packet::Publish;
use troupemq_mqtt::{
    ProtocolVersion, QoS, SubscriptionFilter, UserProperties, topic_filter, topic_name,
};
use troupemq_server::actor::auth::state::bridged_topics::{is_brokers_own, is_named_by};

use super::topics::{Destination, Route};
use crate::bridging::required;

const NAME_PLACEHOLDER: &str = "bridge.name";
const U32_MAX: i64 = u32::MAX as i64;

const VERSIONS: &[(&str, ProtocolVersion); 4] = &[
    ("5", ProtocolVersion::V5),
    ("3.1.1", ProtocolVersion::V3_1_1),
    ("3", ProtocolVersion::V3_1_1),
    ("3.1", ProtocolVersion::V3_1),
];
/// Whether a topic goes out, and whether it comes in.
const MODES: &[(&str, (bool, bool)); 3] = &[
    ("PUB", (true, false)),
    ("SUB", (false, true)),
    ("PUBSUB", (true, true)),
];
const OFFLINE: &[(&str, Offline); 3] = &[
    ("keep", Offline::Keep),
    ("discard-qos-0", Offline::DiscardQos0),
    ("discard", Offline::Discard),
];

/// The contents of `hivemq-bridge-extension`.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct BridgeSettings {
    /// The enabled bridges.
    pub(super) bridges: Vec<Arc<Bridge>>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Bridge {
    pub name: String,
    pub remote: Remote,
    pub outbound: Vec<Route>,
    pub inbound: Vec<Route>,
    /// The local filters that begin with `$`.
    pub dollar_filters: Vec<String>,
    pub loop_prevention: LoopPrevention,
    pub notification_topic: Option<String>,
    pub local_notification_topic: Option<String>,
    pub max_queue_size: Option<u32>,
    pub offline: Offline,
    pub max_offline_messages: Option<u32>,
    pub resend_retained: bool,
    pub highest_qos: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Remote {
    /// Hosts and ports, in the order in which they are tried.
    pub addresses: Vec<(String, u16)>,
    pub tls: Option<ClientTls>,
    pub alpn: Option<String>,
    /// The path and the subprotocol.
    pub websocket: Option<(String, String)>,
    pub version: ProtocolVersion,
    pub try_private: bool,
    pub clean_start: bool,
    pub session_expiry_s: u32,
    pub keep_alive_s: u16,
    pub max_packet_size: Option<u32>,
    pub client_id: Option<String>,
    pub username: Option<String>,
    pub password: Option<Secret>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LoopPrevention {
    Off,
    /// A bridge marks the messages that it carries, and does not carry them again.
    Mark,
    /// HiveMQ's method: a message crosses at most this many bridges.
    HopLimit(u32),
}

/// What becomes of outgoing messages that were published before the present connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Offline {
    Keep,
    DiscardQos0,
    Discard,
}

impl Offline {
    pub(crate) fn discards(self, packet: &Publish) -> bool {
        self == Self::Discard || (self == Self::DiscardQos0 && packet.qos == QoS::AtMostOnce)
    }
}

impl Bridge {
    pub(crate) fn sends_qos_2(&self) -> bool {
        self.outbound
            .iter()
            .any(|route| route.max_qos == QoS::ExactlyOnce)
    }

    /// The name of the bridge among all connectors.
    pub(crate) fn connector_name(&self) -> String {
        format!("bridge/{}", self.name)
    }
}

impl ExtensionFile for BridgeSettings {
    const FOLDER: &'static str = "hivemq-bridge-extension";
    const FILES: &'static [&'static str] = &["conf/config.xml", "bridge-configuration.xml"];
    const ROOT: &'static str = "hivemq-bridge-extension";

    fn section() -> Section {
        let intro = "The file of HiveMQ's bridge extension. [bridge.md](bridge.md) has examples and the guarantees.";
        let at = |path: &str| format!("bridges/bridge/{path}");
        Section::new("", "MQTT bridge", intro)
            .rules([
                Rule::group("bridges/bridge", "A bridge to one remote broker.")
                    .repeated()
                    .hivemq(),
                Rule::word(&at("name"), "The name of the bridge in logs and metrics.")
                    .if_absent("required")
                    .hivemq(),
                Rule::flag(&at("enabled"), true, "Runs the bridge.").hivemq(),
            ])
            .rules(remote_rules(&at("remote-broker")))
            .rules(topic_rules(&at("topics/topic")))
            .rules([
                Rule::flag(
                    &at("loop-prevention/enabled"),
                    true,
                    "Ends loops through other bridges, with a user property.",
                )
                .hivemq(),
                Rule::number(
                    &at("loop-prevention/hop-count-limit"),
                    1..=U32_MAX,
                    "The most bridges that a message crosses.",
                )
                .if_absent("any number, but each only once")
                .hivemq(),
                Rule::text(
                    &at("notification-topic"),
                    "A retained topic on the remote broker: 1 while connected, else 0.",
                )
                .if_absent("none"),
                Rule::text(
                    &at("local-notification-topic"),
                    "A retained topic on this broker: 1 while connected, else 0.",
                )
                .if_absent("none"),
                Rule::number(
                    &at("max-queue-size"),
                    1..=U32_MAX,
                    "The most messages that wait for the remote broker.",
                )
                .if_absent(crate::queue_settings::NO_LIMIT),
                Rule::choice(
                    &at("offline-messages"),
                    OFFLINE,
                    "What becomes of messages from before the present connection.",
                ),
                Rule::number(
                    &at("max-offline-messages"),
                    1..=U32_MAX,
                    "The most QoS 1 and 2 messages of one outage that are sent.",
                )
                .if_absent("no limit"),
                Rule::flag(
                    &at("resend-retained"),
                    false,
                    "Sends the retained messages of the outgoing topics at each connect.",
                ),
                Rule::flag(
                    &at("highest-qos"),
                    false,
                    "Uses the highest `<max-qos>` of the entries that give a message the same topic.",
                ),
                Rule::any(&at("internal"), "No effect.")
                    .notice(Level::Warning, "has no effect; a bridge has one connection")
                    .hivemq(),
                Rule::any("message-log", "No effect.")
                    .notice(Level::Info, "has no effect; packets are not logged")
                    .hivemq(),
            ])
    }

    fn keeps_placeholder(name: &str) -> bool {
        name == NAME_PLACEHOLDER
    }

    fn read(root: &View<'_>) -> Self {
        let mut names = HashSet::new();
        let mut sessions = HashSet::new();
        let mut bridges = Vec::new();
        for view in root
            .at("bridges")
            .all("bridge")
            .iter()
            .filter(|view| view.flag("enabled"))
        {
            let Some(bridge) = bridge(view) else { continue };
            let remote = &bridge.remote;
            if !names.insert(bridge.name.clone()) {
                view.at("name")
                    .error("another bridge has this name; rename one of them");
            } else if remote.client_id.is_some()
                && !sessions.insert((remote.addresses.clone(), remote.client_id.clone()))
            {
                view.error(
                    "another bridge has the same address and <client-identifier>, so they would disconnect each other; change one",
                );
            }
            bridges.push(Arc::new(bridge));
        }
        Self { bridges }
    }
}

fn remote_rules(base: &str) -> Vec<Rule> {
    let at = |path: &str| format!("{base}/{path}");
    let login = |name: &str| at(&format!("authentication/mqtt-simple-authentication/{name}"));
    let mut rules = vec![
        Rule::group(
            &at("connection/static"),
            "An address of the remote broker. Several are tried in order.",
        )
        .repeated()
        .hivemq(),
        Rule::word(&at("connection/static/host"), "A host name or IP address.")
            .if_absent("required")
            .hivemq(),
        Rule::number(&at("connection/static/port"), 1..=65_535, "The port.")
            .default(1883)
            .hivemq(),
        Rule::choice(
            &at("mqtt/version"),
            VERSIONS,
            "The MQTT version. `3` means 3.1.1.",
        )
        .hivemq(),
        Rule::flag(
            &at("mqtt/clean-start"),
            false,
            "Discards the remote session, with its queued messages, at each connect.",
        )
        .hivemq(),
        Rule::number(
            &at("mqtt/session-expiry"),
            0..=U32_MAX,
            "How long an MQTT 5 broker queues messages for an absent bridge.",
        )
        .if_absent("4294967295, which never expires; 0 with `clean-start`")
        .unit("s")
        .hivemq(),
        Rule::number(&at("mqtt/keep-alive"), 0..=65_535, "The Keep Alive.")
            .default(60)
            .unit("s")
            .hivemq(),
        Rule::flag(
            &at("mqtt/try-private"),
            true,
            "With MQTT 3, first connects as a Mosquitto bridge, which receives no echo.",
        ),
        Rule::number(
            &at("mqtt/max-packet-size"),
            1..=268_435_460,
            "A larger message becomes a dead letter.",
        )
        .if_absent("the limit that an MQTT 5 broker announces")
        .unit("bytes"),
        Rule::text(&login("client-identifier"), "The client ID.")
            .if_absent("the name and a hash of the cluster id")
            .hivemq(),
        Rule::text(&login("username"), "The user name.")
            .if_absent("none")
            .hivemq(),
        Rule::secret(&login("password"), "The password.")
            .if_absent("none")
            .hivemq(),
        Rule::flag(
            &at("websocket/enabled"),
            true,
            "Uses WebSocket, if the `<websocket>` block is present.",
        ),
        Rule::word(&at("websocket/server-path"), "The URL path.")
            .url()
            .default("/mqtt"),
        Rule::word(&at("websocket/subprotocol"), "The subprotocol.").default("mqtt"),
    ];
    rules.extend(ClientTls::rules(&at("tls")));
    rules.push(Rule::word(&at("tls/alpn"), "The ALPN protocol name.").if_absent("none"));
    rules
}

fn topic_rules(base: &str) -> Vec<Rule> {
    let at = |path: &str| format!("{base}/{path}");
    vec![
        Rule::group(
            base,
            "Topics to bridge. The first entry that matches a message applies.",
        )
        .repeated()
        .hivemq(),
        Rule::text(&at("filter"), "A topic filter.")
            .if_absent("required, unless both prefixes are whole topics")
            .hivemq(),
        Rule::choice(
            &at("mode"),
            MODES,
            "`PUB` sends to the remote broker, `SUB` receives from it.",
        )
        .hivemq(),
        Rule::text(
            &at("excludes/filter"),
            "A filter for source topics to leave out.",
        )
        .repeated()
        .if_absent("none")
        .hivemq(),
        Rule::text(
            &at("destination"),
            "The topic on the other side, with placeholders for levels.",
        )
        .default("{#}")
        .hivemq(),
        Rule::text(&at("local-prefix"), "Precedes the topics on this broker.").if_absent("none"),
        Rule::text(
            &at("remote-prefix"),
            "Precedes the topics on the remote broker.",
        )
        .if_absent("none"),
        Rule::number(&at("max-qos"), 0..=2, "The highest QoS.").default(1),
        Rule::flag(&at("preserve-retained"), false, "Keeps the RETAIN flag.").hivemq(),
        Rule::group(
            &at("custom-user-properties/user-property"),
            "A user property to add.",
        )
        .repeated()
        .hivemq(),
        Rule::text(&at("custom-user-properties/user-property/key"), "Its name.")
            .if_absent("required")
            .hivemq(),
        Rule::text(
            &at("custom-user-properties/user-property/value"),
            "Its value.",
        )
        .if_absent("required")
        .hivemq(),
    ]
}

fn bridge(view: &View<'_>) -> Option<Bridge> {
    let name = required(view, "name").and_then(|_| view.word("name"));
    let remote = remote(&view.at("remote-broker"));
    let topics = view.at("topics").all("topic");
    if topics.is_empty() {
        view.error("no topic; add <topics><topic><filter>..</filter></topic></topics>");
    }
    let mut outbound = Vec::new();
    let mut inbound = Vec::new();
    let mut dollar_filters: Vec<String> = Vec::new();
    for topic in &topics {
        let (goes_out, comes_in) = topic.choice("mode", MODES);
        let route = |wanted: bool, prefixes| {
            wanted
                .then(|| route(topic, name.unwrap_or_default(), prefixes))
                .flatten()
        };
        let out = route(goes_out, ["local-prefix", "remote-prefix"]);
        // An entry for both directions reports its mistakes once.
        let back = route(
            comes_in && out.is_some() == goes_out,
            ["remote-prefix", "local-prefix"],
        );
        let is_shared =
            |route: &Route| route.share.is_some() || route.filter.starts_with("$share/");
        if out.as_ref().is_some_and(is_shared) {
            topic
                .at("filter")
                .error("$share applies to mode SUB only; a bridge already sends each message once");
        }
        let local = out
            .iter()
            .map(|route| route.filter.clone())
            .chain(back.iter().map(Route::destination_filter));
        dollar_filters.extend(
            local.filter(|filter| filter.starts_with('$') && topic_filter::is_valid(filter)),
        );
        let sample = back
            .as_ref()
            .and_then(|route| route.map(&route.filter.replace(['+', '#'], "x")));
        if sample.is_some_and(|sample| {
            topic_name::is_reserved(&sample) && !is_named_by(&dollar_filters, &sample)
        }) {
            topic.warning(
                "messages of this entry are dropped, because their local topics are reserved; add a <local-prefix>",
            );
        }
        outbound.extend(out);
        inbound.extend(back);
    }
    let notification_topic: Option<String> = view.optional("notification-topic");
    if notification_topic
        .as_ref()
        .is_some_and(|topic| !topic_name::is_valid(topic))
    {
        view.at("notification-topic")
            .invalid("a topic without wildcards");
    }
    let local_notification_topic: Option<String> = view.optional("local-notification-topic");
    if local_notification_topic
        .as_ref()
        .is_some_and(|topic| !topic_name::is_valid(topic) || is_brokers_own(topic))
    {
        view.at("local-notification-topic")
            .invalid(
                "a topic without wildcards that the broker does not use itself, or $SYS/broker/connection/ID/state",
            );
    }
    let loop_prevention = match view.optional("loop-prevention/hop-count-limit") {
        _ if !view.flag("loop-prevention/enabled") => LoopPrevention::Off,
        Some(limit) => LoopPrevention::HopLimit(limit),
        None => LoopPrevention::Mark,
    };
    let max_queue_size = view.optional("max-queue-size");
    let offline = view.choice("offline-messages", OFFLINE);
    Some(Bridge {
        name: name?.to_owned(),
        remote,
        outbound,
        inbound,
        dollar_filters,
        loop_prevention,
        notification_topic,
        local_notification_topic,
        max_queue_size,
        offline,
        max_offline_messages: view.optional("max-offline-messages"),
        resend_retained: view.flag("resend-retained"),
        highest_qos: view.flag("highest-qos"),
    })
}

fn remote(view: &View<'_>) -> Remote {
    let statics = view.at("connection").all("static");
    if statics.is_empty() {
        view.error(
            "no address; add <connection><static><host>..</host><port>..</port></static></connection>",
        );
    }
    let login = view.at("authentication/mqtt-simple-authentication");
    let version = view.choice("mqtt/version", VERSIONS);
    let username = login.optional("username");
    let password = login.secret("password");
    if !version.is_v5() && password.is_some() && username.is_none() {
        login.error("MQTT 3 allows no password without a user name; add <username>");
    }
    for name in ["client-identifier", "username", "password"] {
        if login
            .at(name)
            .content()
            .is_some_and(|text| u16::try_from(text.len()).is_err())
        {
            login
                .at(name)
                .error("longer than the 65,535 bytes that MQTT allows; correct the value");
        }
    }
    let websocket = view.at("websocket");
    let websocket = (websocket.exists() && websocket.flag("enabled")).then(|| {
        let path = websocket
            .word("server-path")
            .unwrap_or_default()
            .trim_start_matches('/');
        (
            format!("/{path}"),
            websocket.word("subprotocol").unwrap_or_default().to_owned(),
        )
    });
    let clean_start = view.flag("mqtt/clean-start");
    // With a clean start, the bridge would discard whatever the remote broker had kept.
    let session_expiry_s = view
        .optional("mqtt/session-expiry")
        .unwrap_or(if clean_start { 0 } else { u32::MAX });
    Remote {
        addresses: statics.iter().filter_map(address).collect(),
        tls: ClientTls::read(&view.at("tls")),
        alpn: view.word("tls/alpn").map(str::to_owned),
        websocket,
        version,
        try_private: view.flag("mqtt/try-private"),
        clean_start,
        session_expiry_s,
        keep_alive_s: view.get("mqtt/keep-alive"),
        max_packet_size: view.optional("mqtt/max-packet-size"),
        client_id: login.optional("client-identifier"),
        username,
        password,
    }
}

fn address(view: &View<'_>) -> Option<(String, u16)> {
    let host = required(view, "host")?
        .trim_start_matches('[')
        .trim_end_matches(']');
    if host.parse::<std::net::IpAddr>().is_err() && host.contains([':', '/', '@']) {
        // The text is not quoted, because a URL may contain a password.
        view.at("host").error(
            "found a URL or a port; allowed: a host name or IP address; put the port into <port>",
        );
    }
    view.word("host")?;
    Some((host.to_owned(), view.get("port")))
}

/// Reads one direction. `prefixes` names the elements for the source and for the destination.
fn route(view: &View<'_>, bridge: &str, prefixes: [&str; 2]) -> Option<Route> {
    let [source_prefix, destination_prefix] =
        prefixes.map(|name| view.at(name).content().unwrap_or_default());
    if let Some(name) = prefixes.into_iter().find(|name| {
        view.at(name)
            .content()
            .is_some_and(|prefix| !topic_name::is_valid(prefix))
    }) {
        view.at(name)
            .invalid("the beginning of a topic, without wildcards");
        return None;
    }
    let is_whole_topic =
        !view.at("filter").exists() && !source_prefix.is_empty() && !destination_prefix.is_empty();
    let (share, filter) = if is_whole_topic {
        (None, source_prefix.to_owned())
    } else {
        let parsed = SubscriptionFilter::parse(&required(view, "filter")?.into()).ok();
        let prefixed = parsed.map(|parsed| {
            (
                parsed.share.map(|share| share.to_string()),
                format!("{source_prefix}{}", parsed.filter),
            )
        });
        let valid = prefixed.filter(|(_, filter)| topic_filter::is_valid(filter));
        if valid.is_none() {
            view.at("filter")
                .invalid("an MQTT topic filter that is also valid after its prefix");
        }
        valid?
    };
    // The topics of a shared subscription's messages do not have its `$share/NAME/`.
    let shared = SubscriptionFilter::parse(&filter.as_str().into())
        .ok()
        .filter(|parsed| parsed.share.is_some());
    let (share, filter, source_prefix) =
        match shared.filter(|_| share.is_none() && prefixes[0] == "remote-prefix") {
            Some(parsed) => {
                let rest = source_prefix
                    .get(filter.len() - parsed.filter.len()..)
                    .unwrap_or_default();
                (
                    parsed.share.map(|share| share.to_string()),
                    parsed.filter.to_string(),
                    rest,
                )
            }
            None => (share, filter, source_prefix),
        };
    let exclude = |view: &View<'_>| {
        let filter = view.content()?;
        if !topic_filter::is_valid(filter) {
            view.invalid("an MQTT topic filter");
        }
        Some(format!("{source_prefix}{filter}"))
    };
    let property = |view: &View<'_>| {
        Some((
            required(view, "key")?.into(),
            required(view, "value")?.into(),
        ))
    };
    let user_properties: UserProperties = view
        .at("custom-user-properties")
        .all("user-property")
        .iter()
        .filter_map(property)
        .collect();
    Some(Route {
        filter,
        share,
        excludes: view
            .at("excludes")
            .all("filter")
            .iter()
            .filter_map(exclude)
            .collect(),
        source_prefix: source_prefix.to_owned(),
        destination: destination(view, bridge)?,
        destination_prefix: destination_prefix.to_owned(),
        max_qos: QoS::from_bits(view.get("max-qos")).unwrap_or(QoS::AtLeastOnce),
        preserve_retained: view.flag("preserve-retained"),
        user_properties,
    })
}

fn destination(topic: &View<'_>, bridge: &str) -> Option<Destination> {
    let view = topic.at("destination");
    let pattern = topic.get::<String>("destination");
    if pattern.contains("$ENV{") {
        view.error("$ENV{NAME} is not supported; write ${ENV:NAME}");
        return None;
    }
    let destination =
        Destination::parse(&pattern.replace(&format!("${{{NAME_PLACEHOLDER}}}"), bridge));
    if destination.is_none() {
        view.invalid(
            "a topic without wildcards, with placeholders such as {#}, {1}, {2-3} or {2-#}",
        );
    }
    destination
}
