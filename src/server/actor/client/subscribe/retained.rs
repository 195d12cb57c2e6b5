//! Answers a SUBSCRIBE, and starts the delivery of its retained messages (`retained`).

use std::collections::BTreeSet;

use bytestring::ByteString;

use crate::actor::client::Client;
use crate::actor::context::ServerContext;
use crate::actor::mailbox::messages::Identity;
use crate::actor::queue::QueueItem;
use crate::actor::retained::{Page, RetainedFeed, Wanted, Watch, is_nothing_retained};
use crate::mqtt::{QoS, ReasonCode};
use crate::replica::retained_cursor::{RetainedCursor, RetainedPage};
use crate::replica::{ConnectionRef, ShardId, State};
use crate::session::{Subscription, Ticket};

impl Client {
    /// Call this before a SUBSCRIBE is submitted, and pass the result to `subscribed`.
    pub(super) fn watch_retained(
        &self,
        identity: &Identity,
        subscriptions: &[Subscription],
    ) -> Watch {
        let next_seq = |state: &State| {
            state
                .stored_session(identity.client())
                .map(|session| session.end_seq())
        };
        let live_from_seq = identity
            .persistent
            .then(|| self.local.node().read(identity.shard, next_seq)?)
            .flatten()
            .unwrap_or(u64::MAX);
        let candidates = if is_nothing_retained(self.local.node()) {
            &[]
        } else {
            subscriptions
        };
        let wanted = candidates.iter().filter(|new| gets_retained(new, false));
        Watch::start(
            &self.local,
            self.connection.connection,
            live_from_seq,
            wanted.map(|new| new.filter.filter.clone()),
        )
    }

    /// Whether the SUBSCRIBE should store cursors, because its first page would need a commit. The
    /// answer may be outdated when the command is applied, which costs only time.
    pub(super) fn expects_page(&self, identity: &Identity, subscriptions: &[Subscription]) -> bool {
        let node = &**self.local.node();
        if !identity.persistent || is_nothing_retained(node) {
            return false;
        }
        let mut feed = RetainedFeed::new(0);
        let mut page = Page::default();
        for new in subscriptions.iter().filter(|new| gets_retained(new, false)) {
            feed.subscribe(wanted(new, identity), &[], &mut page, node);
        }
        page.for_shard(identity.client(), self.connection)
            .is_some_and(|page| may_follow_suback(&page))
    }

    /// Sends SUBACK and the matching retained messages.
    ///
    /// A persistent session that has its SUBACK must get all pages, even if this node fails. So the
    /// SUBACK waits for the first page, unless the shard has a cursor at the start of each
    /// subscription. The session's next connection would then read that page again.
    pub(super) fn subscribed(
        &mut self,
        (ticket, watch): (Ticket, Watch),
        subscriptions: &[Subscription],
        (existed, has_cursors): (&[bool], bool),
        identity: &Identity,
    ) {
        let codes: Vec<ReasonCode> = subscriptions
            .iter()
            .map(|subscription| granted(subscription.options.qos))
            .collect();
        let connection = self.connection.connection;
        let has_feed = self
            .local
            .queue(connection)
            .is_some_and(|queue| queue.retained.borrow().is_some());
        if !has_feed && !has_cursors && is_nothing_retained(self.local.node()) {
            return self.send_suback(ticket, &codes);
        }
        let (mut feed, page) = self.first_page(&watch, subscriptions, existed, identity);
        let mut page = page.for_shard(identity.client(), self.connection);
        let mut delays_suback = true;
        if has_cursors {
            let started: Vec<&ByteString> = subscriptions
                .iter()
                .zip(existed)
                .filter(|(new, existed)| gets_retained(new, **existed))
                .map(|(new, _)| &new.filter.filter)
                .collect();
            page = with_ended_cursors(page, &started, (identity, self.connection));
            // A running feed may have submitted a page that moves one of the cursors.
            delays_suback = has_feed
                || !page.as_ref().is_none_or(may_follow_suback)
                || !self.has_start_cursors(identity, &started);
        }
        if page.is_some() || self.first_pages().is_some() {
            let suback = (ticket, codes);
            self.add_first_page(page, suback, delays_suback, &mut feed, identity);
        } else {
            self.send_suback(ticket, &codes);
        }
        // Most subscriptions match no retained message, and need no queue actor yet.
        if !feed.is_finished() {
            self.local.post(connection, QueueItem::Queued);
            if let Some(queue) = self.local.queue(connection) {
                queue.retained.replace(Some(feed));
            }
        }
    }

