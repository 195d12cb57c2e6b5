//! `$dead/<topic>`: messages that no subscription matched.

use super::counters;
use super::render::{Count, Property, Rendered, rendered, republish, timestamp};
use super::settings::AddonSettings;
use crate::mqtt::Origin;
use crate::replica::consumer;
use crate::signal::Dead;
use crate::signal::namespace::{Namespace, chain};
use crate::telemetry::{AddonCounter, Metrics};

pub(super) fn render(dead: &Dead, settings: &AddonSettings, now_ms: u64) -> Rendered {
    let counts = counts(&dead.message.topic);
    if !settings.dead {
        return rendered(Ok(None), counts, None);
    }
    let outcome = republish(Namespace::Dead, &dead.message, dead.message.qos, properties(dead), settings, now_ms);
    rendered(outcome, counts, None)
}

/// The counts that apply whether or not a message is published.
pub(super) fn counts(topic: &str) -> Vec<Count> {
    let mut counts = vec![Count::one(AddonCounter::Dead)];
    counts.extend(counters::on_dead(topic));
    counts
}

/// Counts `times` dead messages whose `$dead` messages have no subscriber either, and so are dead
/// too. The result equals that of `render` and `record` for both, without building the messages.
pub(super) fn record_without_subscribers(metrics: &Metrics, topic: &str, times: usize, settings: &AddonSettings) {
    let record = |topic: &str| {
        counts(topic).into_iter().for_each(|count| metrics.addon(count.counter, count.by * times));
        metrics.hivemq.without_matching_subscribers.add(i64::try_from(times).unwrap_or(i64::MAX));
    };
    record(topic);
    if settings.dead && !chain(topic).any(|passed| passed == Namespace::Dead) {
        match Namespace::Dead.wrap(topic) {
            Some(dead_topic) => record(&dead_topic),
            None => metrics.own.addon_topics_too_long_total.inc_by(times as u64),
        }
    }
}

fn properties(dead: &Dead) -> Vec<Property> {
    let mut properties = vec![("hmq-dead-timestamp", timestamp(dead.at_ms))];
    match &dead.message.origin {
        Origin::Client(id) if !consumer::is_internal(id) => {
            properties.push(("hmq-dead-origin", "client".into()));
            properties.push(("hmq-dead-client", id.clone()));
        }
        // A message from a connector or another add-on counts as coming from an extension.
        Origin::Client(_) | Origin::Extension => properties.push(("hmq-dead-origin", "extension".into())),
        Origin::Broker => properties.push(("hmq-dead-origin", "broker".into())),
    }
    properties
}
