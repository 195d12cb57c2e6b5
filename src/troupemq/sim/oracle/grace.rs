//! Checks the grace period. During it, a queue takes messages while the cluster has room, and none
//! that it took is removed. Afterwards the queue counts as full, and its messages beyond
//! `max-queue-size` stay.
//!
//! The checks use what a user sees: acknowledgements, reports on `$dropped`, and the lengths of the
//! queues. That does not show exactly when a period began. So a drop is judged by the earliest
//! possible start, and the growth of a queue by the latest.

use std::collections::BTreeMap;

use crate::mqtt::QoS;
use troupemq_core::signal::shortage::Shortage;

use super::Published;
use super::lifetime::Lifetimes;
use super::shortages::Shortages;
use crate::sim::clients::workload::{BY_PUBLISHER, BY_TOPIC, Profile};
use crate::sim::plan::QueueLimits;

/// Whether a value of `hmq-drop-reason` names a lack of room.
pub(super) fn is_for_room(reason: &str) -> bool {
    [Shortage::Disk, Shortage::Memory]
        .iter()
        .any(|it| it.text() == reason)
}

/// A stored queue as `troupemq queues` lists it.
#[derive(Clone, Copy)]
pub(crate) struct QueueView {
    pub messages: usize,
    /// Always true for a shared subscription.
    pub is_connected: bool,
    /// The time of the last change in its shard.
    pub as_of_ms: u64,
}

#[derive(Default)]
struct Queue {
    /// All of its messages count towards its limit. Those of a burst or a hashed group need not.
    is_plain: bool,
    is_connected: bool,
    /// Its present period began no earlier than this.
    earliest_ms: u64,
    /// The earliest start of each former period, and the time at which the next one had begun.
    /// Only those that may have run out are kept.
    former_ms: Vec<(u64, u64)>,
    /// Its present period began no later than this.
    latest_ms: u64,
    /// Its greatest length since it was short, and when it reached that.
    peak: (usize, u64),
    /// Its length when the period had certainly run out.
    final_messages: Option<usize>,
}

pub(super) struct Graces {
    limits: QueueLimits,
    /// By client id or full shared subscription.
    queues: BTreeMap<String, Queue>,
}

/// The name in the reports about a client's messages.
fn queue_name(profile: &Profile) -> Option<&str> {
    let (filter, _) = profile.filters.first().filter(|_| profile.persistent)?;
    Some(if filter.starts_with("$share/") {
        filter
    } else {
        &profile.id
    })
}

