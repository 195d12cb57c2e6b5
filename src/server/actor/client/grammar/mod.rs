//! Serves a client of a listener with KubeMQ's topic grammar. Events are ordinary messages and
//! subscriptions on their canonical topics, and [`PatternConnection`] reaches the other patterns.
//!
//! | File | Contents |
//! | --- | --- |
//! | `mod.rs` | Opens and closes the connection's state, and handles PUBLISH |
//! | `once.rs` | QoS 2 messages of persistent sessions |
//! | `subscribe.rs` | SUBSCRIBE, UNSUBSCRIBE and the subscriptions of a resumed session |
//! | `deliver.rs` | One copy for each matching filter |

mod deliver;
mod once;
mod subscribe;

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::Context;
use bytestring::ByteString;

use crate::actor::mailbox::inbox::Mailbox;
use crate::actor::mailbox::patterns::{
    Finish, Note, Outlet, PatternClient, PatternConnection, Patterns,
};
use crate::actor::memory::buffers::byte_budget::BufferCharge;
use crate::auth::Principal;
use crate::mqtt::{
    Message, Packet, PatternSource, PublishRefusal, QoS, ReasonCode, UserProperties,
};
use crate::session::kubemq::{
    Destination, GrammarRefusal, Pattern, Subscriptions, WILL_PREFIX, channel,
};
use crate::session::{Effect, Registration, Stage, Ticket};

use super::Client;
use super::inbound::{COUNTED_BYTES_MAX, PublishRequest};

#[derive(Debug, Default)]
pub(super) struct Extras {
    /// Set while the client is connected.
    state: Option<Box<GrammarState>>,
    /// The client's id while it logs in, for the audit log.
    logging_in: Option<Box<str>>,
}

/// The state of a connected client.
struct GrammarState {
    subscriptions: Subscriptions,
    connection: Box<dyn PatternConnection>,
    /// The permissions that the subscriptions were last checked against.
    principal: Arc<Principal>,
    /// Deliveries that ended in this turn.
    finished: Vec<(PatternSource, Finish)>,
    /// Bytes of the replies and further copies of events that wait to be sent.
    untracked_bytes: usize,
    /// The delayed copies of events that the client gets under another topic, by their addresses.
    canonical_topics: BTreeMap<usize, (Arc<Message>, ByteString)>,
}

impl std::fmt::Debug for GrammarState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GrammarState")
            .field("subscriptions", &self.subscriptions)
            .finish_non_exhaustive()
    }
}

impl Client {
    pub(super) fn has_grammar(&self) -> bool {
        self.machine.kubemq_grammar().is_some()
    }

    /// Runs the effects that the grammar changes, and passes on the others.
    pub(super) fn run_with_grammar(&mut self, effect: Effect, ctx: &mut Context<Self>) {
        self.submit_run();
        match &effect {
            Effect::Send(connack @ Packet::Connack(_)) => self.audit_login(connack),
            Effect::Authenticate(input) if input.stage == Stage::Connect => {
                self.extras.get_mut().grammar.logging_in = Some((*input.client_id).into());
            }
            Effect::Close => self.close_grammar(),
            _ => {}
        }
        match effect {
            Effect::Publish {
                ticket,
                message,
                receive,
            } => self.publish_with_grammar(PublishRequest {
                ticket,
                message,
                receive,
            }),
            Effect::Subscribe {
                ticket,
                subscriptions,
            } => self.subscribe_with_grammar(ticket, subscriptions),
            Effect::Unsubscribe { ticket, filters } => {
                self.unsubscribe_with_grammar(ticket, &filters)
            }
            other => self.run_plain(other, ctx),
        }
    }

    /// The window of the session's stored queue. KubeMQ's own window is only for its channels.
    pub(super) fn stored_window(&self, window: usize) -> usize {
        if self.has_grammar() {
            window.min(self.local.node().settings.session.max_inflight.into())
        } else {
            window
        }
    }

