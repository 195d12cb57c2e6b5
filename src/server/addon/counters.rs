//! Selects the per-namespace counters for an event on an add-on message.
//!
//! The event counts for the topic's outermost namespace. If the event's own namespace occurs
//! further inside the topic, republishing is suppressed, and the event counts for that namespace
//! too.

use super::render::{Count, Counts};
use crate::mqtt::Message;
use crate::signal::DropReason;
use crate::signal::namespace::{Namespace, chain};
use crate::telemetry::AddonCounter;

/// The count for queuing `message` to `receivers` queues, or `None` if its topic is in no add-on
/// namespace. Callers apply it once per routed message. All other counts come from `render`.
pub(crate) fn on_enqueued(message: &Message, receivers: usize) -> Option<Count> {
    let counter = match chain(&message.topic).next()? {
        Namespace::Expired => AddonCounter::ExpiredTopicEnqueued,
        Namespace::Dropped => AddonCounter::DroppedTopicEnqueued,
        Namespace::Dead => AddonCounter::DeadTopicEnqueued,
    };
    (receivers > 0).then_some(Count {
        counter,
        by: receivers,
    })
}

/// Like `chain`, without searching an ordinary topic for its first level.
pub(super) fn namespaces(topic: &str) -> impl Iterator<Item = Namespace> + '_ {
    chain(if topic.starts_with('$') { topic } else { "" })
}

/// A copy of `message` expired.
pub(super) fn on_expired(message: &Message) -> Counts {
    affected(
        namespaces(&message.topic),
        Namespace::Expired,
        |namespace| match namespace {
            Namespace::Expired => Some(AddonCounter::ExpiredTopicExpired),
            Namespace::Dead => Some(AddonCounter::DeadTopicExpired),
            // HiveMQ lists no such counter.
            Namespace::Dropped => None,
        },
    )
}

/// A copy of `message` was dropped. As in HiveMQ, the counters of `$expired` and `$dropped` cover
/// only drops caused by queue limits, and the counter of `$dead` covers all drops.
pub(super) fn on_dropped(message: &Message, reason: DropReason) -> Counts {
    let queue_limit = match reason {
        DropReason::ClientMessageQueueFull | DropReason::Qos0MemoryExceeded => true,
        DropReason::Qos0ChannelNotWritable
        | DropReason::MaximumPacketSizeExceeded
        | DropReason::ExtensionPreventedInbound
        | DropReason::ExtensionPreventedOutbound
        | DropReason::InternalError
        | DropReason::RetainedMessageLimitReached => false,
    };
    affected(
        namespaces(&message.topic),
        Namespace::Dropped,
        |namespace| match namespace {
            Namespace::Expired => queue_limit.then_some(AddonCounter::ExpiredTopicDropped),
            Namespace::Dropped => queue_limit.then_some(AddonCounter::DroppedTopicDropped),
            Namespace::Dead => Some(AddonCounter::DeadTopicDropped),
        },
    )
}

/// No subscription matched a message in these namespaces.
pub(super) fn on_dead(namespaces: impl Iterator<Item = Namespace>) -> Counts {
    affected(namespaces, Namespace::Dead, |namespace| {
        Some(match namespace {
            Namespace::Expired => AddonCounter::ExpiredTopicDead,
            Namespace::Dropped => AddonCounter::DroppedTopicDead,
            Namespace::Dead => AddonCounter::DeadTopicDead,
        })
    })
}

fn affected(
    mut namespaces: impl Iterator<Item = Namespace>,
    event: Namespace,
    counter: impl Fn(Namespace) -> Option<AddonCounter>,
) -> Counts {
    let Some(outermost) = namespaces.next() else {
        return Counts::new();
    };
    let repeated = namespaces.find(|namespace| *namespace == event);
    [outermost]
        .into_iter()
        .chain(repeated)
        .filter_map(counter)
        .map(Count::one)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixture::message;
    use super::AddonCounter::*;
    use super::*;

    #[test]
    fn enqueued_counts_for_the_outermost_namespace_once_per_queue() {
        let table = [
            ("$expired/a", Some(ExpiredTopicEnqueued)),
            ("$dropped/$expired/a", Some(DroppedTopicEnqueued)),
            ("$dead/$dropped/a", Some(DeadTopicEnqueued)),
            ("$client-events/all/client-id/a", None),
            ("a/$dead/b", None),
        ];
        for (topic, counter) in table {
            assert_eq!(
                on_enqueued(&message(topic), 3),
                counter.map(|counter| Count { counter, by: 3 }),
                "{topic}"
            );
            assert_eq!(on_enqueued(&message(topic), 0), None, "{topic}");
        }
    }

    #[test]
    fn events_count_for_the_outermost_namespace_and_for_the_repeated_one() {
        let full = DropReason::ClientMessageQueueFull;
        let table: [(&str, [&[AddonCounter]; 3]); 8] = [
            // topic, counters when it expires, is dropped because a queue is full, is dead
            ("a", [&[], &[], &[]]),
            (
                "$expired/a",
                [
                    &[ExpiredTopicExpired],
                    &[ExpiredTopicDropped],
                    &[ExpiredTopicDead],
                ],
            ),
            (
                "$dropped/a",
                [&[], &[DroppedTopicDropped], &[DroppedTopicDead]],
            ),
            (
                "$dead/a",
                [&[DeadTopicExpired], &[DeadTopicDropped], &[DeadTopicDead]],
            ),
            (
                "$dead/$expired/a",
                [
                    &[DeadTopicExpired, ExpiredTopicExpired],
                    &[DeadTopicDropped],
                    &[DeadTopicDead],
                ],
            ),
            (
                "$dropped/$expired/a",
                [
                    &[ExpiredTopicExpired],
                    &[DroppedTopicDropped],
                    &[DroppedTopicDead],
                ],
            ),
            (
                "$dropped/$dead/a",
                [
                    &[],
                    &[DroppedTopicDropped],
                    &[DroppedTopicDead, DeadTopicDead],
                ],
            ),
            (
                "$expired/$dropped/a",
                [
                    &[ExpiredTopicExpired],
                    &[ExpiredTopicDropped, DroppedTopicDropped],
                    &[ExpiredTopicDead],
                ],
            ),
        ];
        let counters = |counts: Counts| {
            counts
                .into_iter()
                .map(|count| count.counter)
                .collect::<Vec<_>>()
        };
        for (topic, [expired, dropped, dead]) in table {
            let message = message(topic);
            assert_eq!(counters(on_expired(&message)), expired, "{topic} expires");
            assert_eq!(
                counters(on_dropped(&message, full)),
                dropped,
                "{topic} is dropped"
            );
            assert_eq!(
                counters(on_dead(namespaces(topic))),
                dead,
                "{topic} is dead"
            );
        }
    }

    #[test]
    fn only_dead_messages_count_drops_that_no_queue_limit_caused() {
        let too_large = DropReason::MaximumPacketSizeExceeded;
        assert_eq!(on_dropped(&message("$expired/a"), too_large)[..], []);
        assert_eq!(on_dropped(&message("$dropped/a"), too_large)[..], []);
        assert_eq!(
            on_dropped(&message("$dead/a"), too_large)[..],
            [Count::one(DeadTopicDropped)]
        );
        let memory = DropReason::Qos0MemoryExceeded;
        assert_eq!(
            on_dropped(&message("$expired/a"), memory)[..],
            [Count::one(ExpiredTopicDropped)]
        );
    }
}
