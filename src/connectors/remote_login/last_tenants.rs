//! Chooses the share of the requests that a login uses. Its tenant is known only from the answer,
//! so it counts for the tenant of its user's last accepted login. This grants no access.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use troupemq_core::bounded_cache::BoundedCache;
use troupemq_server::actor::context::ServerContext;
use troupemq_server::actor::mailbox::clock;
use troupemq_session::auth::{Request, Verdict};

// These count like tenants. No prefix has a `#`.
const UNKNOWN: &str = "#unknown";
/// Unknown users whose last attempt has no answer. Their retries must not keep new users out.
const UNANSWERED: &str = "#unanswered";
const NO_PREFIX: &str = "#none";

/// Such entries expire first, so invented names do not evict the accepted users.
const UNANSWERED_TTL_MS: u64 = 600_000;
const ENTRY_BYTES: usize = 128;
const BYTES_MAX: usize = 16 * 1024 * 1024;

pub(super) struct LastTenants {
    node: Weak<ServerContext>,
    hasher: RandomState,
    by_user: Mutex<BoundedCache<u64, Arc<str>>>,
}

impl LastTenants {
    pub(super) fn new(node: &Arc<ServerContext>) -> Self {
        Self {
            node: Arc::downgrade(node),
            hasher: RandomState::new(),
            by_user: Mutex::new(BoundedCache::new(usize::MAX, BYTES_MAX)),
        }
    }

    /// Notes an attempt, and returns the tenant that it counts for.
    pub(super) fn begin(&self, request: &Request) -> Arc<str> {
        let key = self.key(request);
        let now_ms = clock::now().mono_ms;
        let mut by_user = self.by_user.lock();
        if let Some(tenant) = by_user.get(&key, now_ms) {
            return Arc::clone(tenant);
        }
        by_user.insert(
            key,
            UNANSWERED.into(),
            ENTRY_BYTES,
            now_ms,
            UNANSWERED_TTL_MS,
        );
        UNKNOWN.into()
    }

    pub(super) fn answered(&self, request: &Request, verdict: Option<&Verdict>) {
        let key = self.key(request);
        let mut by_user = self.by_user.lock();
        if let Some(Verdict::Accept { principal, .. }) = verdict {
            let tenant = self
                .node
                .upgrade()
                .and_then(|node| node.prefix_on(&request.listener, principal))
                .unwrap_or_else(|| NO_PREFIX.into());
            let bytes = ENTRY_BYTES + tenant.len();
            by_user.insert(key, tenant, bytes, clock::now().mono_ms, u64::MAX);
        } else if by_user.peek(&key).is_some_and(|it| &**it == UNANSWERED) {
            by_user.remove(&key);
        }
    }

    fn key(&self, request: &Request) -> u64 {
        let user_name = request.user_name.as_ref().filter(|name| !name.is_empty());
        self.hasher
            .hash_one((&request.listener, user_name.unwrap_or(&request.client_id)))
    }
}
