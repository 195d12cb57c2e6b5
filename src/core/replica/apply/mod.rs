//! Applies a Raft entry: advances the shard's time, skips resent commands and dispatches the rest.

mod channel;
mod copies;
mod expiry;
mod identity;
mod outbox;
mod queues;
mod restore;
mod retain;
mod scope;
mod sessions;
mod upload;

#[cfg(test)]
mod apply_test;
#[cfg(test)]
mod broadcast_test;
#[cfg(test)]
mod identity_test;
#[cfg(test)]
mod large_payload_test;
#[cfg(test)]
mod property_test;
#[cfg(test)]
mod retained_cursor_test;

use self::scope::Scope;
use crate::fault_injection::{InjectedFault, is_injected};
use crate::mqtt::ReasonCode;

use crate::replica::command::{Batch, Command, Proposal};
use crate::replica::event::{Answer, Applied, Outcome};
use crate::replica::ids::{Incarnation, NodeId};
use crate::replica::records::{QueueOwner, RecordKey};
use crate::replica::sessions::{Ending, WillAction};
use crate::replica::state::State;
use crate::signal::Initiator;

pub use expiry::ExpiryBatch;
#[cfg(test)]
pub(super) use outbox::REPORTED_BYTES_MAX;

/// What to do with a command of a batch.
enum SequenceCheck {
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
        self.begin_presence(index, now_ms);
        let mut scope = Scope::new(index, now_ms);
        scope.out.answers.reserve(
            proposal
                .batches
                .iter()
                .map(|batch| batch.commands.len())
                .sum(),
        );
        for batch in &proposal.batches {
            self.apply_batch(&mut scope, batch);
        }
        self.queues.read_ahead.clear();
        scope.out
    }

    fn apply_batch(&mut self, scope: &mut Scope, batch: &Batch) {
        let node = batch.node;
        let incarnation = batch.incarnation;
        for (seq, command) in (batch.first_seq..=u64::MAX).zip(batch.commands.iter()) {
            match self.admit(node, incarnation, seq) {
                SequenceCheck::Apply => {
                    scope.origin = (node, incarnation, seq);
                    let outcome = self.apply_command(scope, command);
                    self.settle_backlogs(scope);
                    scope.out.answers.push(Answer {
                        node,
                        incarnation,
                        seq,
                        index: scope.index,
                        outcome,
                    });
                }
                SequenceCheck::Known => {}
                SequenceCheck::Refused => break,
            }
        }
    }

    /// Decides whether to apply a command, and if so advances the submitter's sequence number. It
    /// runs per command, because a command may declare its own submitter dead.
    fn admit(&mut self, node: NodeId, incarnation: Incarnation, seq: u64) -> SequenceCheck {
        let progress = self.head.nodes.entry(node).or_default();
        if progress.is_dead(incarnation) || incarnation < progress.incarnation {
            return SequenceCheck::Refused;
        }
        if incarnation > progress.incarnation {
            progress.incarnation = incarnation;
            progress.last_seq = 0;
            self.payloads
                .discard_upload(node, incarnation - 1, &mut self.dirty);
            self.waits
                .restart(self.head.last_at_ms, &mut self.due, &mut self.dirty);
        }
        let progress = self.head.nodes.entry(node).or_default();
        if seq <= progress.last_seq {
            if is_injected(InjectedFault::ResendAppliedAgain) {
                return SequenceCheck::Apply;
            }
            return SequenceCheck::Known;
        }
        if seq != progress.last_seq + 1 {
            return SequenceCheck::Refused;
        }
        progress.last_seq = seq;
        SequenceCheck::Apply
    }

    fn apply_command(&mut self, scope: &mut Scope, command: &Command) -> Outcome {
        match command {
            Command::Connect(connect) => return self.connect(scope, connect, 0),
            Command::ConnectWithin { connect, window } => {
                return self.connect(scope, connect, *window);
            }
            Command::Disconnect {
                client,
                connection,
                initiator,
                reason_code,
                will,
                session_expiry_interval_s,
                sent_seq,
            } => {
                let ending = Ending {
                    initiator: *initiator,
                    reason_code: reason_code.filter(|_| *initiator != Initiator::Unspecified),
                    is_interrupted: *initiator == Initiator::Unspecified
                        && *reason_code == Some(ReasonCode::ServerShuttingDown.byte()),
                    waits_in_version_8: *initiator != Initiator::Client
                        && reason_code.is_some_and(sessions::ending::waits_in_version_8),
                    will: WillAction::of(*will),
                    sent_seq: Some(*sent_seq),
                    session_expiry_interval_s: *session_expiry_interval_s,
                    remove: None,
                };
                self.disconnect(scope, client, *connection, &ending);
            }
            Command::Kick {
                client,
                reason_code,
                will,
            } => self.kick(scope, client, *reason_code, *will, false),
            Command::RemoveSession {
                client,
                reason_code,
                will,
            } => {
                return self.count_deletion(scope, client, |state, scope| {
                    state.kick(scope, client, *reason_code, *will, true);
                });
            }
            Command::RemoveAbandoned {
                client,
                connected_at_ms,
            } => {
                return self.count_deletion(scope, client, |state, scope| {
                    state.remove_abandoned(scope, client, *connected_at_ms);
                });
            }
            Command::NodeDown { node, incarnation } => self.node_down(scope, *node, *incarnation),
            Command::EndLost {
                node,
                incarnation,
                clients,
            } => self.end_lost(scope, *node, *incarnation, clients),
            Command::RestartDeadlines => self.restart_deadlines(scope.now_ms),

            Command::CancelWill {
                client,
                connected_at_ms,
            } => self.cancel_will(scope, client, *connected_at_ms),
            Command::CheckAllWills(checks_all) => self
                .sessions
                .due_wills
                .set_checks_all(*checks_all, &mut self.dirty),
            Command::DecideWills(decisions) => self.decide_wills(scope, decisions),
            Command::RecordLogin {
                client,
                connection,
                login,
            } => self.record_login(client, *connection, login),

            Command::Subscribe {
                client,
                connection,
                subscriptions,
            } => {
                return self.subscribe(scope, client, *connection, subscriptions);
            }
            Command::Unsubscribe {
                client,
                connection,
                filters,
            } => {
                return self.unsubscribe(scope, client, *connection, filters);
            }

            Command::Enqueue { message, targets } => {
                return self.enqueue(scope, message, targets, self.queues.bounds());
            }
            // Outbox consumers do not need `dead`: the publisher's node has already checked for
            // subscribers and raised any signal.
            Command::Receive {
                client,
                connection,
                packet_id,
                message,
                dead: _,
            } => {
                return self.receive(scope, client, *connection, *packet_id, message);
            }
            Command::Release {
                client,
                connection,
                packet_id,
            } => self
                .sessions
                .release(client, *connection, *packet_id, &mut self.dirty),

            Command::Acknowledge {
                client,
                connection,
                steps,
            } => self.acknowledge(scope, client, *connection, steps),
            Command::SetWindow {
                client,
                connection,
                window,
            } => return self.set_window(scope, client, *connection, *window),
            Command::Withhold {
                client,
                connection,
                seqs,
            } => {
                self.withhold(scope, seqs, |state, scope, steps| {
                    state.acknowledge(scope, client, *connection, steps)
                });
            }
            Command::DropRefused {
                client,
                connection,
                group,
                seq,
                refusal,
            } => self.drop_refused(
                scope,
                (client, *connection),
                group.as_deref(),
                *seq,
                refusal,
            ),
            Command::Purge { owner, seqs } => {
                return Outcome::Purged(self.purge(scope, owner, seqs));
            }
            Command::Discard { client, seqs } => {
                let owner = QueueOwner::Session(client.clone());
                return Outcome::Purged(self.purge(scope, &owner, seqs));
            }
            Command::DiscardDamaged { owner, epoch, seqs } => {
                self.discard_damaged(scope, owner, *epoch, seqs)
            }
            Command::DropExcess { owner } => self.drop_excess(scope, owner),
            Command::PurgeUnread { client, before } => {
                return Outcome::Purged(self.purge_unread(scope, client, *before));
            }
            Command::TrimBacklog { backlog } => self.trim_backlog(*backlog),
            Command::DeleteRemoved { owner, through } => {
                (self.queues).delete_removed(owner, *through, &mut self.dirty, &mut self.payloads)
            }

            Command::Declare(declare) => self.declare(scope, declare),
            Command::LendShared {
                group,
                from,
                through,
            } => self
                .groups
                .reserve(group, *from, *through, &mut self.due, &mut self.dirty),
            Command::AcknowledgeShared { group, steps } => {
                self.acknowledge_shared(scope, group, steps)
            }
            Command::WithholdShared { group, seqs } => {
                self.withhold(scope, seqs, |state, scope, steps| {
                    state.acknowledge_shared(scope, group, steps)
                });
            }
            Command::AssignShared { group, assignments } => {
                self.assign_shared(scope, group, assignments, false)
            }
            Command::AssignSharedFrom { group, assignments } => {
                self.assign_shared(scope, group, assignments, true)
            }
            Command::ReturnAssigned {
                client,
                connection,
                seqs,
            } => self.return_assigned(scope, client, *connection, seqs),
            Command::ExemptHeld { group, held } => {
                self.groups.update_held(group, *held, &mut self.dirty)
            }
            Command::AwaitMember { client } => self.await_member(scope, client),
            Command::ReviewBacklog { group, finished } => {
                self.review_backlog(scope, group, finished)
            }
            Command::RemoveGroup { group, next_seq } => self.remove_group(scope, group, *next_seq),
            Command::EndGroup {
                group,
                next_seq,
                annotation,
            } => self.end_group(scope, group, *next_seq, annotation),

            Command::Retain { message } => return self.retain(scope, message),
            Command::ClaimRetained { client, version } => self.claim(scope, client, *version),
            Command::QueueRetained(page) => return self.queue_page(scope, page, &[]),
            Command::QueueCopies { page, digests } => {
                return self.queue_copies(scope, page, digests);
            }
            Command::ClaimCopy(digest) => return self.claim_copy(scope, *digest),
            Command::StoreCopy { digest, message } => {
                return self.store_copy(scope, *digest, message);
            }
            Command::ForgetCopies(digests) => self.forget_copies(digests),
            Command::SetUnconfirmed {
                client,
                connection,
                values,
            } => return self.set_unconfirmed(client, *connection, values),

            Command::Take(take) => return self.take(scope, take),
            Command::TrimOutbox { through } => self.trim_outbox(*through),
            Command::Announce {
                expected,
                texts,
                messages,
            } => return self.announce(scope, expected, texts, messages),

            Command::Expire { limit } => self.expire(scope, *limit, true),
            Command::ExpireUnheard { limit } => self.expire(scope, *limit, false),
            Command::ClockSkew { skew_ms } => self.store_clock_skew(scope.origin.0, *skew_ms),

            Command::Configure { version, grace_s } => {
                self.rules.version = self.rules.version.max(*version);
                self.rules.grace_s = *grace_s;
                self.dirty.mark(RecordKey::Rules);
            }
            Command::SetUnlimited(unlimited) => self.set_unlimited(*unlimited),
            Command::SetLimits(limits) => self.queues.set_limits(*limits, &mut self.dirty),
            Command::SetMemberWait { seconds } => self.waits.set_seconds(*seconds, &mut self.dirty),
            Command::SetShortage(shortage) => {
                self.excesses.set_shortage(*shortage, &mut self.dirty)
            }
            Command::SetExcessMax(max) => self.excesses.set_max(*max, &mut self.dirty),

            Command::Consumer(command) => {
                let detail = command.drop_detail.as_deref();
                return self.apply_consumer(scope, &command.name, &command.action, detail);
            }
            Command::SaveCheckpoint { name, checkpoint } => {
                let (due, dirty) = (&mut self.due, &mut self.dirty);
                return done_if(self.sessions.save_checkpoint(
                    name,
                    checkpoint.clone(),
                    due,
                    dirty,
                ));
            }
            Command::Channel(command) => {
                return Outcome::Channel(self.apply_channel(scope, command));
            }
            Command::Access(command) => {
                return done_if(self.access.apply(command, scope.now_ms, &mut self.dirty));
            }
            Command::Restore(restore) => self.restore(scope, restore),

            Command::Part(part) => self.take_part(scope, part),
            Command::Whole { command, cut } => return self.apply_whole(scope, command, cut),
            Command::Encoded(malformed) => return malformed.outcome(),
            Command::With { options, command } => {
                return self.apply_with(scope, options, command);
            }
            Command::Unheard(command) => return self.apply_bypassing_outbox(scope, command),
        }
        Outcome::Done
    }

    fn store_clock_skew(&mut self, node: NodeId, skew_ms: i64) {
        if skew_ms == 0 {
            self.clock_skews.remove(&node);
        } else {
            self.clock_skews.insert(node, skew_ms);
        }
        self.dirty.mark(RecordKey::ClockSkew(node));
    }

    fn apply_bypassing_outbox(&mut self, scope: &mut Scope, command: &Command) -> Outcome {
        if !matches!(
            command,
            Command::Connect(_) | Command::ConnectWithin { .. } | Command::Disconnect { .. }
        ) {
            return Outcome::Refused(ReasonCode::UnspecifiedError);
        }
        scope.bypass_outbox = true;
        let outcome = self.apply_command(scope, command);
        scope.bypass_outbox = false;
        outcome
    }
}

fn done_if(has_effect: bool) -> Outcome {
    if has_effect {
        Outcome::Done
    } else {
        Outcome::Stale
    }
}
