//! The diagnosis of one connection, as JSON and as text.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::Verdict;
use crate::event::{Direction, Event, Micros, Transport, seconds};
use crate::text::{clock, counted, printable};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ClosedBy {
    Client,
    Broker,
    Unknown,
}

/// `None` means that the observation cannot tell. docs/lab.md describes the fields.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Report {
    pub(crate) connection: u64,
    pub(crate) client_id: Option<String>,
    pub(crate) client: Option<String>,
    pub(crate) broker: Option<String>,
    pub(crate) transport: Transport,
    pub(crate) mqtt_version: Option<&'static str>,
    pub(crate) start: String,
    pub(crate) duration_seconds: f64,
    pub(crate) keep_alive_requested: Option<u16>,
    pub(crate) keep_alive_effective: Option<u16>,
    pub(crate) server_keep_alive: Option<u16>,
    pub(crate) connack_code: Option<u8>,
    pub(crate) closed_by: ClosedBy,
    pub(crate) disconnect_reason_code: Option<u8>,
    pub(crate) idle_seconds: Option<f64>,
    pub(crate) pingresp_wait_seconds: Option<f64>,
    pub(crate) ping_interval_seconds: Option<f64>,
    pub(crate) heartbeats: u64,
    pub(crate) verdict: Verdict,
    pub(crate) summary: String,
    pub(crate) answers: Answers,
    pub(crate) observation_sufficient: bool,
    pub(crate) packets_up: BTreeMap<&'static str, u64>,
    pub(crate) packets_down: BTreeMap<&'static str, u64>,
    pub(crate) lost: Vec<Loss>,
    pub(crate) retransmissions: u64,
    pub(crate) missing_bytes: u64,
    /// The connection that is the other leg of the same proxy.
    pub(crate) other_leg: Option<u64>,
    pub(crate) timeline: Vec<Event>,
    pub(crate) timeline_omitted: u64,
    /// The index in `timeline` at which events were omitted.
    #[serde(skip)]
    pub(crate) timeline_gap: usize,
    #[serde(skip)]
    pub(crate) start_us: Micros,
    /// The first close, or the end of the observation.
    #[serde(skip)]
    pub(crate) end_us: Micros,
}

/// Packets that entered a proxy and did not leave it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Loss {
    pub(crate) direction: Direction,
    #[serde(rename = "type")]
    pub(crate) kind: &'static str,
    pub(crate) count: u64,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Answers {
    pub(crate) effective_keep_alive: String,
    pub(crate) closed_first: String,
    pub(crate) packet_loss: String,
    pub(crate) other_upstream_traffic: String,
    pub(crate) observation: String,
}

impl Answers {
    pub(crate) fn with_questions(&self) -> [(&'static str, &str); 5] {
        [
            ("Effective Keep Alive", &self.effective_keep_alive),
            ("Who closed first", &self.closed_first),
            ("Where packets disappeared", &self.packet_loss),
            ("Other upstream traffic", &self.other_upstream_traffic),
            ("Observed long enough", &self.observation),
        ]
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.client_id {
            Some(id) => writeln!(f, "Connection {}: client id {id:?}", self.connection)?,
            None => writeln!(f, "Connection {}: client id unknown", self.connection)?,
        }
        let [client, broker] = [&self.client, &self.broker]
            .map(|address| printable(address.as_deref().unwrap_or("unknown")));
        let version = self.mqtt_version.unwrap_or("version unknown");
        writeln!(
            f,
            "  {client} -> {broker}, {}, MQTT {version}, from {}\n",
            self.transport.name(),
            self.start
        )?;
        for (index, event) in self.timeline.iter().enumerate() {
            if index == self.timeline_gap && self.timeline_omitted > 0 {
                writeln!(
                    f,
                    "  ... {} omitted; `--timeline all` shows them",
                    counted(self.timeline_omitted, "event")
                )?;
            }
            writeln!(
                f,
                "  {} {:>+9.3}  {event}",
                clock(event.time_us),
                seconds(event.time_us - self.start_us)
            )?;
        }
        if !self.timeline.is_empty() {
            writeln!(f)?;
        }
        for (index, (question, answer)) in self.answers.with_questions().into_iter().enumerate() {
            writeln!(f, "  {}. {question}: {}", index + 1, printable(answer))?;
        }
        writeln!(
            f,
            "  Verdict: {}. {}",
            self.verdict.name(),
            printable(&self.summary)
        )
    }
}
