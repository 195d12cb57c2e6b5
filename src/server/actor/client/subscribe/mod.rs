//! Stores a client's SUBSCRIBE and UNSUBSCRIBE in its shard, and answers them once all nodes have them.
//!
//! `limit` first counts and charges the subscriptions. `retained` starts their retained messages,
//! and `first_pages` stores those of a persistent session.

mod first_pages;
mod limit;
pub mod retained;

use std::collections::BTreeSet;

use actix::Context;
use bytestring::ByteString;
use futures_util::future::{join, join_all};

use crate::actor::findings::Kind;
use crate::actor::memory::state::disk_budget::StoredCharge;
use crate::actor::shared;
use crate::cluster::SubmitError;
use crate::mqtt::{GroupId, ReasonCode, SubscriptionFilter};
use crate::replica::command::SubscriptionRecord;
use crate::replica::event::Outcome;
use crate::replica::large_payload::INLINE_BYTES_MAX;
use crate::replica::presence_read::Start;
use crate::replica::{Command, CommandOption};
use crate::session::{Subscription, Ticket};
use crate::signal::presence_topic::is_presence;

use super::Client;
use super::deferred::Deferred;
use first_pages::FirstPages;
use retained::wants_retained;

#[derive(Debug, Default)]
pub(super) struct Extras {
    /// A SUBSCRIBE waits for the earlier requests, so that the session's subscriptions can be
    /// counted.
    counts_subscriptions: bool,
    /// Set only during `poll_deferred`.
    first_pages: Option<Box<FirstPages>>,
}

/// What a filter takes of its shard's limit on pending commands, which one client must not use up.
fn pending_bytes(filter: &SubscriptionFilter) -> usize {
    size_of::<SubscriptionRecord>()
        + filter.filter.len()
        + filter.share.as_ref().map_or(0, |share| share.len())
}

impl Client {
    /// A SUBSCRIBE that changes nothing needs no command. So a returning client costs one commit.
    pub(super) fn subscribe(
        &mut self,
        ticket: Ticket,
        subscriptions: Vec<Subscription>,
        charge: Option<StoredCharge>,
    ) {
        let Some(identity) = self.identity.clone() else {
            return;
        };
        let records: Vec<SubscriptionRecord> = subscriptions
            .iter()
            .map(|s| SubscriptionRecord {
                filter: s.filter.clone(),
                options: s.options,
                identifier: s.identifier,
            })
            .collect();
        let shard = identity.shard;
        let id = identity.client().clone();
        let connection = self.connection;
        let watch = self.watch_retained(&identity, &subscriptions);
        let bytes: usize = subscriptions
            .iter()
            .map(|subscription| pending_bytes(&subscription.filter))
            .sum();
        self.inbound.add_storing(bytes);
        // A live message may still be on its way to the retained store. The command is ordered
        // after it.
        let may_confirm = !self.may_change_subscriptions()
            && !self.local.got_live_retained(connection.connection);
        let cluster = self.local.node().cluster().filter(|_| may_confirm);
        let confirmed =
            cluster.and_then(|it| it.confirm_subscriptions(shard, (&id, connection), &records));
        // A larger command with an option would be uploaded in parts, and later ones could pass it.
        let has_cursors = confirmed.is_none()
            && bytes <= INLINE_BYTES_MAX / 2
            && self.expects_page(&identity, &subscriptions);
        let answer = move |outcome: Result<Outcome, SubmitError>,
                           client: &mut Self,
                           ctx: &mut Context<Self>| {
            drop(charge);
            client.inbound.remove_storing(bytes);
            match outcome {
                Ok(Outcome::Subscribed(existed)) => {
                    let stored = (existed.as_slice(), has_cursors);
                    client.subscribed((ticket, watch), &subscriptions, stored, &identity);
                    client.start_presence(&subscriptions, &existed);
                }
                Ok(Outcome::Refused(code)) if code != ReasonCode::SessionTakenOver => {
                    let codes = vec![code; subscriptions.len()];
                    client.machine.handle_subscribed(
                        ticket,
                        &codes,
                        client.now,
                        &mut client.effects,
                    );
                }
                Ok(_) => {} // the connection was taken over, and `Close` will follow
                Err(_) => client.unavailable(),
            }
            client.run_effects(ctx);
        };
        if let Some(confirmed) = confirmed {
            let existed = vec![true; records.len()];
            return self.defer_subscribe(
                Deferred::Confirm,
                async move { confirmed.await.map(|()| Outcome::Subscribed(existed)) },
                answer,
            );
        }
        let mut command = Command::Subscribe {
            client: id,
            connection,
            subscriptions: records,
        };
        if has_cursors {
            command = Command::With {
                options: vec![CommandOption::StartCursors],
                command: Box::new(command),
            };
        }
        let submitted = self.local.node().submit_everywhere(shard, command);
        self.defer_subscribe(Deferred::Subscribe, submitted, answer);
    }

