//! Samples the busiest topics and clients through the packet tap, which is on only during a sample.
//!
//! A sample names the first messages of its window in each direction, and only counts the others.
//! The rates are scaled up to that count.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use troupemq_mqtt::Packet;
use troupemq_server::actor::context::packet_tap::{PacketObserver, PacketTap, TappedPacket};
use utoipa::ToSchema;

use super::clip;

pub(super) const WINDOW: Duration = Duration::from_secs(2);
/// The tap stays off for this long after a sample, however many people ask.
const REUSED_FOR: Duration = Duration::from_secs(3);
const MESSAGES_MAX: u64 = 5_000;
const NAME_BYTES_MAX: usize = 256;
const ROWS_MAX: usize = 20;
/// More than are shown, because a topic's messages can be spread over all nodes.
const ROWS_PER_NODE_MAX: usize = 100;

#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Busiest {
    /// By the messages that clients published to them.
    topics: Vec<BusiestRow>,
    publishers: Vec<BusiestRow>,
    subscribers: Vec<BusiestRow>,
    /// Nodes that did not answer, or run an older release.
    missing_nodes: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
struct BusiestRow {
    /// A topic or a client id, cut to 256 bytes.
    name: String,
    messages_per_second: f64,
    /// Of the payloads.
    bytes_per_second: f64,
}

impl Busiest {
    pub(super) fn merge(nodes: &[Self], missing_nodes: Vec<String>) -> Self {
        let merged = |list: fn(&Self) -> &Vec<BusiestRow>| {
            let mut sums = Sums::default();
            nodes
                .iter()
                .flat_map(list)
                .for_each(|row| sums.add(&row.name, row.messages_per_second, row.bytes_per_second));
            sums.top(ROWS_MAX, 1.0)
        };
        Self {
            topics: merged(|it| &it.topics),
            publishers: merged(|it| &it.publishers),
            subscribers: merged(|it| &it.subscribers),
            missing_nodes,
        }
    }
}

/// Takes one sample at a time.
#[derive(Default)]
pub(super) struct Sampler {
    last: tokio::sync::Mutex<Option<(Instant, Busiest)>>,
}

impl Sampler {
    pub(super) async fn sample(&self, tap: &PacketTap) -> Busiest {
        let mut last = self.last.lock().await;
        if let Some((_, busiest)) = last.as_ref().filter(|(at, _)| at.elapsed() < REUSED_FOR) {
            return busiest.clone();
        }
        let sample = Arc::new(Sample::default());
        let started = Instant::now();
        tap.set_sampler(Some(Arc::<Sample>::clone(&sample)));
        let guard = TapGuard(tap);
        tokio::time::sleep(WINDOW).await;
        drop(guard);
        let busiest = sample.rates(started.elapsed());
        *last = Some((Instant::now(), busiest.clone()));
        busiest
    }
}

/// Ends a sample, also if its request is cancelled.
struct TapGuard<'a>(&'a PacketTap);

impl Drop for TapGuard<'_> {
    fn drop(&mut self) {
        self.0.set_sampler(None);
    }
}

#[derive(Default)]
struct Sample {
    received: AtomicU64,
    sent: AtomicU64,
    topics: Mutex<Sums>,
    publishers: Mutex<Sums>,
    subscribers: Mutex<Sums>,
}

impl PacketObserver for Sample {
    fn packet(&self, tapped: &TappedPacket<'_>) {
        if let (Packet::Publish(publish), Some(client)) = (tapped.packet, tapped.client_id) {
            self.count(
                tapped.received,
                client,
                &publish.topic,
                publish.payload.len(),
            );
        }
    }
}

impl Sample {
    fn count(&self, is_received: bool, client: &str, topic: &str, bytes: usize) {
        let total = if is_received {
            &self.received
        } else {
            &self.sent
        };
        if total.fetch_add(1, Ordering::Relaxed) >= MESSAGES_MAX {
            return;
        }
        let add = |sums: &Mutex<Sums>, name| {
            sums.lock()
                .add(&clip(name, NAME_BYTES_MAX), 1.0, bytes as f64)
        };
        if is_received {
            add(&self.topics, topic);
            add(&self.publishers, client);
        } else {
            add(&self.subscribers, client);
        }
    }

    fn rates(&self, elapsed: Duration) -> Busiest {
        let top = |sums: &Mutex<Sums>, total: &AtomicU64| {
            let scale = (total.load(Ordering::Relaxed) as f64 / MESSAGES_MAX as f64).max(1.0);
            std::mem::take(&mut *sums.lock()).top(ROWS_PER_NODE_MAX, scale / elapsed.as_secs_f64())
        };
        Busiest {
            topics: top(&self.topics, &self.received),
            publishers: top(&self.publishers, &self.received),
            subscribers: top(&self.subscribers, &self.sent),
            missing_nodes: Vec::new(),
        }
    }
}

/// Messages and bytes by name.
#[derive(Default)]
struct Sums(HashMap<String, (f64, f64)>);

impl Sums {
    fn add(&mut self, name: &str, messages: f64, bytes: f64) {
        let sums = self.0.entry(name.to_owned()).or_default();
        *sums = (sums.0 + messages, sums.1 + bytes);
    }

    fn top(self, rows_max: usize, factor: f64) -> Vec<BusiestRow> {
        let row = |(name, (messages, bytes)): (String, (f64, f64))| BusiestRow {
            name,
            messages_per_second: messages * factor,
            bytes_per_second: bytes * factor,
        };
        let mut rows: Vec<BusiestRow> = self.0.into_iter().map(row).collect();
        rows.sort_by(|a, b| {
            b.messages_per_second
                .total_cmp(&a.messages_per_second)
                .then_with(|| a.name.cmp(&b.name))
        });
        rows.truncate(rows_max);
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_bounded_scaled_to_all_messages_and_added_up_over_nodes() {
        let sample = Sample::default();
        let long = "x".repeat(1_000);
        for number in 0..10_000 {
            sample.count(true, "meter", "hot", 10);
            sample.count(true, "scanner", &format!("{number}{long}"), 0);
        }
        sample.count(false, "historian", "hot", 10);
        assert!(
            sample
                .topics
                .lock()
                .0
                .keys()
                .map(String::len)
                .sum::<usize>()
                < 700_000
        );
        let node = sample.rates(WINDOW);
        let all = Busiest::merge(&[node.clone(), node], Vec::new());
        let row = |name: &str, rate: f64| BusiestRow {
            name: name.to_owned(),
            messages_per_second: rate,
            bytes_per_second: rate * 10.0,
        };
        assert_eq!(
            (all.topics.len(), &all.topics[0]),
            (ROWS_MAX, &row("hot", 10_000.0))
        );
        assert_eq!(all.publishers[0], row("meter", 10_000.0));
        assert_eq!(all.subscribers, [row("historian", 1.0)]);
    }
}
