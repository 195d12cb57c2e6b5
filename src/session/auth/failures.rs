//! Throttles failed logins, per address and per user at an address.
//!
//! The counts decay by one per second. After repeated failures, refusals are delayed and the user's
//! passwords are no longer hashed, so that other clients can still log in.
//!
//! A wrong password counts against its user only once, because a repetition is no new guess. It has
//! a count of its own, so devices that retry an old password block only that password.

use std::collections::HashMap;

use troupemq_core::bounded_cache::BoundedCache;

/// Limit on tracked keys.
pub(crate) const ENTRIES_MAX: usize = 20_000;
/// A count decays by one per this interval.
const FORGET_MS: u64 = 1_000;
/// After this many failures of a user or a password at one address, it is not checked.
const USER_MAX: u64 = 5;
/// A wrong password is remembered this long after its last check, which is longer than devices
/// wait between their attempts.
const WRONG_PASSWORD_MS: u64 = 600_000;
/// Up to this many failures of an address are answered at once. From the next constant on, the
/// delay is `WAIT_MAX_MS`.
const ADDRESS_UNDELAYED_MAX: u64 = 10;
const ADDRESS_LONGEST_WAIT_FROM: u64 = 100;
/// Cap on an address's count, which therefore reaches 0 within this many seconds.
const ADDRESS_MAX: u64 = 200;
const WAIT_MS: u64 = 1_000;
const WAIT_MAX_MS: u64 = 3_000;

/// The credentials of a login, as keyed hashes that include its address.
#[derive(Debug, Clone, Copy)]
pub struct CredentialKeys {
    pub user: u64,
    /// It includes the user. `None` if equal credentials cannot be recognised, as with SCRAM.
    pub password: Option<u64>,
}

/// A bounded table of failures. Keys are hashes: of an address, or those of `CredentialKeys`.
pub struct Failures {
    /// The monotonic time in ms at which a key's count reaches 0. The count is derived from it.
    entries: HashMap<u64, u64>,
    /// No count reaches 0 before this time, so a sweep of the table would free nothing.
    next_sweep_ms: u64,
    wrong_passwords: BoundedCache<u64, ()>,
}

impl Default for Failures {
    fn default() -> Self {
        Self {
            entries: HashMap::new(),
            next_sweep_ms: 0,
            wrong_passwords: BoundedCache::new(ENTRIES_MAX, usize::MAX),
        }
    }
}

impl CredentialKeys {
    fn all(self) -> impl Iterator<Item = u64> {
        std::iter::once(self.user).chain(self.password)
    }
}

impl Failures {
    fn count(&self, key: u64, now_ms: u64) -> u64 {
        let until = self.entries.get(&key).copied().unwrap_or(0);
        until.saturating_sub(now_ms).div_ceil(FORGET_MS)
    }

    /// Whether to refuse these credentials without a check.
    pub fn is_blocked(&self, keys: CredentialKeys, now_ms: u64) -> bool {
        keys.all().any(|key| self.count(key, now_ms) >= USER_MAX)
    }

    /// Records a failure and returns the delay for its response in ms. `keys` is `None` if the
    /// client had no credentials, or they were not checked.
    pub fn failed(&mut self, address: u64, keys: Option<CredentialKeys>, now_ms: u64) -> u64 {
        self.add(address, ADDRESS_MAX, now_ms);
        if let Some(CredentialKeys { user, password }) = keys {
            let is_repeated =
                password.is_some_and(|key| self.wrong_passwords.get(&key, now_ms).is_some());
            if !is_repeated {
                self.add(user, USER_MAX, now_ms);
            }
            if let Some(password) = password {
                self.add(password, USER_MAX, now_ms);
                self.wrong_passwords
                    .insert(password, (), 0, now_ms, WRONG_PASSWORD_MS);
            }
        }
        match self.count(address, now_ms) {
            0..=ADDRESS_UNDELAYED_MAX => 0,
            count if count < ADDRESS_LONGEST_WAIT_FROM => WAIT_MS,
            _ => WAIT_MAX_MS,
        }
    }

    /// Clears the failures of credentials that were accepted.
    pub fn succeeded(&mut self, keys: CredentialKeys) {
        for key in keys.all() {
            self.entries.remove(&key);
        }
    }

