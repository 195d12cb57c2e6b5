//! One shard's proposer: packs what arrived while earlier proposals were in flight into the next
//! entry. In a connect storm it also waits between entries (`storm`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::responder::ProgressResponder;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::raft::estimate::{BYTES_MAX, COMMANDS_MAX, command_bytes};
use crate::raft::type_config::Voters;
use crate::raft::{Payload, Raft, TypeConfig};
use crate::replica::{Batch, Command, Proposal};
use crate::shard::clock::ShardClock;

use super::storm;

/// Maximum batches waiting to be proposed. Each origin has only a few in flight.
const QUEUE_BATCHES_MAX: usize = 1024;
/// Two proposals in flight hide the flush latency. More would only make entries smaller.
const IN_FLIGHT_MAX: usize = 2;
/// A second proposal starts once `1 / PARALLEL_FRACTION` of a full entry is waiting. Any entry
/// costs three nodes as much as several connects, so a few commands finish sooner if they wait for
/// the first proposal and share the next entry.
const PARALLEL_FRACTION: usize = 8;
/// Delay before retrying a proposal that the leader refused, because it had no quorum or was
/// transferring leadership.
const REFUSED_PAUSE: Duration = Duration::from_millis(20);

type Completion = openraft::type_config::alias::OneshotReceiverOf<TypeConfig, openraft::raft::ClientWriteResult<TypeConfig>>;

/// How often a leader that has just started checks whether it knows the shard's time.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Accepts batches for a shard on its leader.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Batch>,
}

impl Proposer {
    pub fn new() -> (Self, mpsc::Receiver<Batch>) {
        let (queue, batches) = mpsc::channel(QUEUE_BATCHES_MAX);
        (Self { queue }, batches)
    }

    /// Returns false if the queue is full. If an accepted batch is not proposed, its origin resends
    /// it.
    pub fn offer(&self, batch: Batch) -> bool {
        self.queue.try_send(batch).is_ok()
    }
}

/// A proposal and its pending result.
struct InFlight {
    proposal: Arc<Proposal>,
    completion: Completion,
    started: Instant,
}

/// Proposes until all proposers are gone or the group stopped.
pub async fn run(raft: Raft, clock: Arc<ShardClock>, mut queue: mpsc::Receiver<Batch>) {
    let mut waiting: VecDeque<Batch> = VecDeque::new();
    let mut in_flight: VecDeque<InFlight> = VecDeque::new();
    let mut round_ends: Option<Instant> = None;
    loop {
        while waiting.len() < QUEUE_BATCHES_MAX
            && let Ok(batch) = queue.try_recv()
        {
            waiting.push_back(batch);
        }
        if !raft.is_leader() {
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
        while is_due(&waiting, in_flight.len(), round_ends.is_some()) {
            round_ends = None;
            let Some(next) = propose(&raft, Arc::new(pack(&mut waiting, clock.now_ms()))).await else { return };
            in_flight.push_back(next);
        }
        debug_assert!(in_flight.len() <= IN_FLIGHT_MAX, "proposals in flight are bounded");
        let capacity = in_flight.len() < IN_FLIGHT_MAX && waiting.len() < QUEUE_BATCHES_MAX;
        tokio::select! {
            biased;
            batch = queue.recv(), if capacity => match batch {
                Some(batch) => waiting.push_back(batch),
                None => return,
            },
            () = sleep_until(round_ends) => round_ends = None,
            done = oldest(&mut in_flight) => {
                let Some(proposed) = in_flight.pop_front() else { continue };
                if done {
                    if in_flight.is_empty() && storm::is_storm(commands_of(&proposed.proposal.batches)) && has_peers(&raft) {
                        round_ends = Some(proposed.started + storm::round(proposed.started.elapsed()));
                    }
                    // The applied entry freed the submitter's window. Yield, so that its next batch
                    // joins the next entry.
                    tokio::task::yield_now().await;
                    continue;
                }
                match propose_again(&raft, proposed, &mut in_flight).await {
                    Some(again) => in_flight = again,
                    None => return,
                }
            }
        }
    }
}

fn commands_of<'a>(batches: impl IntoIterator<Item = &'a Batch>) -> impl Iterator<Item = &'a Command> {
    batches.into_iter().flat_map(|batch| batch.commands.iter())
}

/// Without peers an entry costs little, and a pause would leave the processor idle.
fn has_peers(raft: &Raft) -> bool {
    raft.metrics().borrow_watched().membership_config.voters().nth(1).is_some()
}

