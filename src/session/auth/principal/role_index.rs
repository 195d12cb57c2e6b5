//! The indexes of roles, so that a check visits only the permissions that can apply.
//!
//! All clients of a role share its index. `Role` is a released struct that cannot get a field, so
//! the index is found by the role's address.
//!
//! A long list of roles has one merged index, which all clients with that list share. Each user can
//! have another list, so the merged indexes have a common limit. Beyond it, each role is searched.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use troupemq_core::routing::FilterIndex;

use super::Rule;
use crate::config::rbac::{Role, Substitutes};

/// Stands for a client's names. No valid filter contains it.
const PLACEHOLDER: &str = "\0";
/// The most rules in all merged indexes: two of the longest lists that a built-in user can have.
const MERGED_RULES_MAX: usize = 128 * 1024;

static SHARED: Mutex<Shared> = Mutex::new(Shared {
    by_address: BTreeMap::new(),
    rules_until_pruning: 0,
    merged_rules: 0,
});

/// The indexes of one client's roles, from their first use.
#[derive(Clone, Default)]
pub(super) struct RoleIndexes(OnceLock<Box<[Arc<RoleIndex>]>>);

impl RoleIndexes {
    /// One index for all roles or for each, or none if they have few permissions. Always pass the
    /// same roles.
    pub(super) fn of(&self, roles: &[Arc<Role>]) -> &[Arc<RoleIndex>] {
        self.0.get_or_init(|| {
            let rules: usize = roles.iter().map(|role| role.permissions.len()).sum();
            if rules <= FilterIndex::SCANNED_MAX {
                return Box::default();
            }
            // A role without an id belongs to one token, so no other login could share the index.
            if roles.len() > FilterIndex::SCANNED_MAX
                && roles.iter().all(|role| !role.id.is_empty())
                && let Some(merged) = index_of(roles)
            {
                return [merged].into();
            }
            roles
                .chunks(1)
                .map(index_of)
                .collect::<Option<_>>()
                .unwrap_or_default()
        })
    }
}

/// The indexes follow from the roles, so they take no part in a comparison.
impl PartialEq for RoleIndexes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RoleIndexes {}

impl fmt::Debug for RoleIndexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RoleIndexes").finish_non_exhaustive()
    }
}

/// The index of one role, or of a list of roles.
pub(super) struct RoleIndex {
    filters: FilterIndex,
    /// Each role, and the position of its first rule. The `Weak` keeps its address from being reused.
    roles: Vec<(Weak<Role>, usize)>,
    /// The number of rules and roles.
    size: usize,
}

impl RoleIndex {
    fn new(roles: &[Arc<Role>]) -> Self {
        let names = Substitutes {
            client_id: PLACEHOLDER,
            user_name: Some(PLACEHOLDER),
        };
        let filters = roles
            .iter()
            .flat_map(|role| &role.permissions)
            .map(|it| it.topic.text(names).unwrap_or_default());
        let mut end = 0;
        let with_start = |role: &Arc<Role>| {
            let start = end;
            end += role.permissions.len();
            (Arc::downgrade(role), start)
        };
        Self {
            filters: FilterIndex::new(filters, PLACEHOLDER.chars().next()),
            roles: roles.iter().map(with_start).collect(),
            size: index_size(roles),
        }
    }

    /// The rules of `FilterIndex::candidates`. `roles` begins with those of this index.
    pub(super) fn candidates<'a>(
        &self,
        roles: &'a [Arc<Role>],
        asked: &str,
        names: [&str; 2],
    ) -> impl Iterator<Item = Rule<'a>> {
        self.filters
            .candidates(asked, names)
            .into_iter()
            .filter_map(move |at| {
                let number = self.roles.partition_point(|(_, start)| *start <= at) - 1;
                let role = roles.get(number)?;
                Some((
                    &**role,
                    role.permissions.get(at - self.roles.get(number)?.1)?,
                ))
            })
    }
}

struct Shared {
    by_address: BTreeMap<Vec<usize>, Arc<RoleIndex>>,
    /// The indexes of dropped roles are removed whenever the indexed rules have doubled.
    rules_until_pruning: usize,
    merged_rules: usize,
}

impl Shared {
    /// Counts a new index. Returns `false` if it is a merged one that does not fit.
    fn reserve(&mut self, roles: &[Arc<Role>]) -> bool {
        let size = index_size(roles);
        self.rules_until_pruning = self.rules_until_pruning.saturating_sub(size);
        if self.rules_until_pruning == 0 {
            self.by_address
                .retain(|_, index| index.roles.iter().all(|(role, _)| role.strong_count() > 0));
            let kept = || self.by_address.values();
            self.rules_until_pruning = kept().map(|index| index.size).sum();
            self.merged_rules = kept()
                .filter(|index| index.roles.len() > 1)
                .map(|index| index.size)
                .sum();
        }
        if roles.len() > 1 {
            if self.merged_rules + size > MERGED_RULES_MAX {
                return false;
            }
            self.merged_rules += size;
        }
        true
    }
}

fn index_size(roles: &[Arc<Role>]) -> usize {
    roles.iter().map(|role| role.permissions.len() + 1).sum()
}

/// A single role always gets an index.
fn index_of(roles: &[Arc<Role>]) -> Option<Arc<RoleIndex>> {
    let addresses: Vec<usize> = roles.iter().map(|role| Arc::as_ptr(role).addr()).collect();
    if let Some(index) = SHARED.lock().by_address.get(&addresses) {
        return Some(Arc::clone(index));
    }
    if !SHARED.lock().reserve(roles) {
        return None;
    }
    let index = Arc::new(RoleIndex::new(roles));
    Some(Arc::clone(
        SHARED.lock().by_address.entry(addresses).or_insert(index),
    ))
}
