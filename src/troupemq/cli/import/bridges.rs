//! Converts `connection` blocks into the file of the bridge extension.

use troupemq_mqtt::topic_filter;
use troupemq_server::actor::auth::state::bridged_topics::is_brokers_own;

use super::listeners::{minimum_version, truststore};
use super::output::Output;
use super::source::{Block, Line, Options, Source};
use super::xml::Xml;

pub(super) const FILE: &str = "extensions/hivemq-bridge-extension/conf/config.xml";
/// The folder of `config.xml`, relative to [`FILE`].
const CONF: &str = "../../../conf/";
/// Mosquitto's default for `max_queued_messages`.
const QUEUED_DEFAULT: i64 = 1000;
/// The default of `<max-queue-size>`.
const QUEUE_SIZE_DEFAULT: i64 = 1_000_000;
const PACKET_SIZE_MAX: i64 = 268_435_460;

pub(super) fn convert(source: &mut Source, output: &mut Output) {
    let qos_0 = source
        .global
        .0
        .iter()
        .rfind(|line| line.name == "queue_qos0_messages");
    let queues_qos_0 = qos_0.and_then(|line| line.flag(output)).unwrap_or_default();
    // `limits` reports an invalid value. 0 means no limit.
    let queued = source
        .global
        .0
        .iter()
        .rfind(|line| line.name == "max_queued_messages");
    let queued: i64 = queued
        .and_then(|line| line.value.split_whitespace().next()?.parse().ok())
        .unwrap_or(QUEUED_DEFAULT);
    let limit = (queued > 0).then_some(queued.min(i32::MAX.into()));
    let bridges: Vec<_> = source
        .bridges
        .iter_mut()
        .filter_map(|block| bridge(block, queues_qos_0, limit, output))
        .collect();
    if !bridges.is_empty() {
        output.add_xml(
            FILE,
            &Xml::with("hivemq-bridge-extension", [Xml::with("bridges", bridges)]),
        );
    }
}

fn bridge(
    Block { head, options }: &mut Block,
    queues_qos_0: bool,
    limit: Option<i64>,
    output: &mut Output,
) -> Option<Xml> {
    if options.0.iter().any(|line| line.name == "bridge_psk") {
        output.skip(
            head,
            "the bridge is left out: TLS with pre-shared keys is not supported; use certificates",
        );
        options
            .0
            .drain(..)
            .for_each(|line| output.skip(&line, "its bridge is left out"));
        return None;
    }
    let name = head.value.split_whitespace().collect::<Vec<_>>().join("-");
    let addresses = remote_addresses(options, output);
    let retain = options
        .flag("bridge_outgoing_retain", output)
        .unwrap_or(true);
    let is_clean = options.flag("cleansession", output).unwrap_or_default();
    // With MQTT 3.1, the bridge subscribes at each connect too.
    let version = options
        .0
        .iter()
        .rfind(|line| line.name == "bridge_protocol_version");
    let version = version.and_then(|line| line.value.split_whitespace().next());
    let is_v31 = version == Some("mqttv31");
    let is_v5 = version == Some("mqttv50");
    // Mosquitto sends no Session Expiry Interval by default, so an MQTT 5 session ends with its
    // connection.
    let expiry_s = options
        .number("bridge_session_expiry_interval", output)
        .or(is_v5.then_some(0));
    let resumes = !(is_clean || is_v31 || (is_v5 && expiry_s == Some(0)));
    let lines = options.take_all(&["topic"]);
    let topics: Vec<_> = lines
        .iter()
        .flat_map(|line| topic(line, retain, resumes, output))
        .collect();
    report_overlaps(&lines, output);
    if name.is_empty() || addresses.is_empty() || topics.is_empty() {
        output.error(
            head,
            "a bridge needs a name, an address and a topic; add the missing one",
        );
    }
    let client_id = options
        .take(&["remote_clientid", "clientid"])
        .map_or_else(|| default_client_id(&name), |line| line.value);

    let mut remote = Xml::with("remote-broker", [Xml::with("connection", addresses)]);
    protocol(options, is_clean, &mut remote, output);
    remote.set_some("mqtt/session-expiry", expiry_s);
    remote.push(authentication(options, &client_id));
    remote.push(tls(options, output));

    let mut bridge = Xml::with(
        "bridge",
        [
            Xml::text("name", &name),
            remote,
            Xml::with("topics", topics),
        ],
    );
    notifications(head, options, &lines, &client_id, &mut bridge, output);
    let offline = match (
        options
            .flag("local_cleansession", output)
            .unwrap_or(is_clean),
        queues_qos_0,
    ) {
        (true, _) => "discard",
        (false, false) => "discard-qos-0",
        (false, true) => "keep",
    };
    bridge.set("offline-messages", offline);
    bridge.set_some("max-offline-messages", limit);
    bridge.set_some(
        "max-queue-size",
        Some(limit.unwrap_or(i32::MAX.into())).filter(|size| *size > QUEUE_SIZE_DEFAULT),
    );
    if let Some(limit) = limit {
        let message = format!(
            "max_queued_messages ({limit}) limits only the outgoing messages of an outage; \
             the bridge also sends those that wait while it is connected, or from before a restart"
        );
        output.note(head, &message);
    }
    bridge.set("resend-retained", true);
    bridge.set("highest-qos", true);
    Some(bridge)
}

