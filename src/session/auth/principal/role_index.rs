//! Finds the rules of a client's roles that can apply to a topic, so that a check visits no others.
//!
//! Each role has its own index. A long list of roles also has one merged index, which all clients
//! with that list share. Each user can have another list, so the merged indexes have a common limit.
//! Beyond it, each role is searched.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use troupemq_core::routing::FilterIndex;

use super::Rule;
use crate::config::rbac::Role;

/// The most rules in all merged indexes: two of the longest lists that a built-in user can have.
const MERGED_RULES_MAX: usize = 128 * 1024;

static MERGED: Mutex<MergedIndexes> = Mutex::new(MergedIndexes {
    by_roles: BTreeMap::new(),
    rules_until_pruning: 0,
    rules: 0,
});

/// How a list of roles is searched.
#[derive(Clone)]
pub(super) enum Search {
    /// The roles have so few rules that a scan is faster than an index.
    Scan,
    EachRole,
    Merged(Arc<MergedIndex>),
}

impl Search {
    fn choose(roles: &[Arc<Role>]) -> Self {
        let rules: usize = roles.iter().map(|role| role.permissions.len()).sum();
        if rules <= FilterIndex::SCANNED_MAX {
            return Self::Scan;
        }
        // A role without an id belongs to one token, so no other login could share the index.
        if roles.len() > FilterIndex::SCANNED_MAX
            && roles.iter().all(|role| !role.id.is_empty())
            && let Some(index) = merged_index(roles)
        {
            return Self::Merged(index);
        }
        Self::EachRole
    }

    /// The first rule that `applies`. `asked` and `names` are as for `FilterIndex::candidates`.
    pub(super) fn find<'a>(
        &self,
        roles: &'a [Arc<Role>],
        asked: &str,
        names: [&str; 2],
        applies: impl Fn(&Rule<'a>) -> bool,
    ) -> Option<Rule<'a>> {
        let rule = |role: &'a Role, at: usize| Some((role, role.permissions.get(at)?));
        match self {
            Self::Scan => roles
                .iter()
                .flat_map(|role| role.permissions.iter().map(move |it| (&**role, it)))
                .find(applies),
            Self::EachRole => roles.iter().find_map(|role| {
                let candidates = role.index().candidates(asked, names).into_iter();
                candidates.filter_map(|at| rule(role, at)).find(&applies)
            }),
            Self::Merged(index) => {
                let candidates = index.filters.candidates(asked, names).into_iter();
                let merged_rule = |at: usize| {
                    let number = index.starts.partition_point(|start| *start <= at) - 1;
                    rule(roles.get(number)?, at - index.starts.get(number)?)
                };
                candidates.filter_map(merged_rule).find(applies)
            }
        }
    }
}

/// The search of one client's roles, which is chosen at its first use.
#[derive(Clone, Default)]
pub(super) struct LazySearch(OnceLock<Search>);

impl LazySearch {
    /// Always pass the same roles.
    pub(super) fn of(&self, roles: &[Arc<Role>]) -> &Search {
        self.0.get_or_init(|| Search::choose(roles))
    }
}

/// The search follows from the roles, so it takes no part in a comparison.
impl PartialEq for LazySearch {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for LazySearch {}

impl fmt::Debug for LazySearch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LazySearch").finish_non_exhaustive()
    }
}

/// The index of all rules of a list of roles.
pub(super) struct MergedIndex {
    filters: FilterIndex,
    /// The position of each role's first rule.
    starts: Vec<usize>,
    /// They keep the addresses in the key of this index from being reused.
    roles: Vec<Weak<Role>>,
    /// The number of rules and roles.
    size: usize,
}

impl MergedIndex {
    fn new(roles: &[Arc<Role>]) -> Self {
        let mut end = 0;
        let start = |role: &Arc<Role>| {
            let start = end;
            end += role.permissions.len();
            start
        };
        Self {
            filters: Role::index_of(roles.iter().flat_map(|role| &role.permissions)),
            starts: roles.iter().map(start).collect(),
            roles: roles.iter().map(Arc::downgrade).collect(),
            size: index_size(roles),
        }
    }
}

struct MergedIndexes {
    /// The key has the address of each role, because a changed role keeps its id.
    by_roles: BTreeMap<Vec<usize>, Arc<MergedIndex>>,
    /// The indexes of dropped roles are removed whenever as many rules were requested as remained
    /// the last time.
    rules_until_pruning: usize,
    rules: usize,
}

impl MergedIndexes {
    /// Counts a new index. Returns `false` if it does not fit.
    fn reserve(&mut self, size: usize) -> bool {
        self.rules_until_pruning = self.rules_until_pruning.saturating_sub(size);
        if self.rules_until_pruning == 0 {
            self.by_roles
                .retain(|_, index| index.roles.iter().all(|role| role.strong_count() > 0));
            self.rules = self.by_roles.values().map(|index| index.size).sum();
            self.rules_until_pruning = self.rules;
        }
        let fits = self.rules + size <= MERGED_RULES_MAX;
        if fits {
            self.rules += size;
        }
        fits
    }
}

fn index_size(roles: &[Arc<Role>]) -> usize {
    roles.iter().map(|role| role.permissions.len() + 1).sum()
}

/// `None` if the index would exceed the limit.
fn merged_index(roles: &[Arc<Role>]) -> Option<Arc<MergedIndex>> {
    let key: Vec<usize> = roles.iter().map(|role| Arc::as_ptr(role).addr()).collect();
    if let Some(index) = MERGED.lock().by_roles.get(&key) {
        return Some(Arc::clone(index));
    }
    if !MERGED.lock().reserve(index_size(roles)) {
        return None;
    }
    let index = Arc::new(MergedIndex::new(roles));
    Some(Arc::clone(
        MERGED.lock().by_roles.entry(key).or_insert(index),
    ))
}
