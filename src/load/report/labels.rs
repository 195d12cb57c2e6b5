//! The labels, units and order of figures. A result file has only their keys.
//!
//! Scripts read the printed rows, so a label never changes.

use serde_json::{Map, Value};

/// Key, label and unit.
const FIGURES: &[(&str, &str, &str)] = &[
    ("readings_missing", "readings missing", ""),
    ("commands_missing", "commands missing", ""),
    ("events_missing", "lifecycle events missing", ""),
    ("states_wrong", "wrong states", ""),
    ("not_back", "clients not back", ""),
    ("all_back_s", "time until all were back", "s"),
    ("readings", "readings acknowledged", ""),
    ("commands", "commands acknowledged", ""),
    ("events", "lifecycle events received", ""),
    ("states", "states checked", ""),
    ("wills", "Wills received", ""),
    ("connects_per_s", "connects", "per second"),
    ("connected", "clients connected", ""),
    ("not_connected", "clients not connected", ""),
    ("turned_away", "failed attempts", ""),
    ("resumed", "TLS sessions resumed", ""),
    ("sessions_resumed", "MQTT sessions resumed", ""),
    ("elapsed_s", "from the first SYN to the last CONNACK", "s"),
    ("fill_per_s", "messages queued", "per second"),
    ("drain_per_s", "messages drained", "per second"),
    ("stored_per_s", "events stored", "per second"),
    ("replayed_per_s", "events replayed", "per second"),
    ("received_per_s", "messages received", "per second"),
    ("sent_per_s", "messages sent", "per second"),
    ("measured_s", "time measured", "s"),
    ("measured_messages", "messages received in that time", ""),
    ("retained", "messages retained in all", ""),
    ("sent", "sent in all", ""),
    ("acknowledged", "acknowledged in all", ""),
    ("refused", "refused in all", ""),
    ("received", "received in all", ""),
    ("lost", "acknowledged messages lost", ""),
    ("doubled", "messages duplicated", ""),
    ("out_of_order", "messages out of order", ""),
    ("connections_lost", "connections lost", ""),
    ("gap_start_s", "start of the longest subscriber gap", "s"),
    (
        "message_spacing_ms",
        "normal gap between a pair's messages",
        "ms",
    ),
];

/// Key and label of the latency summaries.
const TIMES: &[(&str, &str)] = &[
    ("connect", "SYN to CONNACK"),
    ("subscribe", "SYN to SUBACK"),
    ("latency", "scheduled until received"),
    ("acknowledged", "scheduled until acknowledged"),
    (
        "others_latency",
        "other devices in an outage: until received",
    ),
    (
        "others_acknowledged",
        "other devices in an outage: until acknowledged",
    ),
    ("command_latency", "commands: until received"),
    ("reconnect", "time to reconnect"),
    (
        "publisher_gap",
        "publishers: longest without an acknowledgement",
    ),
    ("subscriber_gap", "subscribers: longest without a message"),
];

/// An unknown key, for example of a later release, is its own label.
pub(super) fn figure<'a>(scene: &str, settings: &Map<String, Value>, key: &'a str) -> &'a str {
    match (scene, key) {
        ("connect", "lost") => "connections lost while held",
        ("connect", "elapsed_s") if settings.get("subscribe") == Some(&Value::Bool(true)) => {
            "from the first SYN to the last SUBACK"
        }
        ("retained", "fill_per_s") => "messages retained",
        ("retained", "received_per_s") => "messages to new subscribers",
        ("replay", "out_of_order") => "gaps and repeats",
        (_, "lost") if settings.get("qos").and_then(Value::as_u64) == Some(0) => "messages lost",
        _ => FIGURES
            .get(figure_position(key))
            .map_or(key, |(_, label, _)| label),
    }
}

pub(super) fn unit(key: &str) -> &'static str {
    FIGURES
        .get(figure_position(key))
        .map_or("", |(_, _, unit)| unit)
}

pub(super) fn times<'a>(scene: &str, key: &'a str) -> &'a str {
    match (scene, key) {
        ("fleet", "latency") => "readings: until received",
        ("fleet", "acknowledged") => "readings: until acknowledged",
        ("retained" | "offline", "acknowledged") => "sent until acknowledged",
        _ => TIMES
            .get(times_position(key))
            .map_or(key, |(_, label)| label),
    }
}

/// Unknown keys come last.
pub(super) fn figure_position(key: &str) -> usize {
    FIGURES
        .iter()
        .position(|(known, _, _)| *known == key)
        .unwrap_or(usize::MAX)
}

pub(super) fn times_position(key: &str) -> usize {
    TIMES
        .iter()
        .position(|(known, _)| *known == key)
        .unwrap_or(usize::MAX)
}

/// The label and unit of a setting: `warm_up_s` is "warm up" in "s".
pub(super) fn setting(key: &str) -> (String, &str) {
    let (name, unit) = key
        .rsplit_once('_')
        .filter(|(_, unit)| ["s", "ms", "bytes"].contains(unit))
        .unwrap_or((key, ""));
    let words = name.split('_').map(|word| match word {
        "mqtt" => "protocol",
        "tls" => "TLS",
        "qos" => "QoS",
        "websocket" => "WebSocket",
        other => other,
    });
    (
        words.collect::<Vec<_>>().join(" "),
        if key.ends_with("rate") {
            "per second"
        } else {
            unit
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_rows_keep_their_wording() {
        let figures = FIGURES
            .iter()
            .map(|(key, label, unit)| format!("{key}|{label}|{unit}\n"));
        let times = TIMES.iter().map(|(key, label)| format!("{key}|{label}\n"));
        assert_eq!(
            String::from_iter(figures.chain(times)),
            include_str!("rows.txt"),
            "add a new row to rows.txt, and change no existing one"
        );
    }
}
