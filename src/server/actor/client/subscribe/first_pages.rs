//! Stores the first pages of retained messages for consecutive SUBSCRIBEs in one command.
//!
//! A client's later requests wait for such a page. So with a command for each, a burst of SUBSCRIBEs
//! would take as many commits in series. Each page is still read when its SUBSCRIBE is answered.
//! The burst may also have UNSUBSCRIBEs, whose answers keep their place.

use std::rc::Rc;

use super::retained::is_current;
use crate::actor::client::Client;
use crate::actor::mailbox::messages::Identity;
use crate::actor::queue::QueueItem;
use crate::actor::retained::{Page, RetainedFeed, store};
use crate::mqtt::ReasonCode;
use crate::replica::retained_cursor::RetainedPage;
use crate::session::Ticket;

type Suback = (Ticket, Vec<ReasonCode>);

#[derive(Debug)]
enum Answer {
    Suback(Suback),
    /// Whether each subscription existed.
    Unsuback(Ticket, Vec<bool>),
}

/// The pages that have been read and not submitted.
#[derive(Debug)]
pub(in crate::actor::client) struct FirstPages {
    identity: Identity,
    /// The joined pages, and then the one that did not fit.
    pages: Vec<RetainedPage>,
    bytes: usize,
    /// The first SUBSCRIBE got its SUBACK at once.
    has_sent_suback: bool,
    /// The answers that wait for the pages, and whether one is a SUBACK.
    answers: Vec<Answer>,
    has_subacks: bool,
}

impl FirstPages {
    pub(in crate::actor::client) fn is_full(&self) -> bool {
        self.pages.len() > 1
    }

    fn add(&mut self, mut page: RetainedPage, bytes_max: usize) {
        self.bytes += page.size_bytes();
        let fits = |last: &RetainedPage| {
            self.bytes <= bytes_max
                && Page::holds(last.entries.len() + page.entries.len(), self.bytes)
        };
        match self.pages.last_mut().filter(|last| fits(last)) {
            Some(last) => {
                last.entries.append(&mut page.entries);
                // The shard applies cursors in order, so the last one of a filter counts.
                last.cursors.append(&mut page.cursors);
            }
            None => self.pages.push(page),
        }
    }
}

impl Client {
    pub(in crate::actor::client) fn first_pages(&self) -> Option<&FirstPages> {
        self.extras.get()?.subscribe.first_pages.as_deref()
    }

    /// Adds the page of a SUBSCRIBE. Its SUBACK also waits if an earlier page is not submitted.
    pub(super) fn add_first_page(
        &mut self,
        page: Option<RetainedPage>,
        (ticket, codes): Suback,
        delays_suback: bool,
        feed: &mut RetainedFeed,
        identity: &Identity,
    ) {
        let slot = &mut self.extras.get_mut().subscribe.first_pages;
        let delays_suback = delays_suback || slot.is_some();
        let first = slot.get_or_insert_with(|| {
            Box::new(FirstPages {
                identity: identity.clone(),
                pages: Vec::new(),
                bytes: 0,
                has_sent_suback: !delays_suback,
                answers: Vec::new(),
                has_subacks: false,
            })
        });
        if let Some(page) = page {
            first.add(page, self.local.node().page_bytes_max());
        }
        if !delays_suback {
            feed.begin_storing(false);
            return self.send_suback(ticket, &codes);
        }
        if !std::mem::replace(&mut first.has_subacks, true) {
            feed.begin_storing(true);
            self.outbound.begin_subscribing();
        }
        first.answers.push(Answer::Suback((ticket, codes)));
    }

    /// Sends UNSUBACK, after the pages that are not submitted.
    pub(super) fn unsubscribed(&mut self, ticket: Ticket, existed: Vec<bool>) {
        let extras = self.extras.existing();
        match extras.and_then(|it| it.subscribe.first_pages.as_mut()) {
            Some(first) => first.answers.push(Answer::Unsuback(ticket, existed)),
            None => self.send_unsuback(ticket, &existed),
        }
    }

    fn send_unsuback(&mut self, ticket: Ticket, existed: &[bool]) {
        self.machine
            .handle_unsubscribed(ticket, existed, self.now, &mut self.effects);
    }

    /// Makes storing the pages the client's first request. Returns false if there are none.
    ///
    /// This turn polls the request before it writes. So the pages precede the commands of the
    /// packets that follow a SUBACK, and their responses wait for them.
    pub(in crate::actor::client) fn store_first_pages(&mut self) -> bool {
        let extras = self.extras.existing();
        let Some(mut first) = extras.and_then(|it| it.subscribe.first_pages.take()) else {
            return false;
        };
        let local = Rc::clone(&self.local);
        let shard = first.identity.shard;
        let pages = std::mem::take(&mut first.pages);
        let stored = async move {
            for page in pages {
                if !store(Rc::clone(&local), shard, page, false).await {
                    return false;
                }
            }
            true
        };
        self.defer_first(stored, move |is_stored, client, ctx| {
            client.first_pages_stored(&first, is_stored);
            client.run_effects(ctx);
        });
        true
    }

    fn first_pages_stored(&mut self, first: &FirstPages, is_stored: bool) {
        if first.has_subacks {
            self.outbound.end_subscribing();
        }
        if !is_stored {
            // A connection that was taken over is closed by its shard instead.
            if is_current(self.local.node(), self.connection, &first.identity) {
                self.unavailable();
            }
            return;
        }
        for answer in &first.answers {
            match answer {
                Answer::Suback((ticket, codes)) => self.send_suback(*ticket, codes),
                Answer::Unsuback(ticket, existed) => self.send_unsuback(*ticket, existed),
            }
        }
        if let Some(queue) = self.local.queue(self.connection.connection) {
            if let Some(feed) = queue.retained.borrow_mut().as_mut() {
                if first.has_sent_suback {
                    feed.end_storing(false);
                }
                if first.has_subacks {
                    feed.end_storing(true);
                }
            }
            queue.post(QueueItem::Queued);
        }
    }
}