fn remote_addresses(options: &mut Options, output: &mut Output) -> Vec<Xml> {
    let address = options.take(&["address", "addresses"]);
    let addresses = address
        .as_ref()
        .map(|line| addresses(line, output))
        .unwrap_or_default();
    let round_robin = options
        .0
        .iter()
        .rfind(|line| line.name == "round_robin")
        .and_then(|line| line.flag(output));
    if let Some(line) = address.filter(|_| addresses.len() > 1 && round_robin != Some(true)) {
        let message = "the bridge stays on a later address until that connection ends, \
                       whereas Mosquitto returns to the first address as soon as it is reachable";
        output.note(&line, message);
    }
    addresses
}

fn authentication(options: &mut Options, client_id: &str) -> Xml {
    let mut login = Xml::with(
        "mqtt-simple-authentication",
        [Xml::text("client-identifier", client_id)],
    );
    login.set_some(
        "username",
        options
            .take(&["remote_username", "username"])
            .map(|line| line.value),
    );
    login.set_some(
        "password",
        options
            .take(&["remote_password", "password"])
            .map(|line| line.value),
    );
    Xml::with("authentication", [login])
}

/// Mosquitto's default. The remote broker may know the bridge by it, and hold a session for it.
fn default_client_id(name: &str) -> String {
    let system = rustix::system::uname();
    format!("{}.{name}", system.nodename().to_string_lossy())
}

fn addresses(line: &Line, output: &mut Output) -> Vec<Xml> {
    let words = line
        .value
        .split_whitespace()
        .take_while(|word| !word.starts_with('#'));
    let address = |word: &str| {
        let (host, port) = word.rsplit_once(':').unwrap_or((word, "1883"));
        if port.parse::<u16>().is_err() {
            output.error(
                line,
                "invalid value; allowed: host or host:port, separated by spaces",
            );
        }
        Xml::with(
            "static",
            [
                Xml::text("host", host.trim_matches(['[', ']'])),
                Xml::text("port", port),
            ],
        )
    };
    words.map(address).collect()
}

fn protocol(options: &mut Options, is_clean: bool, remote: &mut Xml, output: &mut Output) {
    let version = options
        .take(&["bridge_protocol_version"])
        .map_or("3.1.1", |line| match line.value.split_whitespace().next() {
            Some("mqttv31") => "3.1",
            Some("mqttv311") => "3.1.1",
            Some("mqttv50") => {
                let message = "the bridge adds the user property troupemq-bridge to each message, in order to end loops; \
                           to leave it out, set <loop-prevention><enabled> to false";
                output.note(&line, message);
                "5"
            }
            _ => {
                output.error(
                    &line,
                    "invalid value; allowed: mqttv31, mqttv311 or mqttv50",
                );
                ""
            }
        });
    remote.set("mqtt/version", version);
    remote.set("mqtt/clean-start", is_clean);
    remote.set(
        "mqtt/keep-alive",
        options.number("keepalive_interval", output).unwrap_or(60),
    );
    // 0 means no limit.
    let packet_size = options
        .number("bridge_max_packet_size", output)
        .filter(|size| *size > 0);
    remote.set_some(
        "mqtt/max-packet-size",
        packet_size.map(|size| size.min(PACKET_SIZE_MAX)),
    );
    remote.set_some("mqtt/try-private", options.flag("try_private", output));
}

