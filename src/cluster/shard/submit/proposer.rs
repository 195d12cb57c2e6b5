//! One shard's proposer: packs the batches that have arrived into the next entry, when `pacing` says
//! that it is due.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use openraft::raft::responder::ProgressResponder;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::raft::estimate::{BYTES_MAX, COMMANDS_MAX, ENTRIES_IN_FLIGHT_MAX, command_bytes};
use crate::raft::{Payload, Raft, TypeConfig};
use crate::replica::{Batch, Proposal};
use crate::shard::clock::ShardClock;

use super::pacing::{Expected, Pace, Pacer};

/// Maximum batches waiting to be proposed. Each origin has only a few in flight.
const QUEUE_BATCHES_MAX: usize = 1024;
/// Delay before retrying a proposal that the leader refused, because it had no quorum or was
/// transferring leadership.
const REFUSED_PAUSE: Duration = Duration::from_millis(20);

type Completion = openraft::type_config::alias::OneshotReceiverOf<
    TypeConfig,
    openraft::raft::ClientWriteResult<TypeConfig>,
>;

/// How often a leader that has just started checks whether it knows the shard's time.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Accepts batches for a shard on its leader.
#[derive(Clone)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<Batch>,
}

impl Proposer {
    pub(crate) fn new() -> (Self, mpsc::Receiver<Batch>) {
        let (queue, batches) = mpsc::channel(QUEUE_BATCHES_MAX);
        (Self { queue }, batches)
    }

    /// Returns false if the queue is full. If an accepted batch is not proposed, its origin resends
    /// it.
    pub(crate) fn offer(&self, batch: Batch) -> bool {
        self.queue.try_send(batch).is_ok()
    }
}

/// A proposal and its pending result.
struct InFlight {
    proposal: Arc<Proposal>,
    completion: Completion,
    started: Instant,
    pace: Pace,
}

/// A batch that is not proposed yet.
struct Waiting {
    batch: Batch,
    bytes: usize,
    pace: Pace,
}

impl Waiting {
    fn new(batch: Batch, pace: Pace) -> Self {
        Self {
            bytes: batch.commands.iter().map(command_bytes).sum(),
            batch,
            pace,
        }
    }
}

/// Proposes until all proposers are gone or the group stopped.
pub(crate) async fn run(
    raft: Raft,
    clock: Arc<ShardClock>,
    expected: Arc<Expected>,
    shards: u16,
    mut queue: mpsc::Receiver<Batch>,
) {
    let mut waiting: VecDeque<Waiting> = VecDeque::new();
    let mut in_flight: VecDeque<InFlight> = VecDeque::new();
    let mut pacer = Pacer::new(&expected, shards, Instant::now());
    let mut received = None;
    loop {
        while waiting.len() < QUEUE_BATCHES_MAX
            && let Some(batch) = received.take().or_else(|| queue.try_recv().ok())
        {
            let pace = pacer.arrived(&batch, Instant::now());
            waiting.push_back(Waiting::new(batch, pace));
        }
        if !waiting.is_empty() && !leads(&raft).await {
            // Their origins resend them to the new leader.
            waiting.clear();
        }
        if !waiting.is_empty() && !clock.may_lead() {
            if queue.is_closed() {
                return;
            }
            tokio::time::sleep(CLOCK_POLL_INTERVAL).await;
            continue;
        }
        // Created before the decision, so that it misses nothing that happens at another shard.
        let expected_arrived = expected.arrived.notified();
        let may_propose = in_flight.len() < ENTRIES_IN_FLIGHT_MAX;
        let mut paced_until = None;
        if may_propose && let Some((first, later)) = waiting.make_contiguous().split_first() {
            let pace = later
                .iter()
                .fold(first.pace.clone(), |all, next| all.join(&next.pace));
            let entries = in_flight.iter().map(|entry| &entry.pace);
            paced_until = pacer
                .wait_until(&pace, entries, Instant::now())
                .filter(|_| !is_full(&waiting));
            if paced_until.is_none()
                && let Some((proposal, pace)) = pack(&mut waiting, clock.now_ms())
            {
                pacer.proposing(&pace, Instant::now());
                let Some(next) = propose(&raft, Arc::new(proposal), pace).await else {
                    return;
                };
                in_flight.push_back(next);
                continue;
            }
        }
        let capacity = may_propose && waiting.len() < QUEUE_BATCHES_MAX;
        tokio::select! {
            biased;
            // First, so that the entry's clients are expected before their next commands are
            // counted.
            done = oldest(&mut in_flight) => {
                let Some(proposed) = in_flight.pop_front() else { continue };
                if done {
                    pacer.committed(&proposed.pace, proposed.started.elapsed(), Instant::now());
                    if !waiting.is_empty() {
                        // The applied entry freed the submitter's window. Yield, so that its next
                        // batch joins the next entry.
                        tokio::task::yield_now().await;
                    }
                    continue;
                }
                match propose_again(&raft, proposed, &mut in_flight).await {
                    Some(again) => in_flight = again,
                    None => return,
                }
            }
            batch = queue.recv(), if capacity => match batch {
                Some(batch) => received = Some(batch),
                None => return,
            },
            () = expected_arrived, if paced_until.is_some() => {}
            Some(()) = OptionFuture::from(paced_until.map(tokio::time::sleep_until)) => {}
        }
    }
}

