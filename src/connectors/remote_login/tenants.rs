//! The requests of tenants. Each tenant gets its share of the open and of the waiting requests.
//!
//! Each also has its own adaptive limit, so that its timeouts do not slow the others.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use troupemq_core::tenant::may_take;
use troupemq_server::actor::auth::queue::{LoginQueue, Order, Ticket};

use super::concurrency::Concurrency;
use super::pending::Key;

/// A number of waiting requests, and their bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    pub(super) requests: usize,
    pub(super) bytes: usize,
}

struct Tenant {
    waiting: LoginQueue<(Key, Bytes)>,
    size: Size,
    concurrency: Concurrency,
    /// When it arrived or last had a turn.
    turn: u64,
}

pub(super) struct Tenants {
    /// Those with waiting or open requests, by prefix.
    active: HashMap<Arc<str>, Tenant>,
    /// Those with a request that their own limit allows, by open requests and turn.
    ready: BTreeMap<(usize, u64), Arc<str>>,
    last_turn: u64,
    free: Size,
    initial_limit: Concurrency,
}

fn has_share(held: usize, wanted: usize, free: usize) -> bool {
    may_take(held as u64, wanted as u64, free as u64)
}

impl Tenant {
    fn rank(&self) -> (usize, u64) {
        (self.concurrency.open(), self.turn)
    }

    fn uncount(&mut self, body: &Bytes) {
        self.size.requests -= 1;
        self.size.bytes -= body.len();
    }
}

impl Tenants {
    pub(super) fn new(initial_limit: Concurrency, waiting_max: Size) -> Self {
        Self {
            active: HashMap::new(),
            ready: BTreeMap::new(),
            last_turn: 0,
            free: waiting_max,
            initial_limit,
        }
    }

    /// Also returns the tenant's requests that no longer fit its share.
    pub(super) fn push(
        &mut self,
        prefix: &Arc<str>,
        address: Option<&str>,
        (key, body): (Key, Bytes),
        order: Order,
    ) -> (Ticket, Vec<(Key, Bytes)>) {
        let free = self.free;
        let bytes = body.len();
        self.change(prefix, |tenant| {
            let held = tenant.size;
            let fits = |size: Size| {
                has_share(
                    held.requests,
                    size.requests.saturating_sub(held.requests),
                    free.requests,
                ) && has_share(
                    held.bytes,
                    size.bytes.saturating_sub(held.bytes),
                    free.bytes,
                )
            };
            tenant.size.requests += 1;
            tenant.size.bytes += bytes;
            let (ticket, mut evicted) = tenant.waiting.push(address, (key, body), bytes, order);
            while !fits(tenant.size)
                && let Some((key, body)) = tenant.waiting.evict_one(order)
            {
                tenant.uncount(&body);
                evicted.push((key, body));
            }
            (ticket, evicted)
        })
    }

    pub(super) fn remove(&mut self, prefix: &Arc<str>, ticket: Ticket) {
        self.change(prefix, |tenant| {
            if let Some((_, body)) = tenant.waiting.remove(ticket) {
                tenant.uncount(&body);
            }
        });
    }

    /// Takes a request of the tenant with the fewest open ones, if it may have one of the `free`.
    pub(super) fn start_next(&mut self, order: Order, free: usize) -> Option<(Key, Bytes)> {
        let (&(open, _), prefix) = self.ready.first_key_value()?;
        let prefix = has_share(open, 1, free).then(|| Arc::clone(prefix))?;
        self.last_turn += 1;
        let turn = self.last_turn;
        self.change(&prefix, |tenant| {
            let (key, body) = tenant.waiting.pop(order)?;
            tenant.uncount(&body);
            tenant.concurrency.begin();
            tenant.turn = turn;
            Some((key, body))
        })
    }

    pub(super) fn finish(&mut self, prefix: &Arc<str>, elapsed: Duration, free: usize) {
        self.change(prefix, |tenant| {
            if has_share(tenant.concurrency.open(), 1, free) {
                tenant.concurrency.end(elapsed);
            } else {
                tenant.concurrency.end_at_other_limit(elapsed);
            }
        });
    }

    /// Changes a tenant, and updates all that is derived from it.
    fn change<R>(&mut self, prefix: &Arc<str>, change: impl FnOnce(&mut Tenant) -> R) -> R {
        self.last_turn += 1;
        let tenant = self
            .active
            .entry(Arc::clone(prefix))
            .or_insert_with(|| Tenant {
                waiting: LoginQueue::new(usize::MAX, usize::MAX),
                size: Size::default(),
                concurrency: self.initial_limit.clone(),
                turn: self.last_turn,
            });
        self.ready.remove(&tenant.rank());
        let before = tenant.size;
        let result = change(tenant);
        let after = tenant.size;
        self.free.requests = self.free.requests + before.requests - after.requests;
        self.free.bytes = self.free.bytes + before.bytes - after.bytes;
        if after.requests > 0 && tenant.concurrency.has_capacity() {
            self.ready.insert(tenant.rank(), Arc::clone(prefix));
        } else if after.requests == 0 && tenant.concurrency.open() == 0 {
            self.active.remove(prefix);
        }
        result
    }
}
