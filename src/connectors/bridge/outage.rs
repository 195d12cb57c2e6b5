//! Limits the messages that were published during an outage. The queue's own limit would also apply
//! to live traffic.

use troupemq_mqtt::QoS;

/// The outage before the present connection.
#[derive(Default)]
pub(super) struct Outage {
    since_ms: u64,
    /// How many more QoS 1 and 2 messages are sent. `None` if there is no limit.
    room: Option<u32>,
    /// The last position that was counted. A message can be written several times.
    counted_through: u64,
}

impl Outage {
    pub(crate) fn new(since_ms: u64, limit: Option<u32>) -> Self {
        Self {
            since_ms,
            room: limit,
            counted_through: 0,
        }
    }

    /// Counts a message from before the connection, and returns whether it is within the limit.
    pub(crate) fn admits(&mut self, position: u64, received_at_ms: u64, qos: QoS) -> bool {
        let Some(room) = &mut self.room else {
            return true;
        };
        if received_at_ms < self.since_ms || position <= self.counted_through {
            return true;
        }
        if *room == 0 {
            return false;
        }
        *room -= u32::from(qos != QoS::AtMostOnce);
        self.counted_through = position;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_qos_1_and_2_messages_of_the_outage_count_and_each_once() {
        let mut outage = Outage::new(100, Some(2));
        let low = QoS::AtMostOnce;
        let high = QoS::AtLeastOnce;
        let messages = [
            (1, 99, high),
            (2, 100, low),
            (3, 100, high),
            (4, 101, high),
            (5, 101, high),
            (6, 101, low),
        ];
        for _ in 0..2 {
            let admitted =
                messages.map(|(position, at_ms, qos)| outage.admits(position, at_ms, qos));
            assert_eq!(admitted, [true, true, true, true, false, false]);
        }
    }
}
