//! Applies a Raft entry: advances the shard's time, skips resent commands and dispatches the rest.

use std::collections::{BTreeSet, HashSet};

use ahash::RandomState;
use bytestring::ByteString;

use super::command::{Batch, Command, Proposal};
use super::ending::{Ending, WillAction};
use super::event::{Answer, Applied, Event, Outcome};
use super::ids::{Incarnation, NodeId};
use super::record_key::RecordKey;
use super::report::Reported;
use super::state::State;
use crate::fault_injection::{InjectedFault, is_injected};
use crate::mqtt::{GroupId, ReasonCode};

/// The context of one log entry: its time, its index and the output so far.
#[derive(Debug)]
pub(super) struct Scope {
    pub now_ms: u64,
    pub index: u64,
    /// Ordinal of this entry's last outbox event; 0 before the first.
    pub ordinal: u32,
    pub out: Applied,
    /// Submitter and sequence number of the current command.
    pub origin: (NodeId, Incarnation, u64),
    /// The current command's lifecycle events have no subscribers and bypass the outbox.
    pub bypass_outbox: bool,
    /// A queue refused the current command's message.
    pub refused: bool,
    pub reported: Reported,
    queued: HashSet<ByteString, RandomState>,
    queued_groups: BTreeSet<GroupId>,
}

impl Scope {
    pub(super) fn emit(&mut self, event: Event) {
        self.out.events.push(event);
    }

    /// Emits `Queued` at most once per session and log entry.
    pub(super) fn emit_queued(&mut self, client: &ByteString) {
        if !self.queued.contains(client) {
            self.queued.insert(client.clone());
            self.emit(Event::Queued { client: client.clone() });
        }
    }

    pub(super) fn emit_group_queued(&mut self, group: &GroupId) {
        if !self.queued_groups.contains(group) {
            self.queued_groups.insert(group.clone());
            self.emit(Event::GroupQueued { group: group.clone() });
        }
    }

    /// A later session with the same client id gets its own `Queued` event.
    pub(super) fn emit_session_removed(&mut self, client: ByteString, expired_at_ms: Option<u64>) {
        self.queued.remove(&client);
        self.emit(Event::SessionRemoved { client, expired_at_ms });
    }

    pub(super) fn emit_group_removed(&mut self, group: GroupId) {
        self.queued_groups.remove(&group);
        self.emit(Event::GroupRemoved { group });
    }
}

/// What to do with a command of a batch.
enum Admission {
    Apply,
    /// Applied before: a resend.
    Known,
    /// A gap, or a dead incarnation. The rest of the batch cannot be applied either.
    Refused,
}

impl State {
    /// Applies one Raft entry.
    pub fn apply(&mut self, index: u64, proposal: &Proposal) -> Applied {
        let now_ms = proposal.at_ms.max(self.head.last_at_ms);
        self.head.last_at_ms = now_ms;
        self.dirty.mark(RecordKey::Head);
        let mut scope = Scope {
            now_ms,
            index,
            ordinal: 0,
            out: Applied::default(),
            origin: (0, 0, 0),
            bypass_outbox: false,
            refused: false,
            reported: Reported::default(),
            queued: HashSet::default(),
            queued_groups: BTreeSet::new(),
        };
        scope.out.answers.reserve(proposal.batches.iter().map(|batch| batch.commands.len()).sum());
        for batch in &proposal.batches {
            self.apply_batch(&mut scope, batch);
        }
        self.read_ahead.clear();
        scope.out
    }

    fn apply_batch(&mut self, scope: &mut Scope, batch: &Batch) {
        let (node, incarnation) = (batch.node, batch.incarnation);
        for (seq, command) in (batch.first_seq..=u64::MAX).zip(batch.commands.iter()) {
            match self.admit(node, incarnation, seq) {
                Admission::Apply => {
                    scope.origin = (node, incarnation, seq);
                    let outcome = self.apply_command(scope, command);
                    scope.out.answers.push(Answer { node, incarnation, seq, index: scope.index, outcome });
                }
                Admission::Known => {}
                Admission::Refused => break,
            }
        }
    }

    /// Decides whether to apply a command, and if so advances the submitter's sequence number. It
    /// runs per command, because a command may declare its own submitter dead.
    fn admit(&mut self, node: NodeId, incarnation: Incarnation, seq: u64) -> Admission {
        let progress = self.head.nodes.entry(node).or_default();
        if progress.is_dead(incarnation) || incarnation < progress.incarnation {
            return Admission::Refused;
        }
        if incarnation > progress.incarnation {
            progress.incarnation = incarnation;
            progress.last_seq = 0;
            self.discard_upload(node, incarnation - 1);
        }
        let progress = self.head.nodes.entry(node).or_default();
        if seq <= progress.last_seq {
            if is_injected(InjectedFault::ResendAppliedAgain) {
                return Admission::Apply;
            }
            return Admission::Known;
        }
        if seq != progress.last_seq + 1 {
            return Admission::Refused;
        }
        progress.last_seq = seq;
        Admission::Apply
    }

