//! QoS 2 messages of persistent sessions, for the patterns other than events. The session stores
//! each Packet Identifier, so that no connection passes on a resend [MQTT-4.3.3-10].

use std::sync::Arc;

use actix::Context;

use crate::actor::client::Client;
use crate::actor::mailbox::patterns::Exchange;
use crate::mqtt::packet::PacketId;
use crate::mqtt::{Message, ReasonCode};
use crate::replica::channel::{ChannelCommand, ChannelOutcome, ChannelRefusal, DurableCommand};
use crate::replica::{Command, Outcome};
use crate::session::Ticket;
use crate::session::kubemq::Pattern;

impl Client {
    /// The exchange of a PUBLISH whose identifier must be stored.
    pub(super) fn exchange(&self, receive: Option<PacketId>) -> Option<Exchange> {
        let packet_id = receive?;
        let identity = self.identity.as_ref()?;
        Some(Exchange {
            client: identity.client().clone(),
            connection: self.connection,
            packet_id,
        })
    }

    /// Handles the answer of `PatternConnection::store_once`.
    pub(super) fn answer_once(&mut self, ticket: Ticket, code: ReasonCode) {
        match code {
            ReasonCode::SessionTakenOver => {} // `Close` will follow
            // The session may have the identifier. After a refusal the client would use it for
            // another message, which would count as a resend.
            ReasonCode::ServerBusy => {
                self.unavailable();
                self.machine.close_now(&mut self.effects);
            }
            code => self.answer_publish(ticket, code),
        }
    }

    /// Sends a request, or without a pattern a message to the client's own reply topic. Neither is
    /// stored, so it follows its identifier and takes effect at most once.
    pub(super) fn pass_on_once(
        &mut self,
        ticket: Ticket,
        exchange: Exchange,
        pattern: Option<Pattern>,
        message: Arc<Message>,
    ) {
        let Some(identity) = &self.identity else {
            return;
        };
        let Exchange {
            client,
            connection,
            packet_id,
        } = exchange;
        let stage = ChannelCommand::from(DurableCommand::Stage {
            client,
            connection,
            packet_id,
            message: None,
        });
        let staged = self.local.node().submit(identity.shard, stage.into());
        let waiting = self.count_waiting(&message);
        self.defer(staged, move |outcome, client, ctx| {
            client.end_waiting(waiting);
            match (outcome, pattern) {
                (Ok(Outcome::Channel(ChannelOutcome::Done)), Some(pattern)) => {
                    let Some(state) = client.grammar_state() else {
                        return;
                    };
                    let answer = state.connection.publish(pattern, &message);
                    client.defer_first(answer, move |code, client, ctx| {
                        client.answer_request(ticket, packet_id, code, ctx)
                    });
                }
                (Ok(Outcome::Channel(ChannelOutcome::Done)), None) => {
                    client.answer_once(ticket, ReasonCode::Success);
                    client.deliver_reply(&message);
                }
                (
                    Ok(Outcome::Channel(ChannelOutcome::Refused(ChannelRefusal::UnknownHolder))),
                    _,
                ) => {} // `Close` will follow
                _ => client.answer_once(ticket, ReasonCode::ServerBusy),
            }
            client.run_effects(ctx);
        });
    }

    /// A refusal frees the identifier [MQTT-4.3.3-9], so the session must forget it first.
    fn answer_request(
        &mut self,
        ticket: Ticket,
        packet_id: PacketId,
        code: ReasonCode,
        ctx: &mut Context<Self>,
    ) {
        if !code.is_error() {
            self.answer_publish(ticket, code);
            return self.run_effects(ctx);
        }
        let Some(identity) = &self.identity else {
            return;
        };
        let release = Command::Release {
            client: identity.client().clone(),
            connection: self.connection,
            packet_id,
        };
        self.defer_first(
            self.local.node().submit(identity.shard, release),
            move |outcome, client, ctx| {
                let is_released = outcome.is_ok() && client.is_released(packet_id);
                client.answer_once(
                    ticket,
                    if is_released {
                        code
                    } else {
                        ReasonCode::ServerBusy
                    },
                );
                client.run_effects(ctx);
            },
        );
    }
}
