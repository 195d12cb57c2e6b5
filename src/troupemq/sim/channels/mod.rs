//! Clients of KubeMQ's queues and stores. They run inside each node's process, on the operations
//! that the MQTT and gRPC front ends use, and report to one `Ledger`.

mod group;
mod ledger;
mod reuse;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::actor::ServerContext;
use crate::cluster::random::random;
use crate::kubemq::patterns::channels::{ChannelError, ChannelLimits, Channels, Pattern};
use crate::kubemq::patterns::queue::{Policy, Receive, Received, Settlement};
use crate::kubemq::patterns::store::Start;
use crate::replica::channel::ChannelKey;

use crate::sim::world::World;
use ledger::{Holder, Ledger};

/// Senders use the first queue. The second gets its dead letters and requeued messages.
const QUEUES: [&str; 2] = ["jobs", "second"];
const STORE: &str = "log";
const GROUP: &str = "group";
/// After the faults have ended, all messages must be delivered within this time.
const DRAINED_MS_MAX: u64 = 20_000;

/// The clients of all nodes.
#[derive(Clone)]
pub(crate) struct ChannelClients {
    ledger: Arc<Mutex<Ledger>>,
    has_deletions: bool,
}

/// The clients of one process.
#[derive(Clone)]
struct Process {
    index: usize,
    node: Arc<ServerContext>,
    channels: Channels,
    ledger: Arc<Mutex<Ledger>>,
}

/// Takes messages out of the ledger's holds, also when the process dies.
struct Holding<'a>(&'a Mutex<Ledger>, Holder);

impl Drop for Holding<'_> {
    fn drop(&mut self) {
        self.0.lock().released(self.1);
    }
}

fn below(bound: u64) -> u64 {
    random::<u64>() % bound
}

async fn pause(ms_max: u64) {
    sleep(Duration::from_millis(1 + below(ms_max))).await;
}

impl ChannelClients {
    pub(crate) fn new(has_deletions: bool) -> Self {
        Self {
            ledger: Arc::default(),
            has_deletions,
        }
    }

    /// Starts the clients of a node, on its runtime.
    pub(crate) fn connect(&self, index: usize, node: &Arc<ServerContext>) {
        let channels = Channels::new(Arc::clone(node), ChannelLimits::default());
        tokio::spawn(channels.clone().run());
        let process = Process {
            index,
            node: Arc::clone(node),
            channels,
            ledger: Arc::clone(&self.ledger),
        };
        tokio::spawn(process.clone().send());
        for (queue, hold_ms_max) in [(QUEUES[0], 400), (QUEUES[0], 6_000), (QUEUES[1], 400)] {
            tokio::spawn(process.clone().receive(queue, hold_ms_max));
        }
        tokio::spawn(process.clone().subscribe(false));
        tokio::spawn(process.clone().subscribe(true));
        tokio::spawn(process.clone().share_through_buffers());
        if self.has_deletions {
            tokio::spawn(process.clone().reuse_a_name());
        }
        tokio::spawn(process.share());
    }

    /// Stops the senders, and makes the receivers acknowledge everything.
    pub(crate) fn heal(&self) {
        self.ledger.lock().is_quiet = true;
    }
}

impl Process {
    /// Sends to the queue and the store, without waiting for earlier messages.
    async fn send(self) {
        while !self.ledger.lock().is_quiet {
            let policy = match below(5) {
                0 => Policy {
                    delay_s: 1,
                    ..Policy::default()
                },
                1 => Policy {
                    receive_count_max: 1,
                    dead_letter_queue: QUEUES[1].into(),
                    ..Policy::default()
                },
                _ => Policy::default(),
            };
            let (message, event) = {
                let mut ledger = self.ledger.lock();
                (ledger.new_content(), ledger.new_content())
            };
            let sent = self
                .channels
                .queues()
                .send(QUEUES[0], message.clone(), &policy, None);
            let appended = self.channels.store().append(STORE, event.clone(), None);
            let ledger = Arc::clone(&self.ledger);
            tokio::spawn(async move {
                if sent.await.is_ok() {
                    ledger.lock().sent(&message);
                }
                if let Ok(appended) = appended.await {
                    ledger.lock().appended(appended.sequence, &event);
                }
            });
            pause(400).await;
        }
    }

