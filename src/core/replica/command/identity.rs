//! Distinguishes a session, connection, shared queue or channel from later ones of the same name.
//!
//! A command can be applied long after it was made. One that names its subject only by name would
//! then change a successor, so it carries the identity that its submitter saw.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::{Command, CommandOption};
use crate::mqtt::GroupId;
use crate::replica::channel::ChannelKey;
use crate::replica::records::QueueOwner;

/// A name that can be used again. The order of the variants is part of the disk and wire format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// A session with its queue, by client id.
    Session(ByteString),
    /// The current or last connection of a session.
    Connection(ByteString),
    /// The queue of a shared subscription.
    Group(GroupId),
    Channel(ChannelKey),
    /// A backlog, whose id no successor has; since cluster version 12.
    Backlog(u64),
}

impl From<QueueOwner> for Subject {
    fn from(owner: QueueOwner) -> Self {
        match owner {
            QueueOwner::Session(client) => Self::Session(client),
            QueueOwner::Group(group) => Self::Group(group),
            QueueOwner::Backlog(id) => Self::Backlog(id),
        }
    }
}

/// One holder of a name, from `State::identity`. The order of the fields is part of the disk and
/// wire format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub(crate) subject: Subject,
    /// Each successor has a higher one.
    pub(crate) number: u64,
}

impl Identity {
    /// Makes the command's outcome `Stale` if the name has a later holder by then.
    pub fn guard(&self, command: impl Into<Command>) -> Command {
        Command::With {
            options: vec![CommandOption::OnlyFor(self.clone())],
            command: Box::new(command.into()),
        }
    }
}
