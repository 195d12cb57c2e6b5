//! Storage errors.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// The advice appended to a report of damage, unless the node is known to have no peers.
pub(crate) const DAMAGE_ADVICE: &str = " (run `troupemq storage check` to list all damage; if this node has peers, \
     `troupemq storage recover` refills it from them, and otherwise restore a backup)";

/// Replaces `DAMAGE_ADVICE` for a node that cannot be refilled.
pub(crate) const LONE_ADVICE: &str = "; this node has no peers, so empty it with `troupemq storage recover --lose-all`, start it and restore a backup";

/// Replaces `LONE_ADVICE` for damage in the log, which may lack only its end.
pub(crate) const LONE_LOG_ADVICE: &str = "; this node has no peers, so run `troupemq storage recover`, which says whether it can keep its data";

/// Ends the report of damage that costs one record (`repair`).
const REPAIRABLE: &str = " (one stored message is affected)";

/// The advice appended to every report of a full disk.
pub(crate) const FULL_ADVICE: &str =
    " (free space on the volume or enlarge it, then start the node again)";

/// A storage error. The message names the file or directory and, where possible, the remedy.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("cannot use data directory {path}: {source}{}", io_advice(.source))]
    Io {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error(
        "data directory {path} has format version {found}, but this release reads up to {known}; run a newer release"
    )]
    NewerFormat {
        path: PathBuf,
        found: u32,
        known: u32,
    },
    #[error(
        "data directory {path} has cluster version {cluster_version}, which is too new for this release; run {}",
        .release.as_ref().map_or_else(|| "a newer release".to_owned(), |it| format!("release {it} or a later one"))
    )]
    NewerClusterVersion {
        path: PathBuf,
        cluster_version: u16,
        /// The first release that has this version, if the data names it.
        release: Option<String>,
    },
    #[error(
        "data directory {path} belongs to {found}, not to {expected}; use another --data directory or restore the configuration"
    )]
    WrongOwner {
        path: PathBuf,
        found: String,
        expected: String,
    },
    #[error(
        "node {node} left cluster {cluster} permanently, so its data directory {path} cannot be used; to rejoin \
         or to create a new cluster, start the node with an empty --data directory"
    )]
    Left {
        path: PathBuf,
        node: String,
        cluster: String,
    },
    #[error("{path} is not a node's data directory; pass the correct one with --data")]
    NotANode { path: PathBuf },
    #[error(
        "data directory {path} is used by process {pid} (pid file {lock}); stop it or use another --data directory"
    )]
    Locked {
        path: PathBuf,
        lock: PathBuf,
        pid: String,
    },
    #[error(
        "{file} is damaged at {offset}: {what}{}",
        damage_advice(.what)
    )]
    Damaged {
        file: PathBuf,
        offset: String,
        what: String,
    },
    #[error("storage stopped after a failed read or write: {0}")]
    Poisoned(String),
    #[error("storage: {0}")]
    Engine(String),
}

/// The advice that ends the message of an error.
#[derive(Debug)]
pub(crate) enum Advice {
    /// `DAMAGE_ADVICE`, which follows `finding`.
    Damage { finding: String },
    /// `FULL_ADVICE`.
    FullDisk,
    /// The message has neither.
    Missing,
}

/// The error for an operation on a storage that was closed.
pub(crate) fn closed() -> StorageError {
    StorageError::Poisoned("it was closed".into())
}

impl StorageError {
    pub(crate) fn io(path: &Path, source: std::io::Error) -> Self {
        Self::Io {
            path: path.to_owned(),
            source,
        }
    }

    pub(crate) fn damaged(file: &Path, offset: impl Into<String>, what: impl Into<String>) -> Self {
        Self::Damaged {
            file: file.to_owned(),
            offset: offset.into(),
            what: what.into(),
        }
    }