/// Returns an empty element if the bridge does not use TLS. Its TLS options then stay for
/// `leftover`.
fn tls(options: &mut Options, output: &mut Output) -> Xml {
    let mut tls = Xml::new("tls");
    let authorities = options.take_all(&["bridge_cafile", "bridge_capath"]);
    if authorities.is_empty() && options.flag("bridge_tls_use_os_certs", output) != Some(true) {
        return tls;
    }
    tls.set("enabled", true);
    tls.set_some("truststore/path", truststore(&authorities, CONF, output));
    for (option, element) in [
        ("bridge_certfile", "keystore/path"),
        ("bridge_keyfile", "keystore/private-key-path"),
    ] {
        let path = options.take(&[option]).and_then(|line| line.path(output));
        tls.set_some(element, path.as_ref().map(|path| path.display()));
    }
    tls.set_some(
        "hostname-verification",
        options
            .flag("bridge_insecure", output)
            .map(|insecure| !insecure),
    );
    minimum_version(options.take(&["bridge_tls_version"]), &mut tls, output);
    tls.set_some(
        "alpn",
        options.take(&["bridge_alpn"]).map(|line| line.value),
    );
    tls
}

fn notifications(
    head: &Line,
    options: &mut Options,
    topics: &[Line],
    client_id: &str,
    bridge: &mut Xml,
    output: &mut Output,
) {
    let line = options.take(&["notification_topic"]);
    let is_local_only = options
        .flag("notifications_local_only", output)
        .unwrap_or_default();
    if options.flag("notifications", output) == Some(false) {
        return;
    }
    let topic = line.as_ref().map_or_else(
        || format!("$SYS/broker/connection/{client_id}/state"),
        |line| line.value.clone(),
    );
    bridge.set_some("notification-topic", (!is_local_only).then_some(&topic));
    if is_brokers_own(&topic) {
        let message = "the bridge's state is not published locally, because its topic is reserved; set a notification_topic without $";
        output.note(line.as_ref().unwrap_or(head), message);
    } else {
        output.note(
            line.as_ref().unwrap_or(head),
            "the local state of an idle bridge changes to 0 up to 5 s after its connection ends",
        );
        for line in topics.iter().filter(|line| sends(line, &topic)) {
            output.note(
                line,
                "matches the bridge's local state topic, which the bridge does not forward",
            );
        }
        bridge.set("local-notification-topic", topic);
    }
}

/// Whether a `topic` line takes a local topic to the remote broker.
fn sends(line: &Line, topic: &str) -> bool {
    let [outgoing, _] = source_filters(line);
    outgoing.is_some_and(|filter| topic_filter::matches(&filter, topic))
}

/// The local filter of a `topic` line's outgoing messages, and the remote filter of its incoming
/// ones.
fn source_filters(line: &Line) -> [Option<String>; 2] {
    let words = words(&line.value);
    let used = words
        .iter()
        .skip(3)
        .position(|word| word.starts_with('#'))
        .map_or(words.len(), |comment| comment + 3);
    let word = |index: usize| {
        words
            .get(index)
            .copied()
            .filter(|_| index < used)
            .unwrap_or_default()
    };
    let is = |direction: &str| word(1).eq_ignore_ascii_case(direction);
    [(3, !is("in")), (4, is("in") || is("both"))].map(|(prefix, applies)| {
        Some([word(prefix), word(0)].concat())
            .filter(|filter| applies && topic_filter::is_valid(filter))
    })
}

fn report_overlaps(lines: &[Line], output: &mut Output) {
    let filters: Vec<_> = lines.iter().map(source_filters).collect();
    for (at, (line, own)) in lines.iter().zip(&filters).enumerate() {
        let mut pairs = filters
            .iter()
            .take(at)
            .flat_map(|earlier| earlier.iter().zip(own));
        if pairs.any(|pair| matches!(pair, (Some(earlier), Some(own)) if topic_filter::overlap(earlier, own))) {
            let message = "overlaps an earlier topic line, so a message that matches both can get other prefixes \
                           or another number of copies than with Mosquitto; make the patterns disjoint";
            output.note(line, message);
        }
    }
}

