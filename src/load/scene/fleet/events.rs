//! Compares the lifecycle events of one device with its connections.

use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    /// Has the number of the connection attempt, unless the protocol or the server omits it.
    Connected(Option<u32>),
    Disconnected,
}

/// An attempt that the device gave up may still have been accepted. Its events are therefore
/// allowed, but do not make up for those of another connection.
#[derive(Debug, Clone, Default)]
pub(super) struct EventVerifier {
    /// The attempts that got a CONNACK.
    accepted: BTreeSet<u32>,
    /// The attempts that a CONNECTED event has named.
    announced: BTreeSet<u32>,
    unnamed: usize,
    disconnected: usize,
    /// The hashes of all events, by which a resend is recognised.
    received: BTreeSet<u64>,
}

impl EventVerifier {
    pub(super) fn accepted(&mut self, attempt: u32) {
        self.accepted.insert(attempt);
    }

    pub(super) fn take(&mut self, event: Event, hash: u64) {
        if !self.received.insert(hash) {
            return;
        }
        match event {
            Event::Connected(Some(attempt)) => _ = self.announced.insert(attempt),
            Event::Connected(None) => self.unnamed += 1,
            Event::Disconnected => self.disconnected += 1,
        }
    }

    pub(super) fn received(&self) -> u64 {
        self.received.len() as u64
    }

    /// Each connection needs a CONNECTED event, and each but the last a DISCONNECTED event.
    pub(super) fn missing(&self) -> u64 {
        let unannounced = self
            .accepted
            .difference(&self.announced)
            .count()
            .saturating_sub(self.unnamed);
        let connections = self.announced.len() + self.unnamed + unannounced;
        (unannounced + connections.saturating_sub(1 + self.disconnected)) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::Event::{Connected, Disconnected};
    use super::*;

    #[test]
    fn resends_and_abandoned_attempts_hide_no_missing_event() {
        let up = |attempt: u32| (Connected(Some(attempt)), u64::from(attempt));
        let down = |attempt: u64| (Disconnected, 100 + attempt);
        let unnamed = |attempt| (Connected(None), attempt);
        // The device gave up its second attempt.
        let table: [(&[(Event, u64)], u64); 9] = [
            (&[up(1), down(1), up(3)], 0),
            (&[up(1), down(1), up(2), down(2), up(3)], 0),
            (&[], 3),
            (&[up(1), up(3)], 1),
            (&[up(1), down(1), up(2)], 2),
            (&[up(2), down(2), up(3)], 2),
            (&[up(1), down(1), down(1), up(2), up(3)], 1),
            (&[unnamed(1), down(1), unnamed(3)], 0),
            (&[unnamed(1), unnamed(1), down(1)], 1),
        ];
        for (events, missing) in table {
            let mut verifier = EventVerifier::default();
            verifier.accepted(1);
            verifier.accepted(3);
            for &(event, hash) in events {
                verifier.take(event, hash);
            }
            assert_eq!(verifier.missing(), missing, "{events:?}");
        }
    }
}
