//! Gives each change of a client's presence its version.

use crate::replica::apply::scope::Scope;
use crate::replica::presence::{Presence, Stamp, Status};
use crate::replica::sessions::{Stored, is_internal};
use crate::replica::state::State;
use crate::signal::Initiator;

impl State {
    /// Stamps a session whose connection has begun or ended, that was restored, or that is about to
    /// be removed. `ending` is set if this change ends a connection. Returns the version. The
    /// caller marks the session's record.
    pub(in crate::replica::apply) fn change_presence(
        &mut self,
        scope: &Scope,
        client: &str,
        status: Status,
        ending: Option<(Initiator, Option<u8>)>,
    ) -> u64 {
        let Some(Stored { session, stamp, .. }) = self
            .sessions
            .table
            .stored_mut(client)
            .filter(|_| !is_internal(client))
        else {
            return 0;
        };
        let previous = stamp.version;
        let version = self.presence.next_version();
        *stamp = if status == Status::Connected || ending.is_some() {
            Stamp {
                version,
                at_ms: scope.now_ms,
                ending,
            }
        } else {
            Stamp { version, ..*stamp }
        };
        if self.presence.is_read() {
            let presence = Presence::new(
                session.client.clone(),
                session.facts.username.clone(),
                status,
                *stamp,
            );
            self.presence
                .record(presence, previous, scope.now_ms, &mut self.dirty);
        }
        version
    }
}