    /// The error for a failed read of stored data. See `is_damage`.
    pub(crate) fn unreadable(
        file: &Path,
        offset: impl Into<String>,
        error: std::io::Error,
    ) -> Self {
        match error.kind() {
            _ if !is_damage(&error) => Self::io(file, error),
            ErrorKind::NotFound => Self::damaged(file, offset, "it is missing"),
            ErrorKind::UnexpectedEof => Self::damaged(file, offset, "the file ends early"),
            _ => Self::damaged(file, offset, format!("it cannot be read: {error}")),
        }
    }

    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. })
    }

    /// For an error that stops the storage. If that is `Poisoned`, it comes from the engine.
    pub(crate) fn advice(&self) -> Advice {
        match self {
            Self::Damaged { what, .. } if !damage_advice(what).is_empty() => Advice::Damage {
                finding: self.finding(),
            },
            Self::Io { source, .. } if !io_advice(source).is_empty() => Advice::FullDisk,
            Self::Poisoned(_) => Advice::FullDisk,
            _ => Advice::Missing,
        }
    }

    /// The message without the advice to run a command, for damage that the node handles itself.
    pub(crate) fn finding(&self) -> String {
        self.to_string().replace(DAMAGE_ADVICE, "")
    }

    /// Marks the failed read of one record's bytes as repairable, if it shows damage.
    #[must_use]
    pub fn repairable(self) -> Self {
        match self {
            Self::Damaged { file, offset, what } => Self::Damaged {
                file,
                offset,
                what: what + REPAIRABLE,
            },
            other => other,
        }
    }

    /// Whether only one record is damaged. The storage then goes on working, and
    /// `StateStore::damaged_keys` lists the record.
    pub fn is_repairable(&self) -> bool {
        matches!(self, Self::Damaged { what, .. } if what.ends_with(REPAIRABLE))
    }

    /// Like `engine`, for an operation that reads.
    pub(crate) fn engine_read(dir: &Path, doing: &str, error: fjall::Error) -> Self {
        match Self::engine(dir, doing, error) {
            Self::Io { source, .. } => Self::unreadable(dir, doing, source),
            other => other,
        }
    }

    /// Converts an engine error from the database at `dir`. `doing` names the operation or
    /// position, such as `group 3 index 17`.
    pub(crate) fn engine(dir: &Path, doing: &str, error: fjall::Error) -> Self {
        use fjall::{Error, LsmError};
        match error {
            Error::Io(source) | Error::Storage(LsmError::Io(source)) => Self::io(dir, source),
            Error::Locked => Self::Locked {
                path: dir.to_owned(),
                lock: dir.join("lock"),
                pid: "unknown".into(),
            },
            Error::Poisoned => Self::Poisoned(format!(
                "{}: {doing}: an earlier write failed in the background (the disk may be full: {}){FULL_ADVICE}",
                dir.display(),
                free(dir)
            )),
            Error::Storage(LsmError::ChecksumMismatch { .. }) => Self::damaged(
                dir,
                doing,
                "a checksum in a table or blob file does not match",
            ),
            Error::Storage(what) => Self::damaged(dir, doing, what.to_string()),
            Error::JournalRecovery(what) => Self::damaged(dir, doing, what.to_string()),
            Error::Unrecoverable => Self::damaged(dir, doing, "the engine cannot recover it"),
            Error::InvalidTrailer => Self::damaged(dir, doing, "a journal batch has no end marker"),
            Error::InvalidTag(_) => {
                Self::damaged(dir, doing, "a journal entry has an unknown type")
            }
            Error::InvalidVersion(_) => Self::damaged(
                dir,
                doing,
                "the engine's format version is missing or unknown",
            ),
            other => Self::Engine(format!("{}: {doing}: {other:?}", dir.display())),
        }
    }
}

/// Whether a failed read shows damage. Whatever cannot be read back is damaged, unless the error
/// concerns permissions or resources, for which a new copy of the data is no remedy.
pub fn is_damage(error: &std::io::Error) -> bool {
    let lacks_permission = matches!(
        error.kind(),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
    );
    let lacks_resource = matches!(
        error.kind(),
        ErrorKind::StorageFull
            | ErrorKind::QuotaExceeded
            | ErrorKind::FileTooLarge
            | ErrorKind::OutOfMemory
            | ErrorKind::ResourceBusy
            | ErrorKind::WouldBlock
            | ErrorKind::Interrupted
            | ErrorKind::TimedOut
    ) || matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE | Errno::NOLCK | Errno::NOBUFS)
    );
    !lacks_permission && !lacks_resource
}

fn damage_advice(what: &str) -> &'static str {
    let endings = [LONE_ADVICE, LONE_LOG_ADVICE, REPAIRABLE];
    if endings.iter().any(|ending| what.ends_with(ending)) {
        ""
    } else {
        DAMAGE_ADVICE
    }
}

fn io_advice(error: &std::io::Error) -> &'static str {
    use std::io::ErrorKind::{QuotaExceeded, StorageFull};
    if matches!(error.kind(), StorageFull | QuotaExceeded) {
        FULL_ADVICE
    } else {
        ""
    }
}

/// Describes the free space at `dir`, because the engine does not say why a write failed.
fn free(dir: &Path) -> String {
    match rustix::fs::statvfs(dir) {
        Ok(found) => format!(
            "{} KiB are free",
            found.f_bavail.saturating_mul(found.f_frsize) / 1024
        ),
        Err(error) => error.to_string(),
    }
}
