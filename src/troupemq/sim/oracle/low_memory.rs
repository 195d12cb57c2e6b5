//! Checks what a cluster refuses and drops while memory is short, and that it does nothing else.
//!
//! - At the mark, or while one node is short, new persistent sessions and retained topics are refused.
//! - Known devices, clean sessions and messages go on. A node that is short refuses its own new
//!   clients and is not ready.
//! - Once the room above the mark is used up, an offline queue does not grow. One with a limit drops
//!   new messages, and an unlimited one refuses them.

use std::collections::{BTreeMap, BTreeSet};

use super::shortages::REACTION_MS;
use super::{Oracle, Published, QueueView};
use crate::sim::clients::workload::{STATUS_PREFIX, WATCHERS};
use crate::sim::machine::memory::Pressure;
use crate::sim::plan::Feature;

#[derive(Default)]
pub(super) struct LowMemory {
    /// When each client sent its last CONNECT.
    connect_ms: BTreeMap<usize, u64>,
    /// The clients that have a connection.
    pub online: BTreeSet<usize>,
    /// By client id or full shared subscription.
    queues: BTreeMap<String, Queue>,
}

#[derive(Default)]
struct Queue {
    /// The last time at which its shard may have had it as connected.
    connected_ms: u64,
    /// Its length when it was certainly offline and had no room.
    final_messages: Option<usize>,
}

impl Oracle {
    /// Records that memory is short from now on.
    pub(crate) fn memory_taken(&mut self, pressure: Pressure, now_ms: u64) {
        self.shortages.memory_taken(pressure, now_ms);
    }

    pub(crate) fn memory_freed(&mut self, now_ms: u64) {
        self.shortages.memory_freed(now_ms);
    }

    pub(super) fn session_requested(&mut self, client: usize, now_ms: u64) {
        self.low_memory.connect_ms.insert(client, now_ms);
    }

    fn connect_ms(&self, client: usize) -> u64 {
        self.low_memory
            .connect_ms
            .get(&client)
            .copied()
            .unwrap_or(0)
    }

    pub(super) fn check_new_session(&mut self, client: usize) {
        if self.profiles[client].persistent
            && let Some(pressure) = self.shortages.known_pressure(self.connect_ms(client))
        {
            let id = self.name(client);
            self.fail(format!("{id} got a new session in spite of {pressure:?}"));
        }
    }

    /// Checks a CONNACK with Quota exceeded. `is_new` means that the client may have no stored
    /// session.
    pub(crate) fn session_refused(&mut self, client: usize, is_new: bool, now_ms: u64) {
        let (profile, sent_ms) = (&self.profiles[client], self.connect_ms(client));
        let is_stored = profile
            .ending_queue
            .is_some_and(|it| it.session_expiry_s > 0);
        let grows = is_stored || (profile.persistent && is_new);
        let has_cause = self.shortages.may_need_short_node(sent_ms, now_ms)
            || (grows && self.shortages.pressures(sent_ms, now_ms).next().is_some());
        if has_cause {
            self.coverage.hit("sessions refused for memory");
        } else if self.plan.has(Feature::LowMemory) {
            self.fail(format!("{} was refused, but there was room", profile.id));
        }
    }

    /// Checks whether a node has taken a new socket, and whether it is ready as far as its memory goes.
    pub(crate) fn check_admission(&mut self, node: usize, is_admitting: bool, now_ms: u64) {
        let own = Pressure::OnNode(node);
        if is_admitting && self.shortages.known_pressure(now_ms) == Some(own) {
            self.fail(format!("node {node} takes clients without memory"));
        } else if !is_admitting && !self.shortages.pressures(now_ms, now_ms).any(|it| it == own) {
            self.fail(format!("node {node} takes no clients, but has memory"));
        }
        self.coverage
            .add("signs of a node without memory", u64::from(!is_admitting));
    }

    /// Checks a retained message that was acknowledged.
    pub(super) fn check_new_topic(&mut self, message: usize) {
        let published = &self.messages[message];
        // A Will may have created a status topic.
        if !published.retain || published.is_deletion || published.topic.contains(STATUS_PREFIX) {
            return;
        }
        let values = self
            .messages
            .iter()
            .filter(|it| it.topic == published.topic && it.sends > 0);
        let first_ms = values.map(|it| it.first_sent_ms).min();
        if let Some(pressure) = first_ms.and_then(|at_ms| self.shortages.known_pressure(at_ms)) {
            self.fail(format!(
                "m{message} got a new retained topic in spite of {pressure:?}"
            ));
        }
    }

