//! Why a backup cannot be made, read or restored.

use std::io;

use troupemq_cluster::SubmitError;
use troupemq_core::replica::state::RecordError;
use troupemq_storage::RequiredRelease;

#[derive(Debug, thiserror::Error)]
pub(super) enum BackupError {
    #[error("the file is not a TroupeMQ backup: {0}")]
    NotABackup(&'static str),
    #[error(
        "the backup has format version {found}, and this release reads version {known}; use the release that made it, or a later one"
    )]
    OtherVersion { found: u16, known: u16 },
    #[error(
        "the backup has cluster version {}, which is too new for this release; restore it with release {} or a later one",
        .0.cluster_version, .0.release
    )]
    Newer(RequiredRelease),
    #[error(
        "the backup has a message of {item_mib} MiB, and this node takes at most {max_mib} MiB; give the nodes at least {needed_mib} MiB of memory each, and a memory-budget of three quarters of that if one is set"
    )]
    TooLarge {
        item_mib: u64,
        max_mib: u64,
        needed_mib: u64,
    },
    #[error("a message of the backup needs {0} MiB of free memory; give the nodes more memory")]
    NoFreeMemory(u64),
    #[error(
        "the backup is damaged: its end is missing or has extra bytes; copy or download it again"
    )]
    Incomplete,
    #[error("the backup is damaged: its checksum does not match; copy or download it again")]
    Checksum,
    #[error("the backup is damaged at byte {offset}: {what}")]
    Damaged { offset: u64, what: &'static str },
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("a shard is not available: {0}")]
    Shard(#[from] SubmitError),
    #[error("this node's replicas are catching up or have stopped; try again, or on another node")]
    Replicas,
    #[error("{0} has reached its disk reserve; free some space")]
    DiskFull(&'static str),
    #[error(
        "the backup would take the disk space that messages need; free some space, or set HIVEMQ_BACKUP_FOLDER to a folder on another volume"
    )]
    NoSpace,
    #[error("a node has reached its memory reserve; give the nodes more memory")]
    MemoryFull,
    #[error("the node is stopping")]
    Stopping,
    #[error("{0}; nothing was changed")]
    NotBegun(Box<Self>),
    #[error(
        "the restore was interrupted: {0}; a part was restored, and restoring again adds the rest"
    )]
    Interrupted(Box<Self>),
    #[error("{0} of its items could not be restored, and the rest was")]
    LeftOut(u64),
}

impl BackupError {
    /// Whether the file system has refused a write for lack of space.
    pub(super) fn is_volume_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, Self::Io(error) if matches!(error.kind(), StorageFull | QuotaExceeded))
    }

    /// Whether the file is at fault.
    pub(super) fn is_bad_file(&self) -> bool {
        matches!(
            self,
            Self::NotABackup(_)
                | Self::OtherVersion { .. }
                | Self::Newer(_)
                | Self::Incomplete
                | Self::Checksum
                | Self::Damaged { .. }
        )
    }
}
