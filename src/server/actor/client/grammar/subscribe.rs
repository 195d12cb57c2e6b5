//! SUBSCRIBE and UNSUBSCRIBE under KubeMQ's topic grammar, and the subscriptions of a resumed
//! session.

use std::sync::Arc;

use bytestring::ByteString;
use futures_util::future::{OptionFuture, join, join_all};

use crate::actor::client::Client;
use crate::actor::client::subscribe::retained::granted;
use crate::actor::mailbox::patterns::Note;
use crate::mqtt::{ReasonCode, SubscriptionFilter};
use crate::replica::command::SubscriptionRecord;
use crate::replica::event::Outcome;
use crate::replica::{Command, State};
use crate::session::kubemq::{GrammarRefusal, Pattern, Subscribed, Subscriptions, channel};
use crate::session::{Subscription, Ticket};

impl Client {
    pub(super) fn subscribe_with_grammar(&mut self, ticket: Ticket, requests: Vec<Subscription>) {
        let mut codes = Vec::new();
        let mut accepted = Vec::new();
        let mut starts = Vec::new();
        let mut records = Vec::new();
        for request in &requests {
            let checked = self.check_filter(request);
            let Some(state) = self.grammar_state() else {
                return;
            };
            match checked {
                Ok(subscribed) => {
                    accepted.push((codes.len(), subscribed.written.clone()));
                    codes.push(granted(subscribed.options.qos));
                    starts.push(state.connection.subscribe(&subscribed));
                    records.extend(state.subscriptions.insert(subscribed));
                }
                Err(refusal) => {
                    state.connection.note(Note::SubscribeRefused {
                        filter: &request.filter.filter,
                        refusal,
                    });
                    codes.push(refusal.subscribe_code());
                }
            }
        }
        let Some(identity) = &self.identity else {
            return;
        };
        let record = |Subscription {
                          filter,
                          options,
                          identifier,
                      }| SubscriptionRecord {
            filter,
            options,
            identifier,
        };
        let subscriptions: Vec<_> = records.into_iter().map(record).collect();
        let stored = OptionFuture::from((!subscriptions.is_empty()).then(|| {
            let command = Command::Subscribe {
                client: identity.client().clone(),
                connection: self.connection,
                subscriptions,
            };
            self.local.node().submit_everywhere(identity.shard, command)
        }));
        // Messages that wait in a queue must follow the SUBACK.
        self.outbound.begin_subscribing();
        self.defer(
            join(stored, join_all(starts)),
            move |(stored, started), client, ctx| {
                client.outbound.end_subscribing();
                let refused = match stored {
                    None | Some(Ok(Outcome::Subscribed(_))) => None,
                    Some(Ok(Outcome::Refused(code))) if code != ReasonCode::SessionTakenOver => {
                        Some(code)
                    }
                    Some(Ok(_)) => return, // the connection was taken over, and `Close` will follow
                    Some(Err(_)) => {
                        client.unavailable();
                        return client.run_effects(ctx);
                    }
                };
                let mut failed = Vec::new();
                for ((index, written), started) in accepted.into_iter().zip(started) {
                    if let (Some(error), Some(code)) = (
                        refused.or(started.is_error().then_some(started)),
                        codes.get_mut(index),
                    ) {
                        *code = error;
                        failed.push(written);
                    }
                }
                client.remove_subscriptions(&failed);
                client
                    .machine
                    .handle_subscribed(ticket, &codes, client.now, &mut client.effects);
                client.run_effects(ctx);
            },
        );
    }

    fn check_filter(&mut self, request: &Subscription) -> Result<Subscribed, GrammarRefusal> {
        let (Some(grammar), Some(identity)) = (self.machine.kubemq_grammar(), &self.identity)
        else {
            return Err(GrammarRefusal::NotAuthorized);
        };
        let options = (request.options, request.identifier);
        let facts = &identity.facts;
        let mut subscribed = grammar.subscribe(
            &request.filter.filter,
            options,
            &facts.client_id,
            facts.protocol,
        )?;
        if subscribed.pattern == Some(Pattern::Store) {
            subscribed.options.qos = subscribed.options.qos.min(self.store_qos_max());
        }
        if !subscribed.is_allowed(&self.principal) {
            self.note_denial(false, &request.filter.filter, request.options.qos);
            return Err(GrammarRefusal::NotAuthorized);
        }
        let max = self
            .patterns()
            .map_or(usize::MAX, |patterns| patterns.subscriptions_max());
        let limits = self.rules().limits;
        // This leaves out the filters that are not stored yet, which a few packets bound.
        let weight = self.weight_with([request]);
        let allows_another =
            |count: usize| count < max && limits.allows_subscriptions(count + 1, weight);
        let is_full = |known: &Subscriptions| {
            !allows_another(known.len()) && known.get(&subscribed.written).is_none()
        };
        if self
            .grammar_state()
            .is_some_and(|state| is_full(&state.subscriptions))
        {
            self.note_too_many_subscriptions();
            return Err(GrammarRefusal::TooManySubscriptions);
        }
        let is_new = self
            .grammar_state()
            .is_some_and(|state| state.subscriptions.get(&subscribed.written).is_none());
        if is_new && self.reserve_subscriptions([request], weight).is_none() {
            return Err(GrammarRefusal::TooManySubscriptions);
        }
        Ok(subscribed)
    }

