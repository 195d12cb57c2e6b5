//! The connected members of a shared subscription, kept up to date so that no message lists them.

use std::sync::OnceLock;

use super::affinity;
use super::table::Member;

/// The connected members of a group, sorted by client id.
#[derive(Debug, Clone, Default)]
pub struct ConnectedMembers {
    members: Vec<Member>,
    /// The `affinity::hash` of each member's client id.
    hashes: Vec<u64>,
    /// When a caller first found no member.
    empty_since_ms: OnceLock<u64>,
}

impl ConnectedMembers {
    pub fn all(&self) -> &[Member] {
        &self.members
    }

    /// The input of `affinity::choose`.
    pub fn hashed(&self) -> impl Iterator<Item = (&Member, u64)> {
        self.members.iter().zip(self.hashes.iter().copied())
    }

    /// For how long the calls have found no member. `None` if there is one.
    pub fn empty_for_ms(&self, now_ms: u64) -> Option<u64> {
        let since_ms = || *self.empty_since_ms.get_or_init(|| now_ms);
        (self.members.is_empty()).then(|| now_ms.saturating_sub(since_ms()))
    }

    /// Adds or replaces a member.
    pub(super) fn insert(&mut self, member: Member) {
        self.empty_since_ms.take();
        match self.position(&member.route.client) {
            Ok(at) => self.members[at] = member,
            Err(at) => {
                self.hashes.insert(at, affinity::hash(&member.route.client));
                self.members.insert(at, member);
            }
        }
    }

    pub(super) fn remove(&mut self, client: &str) {
        if let Ok(at) = self.position(client) {
            self.members.remove(at);
            self.hashes.remove(at);
        }
    }

    fn position(&self, client: &str) -> Result<usize, usize> {
        self.members
            .binary_search_by(|member| str::cmp(&member.route.client, client))
    }
}
