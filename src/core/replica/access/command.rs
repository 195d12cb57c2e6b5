//! The commands of the access table.
//!
//! `Command` and `ConsumerAction` are released as exhaustive enums. So a command has the form of a
//! declaration, under a name that no consumer can have: the filters are its texts, and `bytes_max` is the
//! number of its import. An empty text stands for no record.

use bytestring::ByteString;

use crate::replica::sessions::{ConsumerAction, ConsumerCommand, Declaration};

const NAME_PREFIX: &str = "\0access/";

/// A change of the access table. The outcome is `Done`, or `Stale` if it had no effect. Each can be repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum AccessCommand {
    /// Sets or removes a record if its text is `expected`.
    Replace {
        key: ByteString,
        expected: Option<ByteString>,
        text: Option<ByteString>,
    },
    /// Adds the records whose keys are new.
    Insert(Vec<(ByteString, ByteString)>),
    /// Starts an import, unless another one is open.
    Begin {
        import: u64,
    },
    /// Adds records to an import. They have no effect yet.
    Stage {
        import: u64,
        records: Vec<(ByteString, ByteString)>,
    },
    /// Puts all records of an import into effect.
    Commit {
        import: u64,
    },
    Abort {
        import: u64,
    },
    /// Does one step of merging a committed import, or of discarding an aborted or abandoned one.
    Settle,
    /// Like `Commit`, but only if this many records are staged. A change of a record removes its staged text. It needs
    /// [`Self::COMMIT_WHOLE_SINCE`].
    CommitWhole {
        import: u64,
        records: usize,
    },
}

impl AccessCommand {
    /// The cluster version that introduced the access table.
    pub const SINCE: u16 = 7;
    pub const COMMIT_WHOLE_SINCE: u16 = 8;

    pub(crate) fn is_carried_by(command: &ConsumerCommand) -> bool {
        command.name.starts_with(NAME_PREFIX)
    }

    /// The inverse of `into_carrier`.
    pub(crate) fn of(command: &ConsumerCommand) -> Option<Self> {
        let ConsumerAction::Declare(Declaration { filters, bytes_max: import, .. }) = &command.action else { return None };
        let records = || filters.as_chunks().0.iter().map(|[key, text]| (key.clone(), text.clone())).collect();
        let optional = |text: &ByteString| Some(text.clone()).filter(|text| !text.is_empty());
        Some(match (command.name.strip_prefix(NAME_PREFIX)?, filters.as_slice()) {
            ("replace", [key, expected, text]) => {
                Self::Replace { key: key.clone(), expected: optional(expected), text: optional(text) }
            }
            ("insert", _) => Self::Insert(records()),
            ("begin", _) => Self::Begin { import: *import },
            ("stage", _) => Self::Stage { import: *import, records: records() },
            ("commit", _) => Self::Commit { import: *import },
            ("commit-whole", [records]) => Self::CommitWhole { import: *import, records: records.parse().ok()? },
            ("abort", _) => Self::Abort { import: *import },
            ("settle", _) => Self::Settle,
            _ => return None,
        })
    }

    pub(crate) fn into_carrier(self) -> ConsumerCommand {
        let texts = |records: Vec<(ByteString, ByteString)>| records.into_iter().flat_map(<[ByteString; 2]>::from).collect();
        let (name, bytes_max, filters) = match self {
            Self::Replace { key, expected, text } => {
                ("replace", 0, vec![key, expected.unwrap_or_default(), text.unwrap_or_default()])
            }
            Self::Insert(records) => ("insert", 0, texts(records)),
            Self::Begin { import } => ("begin", import, Vec::new()),
            Self::Stage { import, records } => ("stage", import, texts(records)),
            Self::Commit { import } => ("commit", import, Vec::new()),
            Self::CommitWhole { import, records } => ("commit-whole", import, vec![records.to_string().into()]),
            Self::Abort { import } => ("abort", import, Vec::new()),
            Self::Settle => ("settle", 0, Vec::new()),
        };
        let declaration = Declaration { filters, no_local: false, messages_max: 0, bytes_max, discard_oldest: false };
        ConsumerCommand { name: format!("{NAME_PREFIX}{name}").into(), action: ConsumerAction::Declare(declaration) }
    }
}
