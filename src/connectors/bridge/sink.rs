//! Connects a bridge on the node that runs it, and hands the queued messages to its link.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use troupemq_core::signal::DropReason;
use troupemq_server::actor::mailbox::clock;
use troupemq_server::consumer::{Failure, Item, Reporter, Sink, Skipped, Verdict, Written};
use troupemq_server::internal_client::InternalClient;

use super::connect::connect;
use super::forwarding::{Forwarding, Held};
use super::link::{Job, Link, State};
use super::settings::Bridge;

const SUBACK_WAIT: Duration = Duration::from_secs(10);
/// A link whose subscription was refused is replaced after this time, in order to try again.
const IMPAIRED_FOR: Duration = Duration::from_secs(30);

pub(super) struct BridgeSink {
    bridge: Arc<Bridge>,
    client: InternalClient,
    reporter: Arc<OnceLock<Reporter>>,
    link: Option<Running>,
    one_by_one: bool,
    skipped: Vec<Skipped>,
}

struct Running {
    forwarding: Arc<Forwarding>,
    jobs: mpsc::Sender<Job>,
    state: watch::Receiver<State>,
    since: Instant,
    _task: AbortOnDropHandle<()>,
}

impl BridgeSink {
    pub fn new(bridge: Arc<Bridge>, client: InternalClient, reporter: Arc<OnceLock<Reporter>>) -> Self {
        Self { bridge, client, reporter, link: None, one_by_one: false, skipped: Vec::new() }
    }

    /// The current link, or a new one if that has ended.
    async fn link(&mut self) -> Result<&Running, Failure> {
        let is_usable = |link: &Running| match &*link.state.borrow() {
            State::Subscribing | State::Up => !link.jobs.is_closed(),
            State::Impaired(_) => link.since.elapsed() < IMPAIRED_FOR,
            State::Ended(reason) => {
                tracing::warn!(connector = self.bridge.connector_name(), reason, "the bridge lost its connection and reconnects");
                false
            }
        };
        let link = match self.link.take().filter(is_usable) {
            Some(link) => link,
            None => self.open().await.map_err(Failure::new)?,
        };
        Ok(self.link.insert(link))
    }

    async fn open(&self) -> Result<Running, String> {
        // Retained messages come only once, so the node must be able to store them.
        let node = self.client.node();
        while !node.accepts_messages() {
            sleep(Duration::from_millis(20)).await;
        }
        let cluster_id = node.cluster().and_then(|cluster| cluster.status().cluster_id).unwrap_or_default();
        let forwarding = Arc::new(Forwarding::new(Arc::clone(&self.bridge), &cluster_id));
        let connected = connect(&forwarding).await?;
        tracing::debug!(connector = self.bridge.connector_name(), address = connected.address, "the bridge is connected");
        let ((jobs, queued), (report, mut state)) = (mpsc::channel(1), watch::channel(State::Subscribing));
        let link = Link::new(Arc::clone(&forwarding), self.client.publisher(), Arc::clone(&self.reporter), report);
        let task = AbortOnDropHandle::new(tokio::spawn(link.run(connected, queued)));
        if timeout(SUBACK_WAIT, state.wait_for(|state| *state != State::Subscribing)).await.is_err() {
            return Err("the remote broker does not answer SUBSCRIBE".to_owned());
        }
        if let State::Ended(reason) = &*state.borrow() {
            return Err(reason.clone());
        }
        Ok(Running { forwarding, jobs, state, since: Instant::now(), _task: task })
    }
}

impl Sink for BridgeSink {
    async fn write(&mut self, batch: &[Item]) -> Written {
        let one_by_one = self.one_by_one;
        let link = match self.link().await {
            Ok(link) => link,
            Err(failure) => return Written::failed(failure),
        };
        let (mut packets, mut verdicts, now_ms) = (VecDeque::new(), Vec::with_capacity(batch.len()), clock::wall_ms());
        let mut skipped = Vec::new();
        for (index, item) in batch.iter().enumerate() {
            verdicts.push(match link.forwarding.outbound(&item.message, now_ms) {
                Ok(packet) => {
                    packets.push_back((index, packet));
                    Verdict::Retry
                }
                Err(Held::InvalidTopic) => Verdict::Rejected {
                    reason: DropReason::InternalError,
                    detail: "the remote topic would be empty or too long".to_owned(),
                },
                Err(held) => {
                    let (reason, detail) = held.explain();
                    skipped.push((index, reason, detail));
                    Verdict::Done
                }
            });
        }
        let (reply, outcome) = oneshot::channel();
        // If the link has ended, the reply is dropped.
        _ = link.jobs.send(Job { packets, verdicts, one_by_one, reply }).await;
        let Ok(outcome) = outcome.await else {
            return Written::failed(Failure::new("the connection to the remote broker ended"));
        };
        self.skipped = skipped;
        let has_found = outcome.verdicts.iter().any(|verdict| matches!(verdict, Verdict::Rejected { .. }));
        self.one_by_one = outcome.has_suspects || one_by_one && outcome.failure.is_some() && !has_found;
        // The failure is reported with the result.
        self.link.take_if(|link| outcome.failure.is_some() && matches!(*link.state.borrow(), State::Ended(_)));
        Written { verdicts: outcome.verdicts, failure: outcome.failure.map(Failure::new) }
    }

    fn take_skipped(&mut self) -> Vec<Skipped> {
        std::mem::take(&mut self.skipped)
    }

    async fn check(&mut self) -> Option<Result<(), Failure>> {
        let state = match self.link().await {
            Ok(link) => link.state.borrow().clone(),
            Err(failure) => return Some(Err(failure)),
        };
        let State::Impaired(reason) = state else { return Some(Ok(())) };
        // A failed check would hold up the outgoing messages.
        self.reporter.get().into_iter().for_each(|reporter| reporter.failing(&reason));
        None
    }
}
