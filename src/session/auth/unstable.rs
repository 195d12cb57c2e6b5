//! Detects unstable clients: one that reconnects repeatedly, or several that share a client id and
//! keep taking it over.
//!
//! Detection uses the times at which the shard applied the connects, so all nodes reach the same
//! result.

use core::net::Ipv4Addr;
use std::collections::HashMap;
use std::hash::Hash;

use bytestring::ByteString;

/// Limit on tracked client ids. The most recently connected are kept.
pub(crate) const ENTRIES_MAX: usize = 100_000;
/// Limit on the addresses reported per client id.
const ADDRESSES_MAX: usize = 4;

/// Detection thresholds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Length of the window in ms, measured from a client id's first connect.
    pub window_ms: u64,
    /// This many connects within the window trigger a detection.
    pub connects: u32,
    /// This many takeovers within the window trigger a detection.
    pub takeovers: u32,
}

/// The kind of instability.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Cause {
    /// The client reconnects repeatedly.
    Flapping,
    /// Several clients share a client id and keep taking it over.
    Fight,
}

/// A detected unstable client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Detection {
    pub cause: Cause,
    pub count: u32,
    /// The client's recent addresses, without duplicates.
    pub addresses: Vec<ByteString>,
}

/// Counts connects per client id.
#[derive(Debug)]
pub struct Unstable {
    limits: Limits,
    counts: Recent<u64, Count>,
}

#[derive(Debug, Default)]
struct Count {
    since_ms: u64,
    connects: u32,
    takeovers: u32,
    addresses: Addresses,
}

/// A client's recent addresses, without duplicates. It is optimised for a single IPv4 address, the
/// usual case.
#[derive(Debug, Default)]
#[expect(
    clippy::box_collection,
    reason = "a thin pointer keeps the count of a client that comes from one address small"
)]
enum Addresses {
    #[default]
    Unknown,
    One(Ipv4Addr),
    Others(Box<Vec<ByteString>>),
}

impl Addresses {
    fn add(&mut self, address: &str) {
        let addresses = match self {
            Self::Unknown => {
                *self = match address.parse() {
                    Ok(one) => Self::One(one),
                    Err(_) => Self::Others(Box::new(vec![address.into()])),
                };
                return;
            }
            Self::One(one) if address.parse() == Ok(*one) => return,
            Self::One(one) => {
                *self = Self::Others(Box::new(vec![one.to_string().into(), address.into()]));
                return;
            }
            Self::Others(addresses) => addresses,
        };
        if addresses.iter().any(|known| known == address) {
            return;
        }
        if addresses.len() >= ADDRESSES_MAX {
            addresses.remove(0);
        }
        addresses.push(address.into());
    }

    fn into_vec(self) -> Vec<ByteString> {
        match self {
            Self::Unknown => Vec::new(),
            Self::One(one) => vec![one.to_string().into()],
            Self::Others(addresses) => *addresses,
        }
    }
}

impl Unstable {
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            counts: Recent::new(ENTRIES_MAX),
        }
    }

    /// Counts a connect. `key` is a hash of the client id. A detection resets the count.
    pub fn connected(
        &mut self,
        key: u64,
        address: Option<&str>,
        took_over: bool,
        at_ms: u64,
    ) -> Option<Detection> {
        let count = self.counts.entry(key);
        if count.connects == 0 || at_ms.saturating_sub(count.since_ms) >= self.limits.window_ms {
            *count = Count {
                since_ms: at_ms,
                ..Count::default()
            };
        }
        count.connects += 1;
        count.takeovers += u32::from(took_over);
        if let Some(address) = address {
            count.addresses.add(address);
        }
        let (cause, number) = if count.takeovers >= self.limits.takeovers {
            (Cause::Fight, count.takeovers)
        } else if count.connects >= self.limits.connects {
            (Cause::Flapping, count.connects)
        } else {
            return None;
        };
        let addresses = std::mem::take(count).addresses.into_vec();
        Some(Detection {
            cause,
            count: number,
            addresses,
        })
    }
}

