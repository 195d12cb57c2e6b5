//! Routes the client's messages, answers the session machine, and counts refusals.

use std::collections::VecDeque;
use std::sync::Arc;

use actix::Context;

use crate::actor::client::Client;
use crate::actor::client::deferred::{Deferred, submit_run};
use crate::actor::findings::{Incident, Kind};
use crate::actor::flow::receiver_window::{ReceiverKey, Wait};
use crate::actor::mailbox::clock;
use crate::actor::memory::buffers::byte_budget::BufferCharge;
use crate::actor::order::retain_first::{self, Sender};
use crate::actor::publish::admission::{Admission, AdmissionRefusal, Request, RoomWait, admit};
use crate::actor::publish::backpressure::Offer;
use crate::actor::publish::run::{Joining, Run};
use crate::actor::publish::{self, Published, Routing, sparkplug};
use crate::actor::retained;
use crate::cluster::SubmitError;
use crate::mqtt::packet::PacketId;
use crate::mqtt::{PublishRefusal, ReasonCode, SubscriptionIds};
use crate::replica::{Command, State};
use crate::session::{QuotaCause, Ticket};
use crate::signal::{DropReason, Receiver};

use super::{COUNTED_BYTES_MAX, PublishRequest};

/// A message that waits to be stored.
pub(in crate::actor::client) struct Storing {
    ticket: Ticket,
    /// Its share of `Inbound::storing_bytes`.
    bytes: usize,
    /// A full queue is left out, so the publisher is refused once the others have the message.
    is_refused: bool,
    _charge: Option<BufferCharge>,
}

/// What keeps a message from being routed.
pub(super) struct Blocked {
    pub(super) wait: Wait,
    /// It waits for room, which may take days.
    pub(super) is_for_room: bool,
}

impl Client {
    /// Disconnects if one of the client's messages was not stored, although its result may be
    /// waiting behind earlier requests. The client then sends the message again.
    pub(in crate::actor::client) fn close_if_broken(&mut self, ctx: &mut Context<Self>) {
        if self.is_sequence_broken() && !self.has_ended() {
            self.unavailable();
            self.run_effects(ctx);
        }
    }

    fn is_sequence_broken(&self) -> bool {
        self.inbound
            .sequence
            .as_ref()
            .is_some_and(|sequence| sequence.is_broken())
    }

    pub(in crate::actor::client) fn count_refusal(&self, refusal: PublishRefusal) {
        self.local.node().metrics.own.publish_refused(refusal);
        self.note_refused_publish(refusal);
    }