    async fn receive(self, queue: &'static str, hold_ms_max: u64) {
        loop {
            let options = Receive {
                messages_max: 1 + below(6) as u32,
                wait: Duration::from_millis(below(3) * 500),
                ..Receive::default()
            };
            // Sometimes the caller gives up, as when its connection ends.
            let patience = Duration::from_millis(if below(8) == 0 { below(40) } else { 60_000 });
            let received = timeout(patience, self.channels.queues().receive(queue, options)).await;
            let Ok(Ok(Received {
                messages,
                transaction: Some(transaction),
                ..
            })) = received
            else {
                pause(200).await;
                continue;
            };
            let incarnation = self
                .node
                .cluster()
                .map_or(0, |cluster| cluster.incarnation());
            let holding = Holding(
                &self.ledger,
                self.ledger
                    .lock()
                    .received(self.index, incarnation, &messages),
            );
            let is_quiet = self.ledger.lock().is_quiet;
            pause(if is_quiet { 10 } else { hold_ms_max }).await;
            drop(holding);
            let settlement = match if is_quiet { 9 } else { below(10) } {
                0 => continue,
                1 => Settlement::Reject,
                2 => Settlement::Requeue(QUEUES[1].into()),
                _ => Settlement::Ack,
            };
            if settlement != Settlement::Ack {
                let _ = transaction.settle(None, settlement).await;
                continue;
            }
            self.ledger.lock().acknowledging(&messages);
            match transaction.settle(None, settlement).await {
                Ok(_) => self.ledger.lock().acknowledged(&messages),
                Err(ChannelError::OutcomeUnknown) => {}
                Err(_) => self.ledger.lock().not_acknowledged(&messages),
            }
        }
    }

    /// Follows the store from its first event. A replaying subscriber begins again every few
    /// seconds.
    async fn subscribe(self, replays: bool) {
        loop {
            pause(200).await;
            let Ok(mut subscription) = self
                .channels
                .store()
                .subscribe(STORE, Start::First, None)
                .await
            else {
                continue;
            };
            let follow = async {
                let mut last = 0;
                while let Ok(events) = subscription.next().await {
                    let before = last;
                    last = self
                        .ledger
                        .lock()
                        .delivered(self.index, replays, last, &events);
                    // A cursor that repeats one event would keep the simulated time from advancing.
                    if last <= before {
                        pause(200).await;
                    }
                }
            };
            let _ = timeout(
                Duration::from_secs(if replays { 3 } else { 86_400 }),
                follow,
            )
            .await;
        }
    }

    /// A member of a group on the store.
    async fn share(self) {
        loop {
            pause(200).await;
            let Ok(mut subscription) = self
                .channels
                .store()
                .subscribe(STORE, Start::First, Some(GROUP))
                .await
            else {
                continue;
            };
            while let Ok(events) = subscription.next().await {
                pause(100).await;
                self.ledger.lock().shared(GROUP, &events);
            }
        }
    }
}

impl World {
    /// Passes the findings of the last step to the oracle.
    pub(super) fn check_channels(&mut self) {
        let Some(clients) = &self.nodes[0].channel_clients else {
            return;
        };
        let findings = std::mem::take(&mut clients.ledger.lock().findings);
        findings.lines.iter().for_each(|line| {
            self.oracle
                .trace
                .record(self.now_ms, format_args!("{line}"))
        });
        self.oracle.coverage.merge(&findings.coverage);
        findings
            .failures
            .into_iter()
            .for_each(|failure| self.oracle.fail(failure));
        for (message, holder) in findings.held_again {
            let node = &self.nodes[holder.node];
            if !node.is_paused(self.now_ms) && node.serves_as(holder.incarnation) {
                self.oracle.fail(format!(
                    "{message} was delivered while a live receiver on node {} held it",
                    holder.node
                ));
            }
            self.oracle
                .coverage
                .hit("queue messages taken from a node that was declared dead");
        }
    }

    /// Checks that every acknowledged message was delivered, and that the queues end empty.
    pub(super) fn check_channels_at_rest(&mut self) {
        let Some(clients) = self.nodes[0].channel_clients.clone() else {
            return;
        };
        let missing = |world: &Self| {
            let holds_messages = |name: &&str| {
                let key = ChannelKey::new(Pattern::Queues, *name);
                let summary = world.nodes[0].read(key.shard(world.plan.shards), |state| {
                    state.channel_summary(&key)
                });
                summary
                    .flatten()
                    .is_some_and(|summary| summary.messages > 0)
            };
            let leftover = QUEUES
                .into_iter()
                .find(holds_messages)
                .map(|name| format!("queue {name} still holds messages"));
            clients
                .ledger
                .lock()
                .missing(world.nodes.len())
                .or(leftover)
        };
        let end_ms = self.now_ms + DRAINED_MS_MAX;
        while self.now_ms < end_ms && self.oracle.failure.is_none() && missing(self).is_some() {
            self.step();
        }
        if let Some(what) = missing(self) {
            self.oracle.fail(what);
        }
    }
}
