//! Members of a store group that behave like KubeMQ's SDKs. Events wait in a buffer, which is lost
//! when the stream ends. The client then resumes after the last event that it saw, or restarts.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::{Process, STORE, below, pause};
use crate::kubemq::patterns::store::{Start, StoredEvent};

pub(super) const GROUP: &str = "buffered";

impl Process {
    pub(super) async fn share_through_buffers(self) {
        let client_id = format!("member{}", self.index);
        loop {
            // Sometimes the group stops waiting for the client.
            let is_quiet = self.ledger.lock().is_quiet;
            pause(if below(6) == 0 && !is_quiet {
                9_000
            } else {
                300
            })
            .await;
            if below(2) == 0 {
                self.ledger.lock().last_seen.remove(&self.index);
            }
            let last_seen = self.ledger.lock().last_seen.get(&self.index).copied();
            self.follow_stream(
                &client_id,
                last_seen.map_or(Start::First, |seen| Start::Sequence(seen + 1)),
            )
            .await;
        }
    }

    /// Returns when the stream breaks. No stream breaks after the faults have ended.
    async fn follow_stream(&self, client_id: &str, start: Start) {
        let store = self.channels.store();
        let Ok(mut subscription) = store
            .subscribe_for(Some(client_id), STORE, start, Some(GROUP))
            .await
        else {
            return;
        };
        self.ledger.lock().findings.coverage.add(
            "group members that resumed",
            u64::from(start != Start::First),
        );
        let mut buffer = VecDeque::<StoredEvent>::new();
        let breaks_at = Instant::now() + Duration::from_millis(below(8_000));
        loop {
            let works_at = Instant::now() + Duration::from_millis(100 + below(600));
            while let Ok(page) = timeout_at(works_at, subscription.next()).await {
                let Ok(page) = page else { return };
                buffer.extend(page);
            }
            let mut ledger = self.ledger.lock();
            if !ledger.is_quiet && Instant::now() >= breaks_at {
                return ledger
                    .findings
                    .coverage
                    .add("events lost in a member's buffer", buffer.len() as u64);
            }
            let count = if ledger.is_quiet {
                buffer.len()
            } else {
                buffer.len().div_ceil(2)
            };
            let events: Vec<_> = buffer.drain(..count).collect();
            ledger.shared(GROUP, &events);
            ledger
                .last_seen
                .extend(events.last().map(|last| (self.index, last.sequence)));
        }
    }
}