    /// Routes or refuses a message, or returns what it must wait for. It waits only with a
    /// `position`: whether it is the client's turn, and the receivers that its earlier messages
    /// wait for.
    pub(super) fn route(
        &mut self,
        request: &PublishRequest,
        position: Option<(bool, &[ReceiverKey])>,
    ) -> Option<Blocked> {
        let ticket = request.ticket;
        let message = &request.message;
        let Some(sequence) = self
            .inbound
            .sequence
            .as_ref()
            .filter(|sequence| !sequence.is_broken())
        else {
            // This message would overtake an earlier one that the client must send again.
            self.not_stored();
            return None;
        };
        let node = self.local.node();
        if let Some(identity) = &self.identity
            && node
                .settings
                .prevented
                .is_inbound(&message.topic, identity.client())
        {
            // As in HiveMQ, the message is acknowledged normally.
            self.report_prevented(request, Receiver::Client(identity.client().clone()));
            self.answer_publish(ticket, ReasonCode::Success);
            return None;
        }
        let can_reject = self.identity.as_ref().is_some_and(|identity| {
            retained::limits::can_reject(identity.facts.protocol, message.qos)
        });
        let exchange = self
            .identity
            .as_ref()
            .map(|identity| identity.client())
            .zip(request.receive);
        let matches = self.local.matches(self.connection.connection, message);
        let offer = position.map(|(has_turn, behind)| Offer {
            node,
            has_turn,
            behind,
            now_ms: self.now.wall_ms,
        });
        let has_certificate = sparkplug::has_certificate(node, message);
        let terms = Request {
            can_reject,
            exchange,
            offer,
        };
        let admission = admit(node, message, &matches, terms);
        let is_refused =
            matches!(&admission, Admission::Accept(it) if it.early_drops.refuses_publisher());
        let mut published = match (admission, exchange) {
            (Admission::Accept(reserved), _)
                if retain_first::must_wait(
                    node,
                    message,
                    &matches,
                    &reserved,
                    exchange.is_some(),
                ) || (self.inbound.storing_bytes > 0
                    && retain_first::is_behind(node, message)) =>
            {
                submit_run(&mut self.deferred, node);
                let sender = Sender {
                    sequence: Some(Arc::clone(sequence)),
                    connection: Some(self.connection),
                    receive: exchange.map(|(_, packet_id)| packet_id),
                };
                retain_first::route(node, message, &matches, reserved, sender)
            }
            (Admission::Accept(reserved), None)
                if publish::post_directly(node, message, &matches, &reserved) =>
            {
                Published::Done(publish::code_of(&matches))
            }
            (Admission::Accept(reserved), None) => {
                let mut routing = Routing::new(node, message, &matches, reserved);
                if !has_certificate && let Some(joining) = routing.join() {
                    drop(routing);
                    self.join_run(joining, request, is_refused);
                    return None;
                }
                if routing.waits() {
                    submit_run(&mut self.deferred, node);
                }
                routing.submit(Some(sequence))
            }
            (Admission::Accept(reserved), Some((client, packet_id))) => {
                submit_run(&mut self.deferred, node);
                publish::route_via_outbox(
                    node,
                    message,
                    (client, self.connection, packet_id),
                    &matches,
                    (reserved, None),
                    sequence,
                )
            }
            (Admission::Wait(wait), _) => {
                let is_for_room = false;
                return Some(Blocked { wait, is_for_room });
            }
            (Admission::WaitForRoom(waiting), _) => {
                self.note_wait(&waiting, position.is_some_and(|(has_turn, _)| has_turn));
                return Some(Blocked {
                    wait: waiting.wait,
                    is_for_room: !waiting.is_paced,
                });
            }
            (Admission::Refuse(refusal @ AdmissionRefusal::RetainedLimit), _) => {
                self.count_refusal(PublishRefusal::RetainedLimit);
                self.machine.set_quota_cause(None);
                self.machine
                    .handle_published(ticket, refusal.code(), self.now, &mut self.effects);
                return None;
            }
            (Admission::Refuse(refusal), _) => {
                self.machine.set_quota_cause(refusal.cause());
                Published::Done(refusal.code())
            }
        };
        if has_certificate {
            submit_run(&mut self.deferred, node);
            published = sparkplug::with_certificate(node, message, published, sequence);
        }
        match published {
            Published::Done(_) if is_refused => self.refuse_for_full_queue(ticket),
            Published::Done(code) => self.answer_publish(ticket, code),
            Published::Stored(stored) => {
                let storing = self.begin_storing(request, is_refused);
                self.push_request(Deferred::Publish(stored, storing));
            }
        }
        None
    }

    /// Records a wait for `client why`. A message that `waits_again` counts once.
    fn note_wait(&self, waiting: &RoomWait, waits_again: bool) {
        let Some(identity) = &self.identity else {
            return;
        };
        let queue = waiting.queue.as_deref().unwrap_or_default();
        let cause = waiting.cause.text();
        let incident = Incident::new(Kind::WaitedForRoom, cause, queue, self.now.wall_ms);
        let findings = &self.local.node().findings;
        findings.record(identity.client(), incident.times((!waits_again).into()));
    }

    fn refuse_for_full_queue(&mut self, ticket: Ticket) {
        self.machine.set_quota_cause(Some(QuotaCause::FullQueue));
        self.answer_publish(ticket, ReasonCode::QuotaExceeded);
    }

    /// Reports a prevented message as dropped. The signal names the publisher, because there is no
    /// receiver.
    fn report_prevented(&self, request: &PublishRequest, publisher: Receiver) {
        let node = self.local.node();
        let message = &request.message;
        let kept_back =
            publish::delivery(message, message.qos, message.retain, SubscriptionIds::new());
        let reason = DropReason::ExtensionPreventedInbound;
        node.signals
            .dropped(&kept_back, publisher, reason, clock::wall_ms());
        self.count_refusal(PublishRefusal::Prevented);
    }

    /// Like `route`, for a message that was held or passes held ones. Each of these is a request of
    /// its own, because the number of requests limits them.
    pub(super) fn route_alone(
        &mut self,
        request: &PublishRequest,
        position: Option<(bool, &[ReceiverKey])>,
    ) -> Option<Blocked> {
        let wait = self.route(request, position);
        self.submit_run();
        wait
    }

