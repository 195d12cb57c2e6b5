//! Checkpoints: small texts in which a connector keeps its progress in an external system.
//!
//! The connector defines the content. Several nodes write one checkpoint, so a write is a
//! compare-and-swap on its revision.
//!
//! `Command` and `ConsumerAction` are released as exhaustive enums. So a write has the form of a
//! declaration, under a name that no consumer can have: the only filter is the text, and `bytes_max`
//! is the revision.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::consumer::{ConsumerAction, ConsumerCommand, Declaration};

/// The name of a consumer has no control characters.
const NAME_PREFIX: &str = "\0checkpoint/";

/// The order of the fields is part of the data format.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The number of writes so far.
    pub revision: u64,
    pub text: ByteString,
}

impl Checkpoint {
    /// The cluster version that introduced checkpoints.
    pub const SINCE: u16 = 7;

    /// The command that stores this. Its outcome is `Stale` unless the revision follows the stored one.
    pub fn into_command(self, name: &str) -> ConsumerCommand {
        let declaration = Declaration {
            filters: vec![self.text],
            no_local: false,
            messages_max: 0,
            bytes_max: self.revision,
            discard_oldest: false,
        };
        ConsumerCommand { name: format!("{NAME_PREFIX}{name}").into(), action: ConsumerAction::Declare(declaration) }
    }

    /// The inverse of `into_command`. `None` for a command that concerns a consumer.
    pub(crate) fn of(command: &ConsumerCommand) -> Option<(&str, Self)> {
        let ConsumerAction::Declare(Declaration { filters, bytes_max, .. }) = &command.action else { return None };
        Some((command.name.strip_prefix(NAME_PREFIX)?, Self { revision: *bytes_max, text: filters.first()?.clone() }))
    }
}

impl ConsumerCommand {
    /// The cluster version that this command requires.
    pub(crate) fn since(&self) -> u16 {
        match self.name_and_drop_detail() {
            (_, Some(_)) => Self::DROP_DETAIL_SINCE,
            _ if Checkpoint::of(self).is_some() => Checkpoint::SINCE,
            _ => Self::SINCE,
        }
    }
}
