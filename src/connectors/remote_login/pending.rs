//! The requests that wait for a turn or for their answer. Equal requests are sent once.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use troupemq_server::actor::auth::queue::{Impatience, LoginQueue, Order, Ticket};

use super::concurrency::Concurrency;
use super::tenants::{Size, Tenants};

const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A keyed hash of a request.
pub(crate) type Key = [u8; 32];

/// What the requests ask about.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// The newest goes first while clients are giving up.
    Login,
    /// The oldest always goes first. A client may ask again as soon as it has an answer, and would
    /// otherwise keep the others waiting.
    Topic,
}

impl RequestKind {
    /// The most requests that wait for a turn.
    fn waiting_max(self) -> usize {
        match self {
            // It is below the node's limit on logins in progress, which leaves capacity for logins
            // that do not need the service.
            Self::Login => 8192,
            Self::Topic => 65_536,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The request was never sent.
    NoTurn,
    NoAnswer,
}

pub(crate) type Outcome<T> = Result<T, Failure>;
/// Closes when the request ends.
pub(super) type Answer<T> = watch::Receiver<Outcome<T>>;

struct Entry<T> {
    answer: watch::Sender<Outcome<T>>,
    /// `None` once the request is sent.
    ticket: Option<Ticket>,
    waiters: usize,
    /// The prefix of the tenant that asked first.
    tenant: Option<Arc<str>>,
}

pub(super) struct Pending<T> {
    entries: HashMap<Key, Entry<T>>,
    /// The requests that belong to no tenant. They alternate with those of the tenants.
    waiting: LoginQueue<(Key, Bytes)>,
    tenants: Tenants,
    prefers_tenants: bool,
    concurrency: Concurrency,
    kind: RequestKind,
    impatience: Impatience,
}

impl<T> Pending<T> {
    pub(super) fn new(concurrency: Concurrency, kind: RequestKind) -> Self {
        Self {
            entries: HashMap::new(),
            waiting: LoginQueue::new(kind.waiting_max(), WAITING_BYTES_MAX),
            tenants: Tenants::new(
                concurrency.clone(),
                Size {
                    requests: kind.waiting_max(),
                    bytes: WAITING_BYTES_MAX,
                },
            ),
            prefers_tenants: false,
            concurrency,
            kind,
            impatience: Impatience::default(),
        }
    }

    /// Adds a waiter. A waiting request keeps or takes the position that is served first.
    pub(super) fn join(
        &mut self,
        tenant: Option<&Arc<str>>,
        key: Key,
        body: Bytes,
        address: Option<&str>,
    ) -> Answer<T> {
        let order = self.impatience.order();
        let is_new = !self.entries.contains_key(&key);
        let unanswered = || Entry {
            answer: watch::Sender::new(Err(Failure::NoTurn)),
            ticket: None,
            waiters: 0,
            tenant: tenant.cloned(),
        };
        let entry = self.entries.entry(key).or_insert_with(unanswered);
        entry.waiters += 1;
        let answer = entry.answer.subscribe();
        let moved = entry.ticket.filter(|_| order == Order::NewestFirst);
        match (moved, &entry.tenant) {
            (Some(ticket), Some(tenant)) => self.tenants.remove(tenant, ticket),
            (Some(ticket), None) => _ = self.waiting.remove(ticket),
            (None, _) => {}
        }
        if is_new || moved.is_some() {
            let bytes = body.len();
            let (ticket, evicted) = match &entry.tenant {
                Some(tenant) => self.tenants.push(tenant, address, (key, body), order),
                None => self.waiting.push(address, (key, body), bytes, order),
            };
            entry.ticket = Some(ticket);
            for (key, _) in evicted {
                self.entries.remove(&key);
            }
        }
        answer
    }

    /// Removes a waiter whose client has left.
    pub(super) fn abandon(&mut self, key: &Key, answer: &Answer<T>) {
        if self.kind == RequestKind::Login && answer.has_changed().is_ok() {
            self.impatience = Impatience::now();
        }
        self.withdraw(key, answer);
    }

    /// Removes a waiter whose request still waits for a turn, and the request with its last waiter.
    /// Returns false if the request was sent or has ended.
    pub(super) fn withdraw(&mut self, key: &Key, answer: &Answer<T>) -> bool {
        // If the channel is closed, the entry belongs to a later request.
        let Some(entry) = self
            .entries
            .get_mut(key)
            .filter(|_| answer.has_changed().is_ok())
        else {
            return false;
        };
        let Some(ticket) = entry.ticket else {
            return false;
        };
        entry.waiters -= 1;
        if entry.waiters == 0 {
            match &entry.tenant {
                Some(tenant) => self.tenants.remove(tenant, ticket),
                None => _ = self.waiting.remove(ticket),
            }
            self.entries.remove(key);
        }
        true
    }

    /// Takes a request that may be sent now.
    pub(super) fn start_next(&mut self) -> Option<(Key, Bytes)> {
        if !self.concurrency.has_capacity() {
            return None;
        }
        let order = self.impatience.order();
        let mut of_tenants = || self.tenants.start_next(order, self.concurrency.free());
        let mut of_others = || self.waiting.pop(order);
        let (key, body) = if self.prefers_tenants {
            of_tenants().or_else(of_others)
        } else {
            of_others().or_else(of_tenants)
        }?;
        self.prefers_tenants = !self.prefers_tenants;
        debug_assert!(
            self.entries
                .get(&key)
                .is_some_and(|entry| entry.ticket.is_some()),
            "a waiting request has a ticket"
        );
        self.entries.get_mut(&key)?.ticket = None;
        self.concurrency.begin();
        Some((key, body))
    }

    /// Ends a request that was sent, and answers its waiters.
    pub(super) fn finish(&mut self, key: &Key, outcome: Outcome<T>, elapsed: Duration) {
        debug_assert!(
            self.entries
                .get(key)
                .is_some_and(|entry| entry.ticket.is_none()),
            "a sent request stays until it ends"
        );
        if let Some(entry) = self.entries.remove(key) {
            if let Some(tenant) = &entry.tenant {
                self.tenants
                    .finish(tenant, elapsed, self.concurrency.free());
            }
            _ = entry.answer.send(outcome);
        }
        self.concurrency.end(elapsed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeouts_of_a_tenant_lower_only_its_own_limit() {
        let timeout = Duration::from_secs(1);
        let mut pending = Pending::new(Concurrency::new(32, timeout), RequestKind::Topic);
        let start = |pending: &mut Pending<()>| -> Vec<Key> {
            std::iter::from_fn(|| Some(pending.start_next()?.0)).collect()
        };
        for number in 0..100 {
            pending.join(Some(&"a/".into()), [number; 32], Bytes::new(), None);
        }
        let mut open = start(&mut pending);
        assert_eq!(open.len(), 16);
        for _ in 0..50 {
            pending.finish(&open.remove(0), Err(Failure::NoAnswer), timeout);
            open.extend(start(&mut pending));
        }
        for number in 100..200 {
            pending.join(Some(&"b/".into()), [number; 32], Bytes::new(), None);
        }
        assert_eq!((open.len(), start(&mut pending).len()), (1, 16));
    }

    #[test]
    fn a_tenant_cannot_fill_the_queue() {
        let mut pending =
            Pending::<()>::new(Concurrency::new(1, Duration::MAX), RequestKind::Topic);
        let body = Bytes::from(vec![0; WAITING_BYTES_MAX / 4]);
        let answers = [(1, "a/"), (2, "a/"), (3, "a/"), (4, "b/")].map(|(number, tenant)| {
            pending.join(Some(&tenant.into()), [number; 32], body.clone(), None)
        });
        let waits = answers.map(|answer| answer.has_changed().is_ok());
        assert_eq!(waits, [true, true, false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_goes_first_only_after_a_client_has_given_up_its_login() {
        for (kind, gives_up, first) in [
            (RequestKind::Login, false, 1),
            (RequestKind::Login, true, 2),
            (RequestKind::Topic, true, 1),
        ] {
            let mut pending = Pending::<()>::new(Concurrency::new(1, Duration::MAX), kind);
            let [.., last] = [1, 2, 3].map(|key| pending.join(None, [key; 32], Bytes::new(), None));
            if gives_up {
                pending.abandon(&[3; 32], &last);
            }
            assert_eq!(pending.start_next().unwrap().0, [first; 32]);
        }
    }

    #[test]
    fn clients_that_ask_again_at_once_take_turns() {
        for addresses in [1, 3] {
            let mut pending = Pending::new(
                Concurrency::new(1, Duration::from_secs(1)),
                RequestKind::Topic,
            );
            let join = |pending: &mut Pending<()>, client: u8| {
                drop(pending.join(
                    None,
                    [client; 32],
                    Bytes::new(),
                    Some(&format!("192.0.2.{}", client % addresses)),
                ));
            };
            (0..3).for_each(|client| join(&mut pending, client));
            for client in [0, 1, 2, 0, 1, 2] {
                let (key, _) = pending.start_next().unwrap();
                assert_eq!(key[0], client);
                pending.finish(&key, Ok(()), Duration::ZERO);
                join(&mut pending, client);
            }
        }
    }
}
