//! The order in which waiting logins get a hashing thread or a request to a service.
//!
//! Addresses take turns (fair queueing), so one host cannot keep the others out. Otherwise the
//! newest login goes first. In an overloaded first-in, first-out queue, each login would get its
//! turn just before its client gives up.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

/// The network of a client's address, if that is known.
type Source = Option<u64>;

/// Identifies a waiting login.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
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
#[non_exhaustive]
pub struct LoginQueue<T> {
    flows: HashMap<Source, Flow<T>>,
    /// The sources that have had no turn yet. The last is next.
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

    /// Adds a login. Also returns the logins that no longer fit: the oldest of the address with the
    /// most.
    pub fn push(&mut self, address: Option<&str>, login: T, bytes: usize) -> (Ticket, Vec<T>) {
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
            self.unserved
                .remove(&std::mem::replace(&mut flow.position, number));
            self.unserved.insert(number, source);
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
            std::iter::from_fn(|| self.evict()).collect(),
        )
    }

    /// Takes the login whose turn it is.
    pub fn pop(&mut self) -> Option<T> {
        self.pop_from_end(true)
    }

    /// Like [`Self::pop`], but the oldest goes first. Addresses still take turns.
    #[doc(hidden)]
    pub fn pop_oldest(&mut self) -> Option<T> {
        self.pop_from_end(false)
    }

    fn pop_from_end(&mut self, takes_newest: bool) -> Option<T> {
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

    fn evict(&mut self) -> Option<T> {
        let is_over = self.len > self.len_max || self.bytes > self.bytes_max;
        is_over.then(|| self.evict_one())?
    }

    /// Takes out the oldest login of the address with the most.
    #[doc(hidden)]
    pub fn evict_one(&mut self) -> Option<T> {
        let (&(_, Reverse(number)), &source) = self.by_len.last_key_value()?;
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
    use super::*;

    /// The tens of a login are its host.
    fn push(queue: &mut LoginQueue<u8>, logins: &[u8]) -> Vec<u8> {
        logins
            .iter()
            .flat_map(|login| {
                queue
                    .push(Some(&format!("192.0.2.{}", login / 10)), *login, 1)
                    .1
            })
            .collect()
    }

    fn drain(mut queue: LoginQueue<u8>) -> Vec<u8> {
        let logins = std::iter::from_fn(|| queue.pop()).collect();
        assert!(queue.flows.is_empty() && queue.by_len.is_empty() && queue.len + queue.bytes == 0);
        logins
    }

    #[test]
    fn addresses_take_turns_and_the_newest_login_goes_first() {
        let mut queue = LoginQueue::new(100, 100);
        push(&mut queue, &[20, 30, 40, 41, 10, 11, 12, 13, 14]);
        assert_eq!(drain(queue), [14, 13, 41, 12, 30, 40, 20, 11, 10]);
    }

    #[test]
    fn a_full_queue_evicts_from_the_address_with_the_most_logins() {
        for mut queue in [LoginQueue::new(3, 100), LoginQueue::new(100, 3)] {
            assert_eq!(push(&mut queue, &[20, 10, 11, 12, 30, 40]), [10, 11, 20]);
            assert_eq!(drain(queue), [40, 30, 12]);
        }
    }

    #[test]
    fn a_removed_login_gets_no_turn() {
        let mut queue = LoginQueue::new(3, 3);
        let (ticket, _) = queue.push(None, 1, 1);
        push(&mut queue, &[10]);
        assert_eq!(
            [queue.remove(ticket), queue.remove(ticket)],
            [Some(1), None]
        );
        assert_eq!(drain(queue), [10]);
    }
}
