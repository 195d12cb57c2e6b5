//! Graceful shutdown. The node reports not ready, stops accepting clients, hands over leadership,
//! disconnects clients at a limited rate, notifies its peers and flushes its data. It stays a
//! cluster member.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use actix_rt::time::{Instant, sleep, timeout};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::{Broker, POLL};
use crate::actor::control::drain::{self, Selection};
use crate::actor::mailbox::messages::HubItem;
use crate::cluster::handle::{ANNOUNCE_SHUTDOWN, HAND_OVER};
use crate::mqtt::ReasonCode;
use crate::replica::ShardId;

/// Time reserved for the stages after disconnecting clients, up to a third of the shutdown timeout.
const RESERVE: Duration = Duration::from_secs(4);
/// Time limit of a fast shutdown.
const FAST_STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// Time allowed for sending DISCONNECT to the clients that remain.
const DISCONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Time allowed for flushing the event log.
const EVENT_LOG_TIMEOUT: Duration = Duration::from_millis(500);
/// Time allowed for storing the commands of closed connections.
const PENDING_TIMEOUT: Duration = Duration::from_secs(1);
/// Time allowed for storing the drops of the stop in its failover.
const DROPS_TIMEOUT: Duration = Duration::from_secs(2);
/// Time allowed for the tasks of services to end.
const SERVICES_TIMEOUT: Duration = Duration::from_secs(1);

/// The shutdown stages in order, as named in the log.
const STAGES: [&str; 7] = [
    "the shutdown delay",
    "handing over leadership",
    "disconnecting clients",
    "storing disconnects",
    "notifying peers",
    "flushing",
    "closing HTTP",
];

impl Broker {
    /// Stops within the configured timeout. Cancelling `fast` skips the delay and the rate limit,
    /// and allows at most 3 s more.
    pub async fn stop(self, fast: CancellationToken) {
        let allowed = self.shutdown.timeout;
        let until = Instant::now() + allowed;
        let stage = AtomicUsize::new(0);
        let in_time = async {
            tokio::select! {
                () = sleep(allowed) => {}
                () = async { fast.cancelled().await; sleep(FAST_STOP_TIMEOUT).await } => {}
            }
        };
        let stopped = tokio::select! {
            () = self.stop_in_order(&fast, until, &stage) => true,
            () = in_time => false,
        };
        if stopped {
            if let Some(socket) = self.admin_socket {
                socket.finish().await;
            }
            let events = self.node.events.clone();
            _ = actix_rt::task::spawn_blocking(move || events.flush(EVENT_LOG_TIMEOUT)).await;
            return;
        }
        tracing::warn!(
            unfinished = STAGES.get(stage.load(Ordering::Relaxed)),
            clients = self.node.connections.load(Ordering::Relaxed),
            leads = ?self.cluster.led_groups(),
            commands_not_stored = self.pending(),
            "shutdown timed out; exiting with work unfinished, but no acknowledged data is lost"
        );
    }

    async fn stop_in_order(&self, fast: &CancellationToken, until: Instant, stage: &AtomicUsize) {
        let begins = |number| stage.store(number, Ordering::Relaxed);
        let sleep_unless_fast = |what: Duration| async move {
            tokio::select! {
                () = sleep(what) => {}
                () = fast.cancelled() => {}
            }
        };
        let reserve = RESERVE.min(self.shutdown.timeout / 3);
        let dropped_before = self.node.metrics.drop_total();
        self.health.set_draining();
        crate::addon::cluster_events::announce_stop(&self.cluster);
        self.cluster.begin_stop();
        sleep_unless_fast(self.shutdown.delay).await;
        for listener in &self.listeners {
            listener.stop();
        }
        self.services.begin_stop();
        begins(1);
        // Before disconnecting clients, so that no leader change interrupts their last commands.
        self.in_cluster(HAND_OVER.min(reserve), |cluster| async move {
            cluster.hand_over().await
        })
        .await;
        begins(2);
        let parting = until.checked_sub(reserve);
        let disconnected = async {
            drain::disconnect_clients(&self.node, Selection::All, parting, || true).await;
        };
        tokio::select! {
            () = disconnected => {}
            () = sleep_unless_fast(parting.map_or(Duration::ZERO, |by| by.saturating_duration_since(Instant::now()))) => {}
        }
        if self.node.connections.load(Ordering::Relaxed) > 0 {
            for hub in self.node.hubs() {
                hub.post(HubItem::CloseAll {
                    reason_code: ReasonCode::ServerShuttingDown,
                    tell_shard: true,
                });
            }
            self.wait(DISCONNECT_TIMEOUT, || {
                self.node.connections.load(Ordering::Relaxed) == 0
            })
            .await;
        }
        begins(3);
        let left = until.saturating_duration_since(Instant::now());
        let storing = self.store_drops(dropped_before, fast);
        _ = timeout(DROPS_TIMEOUT.min(left / 4), storing).await;
        self.services
            .finish_stop(SERVICES_TIMEOUT.min(reserve))
            .await;
        self.wait(PENDING_TIMEOUT.min(reserve), || self.pending() == 0)
            .await;
        begins(4);
        self.in_cluster(ANNOUNCE_SHUTDOWN.min(reserve), |cluster| async move {
            cluster.announce_shutdown().await
        })
        .await;
        begins(5);
        let cluster = self.cluster.clone();
        let _ = self
            .runtime
            .spawn(async move { cluster.close().await })
            .await;
        begins(6);
        for http in &self.http {
            http.stop().await;
        }
        if let Some(api) = &self.api {
            api.stop().await;
        }
        self.declared.abort();
        self.overload.abort();
        self.credentials
            .iter()
            .chain(&self.keys)
            .chain(&self.orphans)
            .for_each(actix_rt::task::JoinHandle::abort);
        for arbiter in &self.arbiters {
            arbiter.stop();
        }
        // On another thread, so that a hung disk cannot block the shutdown timeout.
        let storage = std::sync::Arc::clone(&self.storage);
        if let Err(error) = actix_rt::task::spawn_blocking(move || storage.close()).await {
            tracing::warn!(%error, "the storage was not closed cleanly");
        }
    }

    /// Waits until the queues of the closed connections have reported the messages that they held,
    /// and the record of this failover has them.
    async fn store_drops(&self, dropped_before: u64, fast: &CancellationToken) {
        for arbiter in &self.arbiters {
            // A queue stops in the pass after its client.
            let (passed, has_passed) = oneshot::channel();
            arbiter.spawn(async move {
                tokio::task::yield_now().await;
                _ = passed.send(());
            });
            _ = has_passed.await;
        }
        let dropped = self.node.metrics.drop_total();
        let events = self.services.client().cluster_events();
        while dropped > dropped_before.max(events.stored_drops())
            && self.cluster.reaches_majority()
            && !fast.is_cancelled()
        {
            sleep(POLL).await;
        }
    }

    async fn in_cluster<F>(
        &self,
        allowed: Duration,
        work: impl FnOnce(crate::cluster::Cluster) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let work = self.runtime.spawn(work(self.cluster.clone()));
        let _ = timeout(allowed, work).await;
    }

    async fn wait(&self, allowed: Duration, done: impl Fn() -> bool) {
        let until = Instant::now() + allowed;
        while !done() && Instant::now() < until {
            sleep(POLL).await;
        }
    }

    /// Commands of this node that have no outcome yet.
    fn pending(&self) -> usize {
        (0..self.cluster.shards())
            .map(|shard| self.cluster.pending(ShardId(shard)))
            .sum()
    }
}