/// Without a deadline it waits forever.
async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Whether to propose the waiting batches now, given the number of proposals in flight. During a round,
/// handshakes wait as if a proposal were in flight.
fn is_due(waiting: &VecDeque<Batch>, in_flight: usize, is_in_round: bool) -> bool {
    let commands = || commands_of(waiting);
    let may_wait = || in_flight > 0 || (is_in_round && commands().all(storm::is_handshake));
    let is_much = || {
        commands().count() >= COMMANDS_MAX / PARALLEL_FRACTION
            || commands().map(command_bytes).sum::<usize>() >= BYTES_MAX / PARALLEL_FRACTION
    };
    !waiting.is_empty() && in_flight < IN_FLIGHT_MAX && (!may_wait() || is_much())
}

/// Returns `None` if the group has stopped.
async fn propose(raft: &Raft, proposal: Arc<Proposal>) -> Option<InFlight> {
    let (responder, completion) = ProgressResponder::complete_only();
    raft.client_write_ff(Payload::Shard(Arc::clone(&proposal)), Some(responder)).await.ok()?;
    Some(InFlight { proposal, completion, started: Instant::now() })
}

/// Retries a refused proposal and all later ones, which the replica may have ignored as out of
/// order. A leader refuses while it has no lease or is transferring leadership. A node that no
/// longer leads drops them.
async fn propose_again(raft: &Raft, refused: InFlight, later: &mut VecDeque<InFlight>) -> Option<VecDeque<InFlight>> {
    let mut again = vec![refused.proposal];
    for next in later.drain(..) {
        let _ = next.completion.await;
        again.push(next.proposal);
    }
    tokio::time::sleep(REFUSED_PAUSE).await;
    let mut in_flight = VecDeque::new();
    if raft.is_leader() {
        for proposal in again {
            in_flight.push_back(propose(raft, proposal).await?);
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
fn pack(waiting: &mut VecDeque<Batch>, at_ms: u64) -> Proposal {
    let mut batches = Vec::new();
    let mut commands = 0;
    let mut bytes = 0;
    while let Some(next) = waiting.front() {
        commands += next.commands.len();
        bytes += next.commands.iter().map(command_bytes).sum::<usize>();
        if !batches.is_empty() && (commands > COMMANDS_MAX || bytes > BYTES_MAX) {
            break;
        }
        batches.extend(waiting.pop_front());
    }
    Proposal { at_ms, batches }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::command::PartCommand;

    fn batch(first_seq: u64, commands: usize) -> Batch {
        let commands = Arc::new(vec![Command::Expire { limit: 1 }; commands]);
        Batch { node: 1, incarnation: 1, first_seq, commands, is_volatile: false }
    }

    #[test]
    fn batches_are_packed_in_order_up_to_the_limit() {
        let mut waiting: VecDeque<_> = [batch(1, 200), batch(201, 300), batch(501, 100)].into();
        let first = pack(&mut waiting, 7);
        assert_eq!(first.batches.iter().map(|b| b.first_seq).collect::<Vec<_>>(), [1, 201]);
        assert_eq!(first.at_ms, 7);
        let second = pack(&mut waiting, 7);
        assert_eq!(second.batches.iter().map(|b| b.first_seq).collect::<Vec<_>>(), [501]);
        assert!(waiting.is_empty());
    }

    #[test]
    fn small_batches_wait_for_the_proposal_in_flight_and_large_ones_do_not() {
        let due = |batches: &[Batch]| [0, 1, 2].map(|in_flight| is_due(&batches.iter().cloned().collect(), in_flight, false));
        assert_eq!(due(&[]), [false, false, false]);
        assert_eq!(due(&[batch(1, 63)]), [true, false, false]);
        assert_eq!(due(&[batch(1, 63), batch(64, 1)]), [true, true, false]);
        let part = PartCommand { bytes_total: 1 << 30, offset: 0, bytes: vec![0; BYTES_MAX].into() };
        assert_eq!(due(&[Batch { commands: Arc::new(vec![Command::Part(part)]), ..batch(1, 1) }]), [true, true, false]);
    }

    #[test]
    fn only_a_few_handshakes_wait_for_the_end_of_a_round() {
        let handshakes = |count| Batch { commands: Arc::new(vec![storm::tests::handshake(); count]), ..batch(1, 0) };
        let due = |batches: &[Batch]| [false, true].map(|is_in_round| is_due(&batches.iter().cloned().collect(), 0, is_in_round));
        assert_eq!(due(&[handshakes(63)]), [true, false]);
        assert_eq!(due(&[handshakes(64)]), [true, true]);
        assert_eq!(due(&[handshakes(1), batch(2, 1)]), [true, true]);
    }

    #[test]
    fn a_batch_over_the_limit_goes_alone() {
        let mut waiting: VecDeque<_> = [batch(1, COMMANDS_MAX * 2), batch(2000, 1)].into();
        assert_eq!(pack(&mut waiting, 7).batches.len(), 1);
    }
}
