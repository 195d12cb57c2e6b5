//! The labels, units and order of figures. A result file has only their keys.
//!
//! Scripts read the printed rows, so a label never changes.

use serde_json::{Map, Value};

/// Defines an enum of keys, and a table with the name and the texts of each, in the order shown.
macro_rules! keys {
    ($(#[$doc:meta])* $kind:ident, $table:ident: $row:ty, $($key:ident => $name:literal, $($text:literal),+;)+) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy)]
        pub(crate) enum $kind {
            $($key),+
        }

        impl $kind {
            /// The key in a result file.
            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Self::$key => $name),+
                }
            }
        }

        const $table: &[$row] = &[$(($name, $($text),+)),+];
    };
}

keys! {
    /// A measured value. Its texts are its label and its unit.
    FigureKey, FIGURES: (&str, &str, &str),
    ReadingsMissing => "readings_missing", "readings missing", "";
    CommandsMissing => "commands_missing", "commands missing", "";
    EventsMissing => "events_missing", "lifecycle events missing", "";
    Unchecked => "unchecked", "messages not checked", "";
    SessionsLost => "sessions_lost", "persistent sessions lost", "";
    StatesWrong => "states_wrong", "wrong states", "";
    NotBack => "not_back", "clients not back", "";
    AllBackS => "all_back_s", "time until all were back", "s";
    Readings => "readings", "readings acknowledged", "";
    Commands => "commands", "commands acknowledged", "";
    Events => "events", "lifecycle events received", "";
    States => "states", "states checked", "";
    Wills => "wills", "Wills received", "";
    ConnectsPerS => "connects_per_s", "connects", "per second";
    Connected => "connected", "clients connected", "";
    NotConnected => "not_connected", "clients not connected", "";
    TurnedAway => "turned_away", "failed attempts", "";
    Resumed => "resumed", "TLS sessions resumed", "";
    SessionsResumed => "sessions_resumed", "MQTT sessions resumed", "";
    ElapsedS => "elapsed_s", "from the first SYN to the last CONNACK", "s";
    FillPerS => "fill_per_s", "messages queued", "per second";
    DrainPerS => "drain_per_s", "messages drained", "per second";
    StoredPerS => "stored_per_s", "events stored", "per second";
    ReplayedPerS => "replayed_per_s", "events replayed", "per second";
    ReceivedPerS => "received_per_s", "messages received", "per second";
    SentPerS => "sent_per_s", "messages sent", "per second";
    MeasuredS => "measured_s", "time measured", "s";
    MeasuredMessages => "measured_messages", "messages received in that time", "";
    Retained => "retained", "messages retained in all", "";
    Sent => "sent", "sent in all", "";
    Acknowledged => "acknowledged", "acknowledged in all", "";
    Refused => "refused", "refused in all", "";
    Received => "received", "received in all", "";
    Lost => "lost", "acknowledged messages lost", "";
    Doubled => "doubled", "messages duplicated", "";
    OutOfOrder => "out_of_order", "messages out of order", "";
    ConnectionsLost => "connections_lost", "connections lost", "";
    GapStartS => "gap_start_s", "start of the longest subscriber gap", "s";
    MessageSpacingMs => "message_spacing_ms", "normal gap between a pair's messages", "ms";
}

keys! {
    /// A latency summary. Its text is its label.
    TimesKey, TIMES: (&str, &str),
    Connect => "connect", "SYN to CONNACK";
    Subscribe => "subscribe", "SYN to SUBACK";
    Latency => "latency", "scheduled until received";
    Acknowledged => "acknowledged", "scheduled until acknowledged";
    OthersLatency => "others_latency", "other devices in an outage: until received";
    OthersAcknowledged => "others_acknowledged", "other devices in an outage: until acknowledged";
    CommandLatency => "command_latency", "commands: until received";
    Reconnect => "reconnect", "time to reconnect";
    PublisherGap => "publisher_gap", "publishers: longest without an acknowledgement";
    SubscriberGap => "subscriber_gap", "subscribers: longest without a message";
}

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