/// Converts `topic PATTERN [DIRECTION [QOS [LOCAL-PREFIX [REMOTE-PREFIX]]]]`. `resumes` says
/// whether the bridge keeps its subscriptions from one connection to the next.
fn topic(line: &Line, retain_outgoing: bool, resumes: bool, output: &mut Output) -> Vec<Xml> {
    let words = words(&line.value);
    // As in Mosquitto, a comment may follow the QoS.
    let used = words
        .iter()
        .skip(3)
        .position(|word| word.starts_with('#'))
        .map_or(words.len(), |comment| comment + 3);
    let word = |index: usize| {
        words
            .get(index)
            .copied()
            .filter(|word| index < used && !word.is_empty())
    };
    let remote = [word(4), word(0)].map(Option::unwrap_or_default).concat();
    // Mosquitto applies neither prefix to the messages of a shared subscription.
    let shared = remote.starts_with("$share/").then_some(remote);
    let direction = word(1).unwrap_or("out").to_ascii_lowercase();
    let modes: &[&str] = match (direction.as_str(), retain_outgoing && shared.is_none()) {
        ("out", _) => &["PUB"],
        ("in", _) => &["SUB"],
        ("both", true) => &["PUBSUB"],
        ("both", false) => &["PUB", "SUB"],
        _ => &[],
    };
    let qos = word(2).unwrap_or("0");
    if words.is_empty() || modes.is_empty() || !["0", "1", "2"].contains(&qos) {
        output.error(
            line,
            "invalid value; allowed: PATTERN [out|in|both [0|1|2 [LOCAL-PREFIX REMOTE-PREFIX]]]",
        );
    }
    let local = [word(3), word(0)].map(Option::unwrap_or_default).concat();
    report_differences(
        line,
        &local,
        (direction != "in", direction != "out" && shared.is_none()),
        resumes,
        output,
    );
    if qos == "2" && direction != "in" {
        let message = "outgoing QoS 2 messages can arrive twice after a crash, a kill or a move of the bridge to another node, \
                       or if a stopping node cannot finish its exchanges within a second";
        output.note(line, message);
    }
    let has_parent = |index: usize| word(index).is_some_and(|prefix| prefix.ends_with('/'));
    if word(0) == Some("#")
        && ((direction != "in" && has_parent(3))
            || (direction != "out" && shared.is_none() && has_parent(4)))
    {
        let message = "a topic that equals its prefix without the last / becomes the other prefix without its /, \
                       or is dropped if there is none, whereas Mosquitto appends the topic to the other prefix";
        output.note(line, message);
    }
    let element = |mode: &&str| {
        let mut topic = Xml::new("topic");
        let shared = shared.as_deref().filter(|_| *mode == "SUB");
        topic.set_some("filter", shared.or(word(0)));
        topic.set("mode", mode);
        topic.set("max-qos", qos);
        topic.set_some("local-prefix", word(3).filter(|_| shared.is_none()));
        topic.set_some("remote-prefix", word(4).filter(|_| shared.is_none()));
        topic.set("preserve-retained", retain_outgoing || *mode == "SUB");
        topic
    };
    modes.iter().map(element).collect()
}

/// Names what Mosquitto does for a `topic` line and the bridge does not. `local` is the filter on
/// this broker.
fn report_differences(
    line: &Line,
    local: &str,
    (goes_out, comes_in): (bool, bool),
    resumes: bool,
    output: &mut Output,
) {
    if goes_out && local.starts_with("$share/") {
        output.error(
            line,
            "a bridge cannot join a local shared subscription; remove $share/NAME/ to forward all matching messages",
        );
    } else if goes_out && is_brokers_own(local) && !local.starts_with("$SYS/") {
        let message = "the broker uses this topic itself, so a client that publishes to it is disconnected; \
                       use another local topic, and put the $ level into the remote prefix";
        output.error(line, message);
    } else if comes_in && is_brokers_own(local) {
        output.skip(
            line,
            "the broker uses this local topic itself, so incoming messages are dropped; add a local prefix",
        );
    }
    if comes_in && resumes {
        let message = "remote retained messages come in once for each remote session, \
                       whereas Mosquitto subscribes again and repeats them at each connect";
        output.note(line, message);
    }
    if goes_out && comes_in {
        output.note(
            line,
            "a retained message that came from the remote broker is not sent back to it at a connect",
        );
    }
}

/// Splits at white space outside double quotes. `""` is an empty word.
fn words(mut text: &str) -> Vec<&str> {
    let mut words = Vec::new();
    while !text.is_empty() {
        let quoted = text.strip_prefix('"').and_then(|rest| rest.split_once('"'));
        let (word, rest) =
            quoted.unwrap_or_else(|| text.split_once(char::is_whitespace).unwrap_or((text, "")));
        words.push(word);
        text = rest.trim_start();
    }
    words
}
