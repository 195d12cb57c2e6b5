//! The requests that wait for a turn or for their answer. Equal logins share one request.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use troupemq_server::actor::auth::queue::{LoginQueue, Ticket};
use troupemq_session::auth::Refusal;

use super::Key;
use super::concurrency::Concurrency;
use super::grant::Decision;

/// The most requests that wait for a turn. It is below the node's limit on logins in progress, which
/// leaves capacity for logins that do not need the service.
const WAITING_MAX: usize = 8192;
const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;

pub(super) type Outcome = Result<Decision, Refusal>;
/// Closes when the request ends. The value of a request that was never sent stays `Refusal::BUSY`.
pub(super) type Answer = watch::Receiver<Outcome>;

struct Entry {
    answer: watch::Sender<Outcome>,
    /// `None` once the request is sent.
    ticket: Option<Ticket>,
    logins: usize,
}

pub(super) struct Pending {
    entries: HashMap<Key, Entry>,
    waiting: LoginQueue<(Key, Bytes)>,
    concurrency: Concurrency,
}

impl Pending {
    pub(super) fn new(concurrency: Concurrency) -> Self {
        Self { entries: HashMap::new(), waiting: LoginQueue::new(WAITING_MAX, WAITING_BYTES_MAX), concurrency }
    }

    /// Adds a login. A waiting request has the position of its newest login.
    pub(super) fn join(&mut self, key: Key, body: Bytes, address: Option<&str>) -> Answer {
        let is_new = !self.entries.contains_key(&key);
        let unanswered = || Entry { answer: watch::Sender::new(Err(Refusal::BUSY)), ticket: None, logins: 0 };
        let entry = self.entries.entry(key).or_insert_with(unanswered);
        entry.logins += 1;
        let answer = entry.answer.subscribe();
        if is_new || entry.ticket.and_then(|ticket| self.waiting.remove(ticket)).is_some() {
            let bytes = body.len();
            let (ticket, evicted) = self.waiting.push(address, (key, body), bytes);
            entry.ticket = Some(ticket);
            for (key, _) in evicted {
                self.entries.remove(&key);
            }
        }
        answer
    }

    /// Removes a login whose request still waits for a turn, and the request with its last login.
    /// Returns false if the request was sent or has ended.
    pub(super) fn withdraw(&mut self, key: &Key, answer: &Answer) -> bool {
        // If the channel is closed, the entry belongs to a later request.
        let Some(entry) = self.entries.get_mut(key).filter(|_| answer.has_changed().is_ok()) else { return false };
        let Some(ticket) = entry.ticket else { return false };
        entry.logins -= 1;
        if entry.logins == 0 {
            self.waiting.remove(ticket);
            self.entries.remove(key);
        }
        true
    }

    /// Takes a request that may be sent now.
    pub(super) fn start_next(&mut self) -> Option<(Key, Bytes)> {
        if !self.concurrency.has_capacity() {
            return None;
        }
        let (key, body) = self.waiting.pop()?;
        debug_assert!(self.entries.get(&key).is_some_and(|entry| entry.ticket.is_some()), "a waiting request has a ticket");
        self.entries.get_mut(&key)?.ticket = None;
        self.concurrency.begin();
        Some((key, body))
    }

    /// Ends a request that was sent, and answers its logins.
    pub(super) fn finish(&mut self, key: &Key, outcome: Outcome, elapsed: Duration) {
        debug_assert!(self.entries.get(key).is_some_and(|entry| entry.ticket.is_none()), "a sent request stays until it ends");
        self.concurrency.end(elapsed);
        if let Some(entry) = self.entries.remove(key) {
            _ = entry.answer.send(outcome);
        }
    }
}
