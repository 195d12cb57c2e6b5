//! The indexes of roles, so that a check visits only the permissions that can apply.
//!
//! All clients of a role share its index. `Role` is a released struct that cannot get a field, so
//! the index is found by the role's address.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use troupemq_core::routing::FilterIndex;

use crate::config::rbac::{Role, Substitutes};

/// Stands for a client's names. No valid filter contains it.
const PLACEHOLDER: &str = "\0";

static SHARED: Mutex<Shared> = Mutex::new(Shared {
    by_address: BTreeMap::new(),
    rules_until_pruning: 0,
});

/// The indexes of one client's roles, from their first use.
#[derive(Clone, Default)]
pub(super) struct RoleIndexes(OnceLock<Box<[Arc<FilterIndex>]>>);

impl RoleIndexes {
    /// One index for each role, or none if they have few permissions. Always pass the same roles.
    pub(super) fn of(&self, roles: &[Arc<Role>]) -> &[Arc<FilterIndex>] {
        self.0.get_or_init(|| {
            let rules: usize = roles.iter().map(|role| role.permissions.len()).sum();
            if rules <= FilterIndex::SCANNED_MAX {
                return Box::default();
            }
            roles.iter().map(index_of).collect()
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

struct Shared {
    /// The `Weak` keeps the address from being reused.
    by_address: BTreeMap<usize, (Weak<Role>, Arc<FilterIndex>)>,
    /// The indexes of dropped roles are removed whenever the indexed rules have doubled.
    rules_until_pruning: usize,
}

fn index_of(role: &Arc<Role>) -> Arc<FilterIndex> {
    let address = Arc::as_ptr(role).addr();
    if let Some((_, index)) = SHARED.lock().by_address.get(&address) {
        return Arc::clone(index);
    }
    let names = Substitutes {
        client_id: PLACEHOLDER,
        user_name: Some(PLACEHOLDER),
    };
    let filters = role
        .permissions
        .iter()
        .map(|it| it.topic.text(names).unwrap_or_default());
    let index = Arc::new(FilterIndex::new(filters, PLACEHOLDER.chars().next()));
    let size = |role: &Role| role.permissions.len() + 1;
    let mut shared = SHARED.lock();
    shared
        .by_address
        .insert(address, (Arc::downgrade(role), Arc::clone(&index)));
    shared.rules_until_pruning = shared.rules_until_pruning.saturating_sub(size(role));
    if shared.rules_until_pruning == 0 {
        let mut kept = 0;
        shared
            .by_address
            .retain(|_, (role, _)| role.upgrade().inspect(|role| kept += size(role)).is_some());
        shared.rules_until_pruning = kept;
    }
    index
}
