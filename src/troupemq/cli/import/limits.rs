//! Converts the limits and protocol options. They apply to all listeners here.

use super::listeners::Listener;
use super::output::Output;
use super::source::{Line, Options, Source};
use super::xml::Xml;
use crate::config::Level;

/// Added to `message_size_limit`, which counts the payload only, for the topic and the properties.
const HEADER_ALLOWANCE: i64 = 1024;
const PACKET_SIZE_MAX: i64 = 268_435_460;
/// Mosquitto's default for `max_queued_messages`.
const QUEUED_DEFAULT: i64 = 1000;
/// Mosquitto's default for `max_inflight_messages`.
pub(super) const IN_FLIGHT_DEFAULT: i64 = 20;
/// As in the built-in configuration.
const GRACE_PERIOD_S: u32 = 300;
/// The node's default Receive Maximum.
pub(super) const RECEIVE_MAXIMUM: i64 = 1024;
/// Mosquitto waits for CONNECT for 1.5 times a Keep Alive of 60 s.
const CONNECT_TIMEOUT_MS: u32 = 90_000;

pub(super) fn convert(
    source: &mut Source,
    listeners: &[Listener],
    root: &mut Xml,
    output: &mut Output,
) {
    root.set_some(
        "security/allow-empty-client-id/enabled",
        allows_empty_client_id(source, listeners, output),
    );
    let global = &mut source.global;
    let persistent = global
        .take(&["persistence", "retained_persistence"])
        .and_then(|line| line.flag(output));
    root.set(
        "persistence/mode",
        if persistent == Some(true) {
            "file"
        } else {
            "in-memory"
        },
    );
    root.set_some(
        "mqtt/retained-messages/enabled",
        global.flag("retain_available", output),
    );
    let sys_interval_s = global.number("sys_interval", output).unwrap_or(10);
    root.set_some(
        "sys-topics/interval",
        (sys_interval_s > 0).then_some(sys_interval_s.min(86_400)),
    );
    convert_queues(global, root, output);
    root.set("mqtt/keep-alive/policy", "mosquitto");
    root.set_some(
        "mqtt/keep-alive/max-keep-alive",
        global
            .number("max_keepalive", output)
            .filter(|max_s| *max_s > 0),
    );
    let packet = max_packet_size(global, output);
    root.set_some("mqtt/packets/max-packet-size", packet);
    let expiry = global
        .take(&["persistent_client_expiration"])
        .and_then(|line| duration_s(&line, output));
    root.set_some(
        "mqtt/session-expiry/max-interval",
        expiry.map(or_max(u32::MAX.into())),
    );

    let connections = max_connections(source, listeners, output);
    root.set_some("restrictions/max-connections", connections);
    root.set("restrictions/no-connect-idle-timeout", CONNECT_TIMEOUT_MS);
    root.set_some(
        "mqtt/quality-of-service/max-qos",
        common(source, listeners, &["max_qos", "maximum_qos"], output),
    );
    match common(source, listeners, &["max_topic_alias"], output).unwrap_or(10) {
        0 => root.set("mqtt/topic-alias/enabled", false),
        aliases => root.set("mqtt/topic-alias/max-per-client", aliases),
    }
    root.set("mqtt/topic-alias/to-clients/enabled", false);
}

/// Caps a limit at `max`. In Mosquitto, 0 means no limit.
fn or_max(max: i64) -> impl Fn(i64) -> i64 {
    move |value| if value > 0 { value.min(max) } else { max }
}

fn convert_queues(global: &mut Options, root: &mut Xml, output: &mut Output) {
    let queued = global
        .number("max_queued_messages", output)
        .map_or(QUEUED_DEFAULT, or_max(i32::MAX.into()));
    let in_flight = global
        .number("max_inflight_messages", output)
        .map(or_max(u16::MAX.into()));
    // Mosquitto queues in addition to the window, and a node counts the window as part of the
    // queue.
    let raised_window = in_flight
        .filter(|window| *window > IN_FLIGHT_DEFAULT)
        .unwrap_or_default();
    root.set(
        "mqtt/queued-messages/max-queue-size",
        queued + raised_window,
    );
    root.set("mqtt/queued-messages/grace-period", GRACE_PERIOD_S);
    root.set("mqtt/queued-messages/backpressure", "off");
    root.set_some("mqtt/queued-messages/max-in-flight", in_flight);
    // A lower value would disconnect the publishers that ignore it, which Mosquitto serves.
    root.set_some(
        "mqtt/receive-maximum/server-receive-maximum",
        in_flight.filter(|window| *window > RECEIVE_MAXIMUM),
    );
}

