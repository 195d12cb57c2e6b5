//! Recognises the copies of one message that a remote broker sends for overlapping subscriptions.
//!
//! A broker may send one copy for each matching subscription (MQTT 5, 3.3.4). Keeping only the copy
//! of one chosen subscription would lose the message where the broker refused that subscription, or
//! queued the message before it existed. So a packet counts as a copy only if the packet before it
//! had the same message, for other subscriptions.
//!
//! A copy for a QoS 0 subscription can overtake the others, but is never queued. So it is left out
//! whenever the broker has granted a higher QoS for its topic.

use troupemq_mqtt::{Message, topic_filter};
use xxhash_rust::xxh3::xxh3_64;

/// The largest Subscription Identifier.
const IDENTIFIER_MAX: u64 = 268_435_455;
/// Bounds the identifiers that are kept for one message.
const IDENTIFIERS_LEN_MAX: usize = 256;

/// The Subscription Identifier for a filter. It stays the same when other filters are added or
/// removed.
pub(super) fn identifier(filter: &str) -> u32 {
    u32::try_from(xxh3_64(filter.as_bytes()) % IDENTIFIER_MAX).unwrap_or_default() + 1
}

/// The subscriptions with an identifier that the remote broker has granted.
#[derive(Default)]
pub(super) struct Granted {
    /// The identifiers of those with QoS 0.
    at_most_once: Vec<u32>,
    /// The filters of the others.
    higher: Vec<String>,
}

impl Granted {
    pub(crate) fn add(&mut self, filter: &str, is_at_most_once: bool) {
        if is_at_most_once {
            self.at_most_once.push(identifier(filter));
        } else {
            self.higher.push(filter.to_owned());
        }
    }

    /// Whether a copy is for a QoS 0 subscription, and one with a higher QoS gets another.
    pub(crate) fn has_better_copy(&self, topic: &str, identifiers: &[u32]) -> bool {
        matches!(identifiers, [only] if self.at_most_once.contains(only))
            && (self.higher.iter()).any(|filter| topic_filter::matches(filter, topic))
    }
}

/// The last incoming message, and the subscriptions for which it has arrived.
#[derive(Default)]
pub(super) struct Copies(Option<(Message, Vec<u32>)>);

impl Copies {
    /// A copy with a higher QoS than the first does not count, because it must be stored with that
    /// QoS.
    pub(crate) fn is_copy(&mut self, message: &Message, identifiers: &[u32]) -> bool {
        if identifiers.is_empty() || identifiers.len() > IDENTIFIERS_LEN_MAX {
            self.0 = None;
            return false;
        }
        if let Some((first, seen)) = &mut self.0
            && seen.len() < IDENTIFIERS_LEN_MAX
            && identifiers
                .iter()
                .all(|identifier| !seen.contains(identifier))
            && message.qos <= first.qos
            && (&first.topic, &first.payload, first.retain)
                == (&message.topic, &message.payload, message.retain)
            && (&first.user_properties, &first.correlation_data)
                == (&message.user_properties, &message.correlation_data)
        {
            seen.extend(identifiers);
            return true;
        }
        self.0 = Some((message.clone(), identifiers.to_vec()));
        false
    }
}

#[cfg(test)]
mod tests {
    use troupemq_mqtt::{Origin, QoS};
    use troupemq_server::consumer::new_message;

    use super::*;

    #[test]
    fn only_the_same_message_for_another_subscription_is_a_copy() {
        let mut copies = Copies::default();
        for (step, (payload, qos, identifiers, is_copy)) in [
            ("a", QoS::AtLeastOnce, &[1][..], false),
            ("a", QoS::AtMostOnce, &[2], true),
            ("a", QoS::AtLeastOnce, &[3], true),
            // The publisher repeats its message.
            ("a", QoS::AtLeastOnce, &[2], false),
            ("b", QoS::AtMostOnce, &[1], false),
            ("b", QoS::AtLeastOnce, &[2], false),
            ("b", QoS::AtLeastOnce, &[1, 2], false),
            ("b", QoS::AtLeastOnce, &[], false),
            ("b", QoS::AtLeastOnce, &[], false),
        ]
        .into_iter()
        .enumerate()
        {
            let message = new_message("t", payload.into(), qos, Origin::Extension);
            assert_eq!(
                copies.is_copy(&message, identifiers),
                is_copy,
                "step {step}"
            );
        }
    }
}