    pub(super) fn send_suback(&mut self, ticket: Ticket, codes: &[ReasonCode]) {
        self.machine
            .handle_subscribed(ticket, codes, self.now, &mut self.effects);
    }

    /// Whether the shard has a cursor at the start for each filter. A later command of the
    /// connection may have changed one.
    fn has_start_cursors(&self, identity: &Identity, filters: &[&ByteString]) -> bool {
        let start = RetainedCursor::start_of(ShardId(0));
        let read = |state: &State| {
            let at_start: BTreeSet<&ByteString> = state
                .retained_cursors(identity.client())
                .filter_map(|(filter, cursor)| (*cursor == start).then_some(filter))
                .collect();
            filters.iter().all(|filter| at_start.contains(filter))
        };
        self.local.node().read(identity.shard, read) == Some(true)
    }

    /// Takes the connection's feed from its queue actor, and adds the new subscriptions.
    fn first_page(
        &self,
        watch: &Watch,
        subscriptions: &[Subscription],
        existed: &[bool],
        identity: &Identity,
    ) -> (Box<RetainedFeed>, Page) {
        let running = self
            .local
            .queue(self.connection.connection)
            .and_then(|queue| queue.retained.take());
        let mut feed = running.unwrap_or_else(|| Box::new(RetainedFeed::new(watch.live_from_seq)));
        let mut page = Page::within(self.local.node().page_bytes_max());
        let seen = watch.seen();
        for (new, existed) in subscriptions.iter().zip(existed) {
            if gets_retained(new, *existed) {
                let source = &**self.local.node();
                feed.subscribe(wanted(new, identity), &seen, &mut page, source);
            } else if !existed && new.filter.share.is_none() {
                feed.discard(&new.filter.filter, &mut page);
            }
        }
        (feed, page)
    }
}

/// Makes the first page delete the cursors of the `started` subscriptions that it completes.
fn with_ended_cursors(
    page: Option<RetainedPage>,
    started: &[&ByteString],
    (identity, connection): (&Identity, ConnectionRef),
) -> Option<RetainedPage> {
    if started.is_empty() {
        return page;
    }
    let mut page = page.unwrap_or_else(|| RetainedPage {
        client: identity.client().clone(),
        connection,
        entries: Vec::new(),
        cursors: Vec::new(),
    });
    let moved: BTreeSet<ByteString> = page.cursors.iter().map(|(of, _)| of.clone()).collect();
    let ended = started.iter().filter(|filter| !moved.contains(**filter));
    page.cursors
        .extend(ended.map(|filter| (ByteString::clone(filter), None)));
    Some(page)
}

/// A live message can be queued before a page that follows the SUBACK. The retained message of its
/// topic is then sent first from memory, which is not possible with QoS 2.
fn may_follow_suback(page: &RetainedPage) -> bool {
    page.entries.iter().all(|it| it.qos != QoS::ExactlyOnce)
}

fn wanted(subscription: &Subscription, identity: &Identity) -> Wanted {
    Wanted {
        filter: subscription.filter.filter.clone(),
        qos: subscription.options.qos,
        identifier: subscription.identifier,
        is_durable: identity.persistent,
    }
}

/// A shared subscription gets no retained messages (MQTT 5 section 4.8.2).
fn gets_retained(subscription: &Subscription, existed: bool) -> bool {
    subscription.filter.share.is_none() && wants_retained(subscription, existed)
}

pub(crate) fn wants_retained(subscription: &Subscription, existed: bool) -> bool {
    RetainedCursor::is_wanted(subscription.options.retain_handling, existed)
}

pub(in crate::actor::client) fn granted(qos: QoS) -> ReasonCode {
    match qos {
        QoS::AtMostOnce => ReasonCode::Success,
        QoS::AtLeastOnce => ReasonCode::GrantedQoS1,
        QoS::ExactlyOnce => ReasonCode::GrantedQoS2,
    }
}

/// Whether the connection owns its session, according to the local routing table.
pub(crate) fn is_current(
    node: &ServerContext,
    connection: ConnectionRef,
    identity: &Identity,
) -> bool {
    let route = node
        .routing
        .client(identity.client())
        .and_then(|route| route.state().connection);
    route == Some(connection.key())
}