    pub(super) fn apply_command(&mut self, scope: &mut Scope, command: &Command) -> Outcome {
        match command {
            Command::Connect(connect) => return self.connect(scope, connect, 0),
            Command::ConnectWithin { connect, window } => return self.connect(scope, connect, *window),
            Command::Disconnect { client, connection, initiator, reason_code, will, session_expiry_interval_s, sent_seq } => {
                let ending = Ending {
                    initiator: *initiator,
                    reason_code: *reason_code,
                    will: WillAction::of(*will),
                    sent_seq: Some(*sent_seq),
                    session_expiry_interval_s: *session_expiry_interval_s,
                    remove: false,
                };
                self.disconnect(scope, client, *connection, &ending);
            }
            Command::NodeDown { node, incarnation } => self.node_down(scope, *node, *incarnation),
            Command::Subscribe { client, connection, subscriptions } => {
                return self.subscribe(scope, client, *connection, subscriptions);
            }
            Command::Unsubscribe { client, connection, filters } => {
                return self.unsubscribe(scope, client, *connection, filters);
            }
            Command::Enqueue { message, targets } => return self.enqueue(scope, message, targets, self.bounds()),
            // Outbox consumers do not need `dead`: the publisher's node has already checked for
            // subscribers and raised any signal.
            Command::Receive { client, connection, packet_id, message, dead: _ } => {
                return self.receive(scope, client, *connection, *packet_id, message);
            }
            Command::Release { client, connection, packet_id } => self.release(client, *connection, *packet_id),
            Command::Acknowledge { client, connection, steps } => self.acknowledge(scope, client, *connection, steps),
            Command::AcknowledgeShared { group, steps } => self.acknowledge_shared(scope, group, steps),
            Command::AssignShared { group, assignments } => self.assign_shared(scope, group, assignments, false),
            Command::AssignSharedFrom { group, assignments } => self.assign_shared(scope, group, assignments, true),
            Command::LendShared { group, from, through } => self.reserve_shared(group, *from, *through),
            Command::RemoveGroup { group, next_seq } => self.remove_group(scope, group, *next_seq),
            Command::QueueRetained(page) => return self.queue_retained(scope, page),
            Command::Restore(restore) => self.restore(scope, restore),
            Command::Channel(command) => return self.apply_channel(scope, command),
            Command::Consumer(command) => return self.apply_consumer(scope, command),
            Command::Retain { message } => self.retain(scope.now_ms, message),
            Command::Take(take) => return self.take(scope, take),
            Command::TrimOutbox { through } => self.trim_outbox(*through),
            Command::Expire { limit } => self.expire(scope, *limit, true),
            Command::ExpireUnheard { limit } => self.expire(scope, *limit, false),
            Command::SetLimits(limits) => self.set_limits(*limits),
            Command::RemoveSession { client, reason_code, will } => self.kick(scope, client, *reason_code, *will, true),
            Command::Kick { client, reason_code, will } => self.kick(scope, client, *reason_code, *will, false),
            Command::Discard { client, seqs } => self.discard(scope, client, seqs),
            Command::Declare(declare) => self.declare(scope, declare),
            Command::Part(part) => self.take_part(scope, part),
            Command::Whole { command, cut } => return self.apply_whole(scope, command, cut),
            Command::ClockSkew { skew_ms } => self.store_clock_skew(scope.origin.0, *skew_ms),
            Command::Unheard(command) => return self.apply_bypassing_outbox(scope, command),
        }
        Outcome::Done
    }
}

impl State {
    fn apply_bypassing_outbox(&mut self, scope: &mut Scope, command: &Command) -> Outcome {
        if !matches!(command, Command::Connect(_) | Command::ConnectWithin { .. } | Command::Disconnect { .. }) {
            return Outcome::Refused(ReasonCode::UnspecifiedError);
        }
        scope.bypass_outbox = true;
        let outcome = self.apply_command(scope, command);
        scope.bypass_outbox = false;
        outcome
    }
}

/// The outcome of a command from a connection that is no longer the session's current one.
pub(super) fn superseded() -> Outcome {
    Outcome::Refused(ReasonCode::SessionTakenOver)
}