/// A follower can hear of a new leader, and send it batches, before that leader's metrics show the
/// election. So only Raft's own state can tell that this node does not lead.
async fn leads(raft: &Raft) -> bool {
    if raft.is_leader() {
        return true;
    }
    let state = raft.with_raft_state(|state| state.server_state).await;
    state.is_ok_and(|state| state.is_leader())
}

/// Whether the batches fill an entry.
fn is_full(waiting: &VecDeque<Waiting>) -> bool {
    let sum = |of: fn(&Waiting) -> usize| waiting.iter().map(of).sum::<usize>();
    sum(|waiting| waiting.batch.commands.len()) >= COMMANDS_MAX
        || sum(|waiting| waiting.bytes) >= BYTES_MAX
}

/// Returns `None` if the group has stopped.
async fn propose(raft: &Raft, proposal: Arc<Proposal>, pace: Pace) -> Option<InFlight> {
    let (responder, completion) = ProgressResponder::complete_only();
    raft.client_write_ff(Payload::Shard(Arc::clone(&proposal)), Some(responder))
        .await
        .ok()?;
    Some(InFlight {
        proposal,
        completion,
        started: Instant::now(),
        pace,
    })
}

/// Retries a refused proposal and all later ones, which the replica may have ignored as out of
/// order. A leader refuses while it has no lease or is transferring leadership. A node that no
/// longer leads drops them.
async fn propose_again(
    raft: &Raft,
    refused: InFlight,
    later: &mut VecDeque<InFlight>,
) -> Option<VecDeque<InFlight>> {
    let mut again = vec![(refused.proposal, refused.pace)];
    for next in later.drain(..) {
        let _ = next.completion.await;
        again.push((next.proposal, next.pace));
    }
    tokio::time::sleep(REFUSED_PAUSE).await;
    let mut in_flight = VecDeque::new();
    if leads(raft).await {
        for (proposal, pace) in again {
            in_flight.push_back(propose(raft, proposal, pace).await?);
        }
    }
    Some(in_flight)
}

/// Waits for the oldest proposal, or forever if there is none. Returns false if it was refused.
async fn oldest(in_flight: &mut VecDeque<InFlight>) -> bool {
    match in_flight.front_mut() {
        Some(next) => matches!((&mut next.completion).await, Ok(Ok(_))),
        None => std::future::pending().await,
    }
}

/// Builds one entry stamped `at_ms`, from as many batches as fit but at least one.
fn pack(waiting: &mut VecDeque<Waiting>, at_ms: u64) -> Option<(Proposal, Pace)> {
    let Waiting {
        batch,
        mut bytes,
        mut pace,
    } = waiting.pop_front()?;
    let mut commands = batch.commands.len();
    let mut batches = vec![batch];
    while let Some(next) = waiting.front() {
        commands += next.batch.commands.len();
        bytes += next.bytes;
        if commands > COMMANDS_MAX || bytes > BYTES_MAX {
            break;
        }
        pace = pace.join(&next.pace);
        batches.extend(waiting.pop_front().map(|next| next.batch));
    }
    Some((Proposal { at_ms, batches }, pace))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Command;
    use crate::replica::command::PartCommand;

    fn batch(first_seq: u64, commands: usize) -> Batch {
        let commands = Arc::new(vec![Command::Expire { limit: 1 }; commands]);
        Batch {
            node: 1,
            incarnation: 1,
            first_seq,
            commands,
            is_volatile: false,
        }
    }

    fn waiting(batches: &[Batch]) -> VecDeque<Waiting> {
        let expected = Expected::default();
        let mut pacer = Pacer::new(&expected, 1, Instant::now());
        batches
            .iter()
            .map(|batch| Waiting::new(batch.clone(), pacer.arrived(batch, Instant::now())))
            .collect()
    }

    #[test]
    fn batches_are_packed_in_order_up_to_the_limit() {
        let mut waiting = waiting(&[batch(1, 200), batch(201, 300), batch(501, 100)]);
        let (first, _) = pack(&mut waiting, 7).unwrap();
        assert_eq!(
            first
                .batches
                .iter()
                .map(|b| b.first_seq)
                .collect::<Vec<_>>(),
            [1, 201]
        );
        assert_eq!(first.at_ms, 7);
        let (second, _) = pack(&mut waiting, 7).unwrap();
        assert_eq!(
            second
                .batches
                .iter()
                .map(|b| b.first_seq)
                .collect::<Vec<_>>(),
            [501]
        );
        assert!(waiting.is_empty());
    }

    #[test]
    fn an_entry_is_full_by_its_commands_or_its_bytes() {
        assert!(!is_full(&waiting(&[batch(1, 511)])));
        assert!(is_full(&waiting(&[batch(1, 511), batch(512, 1)])));
        let part = PartCommand {
            bytes_total: 1 << 30,
            offset: 0,
            bytes: vec![0; BYTES_MAX].into(),
        };
        assert!(is_full(&waiting(&[Batch {
            commands: Arc::new(vec![Command::Part(part)]),
            ..batch(1, 1)
        }])));
    }

    #[test]
    fn a_batch_over_the_limit_goes_alone() {
        let mut waiting = waiting(&[batch(1, COMMANDS_MAX * 2), batch(2000, 1)]);
        assert_eq!(pack(&mut waiting, 7).unwrap().0.batches.len(), 1);
    }
}
