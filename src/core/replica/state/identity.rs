//! Reads and checks identities.

use bytestring::ByteString;

use super::State;
use crate::replica::command::{Identity, Subject};
use crate::replica::ids::ConnectionRef;

impl State {
    /// The present holder of a name. Read it together with the state that a command is based on.
    pub fn identity(&self, subject: Subject) -> Option<Identity> {
        let number = self.number_of(&subject)?;
        Some(Identity { subject, number })
    }

    /// The identity of a client's connection, if it has one that `is_meant` accepts.
    pub fn connection_identity(
        &self,
        client: &ByteString,
        is_meant: impl FnOnce(ConnectionRef) -> bool,
    ) -> Option<Identity> {
        self.stored_session(client)?
            .connection
            .filter(|it| is_meant(*it))?;
        self.identity(Subject::Connection(client.clone()))
    }

    /// The number in the identity of a name's present holder. It is the log index of its creation,
    /// or 0 if that was before cluster version 9. A channel has its own number.
    pub fn number_of(&self, subject: &Subject) -> Option<u64> {
        Some(match subject {
            Subject::Session(client) => self.sessions.lifetime(client)?.created,
            Subject::Connection(client) => self.sessions.lifetime(client)?.connected,
            Subject::Group(group) => {
                self.groups.get(group)?;
                self.groups.epochs.get(group).copied().unwrap_or(0)
            }
            Subject::Backlog(id) => self.sessions.backlogs.get(*id).map(|_| *id)?,
            Subject::Channel(key) => self.channels.find(key)?.0,
        })
    }

    /// Whether the name has passed to a successor.
    pub fn is_replaced(&self, identity: &Identity) -> bool {
        self.number_of(&identity.subject)
            .is_some_and(|number| number > identity.number)
    }
}