    fn is_presence(&self, filter: &SubscriptionFilter) -> bool {
        self.local.node().presence.is_enabled
            && filter.share.is_none()
            && is_presence(&filter.filter)
    }

    fn start_presence(&self, subscriptions: &[Subscription], existed: &[bool]) {
        for (subscription, existed) in subscriptions
            .iter()
            .zip(existed)
            .filter(|(new, _)| self.is_presence(&new.filter))
        {
            let start = if wants_retained(subscription, *existed) {
                Start::Snapshot
            } else {
                Start::Changes
            };
            let filter = &subscription.filter.filter;
            self.local
                .change_presence(self.connection.connection, |feeds| {
                    feeds.subscribe(self.local.node(), filter, start)
                });
        }
    }

    /// Disconnects, because UNSUBACK has no code for a limit, and in MQTT 3 none for any failure.
    pub(super) fn unsubscribe_refused(&mut self, code: ReasonCode) {
        // A connection that was taken over is closed by its shard instead.
        if code != ReasonCode::SessionTakenOver {
            self.disconnect(
                Kind::ClosedAtLimit,
                code,
                "the UNSUBSCRIBE cannot be stored",
            );
        }
    }

    /// Makes those of the groups wait that hold messages, and resolves when all nodes know. If that
    /// fails, their dispatchers do it.
    fn review_backlogs(&mut self, groups: Vec<GroupId>) -> impl Future + use<> {
        self.report_shared();
        let node = self.local.node();
        let mut shards = BTreeSet::new();
        for group in groups {
            if let Some((shard, review)) = shared::review_backlog(node, group)
                && node.submit_nowait(shard, review).is_ok()
            {
                shards.insert(shard);
            }
        }
        let barriers: Vec<_> = shards
            .into_iter()
            .filter_map(|shard| Some(node.cluster()?.barrier(shard)))
            .collect();
        join_all(barriers)
    }

    pub(super) fn unsubscribe(&mut self, ticket: Ticket, filters: Vec<SubscriptionFilter>) {
        let Some(identity) = &self.identity else {
            return;
        };
        let bytes: usize = filters.iter().map(pending_bytes).sum();
        self.inbound.add_storing(bytes);
        let presence: Vec<ByteString> = filters
            .iter()
            .filter(|it| self.is_presence(it))
            .map(|it| it.filter.clone())
            .collect();
        let groups: Vec<GroupId> = filters
            .iter()
            .filter_map(|it| {
                Some(GroupId {
                    share: it.share.clone()?,
                    filter: it.filter.clone(),
                })
            })
            .collect();
        let command = Command::Unsubscribe {
            client: identity.client().clone(),
            connection: self.connection,
            filters,
        };
        let unsubscribed = self.local.node().submit_everywhere(identity.shard, command);
        let reviewed = self.review_backlogs(groups);
        let submitted = async move { join(unsubscribed, reviewed).await.0 };
        self.defer_subscribe(
            Deferred::Unsubscribe,
            submitted,
            move |outcome, client, ctx| {
                client.inbound.remove_storing(bytes);
                match outcome {
                    Ok(Outcome::Unsubscribed(existed)) => {
                        for filter in presence {
                            client
                                .local
                                .change_presence(client.connection.connection, |feeds| {
                                    feeds.unsubscribe(&filter)
                                });
                        }
                        client.unsubscribed(ticket, existed);
                    }
                    Ok(Outcome::Refused(code)) => client.unsubscribe_refused(code),
                    Ok(_) => {}
                    Err(_) => client.unavailable(),
                }
                client.run_effects(ctx);
            },
        );
    }
}