    fn begin_storing(
        &mut self,
        PublishRequest {
            ticket, message, ..
        }: &PublishRequest,
        is_refused: bool,
    ) -> Storing {
        let bytes = message.memory_bytes().min(COUNTED_BYTES_MAX);
        self.inbound.storing_bytes += bytes;
        let storing = &self.local.node().memory().storing;
        Storing {
            ticket: *ticket,
            bytes,
            is_refused,
            _charge: storing.charge(message.memory_bytes()),
        }
    }

    fn join_run(&mut self, joining: Joining, request: &PublishRequest, is_refused: bool) {
        let storing = self.begin_storing(request, is_refused);
        if let Some(Deferred::Run(run)) = self.deferred.existing().and_then(VecDeque::back_mut)
            && run.takes(&joining)
        {
            return run.push(joining, storing);
        }
        let mut run = Box::new(Run::new(self.inbound.sequence.get_or_insert_default()));
        run.push(joining, storing);
        self.push_request(Deferred::Run(run));
    }

    /// Handles the result of storing a message. The caller runs the effects of a success.
    pub(in crate::actor::client) fn stored(
        &mut self,
        storing: Storing,
        result: Result<ReasonCode, SubmitError>,
        ctx: &mut Context<Self>,
    ) {
        self.inbound.storing_bytes -= storing.bytes;
        match result {
            // No acknowledgement can carry this code. The client's shard closes a connection that
            // it has replaced.
            Ok(ReasonCode::SessionTakenOver) if self.is_current() => {
                self.not_stored();
                self.machine.close_now(&mut self.effects);
            }
            Ok(ReasonCode::SessionTakenOver) => self.count_refusal(PublishRefusal::NotStored),
            Ok(_) if storing.is_refused => self.refuse_for_full_queue(storing.ticket),
            Ok(code) if !code.is_error() => return self.answer_publish(storing.ticket, code),
            Ok(code) => {
                self.machine.set_quota_cause(None);
                self.answer_publish(storing.ticket, code);
            }
            Err(_) => {
                self.not_stored();
                // Earlier results are handled, and later ones must not overtake this one.
                self.machine.close_now(&mut self.effects);
            }
        }
        // A refusal may end the connection, which must happen before the next result is handled.
        self.run_effects(ctx);
    }

    pub(in crate::actor::client) fn answer_publish(&mut self, ticket: Ticket, code: ReasonCode) {
        if code.is_error() {
            self.count_refusal(PublishRefusal::of(code));
        }
        self.machine
            .handle_published(ticket, code, self.now, &mut self.effects);
    }

    /// Disconnects without an acknowledgement, so the client sends the message again.
    pub(super) fn not_stored(&mut self) {
        self.count_refusal(PublishRefusal::NotStored);
        self.unavailable();
    }

    pub(in crate::actor::client) fn release(&mut self, ticket: Ticket, packet_id: PacketId) {
        let Some(identity) = &self.identity else {
            return;
        };
        let command = Command::Release {
            client: identity.client().clone(),
            connection: self.connection,
            packet_id,
        };
        let submitted = self.local.node().submit(identity.shard, command);
        self.defer(submitted, move |outcome, client, ctx| {
            match outcome {
                Ok(_) if client.is_released(packet_id) => {
                    client
                        .machine
                        .handle_released(ticket, client.now, &mut client.effects)
                }
                Ok(_) => {} // the connection was taken over, and `Close` will follow
                Err(_) => client.unavailable(),
            }
            client.run_effects(ctx);
        });
    }

    /// Whether an applied `Release` took effect. The shard ignores it after a takeover. A PUBCOMP
    /// would then let the client reuse the identifier, and the shard would discard that message as
    /// a resend.
    pub(in crate::actor::client) fn is_released(&self, packet_id: PacketId) -> bool {
        let (node, Some(identity)) = (self.local.node(), &self.identity) else {
            return false;
        };
        let is_gone = |state: &State| {
            state
                .stored_session(identity.client())
                .is_none_or(|s| !s.received.contains(&packet_id.get()))
        };
        self.is_current() || node.read(identity.shard, is_gone) == Some(true)
    }

    /// Whether this is the client's connection, according to the local routing table.
    fn is_current(&self) -> bool {
        let own = (
            self.connection.node,
            self.connection.incarnation,
            self.connection.connection,
        );
        let route = self
            .identity
            .as_ref()
            .and_then(|identity| self.local.node().routing.client(identity.client()));
        route.is_some_and(|route| route.state().connection == Some(own))
    }
}
