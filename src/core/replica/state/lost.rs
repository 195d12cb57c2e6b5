//! Finds the connections of a dead incarnation, one step of `Command::EndLost` at a time.

use bytestring::ByteString;

use super::State;
use crate::replica::ids::{ConnectionRef, Incarnation, NodeId};
use crate::replica::sessions::ScanPosition;

/// The sessions that one read visits under the shard's lock.
const VISITED_MAX: usize = 8_192;
const CLIENTS_MAX: usize = 256;
/// A step ends once its client ids and Wills have this size.
const BYTES_MAX: u64 = 256 * 1024;

/// One pass over the sessions of a shard.
#[derive(Debug)]
pub struct LostScan {
    of: (NodeId, Incarnation),
    position: Option<ScanPosition>,
    is_done: bool,
}

impl LostScan {
    pub fn new(node: NodeId, incarnation: Incarnation) -> Self {
        Self {
            of: (node, incarnation),
            position: None,
            is_done: false,
        }
    }

    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// At most `wanted` clients for the next step, in order. There may be none although the pass is
    /// not done.
    pub fn next_clients(&mut self, state: &State, wanted: usize) -> Vec<ByteString> {
        let clients_max = wanted.clamp(1, CLIENTS_MAX);
        let table = &state.sessions.table;
        let is_lost = |at: ConnectionRef| (at.node, at.incarnation) == self.of;
        let mut clients = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        for (visited, (slot, stored)) in (1..).zip(table.scan(self.position.as_ref())) {
            let session = &stored.session;
            if session.connection.is_some_and(is_lost) {
                bytes += session.client.len() as u64 + session.will_bytes();
                clients.push(session.client.clone());
            }
            if visited == VISITED_MAX || clients.len() == clients_max || bytes >= BYTES_MAX {
                last = Some(slot);
                break;
            }
        }
        self.position = last.map(|slot| table.position_after(slot));
        self.is_done = last.is_none();
        clients.sort_unstable();
        clients
    }
}