impl Graces {
    pub(super) fn new(limits: &QueueLimits, profiles: &[Profile]) -> Self {
        let queue = |profile: &Profile| {
            let (filter, _) = profile.filters.first()?;
            let is_hashed = [BY_PUBLISHER, BY_TOPIC]
                .iter()
                .any(|it| filter.contains(it));
            let queue = Queue {
                is_plain: filter.starts_with("t/") || (filter.ends_with("/t/#") && !is_hashed),
                ..Queue::default()
            };
            Some((queue_name(profile)?.to_owned(), queue))
        };
        Self {
            limits: limits.clone(),
            queues: profiles.iter().filter_map(queue).collect(),
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.queues.keys().map(String::as_str)
    }

    fn period_ms(&self) -> u64 {
        u64::from(self.limits.grace_period_s) * 1_000
    }

    /// A client's connect or disconnect may begin a period, also between two samples.
    pub(super) fn connection_changed(&mut self, profile: &Profile, now_ms: u64) {
        if let Some(queue) = queue_name(profile).and_then(|name| self.queues.get_mut(name)) {
            queue.latest_ms = now_ms;
        }
    }

    /// Returns whether the queue was checked after its period had run out.
    pub(super) fn sample(
        &mut self,
        name: &str,
        view: QueueView,
        (shortages, clocks): (&Shortages, &Lifetimes),
        now_ms: u64,
    ) -> Result<bool, String> {
        let period_ms = self.period_ms();
        let limit = self
            .limits
            .messages_max
            .map_or(usize::MAX, |max| max as usize);
        let Some(queue) = self.queues.get_mut(name) else {
            return Ok(false);
        };
        // A queue that has passed its limit keeps its period until it is this short. A subscriber
        // that leaves with a longer one may have used a part of the period already.
        let is_short = view.messages * 4 <= limit.saturating_mul(3);
        if view.is_connected && is_short && view.as_of_ms > queue.earliest_ms {
            let former_ms = std::mem::replace(&mut queue.earliest_ms, view.as_of_ms);
            if period_ms > 0 && now_ms >= earliest_end_ms(former_ms, period_ms, clocks) {
                queue.former_ms.push((former_ms, now_ms));
            }
        }

        if is_short || view.messages > queue.peak.0 {
            queue.peak = (view.messages, now_ms);
        }
        let keeps_up = period_ms > 0 && now_ms >= earliest_end_ms(queue.peak.1, period_ms, clocks);
        let was_connected = std::mem::replace(&mut queue.is_connected, view.is_connected);
        if view.is_connected != was_connected
            || (view.is_connected && (keeps_up || view.messages <= limit))
        {
            queue.latest_ms = now_ms;
        }
        // An outage starts the periods again.
        let latest_ms = queue.latest_ms.max(shortages.unhealthy_ms);
        let end_ms = latest_ms + period_ms + clocks.error_ms(latest_ms, period_ms);
        // With `reject`, acknowledged QoS 2 messages may exceed the limit, and none is removed.
        if now_ms < end_ms || !queue.is_plain || self.limits.strategy == "reject" {
            queue.final_messages = None;
            return Ok(false);
        }
        let messages = view.messages;
        let messages_max = *queue.final_messages.get_or_insert(messages.max(limit));
        if messages > messages_max {
            return Err(format!(
                "{name} has grown from {messages_max} to {messages} messages after its grace period"
            ));
        }
        Ok(messages_max > limit)
    }

    /// Checks the report of a full queue or a lack of room.
    pub(super) fn dropped(
        &self,
        published: &Published,
        (name, reason): (&str, &str),
        (shortages, clocks): (&Shortages, &Lifetimes),
        now_ms: u64,
    ) -> Result<(), String> {
        let is_for_room = is_for_room(reason);
        let Some(queue) = self.queues.get(name) else {
            return Ok(());
        };
        let period_ms = self.period_ms();
        let may_be_over = |from_ms, to_ms| {
            let present = (queue.earliest_ms, now_ms);
            let mut periods = queue.former_ms.iter().chain([&present]);
            period_ms == 0
                || periods.any(|(began_ms, last_ms)| {
                    from_ms <= *last_ms && to_ms >= earliest_end_ms(*began_ms, period_ms, clocks)
                })
        };
        let sent_ms = published.first_sent_ms;
        let may_lack_room = if reason == Shortage::Disk.text() {
            shortages.may_lack_space(sent_ms, now_ms)
        } else {
            shortages.may_be_short(sent_ms, now_ms)
        };
        if is_for_room && !may_lack_room {
            return Err(format!(
                "was dropped for {name} with {reason}, but there was room"
            ));
        }
        // A QoS 2 message may reach the queues after its PUBREC, and any copy of a resent one.
        let taken_ms = published.acked_ms.filter(|acked_ms| {
            published.qos == QoS::AtLeastOnce
                && published.sends == 1
                && !may_be_over(sent_ms, *acked_ms)
                && !shortages.may_be_short(sent_ms, *acked_ms)
        });
        let is_refused = is_for_room && taken_ms.is_none();
        if !may_be_over(sent_ms, now_ms) && !is_refused {
            return Err(format!(
                "was dropped for {name} during its grace period: {reason}"
            ));
        }
        // With this strategy, a new message displaces an old one from a full queue.
        if taken_ms.is_some() && self.limits.strategy != "discard-oldest" {
            return Err(format!("was removed from {name}, which had taken it"));
        }
        Ok(())
    }
}

fn earliest_end_ms(began_ms: u64, period_ms: u64, clocks: &Lifetimes) -> u64 {
    began_ms + period_ms.saturating_sub(clocks.error_ms(began_ms, period_ms))
}