    pub(super) fn unsubscribe_with_grammar(
        &mut self,
        ticket: Ticket,
        filters: &[SubscriptionFilter],
    ) {
        let (existed, command) =
            self.take_subscriptions(filters.iter().map(|filter| &filter.filter));
        let Some(identity) = &self.identity else {
            return;
        };
        let stored = OptionFuture::from(
            command.map(|command| self.local.node().submit_everywhere(identity.shard, command)),
        );
        self.defer(stored, move |stored, client, ctx| {
            match stored {
                None | Some(Ok(Outcome::Unsubscribed(_))) => {
                    client.machine.handle_unsubscribed(
                        ticket,
                        &existed,
                        client.now,
                        &mut client.effects,
                    );
                }
                Some(Ok(Outcome::Refused(code))) => client.unsubscribe_refused(code),
                Some(Ok(_)) => {}
                Some(Err(_)) => client.unavailable(),
            }
            client.run_effects(ctx);
        });
    }

    /// Ends subscriptions. Returns whether each existed, and the command that removes their
    /// records.
    fn take_subscriptions<'a>(
        &mut self,
        written: impl Iterator<Item = &'a ByteString>,
    ) -> (Vec<bool>, Option<Command>) {
        let mut existed = Vec::new();
        let mut filters = Vec::new();
        if let Some(state) = self.grammar_state() {
            for written in written {
                let removed = state.subscriptions.remove(written);
                state.connection.unsubscribe(written);
                existed.push(removed.is_some());
                // A restore may have added the record.
                if removed.is_none()
                    && state
                        .subscriptions
                        .iter()
                        .all(|known| known.canonical.filter != *written)
                {
                    let is_events = channel::pattern_of(written) == Some(Pattern::Events);
                    filters.extend(is_events.then(|| SubscriptionFilter {
                        share: None,
                        filter: written.clone(),
                    }));
                }
                filters.extend(removed.into_iter().flatten());
            }
        }
        let client = self
            .identity
            .as_ref()
            .filter(|_| !filters.is_empty())
            .map(|identity| identity.client().clone());
        (
            existed,
            client.map(|client| Command::Unsubscribe {
                client,
                connection: self.connection,
                filters,
            }),
        )
    }

    /// Ends subscriptions without a request from the client.
    fn remove_subscriptions(&mut self, written: &[ByteString]) {
        let (_, command) = self.take_subscriptions(written.iter());
        if let (Some(command), Some(identity)) = (command, &self.identity)
            && self
                .local
                .node()
                .submit_nowait(identity.shard, command)
                .is_err()
        {
            self.unavailable();
        }
    }

    pub(super) fn resume_subscriptions(&mut self) {
        let (Some(grammar), Some(identity)) = (self.machine.kubemq_grammar(), &self.identity)
        else {
            return;
        };
        let read = |state: &State| {
            let stored = |record: &SubscriptionRecord| Subscription {
                filter: record.filter.clone(),
                options: record.options,
                identifier: record.identifier,
            };
            Some(
                state
                    .stored_session(identity.client())?
                    .subscriptions
                    .values()
                    .map(stored)
                    .collect::<Vec<_>>(),
            )
        };
        let stored = self.local.node().read(identity.shard, read).flatten();
        let subscriptions =
            Subscriptions::restore(grammar, &stored.unwrap_or_default(), identity.client());
        let Some(state) = self.grammar_state() else {
            return;
        };
        state.subscriptions = subscriptions;
        self.remove_forbidden();
        let Some(state) = self.grammar_state() else {
            return;
        };
        let starts: Vec<_> = state
            .subscriptions
            .iter()
            .map(|subscribed| state.connection.subscribe(subscribed))
            .collect();
        self.defer(join_all(starts), |started, client, ctx| {
            if started.iter().any(|code| code.is_error()) {
                client.unavailable();
                client.run_effects(ctx);
            }
        });
    }

    /// Ends the subscriptions that the client has lost the permission for.
    pub(in crate::actor::client) fn recheck_grammar_permissions(&mut self) {
        let Some(state) = self
            .extras
            .existing()
            .and_then(|extras| extras.grammar.state.as_mut())
        else {
            return;
        };
        if !Arc::ptr_eq(&state.principal, &self.principal) {
            state.principal = Arc::clone(&self.principal);
            self.remove_forbidden();
        }
    }

    fn remove_forbidden(&mut self) {
        let Some(state) = self.grammar_state() else {
            return;
        };
        let forbidden = state
            .subscriptions
            .iter()
            .filter(|subscribed| !subscribed.is_allowed(&state.principal));
        let forbidden: Vec<ByteString> = forbidden
            .map(|subscribed| subscribed.written.clone())
            .collect();
        for filter in &forbidden {
            state.connection.note(Note::SubscribeRefused {
                filter,
                refusal: GrammarRefusal::NotAuthorized,
            });
        }
        self.remove_subscriptions(&forbidden);
    }
}
