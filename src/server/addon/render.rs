//! Turns a signal into an add-on message and counter increments.

#[cfg(test)]
use std::sync::Arc;

use bytestring::ByteString;
use smallvec::SmallVec;

use super::settings::AddonSettings;
use super::{counters, dropped, expired, lifecycle};
use crate::mqtt::{Message, QoS};
use crate::signal::Signal;
use crate::signal::namespace::{Annotation, Namespace, chain};
use crate::telemetry::{AddonCounter, Metrics};

/// The result of rendering a signal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Rendered {
    /// The message to publish. `None` if the add-on is off, the topic already contains the
    /// namespace, or `skipped` is set.
    pub message: Option<Message>,
    /// Counter increments, which apply even if there is no message.
    pub counts: Vec<Count>,
    /// Why a due message could not be built. It is worth a rate-limited log line.
    pub skipped: Option<Skipped>,
}

/// An increment of a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Count {
    pub counter: AddonCounter,
    pub by: usize,
}

/// All increments of one signal, which take no allocation.
pub(crate) type Counts = SmallVec<Count, 4>;

impl Count {
    pub(crate) fn one(counter: AddonCounter) -> Self {
        Self { counter, by: 1 }
    }
}

/// Why a message could not be built.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Skipped {
    /// With the namespace prepended, the topic would exceed 65,535 bytes.
    TopicTooLong,
    /// A lifecycle event's identifier does not form a valid Topic Name. It counts as skipped.
    LifecycleTopic,
}

/// Renders a signal. Call it for every signal, even with all add-ons off, because expired, dropped
/// and dead messages are always counted. `now_ms` (wall clock) becomes the new message's arrival
/// time.
pub(crate) fn render(signal: &Signal, settings: &AddonSettings, now_ms: u64) -> Rendered {
    match signal {
        Signal::Expired(expired) => expired::render(expired, settings, now_ms),
        Signal::Dropped(dropped) => dropped::render(dropped, settings, now_ms),
        Signal::Dead(dead) => super::dead::render(dead, settings, now_ms),
        Signal::Lifecycle(event) => lifecycle::render(event, settings, now_ms),
    }
}

/// Renders the signal that no subscription matched `message` at `now_ms` (wall clock). The message
/// may itself be an add-on message.
#[cfg(test)]
pub(crate) fn dead(message: &Arc<Message>, now_ms: u64, settings: &AddonSettings) -> Rendered {
    super::dead::render(
        &crate::signal::Dead {
            message: message.clone(),
            at_ms: now_ms,
        },
        settings,
        now_ms,
    )
}

/// Like `record`, for a signal whose message was already rendered.
pub(crate) fn record_rendered(metrics: &Metrics, signal: &Signal) {
    record_all_rendered(metrics, signal, 1);
}

/// Like `record_rendered`, for `times` such signals.
pub(crate) fn record_all_rendered(metrics: &Metrics, signal: &Signal, times: usize) {
    let counts = counts(signal);
    let created = if let Signal::Dropped(dropped) = signal {
        Some(dropped::created(&dropped.receiver))
    } else {
        None
    };
    record_counts(
        metrics,
        signal,
        counts.iter().copied().chain(created.map(Count::one)),
        times,
    );
}

/// Like `record`, for a dead, dropped or expired message whose add-on is off.
pub(crate) fn record_unpublished(metrics: &Metrics, signal: &Signal, times: usize) {
    record_counts(metrics, signal, counts(signal).iter().copied(), times);
}

/// The counts that `render` returns with a message, except for that of a created `$dropped`
/// message.
fn counts(signal: &Signal) -> Counts {
    match signal {
        Signal::Expired(expired) => expired::counts(expired),
        Signal::Dropped(dropped) => dropped::counts(dropped),
        Signal::Dead(dead) => super::dead::counts(counters::namespaces(&dead.message.topic)),
        Signal::Lifecycle(_) => SmallVec::from([Count::one(AddonCounter::LifecyclePublished)]),
    }
}

/// Updates all metrics for a signal: the rendered counts, the drop reason's counter,
/// `publish.without-matching-subscribers`, and the counter of overlong topics. Call it once per
/// signal across the cluster.
pub(crate) fn record(metrics: &Metrics, signal: &Signal, rendered: &Rendered) {
    record_counts(metrics, signal, rendered.counts.iter().copied(), 1);
    if rendered.skipped == Some(Skipped::TopicTooLong) {
        metrics.own.addon_topics_too_long_total.inc();
    }
}

fn record_counts(
    metrics: &Metrics,
    signal: &Signal,
    counts: impl Iterator<Item = Count>,
    times: usize,
) {
    counts.for_each(|count| metrics.addon(count.counter, count.by * times));
    for _ in 0..times {
        match signal {
            Signal::Dropped(dropped) => metrics.dropped(dropped),
            Signal::Dead(_) => metrics.hivemq.without_matching_subscribers.inc(),
            Signal::Expired(_) | Signal::Lifecycle(_) => {}
        }
    }
}

/// A user property that an add-on adds.
pub(crate) type Property = (&'static str, ByteString);

/// Republishes `original` in a namespace, with `properties` appended to its user properties. The
/// topic, QoS, expiry, arrival time and origin are replaced. All other fields are kept.
pub(crate) fn republish(
    namespace: Namespace,
    original: &Message,
    qos: QoS,
    properties: impl IntoIterator<Item = Property>,
    settings: &AddonSettings,
    now_ms: u64,
) -> Result<Option<Message>, Skipped> {
    // A namespace occurs at most once in a topic, so a message cannot, say, expire twice.
    if chain(&original.topic).any(|passed| passed == namespace) {
        return Ok(None);
    }
    let topic = namespace
        .wrap(&original.topic)
        .ok_or(Skipped::TopicTooLong)?;
    Ok(Some(
        annotation(properties, settings).republish(original, topic, qos, now_ms),
    ))
}

pub(crate) fn annotation(
    properties: impl IntoIterator<Item = Property>,
    settings: &AddonSettings,
) -> Annotation {
    let properties = properties
        .into_iter()
        .map(|(name, value)| (ByteString::from_static(name), value));
    Annotation::new(properties.collect(), settings.message_expiry_max_s)
}

/// Assembles the result. `created` is counted only if there is a message.
pub(crate) fn rendered(
    outcome: Result<Option<Message>, Skipped>,
    mut counts: Counts,
    created: Option<AddonCounter>,
) -> Rendered {
    let (message, skipped) = match outcome {
        Ok(message) => (message, None),
        Err(skipped) => (None, Some(skipped)),
    };
    if message.is_some() {
        counts.extend(created.map(Count::one));
    }
    Rendered {
        message,
        counts: counts.into_vec(),
        skipped,
    }
}

/// UNIX time in ms as a decimal string, as in every `hmq-*-timestamp`.
pub(crate) fn timestamp(at_ms: u64) -> ByteString {
    at_ms.to_string().into()
}

#[cfg(test)]
#[path = "render_test.rs"]
mod tests;
