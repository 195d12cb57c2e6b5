//! Removes duplicate strings from a session. Decoding a command or a record gives its facts their
//! own copies of the client id and of the node's address.

use std::collections::VecDeque;
use std::sync::Arc;

use super::session::StoredSession;

const ADDRESSES_MAX: usize = 16;

/// The latest addresses of nodes. They are not part of the replicated state.
#[derive(Debug, Default)]
pub(super) struct SharedNames {
    addresses: VecDeque<Arc<str>>,
}

impl SharedNames {
    /// Replaces strings in the session's facts with equal ones that exist anyway.
    pub(super) fn share(&mut self, session: &mut StoredSession) {
        let StoredSession { client, facts, .. } = session;
        if facts.client_id.as_ptr() != client.as_ptr() && facts.client_id == *client {
            Arc::make_mut(facts).client_id = client.clone();
        }
        let Some(address) = &facts.node_ip else {
            return;
        };
        match self.addresses.iter().find(|known| *known == address) {
            Some(known) if Arc::ptr_eq(known, address) => {}
            Some(known) => Arc::make_mut(facts).node_ip = Some(Arc::clone(known)),
            None => {
                self.addresses.truncate(ADDRESSES_MAX - 1);
                self.addresses.push_front(Arc::clone(address));
            }
        }
    }
}

impl PartialEq for SharedNames {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