    /// Checks a message that was refused with Quota exceeded.
    pub(super) fn check_refused_message(&mut self, message: usize, now_ms: u64) {
        let published = &self.messages[message];
        let sent_ms = published.first_sent_ms;
        if !self.plan.has(Feature::LowMemory)
            || self.plan.queues.strategy == "reject"
            || self.shortages.may_refuse(sent_ms, now_ms)
        {
            return;
        }
        // With a limit, offline queues alone refuse a message. The topics `t/` have connected
        // subscribers too, whose queues refuse only above 1 MiB.
        let may_meet_full_queue = self.plan.is_unlimited()
            || !published.topic.starts_with("t/")
            || self.plan.large_one_in.is_some()
            || self.shortages.unhealthy_ms + REACTION_MS >= sent_ms;
        if self.shortages.pressures(sent_ms, now_ms).next().is_some() && self.may_grow(published) {
            self.coverage.hit("retained messages refused for memory");
        } else if may_meet_full_queue && self.may_lack_queue_memory(sent_ms, now_ms) {
            self.coverage.hit("messages refused for full queues");
        } else if self.plan.is_unlimited() && self.shortages.may_lack_space(sent_ms, now_ms) {
            self.coverage.hit("messages refused at low space");
        } else {
            self.fail(format!("m{message} was refused, but there was room"));
        }
    }

    /// Whether a retained message may be its topic's first, or much larger than the last.
    fn may_grow(&self, published: &Published) -> bool {
        let mut values = self
            .messages
            .iter()
            .filter(|it| it.topic == published.topic);
        let is_earlier = |it: &Published| {
            it.acked_ms
                .is_some_and(|at_ms| at_ms < published.first_sent_ms)
        };
        published.retain
            && (published.padding_bytes > 0
                || values.clone().any(|it| it.is_deletion)
                || !values.any(is_earlier))
    }

    /// Checks a report with the reason Memory Full.
    pub(super) fn check_memory_drop(
        &mut self,
        message: usize,
        name: &str,
        now_ms: u64,
    ) -> Result<(), String> {
        let sent_ms = self.messages[message].first_sent_ms;
        if self.shortages.may_need_short_node(sent_ms, now_ms) {
            return Ok(());
        }
        if !self.may_lack_queue_memory(sent_ms, now_ms) {
            return Err(format!(
                "m{message} was dropped for {name}, but there was memory"
            ));
        }
        let was_connected = (self.profiles.iter().position(|it| it.id == name))
            .filter(|client| self.low_memory.online.contains(client))
            .is_some_and(|client| {
                self.connect_ms(client).max(self.shortages.unhealthy_ms) + REACTION_MS < sent_ms
            });
        // A connected subscriber's queue may hold 1 MiB, which only large messages exceed.
        if was_connected && self.plan.large_one_in.is_none() && !self.plan.has(Feature::Firmware) {
            return Err(format!(
                "m{message} was dropped for {name}, which was connected"
            ));
        }
        self.coverage.hit("messages dropped for offline queues");
        Ok(())
    }

    fn may_lack_queue_memory(&self, from_ms: u64, to_ms: u64) -> bool {
        (self.shortages.pressures(from_ms, to_ms)).any(|it| it == Pressure::AboveMark)
    }

    /// Checks that an offline session's queue does not grow without room.
    pub(super) fn check_offline_queue(&mut self, name: &str, view: QueueView, now_ms: u64) {
        let queue = self.low_memory.queues.entry(name.to_owned()).or_default();
        if view.is_connected {
            queue.connected_ms = now_ms;
        }
        let since_ms = queue.connected_ms.max(self.shortages.unhealthy_ms);
        // The table of presence takes the place of a queue.
        if now_ms < since_ms + REACTION_MS
            || self.shortages.known_pressure(now_ms) != Some(Pressure::AboveMark)
            || name.starts_with("presence")
            || WATCHERS.contains(&name)
        {
            queue.final_messages = None;
            return;
        }
        let before = *queue.final_messages.get_or_insert(view.messages);
        let messages = view.messages;
        if messages > before {
            self.fail(format!(
                "the offline {name} has grown from {before} to {messages} messages"
            ));
        }
        self.coverage.hit("samples of offline queues without room");
    }
}
