//! The commands of the access table.

use bytestring::ByteString;

/// A change of the access table. Submit it with `into()`. The outcome is `Done`, or `Stale` if it
/// had no effect. Each can be repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessCommand {
    /// Sets or removes a record if its text is `expected`. An empty text counts as none.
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
    /// Like `Commit`, but only if this many records are staged. A change of a record removes its
    /// staged text.
    CommitWhole {
        import: u64,
        records: usize,
    },
}
