//! Limits failed logins. A counter is reset a minute after its last failure, and blocks until then
//! once it has reached its limit.
//!
//! MQTT's `auth::failures` cannot serve here: its counts decay by one per second, so that devices
//! reconnect soon. A lockout needs a count and a deadline, and must count users in a full table.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use troupemq_config::settings::Network;

const WINDOW: Duration = Duration::from_secs(60);
const COUNTERS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Key {
    /// One user name from one address.
    Login(Option<Network>, String),
    Address(Option<Network>),
    /// One user from all addresses. Its limit is high, so that one address cannot easily lock the
    /// user out.
    User(String),
    Tokens(Option<Network>),
    /// Authorization codes that the identity provider has refused.
    Codes(Option<Network>),
}

impl Key {
    fn limit(&self) -> u32 {
        match self {
            Self::Login(..) => 5,
            Self::Address(_) | Self::Tokens(_) | Self::Codes(_) => 20,
            Self::User(_) => 100,
        }
    }

    fn of_login(address: Option<IpAddr>, name: &str) -> [Self; 3] {
        let name = name
            .get(..name.floor_char_boundary(NAME_BYTES_MAX))
            .unwrap_or_default();
        [
            Self::Login(source(address), name.to_owned()),
            Self::Address(source(address)),
            Self::User(name.to_owned()),
        ]
    }
}

/// One IPv6 host usually has a whole /64.
fn source(address: Option<IpAddr>) -> Option<Network> {
    address.map(|address| Network::around(address, 64))
}

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The failures, and when they are forgotten.
    counters: HashMap<Key, (u32, Instant)>,
}

impl Throttle {
    /// The seconds until a blocked login may be tried again.
    pub(super) fn blocked_s(
        &self,
        address: Option<IpAddr>,
        name: &str,
        now: Instant,
    ) -> Option<u64> {
        Key::of_login(address, name)
            .iter()
            .filter_map(|key| self.blocks(key, now))
            .max()
    }

    /// Counts an attempt as failed.
    pub(super) fn count(
        &mut self,
        address: Option<IpAddr>,
        name: &str,
        is_user: bool,
        now: Instant,
    ) {
        for key in Key::of_login(address, name)
            .into_iter()
            .filter(|key| is_user || !matches!(key, Key::User(_)))
        {
            self.add(key, now);
        }
    }

    /// Takes back `count` for an attempt that succeeded.
    pub(super) fn uncount(&mut self, address: Option<IpAddr>, name: &str) {
        for key in Key::of_login(address, name) {
            self.counters
                .entry(key)
                .and_modify(|(failures, _)| *failures = failures.saturating_sub(1));
        }
        self.forgive(address, name);
    }

    /// Forgets a user's failures from one address.
    pub(super) fn forgive(&mut self, address: Option<IpAddr>, name: &str) {
        let [login, ..] = Key::of_login(address, name);
        self.counters.remove(&login);
    }

    /// Counts a wrong token, unless wrong tokens are blocked; then returns the seconds left.
    pub(super) fn check_token(&mut self, address: Option<IpAddr>, now: Instant) -> Option<u64> {
        let key = Key::Tokens(source(address));
        let blocked = self.blocks(&key, now);
        if blocked.is_none() {
            self.add(key, now);
        }
        blocked
    }

    /// The seconds until codes from this address are sent to the identity provider again.
    pub(super) fn codes_blocked_s(&self, address: Option<IpAddr>, now: Instant) -> Option<u64> {
        self.blocks(&Key::Codes(source(address)), now)
    }

    pub(super) fn count_code(&mut self, address: Option<IpAddr>, now: Instant) {
        self.add(Key::Codes(source(address)), now);
    }

    fn blocks(&self, key: &Key, now: Instant) -> Option<u64> {
        let (failures, until) = self.counters.get(key)?;
        (*failures >= key.limit() && *until > now).then(|| (*until - now).as_secs() + 1)
    }

    fn add(&mut self, key: Key, now: Instant) {
        if self.counters.len() >= COUNTERS_MAX {
            self.counters.retain(|_, (_, until)| *until > now);
        }
        // The counters of users are few, and still limit an attack from many addresses.
        if self.counters.len() < COUNTERS_MAX
            || matches!(key, Key::User(_))
            || self.counters.contains_key(&key)
        {
            let (failures, until) = self.counters.entry(key).or_insert((0, now));
            *failures = if *until > now { *failures + 1 } else { 1 };
            *until = now + WINDOW;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u8) -> Option<IpAddr> {
        Some([192, 0, 2, number].into())
    }

    #[test]
    fn five_failures_block_that_user_at_that_address_for_a_minute() {
        let mut throttle = Throttle::default();
        let now = Instant::now();
        for _ in 0..5 {
            assert_eq!(throttle.blocked_s(host(1), "ann", now), None);
            throttle.count(host(1), "ann", true, now);
        }
        assert!(
            throttle
                .blocked_s(host(1), "ann", now + WINDOW / 2)
                .is_some_and(|seconds| (30..=31).contains(&seconds))
        );
        assert_eq!(
            (
                throttle.blocked_s(host(2), "ann", now),
                throttle.blocked_s(host(1), "bob", now)
            ),
            (None, None)
        );
        assert_eq!(throttle.blocked_s(host(1), "ann", now + WINDOW), None);
    }

    #[test]
    fn many_names_block_an_address_and_many_addresses_a_user() {
        let mut throttle = Throttle::default();
        let now = Instant::now();
        (0..20).for_each(|number| throttle.count(host(200), &format!("user{number}"), false, now));
        (0..100).for_each(|number| throttle.count(host(number), "ann", true, now));
        assert!(
            throttle.blocked_s(host(200), "bob", now).is_some()
                && throttle.blocked_s(host(201), "ann", now).is_some()
        );
        assert_eq!(throttle.blocked_s(host(201), "bob", now), None);
    }

    #[test]
    fn successful_logins_block_nothing() {
        let mut throttle = Throttle::default();
        let now = Instant::now();
        for _ in 0..200 {
            throttle.count(host(1), "ann", true, now);
            throttle.uncount(host(1), "ann");
        }
        assert_eq!(throttle.blocked_s(host(1), "ann", now), None);
    }
}
