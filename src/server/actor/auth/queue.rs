//! The order in which waiting logins get a hashing thread or a request to a service.
//!
//! Addresses take turns (fair queueing), so one host cannot keep the others out. Otherwise the
//! oldest login goes first, unless clients are giving up. Each login would then get its turn just
//! before its client leaves, so the newest goes first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

/// The newest login goes first for this long after a client has given up.
const IMPATIENCE: Duration = Duration::from_secs(1);

/// Which login gets the next turn. A full queue evicts from the other end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    OldestFirst,
    NewestFirst,
}

/// When a client last gave up.
#[derive(Debug, Clone, Copy, Default)]
pub struct Impatience(Option<Instant>);

impl Impatience {
    /// A client has just given up.
    pub fn now() -> Self {
        Self(Some(Instant::now()))
    }

    pub fn order(self) -> Order {
        if self.0.is_some_and(|at| at.elapsed() < IMPATIENCE) {
            Order::NewestFirst
        } else {
            Order::OldestFirst
        }
    }
}

/// The network of a client's address, if that is known.
type Source = Option<u64>;

/// Identifies a waiting login.
#[derive(Debug, Clone, Copy)]
pub struct Ticket {
    source: Source,
    number: u64,
}

/// The waiting logins of one source.
struct Flow<T> {
    /// With their sizes, by ticket number.
    logins: BTreeMap<u64, (T, usize)>,
    /// The source's key in `unserved` or `served`.
    position: u64,
}

impl<T> Flow<T> {
    /// The source's key in `by_len`.
    fn rank(&self) -> Option<(usize, Reverse<u64>)> {
        self.logins
            .keys()
            .next()
            .map(|oldest| (self.logins.len(), Reverse(*oldest)))
    }
}

/// A bounded queue of logins.
pub struct LoginQueue<T> {
    flows: HashMap<Source, Flow<T>>,
    /// The sources that have had no turn yet, oldest first.
    unserved: BTreeMap<u64, Source>,
    /// The other sources. The first is next.
    served: BTreeMap<u64, Source>,
    /// The two lists alternate, so that neither starves.
    prefers_served: bool,
    by_len: BTreeMap<(usize, Reverse<u64>), Source>,
    last_number: u64,
    len: usize,
    bytes: usize,
    len_max: usize,
    bytes_max: usize,
}

impl<T> LoginQueue<T> {
    pub fn new(len_max: usize, bytes_max: usize) -> Self {
        Self {
            flows: HashMap::new(),
            unserved: BTreeMap::new(),
            served: BTreeMap::new(),
            prefers_served: false,
            by_len: BTreeMap::new(),
            last_number: 0,
            len: 0,
            bytes: 0,
            len_max,
            bytes_max,
        }
    }

    /// Adds a login. Also returns the logins that no longer fit: see `evict_one`.
    pub fn push(
        &mut self,
        address: Option<&str>,
        login: T,
        bytes: usize,
        order: Order,
    ) -> (Ticket, Vec<T>) {
        self.last_number += 1;
        let source = address
            .and_then(|address| address.parse().ok())
            .map(network);
        let number = self.last_number;
        let flow = self.flows.entry(source).or_insert_with(|| Flow {
            logins: BTreeMap::new(),
            position: number,
        });
        if !self.served.contains_key(&flow.position) {
            if order == Order::NewestFirst {
                self.unserved
                    .remove(&std::mem::replace(&mut flow.position, number));
            }
            self.unserved.insert(flow.position, source);
        }
        if let Some(rank) = flow.rank() {
            self.by_len.remove(&rank);
        }
        flow.logins.insert(number, (login, bytes));
        self.by_len.extend(flow.rank().map(|rank| (rank, source)));
        self.len += 1;
        self.bytes += bytes;
        (
            Ticket { source, number },
            std::iter::from_fn(|| self.evict(order)).collect(),
        )
    }

    /// Takes the login whose turn it is.
    pub fn pop(&mut self, order: Order) -> Option<T> {
        let takes_newest = order == Order::NewestFirst;
        let is_served =
            self.unserved.is_empty() || (self.prefers_served && !self.served.is_empty());
        let (_, source) = match (is_served, takes_newest) {
            (true, _) => self.served.pop_first(),
            (false, true) => self.unserved.pop_last(),
            (false, false) => self.unserved.pop_first(),
        }?;
        self.prefers_served = !is_served;
        self.last_number += 1;
        let flow = self.flows.get_mut(&source)?;
        flow.position = self.last_number;
        self.served.insert(flow.position, source);
        let (&number, _) = if takes_newest {
            flow.logins.last_key_value()
        } else {
            flow.logins.first_key_value()
        }?;
        self.remove(Ticket { source, number })
    }

