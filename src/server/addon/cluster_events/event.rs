//! `$cluster-events/<type>/<node>`: the topic and the JSON of an event.

use serde::Serialize;

use super::record::{Cause, Failover};
use crate::addon::lifecycle::event_message;
use crate::mqtt::Message;
use crate::mqtt::topic_name::encode_level;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Event {
    pub sequence: u64,
    pub kind: Kind,
    pub node: String,
    pub failover: Option<(u64, Cause)>,
    pub wall_ms: u64,
    pub tolerated_failures: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Joined,
    Lost,
    Stopped,
    Drained,
    Back,
    Left,
    FailoverEnded(Summary),
    MajorityRestored { outage_ms: Option<u64> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Summary {
    started_at: u64,
    clients_cut_off: u64,
    clients_back: u64,
    clients_missing: u64,
    sessions_ended: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    median_reconnect_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_reconnect_ms: Option<u64>,
    messages_dropped: u64,
    incomplete: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Payload<'a> {
    sequence: u64,
    #[serde(rename = "type")]
    kind: &'static str,
    node: &'a str,
    cause: &'static str,
    timestamp: u64,
    tolerated_failures: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    failover: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    summary: Option<Summary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outage_ms: Option<u64>,
    message: String,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Joined => "NODE_JOINED",
            Self::Lost => "NODE_LOST",
            Self::Stopped => "NODE_STOPPED",
            Self::Drained => "NODE_DRAINED",
            Self::Back => "NODE_BACK",
            Self::Left => "NODE_LEFT",
            Self::FailoverEnded(_) => "FAILOVER_ENDED",
            Self::MajorityRestored { .. } => "MAJORITY_RESTORED",
        }
    }
}

impl Event {
    pub(super) fn message(&self, expiry_s: Option<u32>) -> serde_json::Result<Message> {
        let level = self.kind.name().to_lowercase().replace('_', "-");
        let mut topic = format!("$cluster-events/{level}/");
        encode_level(&self.node, &mut topic);
        let payload = serde_json::to_vec(&self.payload())?;
        Ok(event_message(
            topic.into(),
            payload.into(),
            Vec::new(),
            expiry_s,
            self.wall_ms,
        ))
    }

    fn payload(&self) -> Payload<'_> {
        let (summary, outage_ms) = match self.kind {
            Kind::FailoverEnded(summary) => (Some(summary), None),
            Kind::MajorityRestored { outage_ms } => (None, outage_ms),
            _ => (None, None),
        };
        Payload {
            sequence: self.sequence,
            kind: self.kind.name(),
            node: &self.node,
            cause: match self.failover {
                None if self.kind == Kind::Joined => "STARTED",
                None | Some((_, Cause::Lost)) => "LOST",
                Some((_, Cause::Stopped)) => "STOPPED",
                Some((_, Cause::Drained)) => "DRAINED",
            },
            timestamp: self.wall_ms,
            tolerated_failures: self.tolerated_failures,
            failover: self.failover.map(|(id, _)| id),
            summary,
            outage_ms,
            message: self.sentence(),
        }
    }

    pub(super) fn sentence(&self) -> String {
        let node = &self.node;
        let what = match self.kind {
            Kind::Joined => format!("{node} joined the cluster"),
            Kind::Lost => format!("{node} was lost"),
            Kind::Stopped => format!("{node} stopped as planned"),
            Kind::Drained => format!("{node} was drained"),
            Kind::Back => format!("{node} is back"),
            Kind::Left => format!("{node} left the cluster"),
            Kind::FailoverEnded(summary) => {
                return format!("The failover of {node} has ended. {}", summary.sentence());
            }
            Kind::MajorityRestored { outage_ms } => {
                format!("A majority of the nodes is back{}", after(outage_ms))
            }
        };
        let failures = count(self.tolerated_failures as u64, "further failure");
        format!("{what}. The cluster tolerates {failures}.")
    }
}

impl From<&Failover> for Summary {
    fn from(failover: &Failover) -> Self {
        let clients = &failover.clients;
        let since_start = |at_ms: u64| at_ms.saturating_sub(failover.started_ms);
        Self {
            started_at: failover.wall_ms(failover.started_ms),
            clients_cut_off: clients.cut_off,
            clients_back: clients.back,
            clients_missing: clients.cut_off.saturating_sub(clients.back),
            sessions_ended: clients.sessions_ended,
            median_reconnect_ms: clients.median_back_ms.map(since_start),
            last_reconnect_ms: clients.last_back_ms.map(since_start),
            messages_dropped: failover.messages_dropped(),
            incomplete: clients.is_incomplete,
        }
    }
}

impl Summary {
    fn sentence(&self) -> String {
        let clients = if self.clients_cut_off == 0 && self.sessions_ended > 0 {
            "No client is expected back".to_owned()
        } else if self.clients_cut_off == 0 {
            "No client was cut off".to_owned()
        } else {
            format!(
                "{} of {} came back{}",
                self.clients_back,
                count(self.clients_cut_off, "client"),
                after(self.last_reconnect_ms)
            )
        };
        let dropped = count(self.messages_dropped, "message");
        let sentence = format!("{clients}, and the cluster dropped {dropped}.");
        match self.sessions_ended {
            0 => sentence,
            ended => format!(
                "{sentence} {} had no persistent session.",
                count(ended, "client")
            ),
        }
    }
}

fn after(ms: Option<u64>) -> String {
    let tenths = ms.map(|ms| ms.div_ceil(100));
    tenths.map_or_else(String::new, |it| {
        format!(" after {}.{} s", it / 10, it % 10)
    })
}

fn count(number: u64, noun: &str) -> String {
    match number {
        0 => format!("no {noun}"),
        1 => format!("1 {noun}"),
        _ => format!("{number} {noun}s"),
    }
}