fn max_packet_size(global: &mut Options, output: &mut Output) -> Option<i64> {
    let payload = global.take(&["message_size_limit"]).and_then(|line| {
        let limit = line
            .parse::<i64>("an integer", output)
            .filter(|limit| *limit > 0)?;
        let message = format!(
            "becomes a limit on packets, with {HEADER_ALLOWANCE} more bytes for topic and properties; \
             a larger packet closes the connection"
        );
        output.note(&line, &message);
        Some(limit.saturating_add(HEADER_ALLOWANCE))
    });
    global
        .number("max_packet_size", output)
        .into_iter()
        .chain(payload)
        .map(or_max(PACKET_SIZE_MAX))
        .min()
}

fn max_connections(
    source: &mut Source,
    listeners: &[Listener],
    output: &mut Output,
) -> Option<i64> {
    let mut total = source.global.take_all(&["global_max_connections"]);
    let total = total
        .pop()
        .and_then(|line| line.parse::<i64>("an integer", output))
        .filter(|limit| *limit > 0);
    if listeners.len() > 1 {
        for listener in listeners {
            let line = listener
                .options(source)
                .0
                .iter()
                .rfind(|line| line.name == "max_connections");
            if let Some(line) = line.filter(|line| !line.value.starts_with(['-', '0'])) {
                output.note(
                    line,
                    "a node has one limit for all listeners together, so one listener can accept more",
                );
            }
        }
    }
    let connections =
        common(source, listeners, &["max_connections"], output).filter(|limit| *limit > 0);
    let blocks = listeners.len().max(1);
    let connections =
        connections.map(|limit| limit.saturating_mul(i64::try_from(blocks).unwrap_or(i64::MAX)));
    total.into_iter().chain(connections).min()
}

/// An empty client id is refused on all listeners if one of them refuses it.
fn allows_empty_client_id(
    source: &mut Source,
    listeners: &[Listener],
    output: &mut Output,
) -> Option<bool> {
    const NAME: &str = "allow_zero_length_clientid";
    let global = source.global.flag(NAME, output);
    let mut refusing: Vec<_> = listeners
        .iter()
        .filter_map(|listener| listener.options(source).take(&[NAME]))
        .collect();
    refusing.retain(|line| line.flag(output) == Some(false));
    if refusing.len() < listeners.len() {
        for line in &refusing {
            let message = "applies to all listeners here; to accept empty ids, change <allow-empty-client-id> in config.xml";
            output.report(line.diagnostic(Level::Warning, message));
        }
    }
    if refusing.is_empty() {
        global
    } else {
        Some(false)
    }
}

/// Returns the value of a listener option if all listeners have the same, and reports it otherwise.
fn common(
    source: &mut Source,
    listeners: &[Listener],
    names: &[&str],
    output: &mut Output,
) -> Option<i64> {
    let lines: Vec<_> = listeners
        .iter()
        .filter_map(|listener| listener.options(source).take(names))
        .collect();
    let values: Vec<i64> = lines
        .iter()
        .filter_map(|line| line.parse("an integer", output))
        .collect();
    if values.len() == listeners.len() && values.iter().min() == values.iter().max() {
        return values.first().copied();
    }
    // A negative value means no limit.
    for (line, _) in lines.iter().zip(values).filter(|(_, value)| *value >= 0) {
        output.skip(
            line,
            "the listeners have different values, and the limit can be set only for all of them; set it in config.xml",
        );
    }
    None
}

/// Parses a duration such as `14d`.
fn duration_s(line: &Line, output: &mut Output) -> Option<i64> {
    const DAY: i64 = 86_400;
    let units = [
        ('s', 1),
        ('h', 3600),
        ('d', DAY),
        ('w', 7 * DAY),
        ('m', 30 * DAY),
        ('y', 365 * DAY),
    ];
    let text = line.value.split_whitespace().next().unwrap_or_default();
    let seconds = units.iter().find_map(|(unit, seconds)| {
        Some(
            text.strip_suffix(*unit)?
                .parse::<i64>()
                .ok()?
                .saturating_mul(*seconds),
        )
    });
    if seconds.is_none() {
        output.error(
            line,
            "invalid value; allowed: a number followed by h, d, w, m or y",
        );
    }
    seconds
}