/// A bounded map that evicts unused keys. It has two generations, and drops the old one when the
/// young one is full.
#[derive(Debug)]
struct Recent<K, V> {
    young: HashMap<K, V>,
    old: HashMap<K, V>,
    half: usize,
}

impl<K: Eq + Hash + Clone, V: Default> Recent<K, V> {
    fn new(max: usize) -> Self {
        Self {
            young: HashMap::new(),
            old: HashMap::new(),
            half: (max / 2).max(1),
        }
    }

    fn entry(&mut self, key: K) -> &mut V {
        if !self.young.contains_key(&key) {
            let value = self.old.remove(&key).unwrap_or_default();
            if self.young.len() >= self.half {
                self.old = std::mem::take(&mut self.young);
            }
            return self.young.entry(key).or_insert(value);
        }
        self.young.entry(key).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        window_ms: 60_000,
        connects: 15,
        takeovers: 5,
    };

    fn flapping(addresses: &[&str]) -> Option<Detection> {
        let addresses = addresses.iter().map(|address| (*address).into()).collect();
        Some(Detection {
            cause: Cause::Flapping,
            count: 15,
            addresses,
        })
    }

    #[test]
    fn a_flapping_client_is_reported_once_per_threshold_of_connects() {
        let mut unstable = Unstable::new(LIMITS);
        let address = ByteString::from("192.0.2.1");
        for round in 0..3 {
            for n in 0..14 {
                assert_eq!(
                    unstable.connected(1, Some(&*address), false, round * 1000 + n),
                    None,
                    "{round} {n}"
                );
            }
            assert_eq!(
                unstable.connected(2, None, false, 0),
                None,
                "another client"
            );
            assert_eq!(
                unstable.connected(1, Some(&*address), false, round * 1000 + 20),
                flapping(&["192.0.2.1"])
            );
        }
    }

    #[test]
    fn connects_outside_the_window_do_not_count() {
        let mut unstable = Unstable::new(LIMITS);
        for n in 0..100 {
            assert_eq!(unstable.connected(1, None, false, n * 4_300), None, "{n}");
        }
        // After a leader change, the timestamps come from a different clock.
        assert_eq!(unstable.connected(2, None, true, 1_000), None);
        assert_eq!(unstable.connected(2, None, true, 0), None);
    }

    #[test]
    fn repeated_takeovers_are_detected_before_flapping() {
        let mut unstable = Unstable::new(LIMITS);
        let addresses: Vec<ByteString> = (1..=6)
            .map(|n| ByteString::from(format!("192.0.2.{n}")))
            .collect();
        assert_eq!(unstable.connected(1, Some(&*addresses[0]), false, 0), None);
        for address in &addresses[1..5] {
            assert_eq!(unstable.connected(1, Some(&**address), true, 0), None);
        }
        let last = addresses[2..].to_vec();
        let expected = Detection {
            cause: Cause::Fight,
            count: 5,
            addresses: last,
        };
        assert_eq!(
            unstable.connected(1, Some(&*addresses[5]), true, 59_999),
            Some(expected)
        );
        assert_eq!(
            unstable.connected(1, None, true, 59_999),
            None,
            "counted anew"
        );
    }

    #[test]
    fn the_table_is_bounded_and_keeps_active_clients() {
        let mut unstable = Unstable::new(LIMITS);
        let mut detections = 0;
        for n in 0..(ENTRIES_MAX as u64 * 3) {
            unstable.connected(n + 10, None, false, 0);
            if n % 30_000 == 0 {
                detections += usize::from(unstable.connected(1, None, false, 0).is_some());
            }
        }
        assert!(unstable.counts.young.len() + unstable.counts.old.len() <= ENTRIES_MAX);
        for _ in 0..5 {
            detections += usize::from(unstable.connected(1, None, false, 0).is_some());
        }
        assert_eq!(
            detections, 1,
            "ten times among 300,000 others, and five times more"
        );
    }
}
