//! An unreliable external system, the durable consumer that writes to it, and the checks on what it
//! received.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::consumer::{ConsumerSpec, Failure, Item, Sink, Verdict, Written};
use crate::internal_client::InternalClient;
use crate::mqtt::QoS;
use troupemq_core::signal::DropReason;

use crate::sim::clients::payload;
use crate::sim::oracle::Oracle;

/// The consumer's name.
pub(crate) const NAME: &str = "sink";
/// The system rejects each message whose number is a multiple of this.
const REJECTED_ONE_IN: usize = 29;

/// The external system. All nodes reach the same one.
#[derive(Clone)]
pub(crate) struct External(Arc<Mutex<Stored>>);

struct Stored {
    rng: StdRng,
    /// Further writes that fail before they reach the system.
    outage: u32,
    is_reliable: bool,
    /// Delivery ids and message numbers, in the order of their arrival.
    writes: Vec<(String, usize)>,
}

impl External {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Stored {
            rng: StdRng::seed_from_u64(seed),
            outage: 0,
            is_reliable: false,
            writes: Vec::new(),
        })))
    }

    /// Starts the consumer on a node.
    pub(crate) fn connect(&self, client: &InternalClient) {
        let mut spec = ConsumerSpec::new(NAME, "simulated", ["t/#", "t/+/0"]);
        spec.batch_messages_max = 8;
        spec.retry_pause = (Duration::from_millis(100), Duration::from_secs(1));
        let external = self.clone();
        client
            .consume(spec, move || external.clone())
            .expect("a valid consumer");
    }

    /// Ends the faults.
    pub(crate) fn heal(&self) {
        self.0.lock().is_reliable = true;
    }

    /// Checks that every acknowledged message arrived or was reported, in order, under one id.
    pub(crate) fn check_at_rest(&self, oracle: &mut Oracle) {
        let mut by_id = BTreeMap::new();
        let mut first_ids = BTreeMap::new();
        let mut newest = BTreeMap::new();
        let stored = self.0.lock();
        for (id, message) in &stored.writes {
            let published = oracle.messages[*message].clone();
            if let Some(other) = by_id.insert(id, *message) {
                oracle.coverage.hit("messages written again");
                if other != *message {
                    oracle.fail(format!("m{message} and m{other} were both written as {id}"));
                }
                continue;
            }
            // A message that its publisher sent again is queued again.
            if published.sends > 1 {
                continue;
            }
            if let Some(first) = first_ids.insert(*message, id) {
                oracle.fail(format!("m{message} was written as {first} and as {id}"));
            }
            let stream = (
                published.publisher,
                published.session,
                published.topic,
                published.qos as u8,
            );
            if let Some(later) = newest
                .insert(stream, *message)
                .filter(|later| later > message && published.qos != QoS::AtMostOnce)
            {
                oracle.fail(format!(
                    "m{message} was first written after m{later} of the same publisher, topic and QoS"
                ));
            }
        }
        let written: BTreeSet<usize> = by_id.into_values().collect();
        oracle
            .coverage
            .add("messages written by the consumer", written.len() as u64);
        let lost = oracle
            .messages
            .iter()
            .enumerate()
            .find(|(message, published)| {
                let is_owed = published.acked_ms.is_some()
                    && published.qos != QoS::AtMostOnce
                    && published.topic.starts_with("t/");
                // Only a rejected message may be dropped.
                let is_reported =
                    oracle.is_reported(*message, NAME, message.is_multiple_of(REJECTED_ONE_IN));
                is_owed && !written.contains(message) && !is_reported
            });
        if let Some((message, _)) = lost {
            oracle.fail(format!(
                "m{message} was acknowledged, but the consumer neither wrote nor reported it"
            ));
        }
    }
}

impl Sink for External {
    async fn write(&mut self, batch: &[Item]) -> Written {
        let (there, back) = {
            let rng = &mut self.0.lock().rng;
            (rng.random_range(1..100), rng.random_range(1..400))
        };
        tokio::time::sleep(Duration::from_millis(there)).await;
        let written = self.0.lock().store(batch);
        tokio::time::sleep(Duration::from_millis(back)).await;
        written
    }
}

impl Stored {
    fn store(&mut self, batch: &[Item]) -> Written {
        let luck = if self.is_reliable {
            100
        } else {
            self.rng.random_range(0..100)
        };
        self.outage = if luck < 2 {
            6
        } else {
            self.outage.saturating_sub(1)
        };
        if self.outage > 0 {
            return Written::failed(Failure::new("the system is down"));
        }
        let taken = if luck < 12 {
            self.rng.random_range(0..batch.len())
        } else {
            batch.len()
        };
        let mut verdicts = Vec::new();
        for item in &batch[..taken] {
            let message: usize = payload::split(&item.message.payload).0[1..]
                .parse()
                .expect("a message number");
            if message.is_multiple_of(REJECTED_ONE_IN) {
                verdicts.push(Verdict::Rejected {
                    reason: DropReason::InternalError,
                    detail: "refused".to_owned(),
                });
            } else {
                self.writes.push((item.id.to_string(), message));
                verdicts.push(Verdict::Done);
            }
        }
        if (12..18).contains(&luck) {
            Written::failed(Failure::new("the response was lost"))
        } else {
            Written {
                verdicts,
                failure: None,
            }
        }
    }
}
