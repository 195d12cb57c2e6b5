//! Room for connections among the open files of the process.

use std::io;
use std::os::fd::{AsRawFd, RawFd};

use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Descriptors that the table has from the start, at 8 bytes of the kernel's memory each. Containers often allow a billion.
const TABLE_MAX: i32 = 256 * 1024;
/// What the storage keeps open at the most (576 tables) and some for peers and probes; of a small limit one part in so many.
const RESERVED_MAX: i32 = 704;
const RESERVED_PART: i32 = 4;

/// The descriptors that clients do not get: a storage that cannot open its next file stops the node.
///
/// They are the highest. The system hands out the lowest that is free, so a socket's number tells that all others are taken, whoever has them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reserve {
    first: RawFd,
}

impl Reserve {
    pub(super) fn of_this_process() -> Self {
        let allowed = allowed();
        Self { first: allowed - (allowed / RESERVED_PART).min(RESERVED_MAX) }
    }

    pub(super) fn contains(self, socket: &impl AsRawFd) -> bool {
        socket.as_raw_fd() >= self.first
    }
}

/// The soft limit.
pub(super) fn allowed() -> i32 {
    getrlimit(Resource::Nofile).current.and_then(|limit| i32::try_from(limit).ok()).unwrap_or(i32::MAX)
}

/// Raises the soft limit of open files to the hard one, and grows the kernel's table of descriptors.
///
/// Linux doubles that table when it is full, and in a process with threads waits for an RCU grace period each time: every thread that accepts
/// would stand still for 10 to 20 ms, nine times in the first storm of 19,000 clients.
///
/// # Errors
/// What the system refuses. The process can go on, with the limit and the table that it has.
pub fn make_room() -> io::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    // The table never shrinks.
    drop(fcntl_dupfd_cloexec(io::stderr(), allowed().min(TABLE_MAX) - 1)?);
    Ok(raised?)
}
