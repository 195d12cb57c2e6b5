//! Checks that a session's queue acts as one list, whatever topics and filters its messages have. A
//! message that was acknowledged before another one was published must arrive first.

use std::collections::BTreeMap;

use super::Published;
use crate::mqtt::QoS;

#[derive(Default)]
pub(super) struct QueueOrders {
    /// The delivered message that was published last, by client and by the QoS of the delivery.
    newest: BTreeMap<(usize, u8), usize>,
}

impl QueueOrders {
    /// Checks the first delivery of a message.
    pub(super) fn delivered(
        &mut self,
        messages: &[Published],
        (client, qos): (usize, QoS),
        message: usize,
    ) -> Result<(), String> {
        let newest = self.newest.entry((client, qos as u8)).or_insert(message);
        let (published, newest_ms) = (&messages[message], messages[*newest].first_sent_ms);
        // A QoS 2 message may reach the queues after its PUBREC, and so may a copy of a resent one.
        let queued_ms = published
            .acked_ms
            .filter(|_| published.qos == QoS::AtLeastOnce && published.sends == 1);
        if queued_ms.is_some_and(|at_ms| at_ms < newest_ms) {
            return Err(format!(
                "m{message} was acknowledged before m{newest} was published, but arrived after it"
            ));
        }
        if published.first_sent_ms > newest_ms {
            *newest = message;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_messages_whose_publishes_overlap_may_arrive_in_either_order() {
        for (latency_ms, is_allowed) in [(5, false), (15, true)] {
            let messages = [("a", 10), ("b", 20)].map(|(topic, first_sent_ms)| Published {
                publisher: 0,
                session: 0,
                topic: topic.to_owned(),
                qos: QoS::AtLeastOnce,
                expiry_s: None,
                retain: false,
                is_deletion: false,
                padding_bytes: 0,
                birth_of: None,
                sends: 1,
                first_sent_ms,
                acked_ms: Some(first_sent_ms + latency_ms),
            });
            let mut orders = QueueOrders::default();
            let mut deliver = |message| orders.delivered(&messages, (0, QoS::AtLeastOnce), message);
            assert_eq!(deliver(1), Ok(()));
            assert_eq!(deliver(0).is_ok(), is_allowed);
        }
    }
}
