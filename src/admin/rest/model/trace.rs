//! Trace recordings.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Timestamp;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum TraceEvent {
    #[serde(rename = "MQTT_MESSAGE_CONNECT")]
    Connect,
    #[serde(rename = "MQTT_MESSAGE_CONNACK")]
    Connack,
    #[serde(rename = "MQTT_MESSAGE_SUBSCRIBE")]
    Subscribe,
    #[serde(rename = "MQTT_MESSAGE_SUBACK")]
    Suback,
    #[serde(rename = "MQTT_MESSAGE_PUBLISH")]
    Publish,
    #[serde(rename = "MQTT_MESSAGE_PUBACK")]
    Puback,
    #[serde(rename = "MQTT_MESSAGE_PUBREC")]
    Pubrec,
    #[serde(rename = "MQTT_MESSAGE_PUBREL")]
    Pubrel,
    #[serde(rename = "MQTT_MESSAGE_PUBCOMP")]
    Pubcomp,
    #[serde(rename = "MQTT_MESSAGE_UNSUBSCRIBE")]
    Unsubscribe,
    #[serde(rename = "MQTT_MESSAGE_UNSUBACK")]
    Unsuback,
    #[serde(rename = "MQTT_MESSAGE_PINGREQ")]
    Pingreq,
    #[serde(rename = "MQTT_MESSAGE_PINGRESP")]
    Pingresp,
    #[serde(rename = "MQTT_MESSAGE_DISCONNECT")]
    Disconnect,
    #[serde(rename = "MQTT_MESSAGE_AUTH")]
    Auth,
}

/// A recording is `ABORTED` when it reaches its size limit on any node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum TraceState {
    Scheduled,
    InProgress,
    Aborted,
    Stopped,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceFilter {
    /// A regular expression that must match the whole text.
    #[schema(max_length = 1024)]
    pub regex: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TraceRecording {
    pub name: String,
    pub start_at: Timestamp,
    pub end_at: Timestamp,
    pub client_id_filters: Vec<TraceFilter>,
    pub topic_filters: Vec<TraceFilter>,
    pub events: Vec<TraceEvent>,
    pub state: TraceState,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TraceResponse {
    pub trace_recording: TraceRecording,
    /// The filters that probably do not match what was meant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl From<TraceRecording> for TraceResponse {
    fn from(trace_recording: TraceRecording) -> Self {
        let filters = trace_recording.client_id_filters.iter();
        let filters = filters.chain(&trace_recording.topic_filters);
        Self {
            warnings: filters.filter_map(TraceFilter::warning).collect(),
            trace_recording,
        }
    }
}

impl TraceFilter {
    /// Warns of the wildcards of other searches, which a regular expression takes for something else.
    fn warning(&self) -> Option<String> {
        let regex = self.regex.as_str();
        let is_glob = |(at, _): (usize, &str)| {
            let mut before = regex[..at].chars().rev();
            before.next().is_some_and(|c| !".)]}\\".contains(c)) && before.next() != Some('\\')
        };
        let advice = if regex.match_indices('*').any(is_glob) {
            "* repeats the character before it; write .* for any text"
        } else if regex.split('/').any(|level| matches!(level, "+" | "#")) {
            "+ and # are no wildcards; write [^/]* for one level, and .* for the rest"
        } else if regex.trim() != regex {
            "its white space at the start or the end must match too"
        } else {
            return None;
        };
        Some(format!("{regex:?} is a regular expression, so {advice}"))
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NewTrace {
    #[schema(required, nullable = false, pattern = "^[A-Za-z0-9_-]{3,100}$")]
    pub name: Option<String>,
    #[schema(required, nullable = false)]
    pub start_at: Option<Timestamp>,
    #[schema(required, nullable = false)]
    pub end_at: Option<Timestamp>,
    /// Without filters, all clients are recorded.
    #[schema(max_items = 16)]
    pub client_id_filters: Option<Vec<TraceFilter>>,
    /// They apply to PUBLISH, SUBSCRIBE and UNSUBSCRIBE. Without filters, all topics are recorded.
    #[schema(max_items = 16)]
    pub topic_filters: Option<Vec<TraceFilter>>,
    #[schema(required, nullable = false, min_items = 1)]
    pub events: Option<Vec<TraceEvent>>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NewTraceRequest {
    pub trace_recording: NewTrace,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
pub(crate) struct TraceChange {
    /// Only `STOPPED` is allowed.
    pub state: TraceState,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TraceChangeRequest {
    pub trace_recording: TraceChange,
}

/// One packet of a recording.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct TraceLine {
    /// By the node's clock.
    pub(crate) time: Timestamp,
    pub(crate) node: String,
    /// The line of the node's file, without its time.
    pub(crate) text: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_filter_in_another_syntax_gets_a_warning() {
        let warns = |regex: &str| {
            let regex = regex.to_owned();
            TraceFilter { regex }.warning().is_some()
        };
        for regex in ["glob-*", "a*b", "plant/#", "a/+/b", "car-5 "] {
            assert!(warns(regex), "{regex}");
        }
        for regex in ["car-.*", r"car-\d*", "[a-z]*", "(ab)*", r"a\*", "a+/b"] {
            assert!(!warns(regex), "{regex}");
        }
    }
}