    /// Increments a count, up to `max`.
    fn add(&mut self, key: u64, max: u64, now_ms: u64) {
        if self.entries.len() >= ENTRIES_MAX && !self.entries.contains_key(&key) {
            if now_ms >= self.next_sweep_ms {
                self.entries.retain(|_, until| *until > now_ms);
                self.next_sweep_ms = self.entries.values().copied().min().unwrap_or(0);
            }
            // The table is full of live entries, so the new key is not counted.
            if self.entries.len() >= ENTRIES_MAX {
                return;
            }
        }
        let until = self.entries.entry(key).or_insert(0);
        *until = ((*until).max(now_ms) + FORGET_MS).min(now_ms + max * FORGET_MS);
        self.next_sweep_ms = self.next_sweep_ms.min(*until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The credentials of user 1. A password is a number from 100.
    fn keys(password: Option<u64>) -> CredentialKeys {
        CredentialKeys { user: 1, password }
    }

    #[test]
    fn a_user_that_keeps_failing_is_blocked_for_a_second() {
        for has_passwords in [false, true] {
            let mut guesses = (100..).map(|password| keys(has_passwords.then_some(password)));
            let mut guess = || guesses.next().unwrap();
            let mut failures = Failures::default();
            for n in 0..5 {
                assert!(!failures.is_blocked(guess(), 0), "{n}");
                failures.failed(9, Some(guess()), 0);
            }
            assert!(failures.is_blocked(guess(), 0) && failures.is_blocked(guess(), 999));
            let other_user = CredentialKeys { user: 2, ..guess() };
            assert!(!failures.is_blocked(other_user, 0));
            assert!(!failures.is_blocked(guess(), 1_000));
            // Further attempts do not extend the block.
            for _ in 0..1000 {
                failures.failed(9, Some(guess()), 1_000);
            }
            assert!(failures.is_blocked(guess(), 1_000) && !failures.is_blocked(guess(), 2_000));
            failures.failed(9, Some(guess()), 2_000);
            assert!(failures.is_blocked(guess(), 2_000));
            failures.succeeded(guess());
            assert!(!failures.is_blocked(guess(), 2_000));
        }
    }

    #[test]
    fn old_passwords_are_checked_once_a_second_and_never_block_the_new_one() {
        let mut failures = Failures::default();
        let mut checks = 0;
        for now_ms in (0..2 * WRONG_PASSWORD_MS).step_by(100) {
            for old in [100, 101, 102].map(Some).map(keys) {
                let is_checked = !failures.is_blocked(old, now_ms);
                failures.failed(9, is_checked.then_some(old), now_ms);
                checks += u64::from(is_checked);
                assert!(!failures.is_blocked(keys(Some(200)), now_ms));
            }
        }
        let seconds = 2 * WRONG_PASSWORD_MS / FORGET_MS;
        assert_eq!(checks, 3 * (seconds + USER_MAX - 1));
    }

    #[test]
    fn refusals_to_an_address_are_delayed_after_many_failures() {
        let mut failures = Failures::default();
        let waits: Vec<u64> = (0..120).map(|_| failures.failed(9, None, 50)).collect();
        assert!(waits[..10].iter().all(|wait| *wait == 0));
        assert!(waits[10..99].iter().all(|wait| *wait == WAIT_MS));
        assert!(waits[99..].iter().all(|wait| *wait == WAIT_MAX_MS));
        // 20 seconds later there are still 100, with the new one 101; then 100.
        assert_eq!(failures.failed(9, None, 20_050), WAIT_MAX_MS);
        assert_eq!(failures.failed(9, None, 22_050), WAIT_MAX_MS);
        assert_eq!(failures.failed(9, None, 24_050), WAIT_MS);
        assert_eq!(failures.failed(8, None, 50), 0, "another address");
        let mut many = Failures::default();
        (0..100_000).for_each(|_| _ = many.failed(9, None, 50));
        assert_eq!(
            many.failed(9, None, 100_050),
            WAIT_MAX_MS,
            "100 of the 200 that are kept"
        );
        assert_eq!(many.failed(9, None, 102_050), WAIT_MAX_MS);
        assert_eq!(many.failed(9, None, 104_050), WAIT_MS);
        assert_eq!(
            many.failed(9, None, 400_000),
            0,
            "all is forgotten some day"
        );
    }

    #[test]
    fn the_table_does_not_grow_without_end() {
        let mut failures = Failures::default();
        for key in 0..ENTRIES_MAX as u64 * 2 {
            failures.failed(key, None, 0);
        }
        assert_eq!(failures.entries.len(), ENTRIES_MAX);
        failures.failed(u64::MAX, None, 10_000);
        assert_eq!(failures.entries.len(), 1, "those forgotten make room");
    }

    #[test]
    fn a_full_table_is_swept_when_its_first_count_reaches_zero() {
        let mut failures = Failures::default();
        let keys = ENTRIES_MAX as u64;
        for key in (0..keys).chain(1..keys).chain(1..keys) {
            failures.failed(key, None, 0);
        }
        // Key 0 ends first, and then the key that took its place.
        for (key, free_ms) in [(keys, FORGET_MS), (keys + 1, 2 * FORGET_MS)] {
            failures.failed(key, None, free_ms - 1);
            assert_eq!(failures.count(key, free_ms - 1), 0);
            assert_eq!(failures.next_sweep_ms, free_ms);
            failures.failed(key, None, free_ms);
            assert_eq!(failures.count(key, free_ms), 1);
        }
    }
}