    /// Takes a login out, if it is still waiting.
    pub fn remove(&mut self, Ticket { source, number }: Ticket) -> Option<T> {
        let flow = self.flows.get_mut(&source)?;
        let rank = flow.rank()?;
        let (login, bytes) = flow.logins.remove(&number)?;
        self.by_len.remove(&rank);
        self.len -= 1;
        self.bytes -= bytes;
        if let Some(rank) = flow.rank() {
            self.by_len.insert(rank, source);
        } else {
            self.unserved.remove(&flow.position);
            self.served.remove(&flow.position);
            self.flows.remove(&source);
        }
        Some(login)
    }

    fn evict(&mut self, order: Order) -> Option<T> {
        let is_over = self.len > self.len_max || self.bytes > self.bytes_max;
        is_over.then(|| self.evict_one(order))?
    }

    /// Takes out the login that would be served last, of an address with the most.
    pub fn evict_one(&mut self, order: Order) -> Option<T> {
        let (&(len, Reverse(number)), &source) = self.by_len.last_key_value()?;
        if order == Order::NewestFirst {
            return self.remove(Ticket { source, number });
        }
        let (_, &source) = self.by_len.range((len, Reverse(u64::MAX))..).next()?;
        let (&number, _) = self.flows.get(&source)?.logins.last_key_value()?;
        self.remove(Ticket { source, number })
    }
}

/// Identifies one subscriber's network: an IPv4 address, or the first 64 bits of an IPv6 address.
pub(super) fn network(address: IpAddr) -> u64 {
    match address.to_canonical() {
        IpAddr::V4(address) => u64::from(address.to_bits()),
        IpAddr::V6(address) => (address.to_bits() >> 64) as u64,
    }
}

#[cfg(test)]
mod tests {
    use super::Order::{NewestFirst, OldestFirst};
    use super::*;

    /// The tens of a login are its host.
    fn push(queue: &mut LoginQueue<u8>, logins: &[u8], order: Order) -> Vec<u8> {
        let push = |login: &u8| {
            let address = format!("192.0.2.{}", login / 10);
            queue.push(Some(&address), *login, 1, order).1
        };
        logins.iter().flat_map(push).collect()
    }

    fn drain(mut queue: LoginQueue<u8>, order: Order) -> Vec<u8> {
        let logins = std::iter::from_fn(|| queue.pop(order)).collect();
        assert!(queue.flows.is_empty() && queue.by_len.is_empty() && queue.len + queue.bytes == 0);
        logins
    }

    #[test]
    fn addresses_take_turns_in_both_orders() {
        for (order, expected) in [
            (OldestFirst, [20, 30, 40, 41, 10, 11, 12, 13, 14]),
            (NewestFirst, [14, 13, 41, 12, 30, 40, 20, 11, 10]),
        ] {
            let mut queue = LoginQueue::new(100, 100);
            push(&mut queue, &[20, 30, 40, 41, 10, 11, 12, 13, 14], order);
            assert_eq!(drain(queue, order), expected);
        }
    }

    #[test]
    fn a_further_login_does_not_cost_an_address_its_position() {
        let mut queue = LoginQueue::new(100, 100);
        push(&mut queue, &[10, 20, 11], OldestFirst);
        assert_eq!(queue.pop(OldestFirst), Some(10));
    }

    #[test]
    fn a_full_queue_evicts_from_the_address_with_the_most_logins() {
        for (order, evicted, served) in [
            (OldestFirst, [12, 11, 40], [20, 10, 30]),
            (NewestFirst, [10, 11, 20], [40, 30, 12]),
        ] {
            for mut queue in [LoginQueue::new(3, 100), LoginQueue::new(100, 3)] {
                assert_eq!(push(&mut queue, &[20, 10, 11, 12, 30, 40], order), evicted);
                assert_eq!(drain(queue, order), served);
            }
        }
    }

    #[test]
    fn a_removed_login_gets_no_turn() {
        let mut queue = LoginQueue::new(3, 3);
        let (ticket, _) = queue.push(None, 1, 1, OldestFirst);
        push(&mut queue, &[10], OldestFirst);
        assert_eq!(
            [queue.remove(ticket), queue.remove(ticket)],
            [Some(1), None]
        );
        assert_eq!(drain(queue, OldestFirst), [10]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_goes_first_only_shortly_after_a_client_has_given_up() {
        assert_eq!(Impatience::default().order(), OldestFirst);
        let impatience = Impatience::now();
        assert_eq!(impatience.order(), NewestFirst);
        tokio::time::advance(IMPATIENCE).await;
        assert_eq!(impatience.order(), OldestFirst);
    }
}
