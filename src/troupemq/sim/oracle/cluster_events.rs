//! Checks that each cluster event arrives once and in order, and that it follows from the node's
//! previous event.

use std::collections::BTreeMap;

use serde::Deserialize;

#[derive(Debug, PartialEq, Eq, Deserialize)]
struct Event {
    sequence: u64,
    #[serde(rename = "type")]
    kind: String,
    node: String,
    failover: Option<u64>,
    timestamp: u64,
}

#[derive(Default)]
pub(crate) struct ClusterEvents {
    /// Each event with its packet identifier. The first may follow events from before the SUBACK.
    received: Vec<(Event, u16)>,
    /// The last change of each node.
    nodes: BTreeMap<String, String>,
}

impl ClusterEvents {
    pub(super) fn delivered(&mut self, payload: &[u8], packet_id: u16) -> Result<(), String> {
        let event: Event = serde_json::from_slice(payload).map_err(|error| error.to_string())?;
        let is_resend = |(known, id): &(Event, u16)| *known == event && *id == packet_id;
        if self.received.iter().any(is_resend) {
            return Ok(());
        }
        if let Some((last, _)) = self.received.last()
            && event.sequence != last.sequence + 1
        {
            return Err(format!("{event:?} follows {last:?}"));
        }
        let repeats = |(known, _): &(Event, u16)| {
            (&known.kind, known.failover) == (&event.kind, event.failover)
        };
        let may_repeat = matches!(&*event.kind, "NODE_JOINED" | "MAJORITY_RESTORED");
        if !may_repeat && self.received.iter().any(repeats) {
            return Err(format!("{event:?} was reported before"));
        }
        if event.kind.starts_with("NODE_")
            && let Some(before) = self.nodes.insert(event.node.clone(), event.kind.clone())
            && !may_follow(&before, &event.kind)
        {
            return Err(format!("{event:?} follows {before}"));
        }
        self.received.push((event, packet_id));
        Ok(())
    }

    /// Whether the events up to this sequence number have arrived, from the first one on.
    pub(crate) fn has_all(&self, sequence: u64) -> bool {
        let last = self.received.last();
        last.is_none_or(|(event, _)| event.sequence == sequence)
    }

    /// All members must be running.
    pub(crate) fn at_rest(&self) -> Result<(), String> {
        match self.nodes.iter().find(|(_, kind)| is_out(kind)) {
            Some((node, kind)) => Err(format!("{node} runs, but its last event is {kind}")),
            None => Ok(()),
        }
    }

    #[cfg(test)]
    pub(crate) fn count(&self, kind: &str) -> usize {
        let all = self.received.iter();
        all.filter(|(event, _)| event.kind == kind).count()
    }
}

fn is_out(kind: &str) -> bool {
    matches!(kind, "NODE_LOST" | "NODE_STOPPED" | "NODE_DRAINED")
}

fn may_follow(before: &str, kind: &str) -> bool {
    match kind {
        "NODE_JOINED" => before == "NODE_LEFT",
        "NODE_BACK" => is_out(before),
        "NODE_LEFT" => before != "NODE_LEFT",
        _ => matches!(before, "NODE_JOINED" | "NODE_BACK" | "NODE_DRAINED"),
    }
}