    fn patterns(&self) -> Option<Arc<dyn Patterns>> {
        self.has_grammar()
            .then(|| self.local.node().patterns.get())
            .flatten()
    }

    fn grammar_state(&mut self) -> Option<&mut GrammarState> {
        self.extras.existing()?.grammar.state.as_deref_mut()
    }

    fn note(&mut self, note: Note<'_>) {
        if let Some(state) = self.grammar_state() {
            state.connection.note(note);
        }
    }

    /// Applies the limit on connections, and addresses a Will for a channel other than events to
    /// the consumer that takes it there.
    pub(super) fn admit_with_grammar(
        &self,
        registration: &mut Registration,
    ) -> Result<(), ReasonCode> {
        let Some(patterns) = self.patterns() else {
            return Ok(());
        };
        if !patterns.admits(&registration.client_id) {
            return Err(ReasonCode::QuotaExceeded);
        }
        if let Some(will) = &mut registration.will {
            keep_last_of_each_name(&mut will.message.user_properties);
            if channel::pattern_of(&will.message.topic) != Some(Pattern::Events) {
                will.message.topic = [WILL_PREFIX, &will.message.topic].concat().into();
                will.message.qos = QoS::AtLeastOnce;
                will.message.message_expiry_interval = None;
            }
        }
        Ok(())
    }

    /// Attaches a registered connection to the patterns, and resumes its session's subscriptions.
    pub(super) fn open_grammar(&mut self, clean_start: bool, window: usize, resumed: bool) {
        let (Some(patterns), Some(identity)) = (self.patterns(), &self.identity) else {
            return;
        };
        if self.lifecycle.is_closing() {
            return;
        }
        let client = PatternClient {
            facts: Arc::clone(&identity.facts),
            peer: self.accepted.peer(),
            clean_start,
            window,
        };
        let state = GrammarState {
            subscriptions: Subscriptions::default(),
            connection: patterns.open(client, Outlet::new(Mailbox::new(Arc::clone(&self.inbox)))),
            principal: Arc::clone(&self.principal),
            finished: Vec::new(),
            untracked_bytes: 0,
            canonical_topics: BTreeMap::new(),
        };
        self.extras.get_mut().grammar.state = Some(Box::new(state));
        if resumed {
            self.resume_subscriptions();
        }
    }

    fn close_grammar(&mut self) {
        self.report_to_patterns();
        if let Some(extras) = self.extras.existing() {
            extras.grammar.state = None;
        }
    }

    /// Audits a CONNACK that refuses the client's credentials.
    fn audit_login(&mut self, connack: &Packet) {
        use ReasonCode::{BadAuthenticationMethod, BadUserNameOrPassword, NotAuthorized};
        if let Some(client_id) = self
            .extras
            .existing()
            .and_then(|extras| extras.grammar.logging_in.take())
            && let (Packet::Connack(connack), Some(patterns)) = (connack, self.patterns())
            && matches!(
                connack.reason_code,
                BadUserNameOrPassword | BadAuthenticationMethod | NotAuthorized
            )
        {
            patterns.login_refused(&client_id, self.accepted.peer());
        }
    }

