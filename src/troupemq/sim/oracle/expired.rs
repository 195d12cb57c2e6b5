//! Checks that a message that expires in a queue is reported on `$expired` once per receiver.

use std::collections::BTreeMap;

use crate::mqtt::QoS;

use super::Published;

#[derive(Default)]
pub(super) struct Expiries {
    /// The packet identifier of the first report, per message and receiver (a client id or a full
    /// shared subscription).
    reported: BTreeMap<(usize, String), u16>,
}

impl Expiries {
    /// Checks an expiry report. Returns true if its packet identifier is that of the first report.
    pub(super) fn reported(
        &mut self,
        messages: &[Published],
        (message, receiver): (usize, &str),
        topic: &str,
        packet_id: u16,
    ) -> Result<bool, String> {
        let published = &messages[message];
        if published.expiry_s.is_none() {
            return Err(format!(
                "m{message} was reported as expired for {receiver}, but has no expiry"
            ));
        }
        if topic.strip_prefix("$expired/") != Some(&published.topic) {
            return Err(format!(
                "m{message} was published to {} but reported as expired on {topic}",
                published.topic
            ));
        }
        let first = *self
            .reported
            .entry((message, receiver.to_owned()))
            .or_insert(packet_id);
        // A resent QoS 1 message is queued again, so it can expire twice.
        if first != packet_id && (published.sends == 1 || published.qos == QoS::ExactlyOnce) {
            return Err(format!(
                "m{message} was reported as expired for {receiver} twice, with identifiers {first} and {packet_id}"
            ));
        }
        Ok(first == packet_id)
    }

    pub(super) fn is_reported(&self, message: usize, receiver: &str) -> bool {
        self.reported.contains_key(&(message, receiver.to_owned()))
    }
}
