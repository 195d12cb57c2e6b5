//! A TLS session store for thousands of clients that share one configuration. The default store of
//! rustls keeps only eight tickets per server.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio_rustls::rustls::NamedGroup;
use tokio_rustls::rustls::client::{
    ClientSessionMemoryCache, ClientSessionStore, Tls12ClientSessionValue, Tls13ClientSessionValue,
};
use tokio_rustls::rustls::pki_types::ServerName;

/// Maximum tickets per server; the oldest is evicted first. A ticket takes about a kilobyte.
const TICKETS_MAX: usize = 100_000;
/// Maximum servers for which a key exchange hint and a TLS 1.2 session are kept.
const SERVERS_MAX: usize = 256;

/// Each TLS 1.3 ticket is used once. A server's TLS 1.2 session is shared.
#[derive(Debug)]
pub(super) struct Tickets {
    tls13: Mutex<HashMap<ServerName<'static>, VecDeque<Tls13ClientSessionValue>>>,
    others: ClientSessionMemoryCache,
}

impl Tickets {
    pub(super) fn new() -> Self {
        Self {
            tls13: Mutex::default(),
            others: ClientSessionMemoryCache::new(SERVERS_MAX),
        }
    }
}

impl ClientSessionStore for Tickets {
    fn set_kx_hint(&self, server_name: ServerName<'static>, group: NamedGroup) {
        self.others.set_kx_hint(server_name, group);
    }

    fn kx_hint(&self, server_name: &ServerName<'_>) -> Option<NamedGroup> {
        self.others.kx_hint(server_name)
    }

    fn set_tls12_session(&self, server_name: ServerName<'static>, value: Tls12ClientSessionValue) {
        self.others.set_tls12_session(server_name, value);
    }

    fn tls12_session(&self, server_name: &ServerName<'_>) -> Option<Tls12ClientSessionValue> {
        self.others.tls12_session(server_name)
    }

    fn remove_tls12_session(&self, server_name: &ServerName<'static>) {
        self.others.remove_tls12_session(server_name);
    }

    fn insert_tls13_ticket(
        &self,
        server_name: ServerName<'static>,
        value: Tls13ClientSessionValue,
    ) {
        let mut all = self.tls13.lock();
        let tickets = all.entry(server_name).or_default();
        if tickets.len() >= TICKETS_MAX {
            tickets.pop_front();
        }
        tickets.push_back(value);
    }

    fn take_tls13_ticket(
        &self,
        server_name: &ServerName<'static>,
    ) -> Option<Tls13ClientSessionValue> {
        self.tls13.lock().get_mut(server_name)?.pop_back()
    }
}

/// The store of the connections to one server. It offers the tickets of the previous server, and
/// keeps new ones for the next.
#[derive(Debug)]
pub(super) struct RotatedTickets {
    pub(super) own: Arc<Tickets>,
    pub(super) next: Arc<Tickets>,
    pub(super) next_name: ServerName<'static>,
    /// False while the clients fetch their tickets, so that none is used up.
    pub(super) offers: Arc<AtomicBool>,
}

impl RotatedTickets {
    fn offered(&self) -> Option<&Tickets> {
        self.offers.load(Ordering::Relaxed).then_some(&*self.own)
    }
}

impl ClientSessionStore for RotatedTickets {
    fn set_kx_hint(&self, name: ServerName<'static>, group: NamedGroup) {
        self.own.set_kx_hint(name, group);
    }

    fn kx_hint(&self, name: &ServerName<'_>) -> Option<NamedGroup> {
        self.own.kx_hint(name)
    }

    fn set_tls12_session(&self, _: ServerName<'static>, value: Tls12ClientSessionValue) {
        self.next.set_tls12_session(self.next_name.clone(), value);
    }

    fn tls12_session(&self, name: &ServerName<'_>) -> Option<Tls12ClientSessionValue> {
        self.offered()?.tls12_session(name)
    }

    fn remove_tls12_session(&self, name: &ServerName<'static>) {
        self.own.remove_tls12_session(name);
    }

    fn insert_tls13_ticket(&self, _: ServerName<'static>, value: Tls13ClientSessionValue) {
        self.next.insert_tls13_ticket(self.next_name.clone(), value);
    }

    fn take_tls13_ticket(&self, name: &ServerName<'static>) -> Option<Tls13ClientSessionValue> {
        self.offered()?.take_tls13_ticket(name)
    }
}