    fn publish_with_grammar(
        &mut self,
        PublishRequest {
            ticket,
            mut message,
            receive,
        }: PublishRequest,
    ) {
        // No pattern retains messages.
        Arc::make_mut(&mut message).retain = false;
        let (Some(grammar), Some(identity)) = (self.machine.kubemq_grammar(), &self.identity)
        else {
            return;
        };
        let (pattern, topic) = match grammar.publish(
            (&*message).into(),
            identity.client(),
            identity.facts.protocol,
        ) {
            Ok(Destination::Channel(pattern, topic))
                if self.principal.may_publish(&topic, message.qos, false) =>
            {
                (pattern, topic)
            }
            Ok(Destination::Channel(..)) => {
                return self.refuse_publish(ticket, &message, GrammarRefusal::NotAuthorized);
            }
            Ok(Destination::Reply) => {
                if let Some(exchange) = self.exchange(receive) {
                    return self.pass_on_once(ticket, exchange, None, message);
                }
                self.machine.handle_published(
                    ticket,
                    ReasonCode::Success,
                    self.now,
                    &mut self.effects,
                );
                return self.deliver_reply(&message);
            }
            Err(refusal) => return self.refuse_publish(ticket, &message, refusal),
        };
        let changed = Arc::make_mut(&mut message);
        changed.topic = topic;
        if let Some(expiry_s) = &mut changed.message_expiry_interval {
            *expiry_s = self.patterns().map_or(*expiry_s, |patterns| {
                patterns.message_expiry_max_s().min(*expiry_s)
            });
        }
        keep_last_of_each_name(&mut changed.user_properties);
        if pattern == Pattern::Events {
            self.note(Note::EventPublished(&message));
            return self.publish(PublishRequest {
                ticket,
                message,
                receive,
            });
        }
        let exchange = self.exchange(receive);
        let Some(state) = self.grammar_state() else {
            return;
        };
        let (answer, is_once) = match exchange {
            Some(exchange) if pattern.is_rpc() => {
                return self.pass_on_once(ticket, exchange, Some(pattern), message);
            }
            Some(exchange) => (
                state.connection.store_once(pattern, &message, &exchange),
                true,
            ),
            None => (state.connection.publish(pattern, &message), false),
        };
        let waiting = self.count_waiting(&message);
        self.defer(answer, move |code, client, ctx| {
            client.end_waiting(waiting);
            // An error ends an MQTT 3 connection, because its PUBACK would say that the message is
            // stored.
            if is_once {
                client.answer_once(ticket, code)
            } else {
                client.answer_publish(ticket, code)
            }
            client.run_effects(ctx);
        });
    }

    /// Counts a message that waits for a shard, until the result is passed to `end_waiting`.
    fn count_waiting(&mut self, message: &Message) -> (usize, Option<BufferCharge>) {
        let bytes = message.memory_bytes().min(COUNTED_BYTES_MAX);
        self.inbound.add_storing(bytes);
        (
            bytes,
            self.local
                .node()
                .memory()
                .storing
                .charge(message.memory_bytes()),
        )
    }

    fn end_waiting(&mut self, (bytes, _charge): (usize, Option<BufferCharge>)) {
        self.inbound.remove_storing(bytes);
    }

    fn refuse_publish(&mut self, ticket: Ticket, message: &Message, refusal: GrammarRefusal) {
        self.note(Note::PublishRefused {
            topic: &message.topic,
            refusal,
        });
        if refusal == GrammarRefusal::NotAuthorized {
            self.note_denial(true, &message.topic, message.qos);
        }
        let code = refusal.publish_code();
        self.count_refusal(match refusal {
            GrammarRefusal::RpcNeedsV5 | GrammarRefusal::ResponseTopic => {
                PublishRefusal::TopicInvalid
            }
            _ => PublishRefusal::of(code),
        });
        // As in KubeMQ, an MQTT 3 client gets a plain acknowledgement. These refusals are final, so
        // without one it would repeat the message on every connection.
        let code = if self
            .machine
            .protocol()
            .is_some_and(|protocol| protocol.is_v5())
        {
            code
        } else {
            ReasonCode::Success
        };
        self.machine
            .handle_published(ticket, code, self.now, &mut self.effects);
    }
}

/// User properties are KubeMQ's tags, which are a map.
fn keep_last_of_each_name(properties: &mut UserProperties) {
    let mut index = 0;
    while let Some([(name, _), later @ ..]) = properties.get(index..) {
        if later.iter().any(|(other, _)| other == name) {
            properties.remove(index);
        } else {
            index += 1;
        }
    }
}
