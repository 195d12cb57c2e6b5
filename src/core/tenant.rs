//! The tenant of a session key, and the rule by which tenants share a limit.

use std::collections::BTreeMap;
use std::iter::Sum;
use std::ops::Add;
use std::sync::Arc;

use crate::mqtt::Message;

/// A session key has the form `mount:<prefix>#<client id>`.
pub const KEY_START: &str = "mount:";
pub const KEY_SEPARATOR: &str = "#";

/// The prefix and the client id in a session key. The prefix may be empty.
#[inline]
pub fn key_parts(key: &str) -> Option<(&str, &str)> {
    key.strip_prefix(KEY_START)?.split_once(KEY_SEPARATOR)
}

/// The prefix of the tenant that has this session key.
#[inline]
pub fn of_key(key: &str) -> Option<&str> {
    let (prefix, _) = key_parts(key)?;
    (!prefix.is_empty()).then_some(prefix)
}

#[inline]
pub fn of_publisher(message: &Message) -> Option<&str> {
    of_key(message.publisher()?)
}

/// Whether a tenant that has `held` of a limit may take `wanted` of the `free` rest.
///
/// It may hold half of what the others leave, and so no more than is still free. The half is
/// rounded up, so that a limit of 1 can be used.
pub fn may_take(held: u64, wanted: u64, free: u64) -> bool {
    wanted == 0 || held.saturating_add(wanted) <= held.saturating_add(free).div_ceil(2)
}

/// What a tenant holds of the limits on messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    pub retained_messages: u64,
    pub retained_bytes: u64,
    pub stored_bytes: u64,
}

impl Usage {
    pub fn retained((messages, bytes): (usize, usize)) -> Self {
        Self {
            retained_messages: messages as u64,
            retained_bytes: bytes as u64,
            stored_bytes: 0,
        }
    }

    pub fn stored(stored_bytes: u64) -> Self {
        Self {
            stored_bytes,
            ..Self::default()
        }
    }

    fn combine(self, other: Self, operation: fn(u64, u64) -> u64) -> Self {
        Self {
            retained_messages: operation(self.retained_messages, other.retained_messages),
            retained_bytes: operation(self.retained_bytes, other.retained_bytes),
            stored_bytes: operation(self.stored_bytes, other.stored_bytes),
        }
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Add::add)
    }
}

/// The usage of each tenant that has any, by prefix.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UsageByTenant(BTreeMap<Arc<str>, Usage>);

impl UsageByTenant {
    pub fn get(&self, tenant: &str) -> Usage {
        self.0.get(tenant).copied().unwrap_or_default()
    }

    /// A copy of the prefix, which shares its memory with the key if the tenant has any usage.
    pub fn name(&self, tenant: &str) -> Arc<str> {
        self.0
            .get_key_value(tenant)
            .map_or_else(|| tenant.into(), |(name, _)| Arc::clone(name))
    }

    pub fn charge(&mut self, tenant: &str, amount: Usage) {
        if let Some(usage) = self.0.get_mut(tenant) {
            *usage = *usage + amount;
        } else if amount != Usage::default() {
            self.0.insert(tenant.into(), amount);
        }
    }

    pub fn release(&mut self, tenant: &str, amount: Usage) {
        let before = self.get(tenant);
        let rest = before.combine(amount, u64::saturating_sub);
        debug_assert_eq!(rest + amount, before, "only a charge is released");
        if rest == Usage::default() {
            self.0.remove(tenant);
        } else if let Some(usage) = self.0.get_mut(tenant) {
            *usage = rest;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_gets_half_of_what_the_others_leave() {
        let mut free = 100;
        for expected in [50, 25, 13, 6, 3, 2, 1, 0] {
            let mut held = 0;
            while may_take(held, 1, free) {
                held += 1;
                free -= 1;
            }
            assert_eq!(held, expected);
        }
        assert!(!may_take(0, 51, 100) && may_take(100, 0, 0));
    }
}
