//! Room for connections among the open files of the process.

use std::io;
use std::os::fd::{AsRawFd, RawFd};

use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

#[doc(hidden)]
pub use super::compat::{Shares, make_room};

/// Descriptors that the table has from the start, at 8 bytes of the kernel's memory each. Containers often allow a billion.
const TABLE_MAX: i32 = 256 * 1024;
/// What the storage keeps open at the most (576 tables) and some for peers; of a small limit one part in so many.
const RESERVED_MAX: i32 = 704;
const RESERVED_PART: i32 = 4;
/// Connections of one HTTP listener: one part in so many, within these bounds; of a small limit no more than one part in the last.
const HTTP_PART: i32 = 256;
const HTTP_MIN: i32 = 64;
const HTTP_MAX: i32 = 4096;
const HTTP_PART_MAX: i32 = 16;
/// What a node needs to start and to serve a few clients: so many, and more for each arbiter (its reactor and listening sockets).
const NEEDED: usize = 128;
const NEEDED_BY_ARBITER: usize = 8;

/// The limit leaves no room to work in.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the process may have {allowed} open files; a node needs {needed} to start, and one more for each client: raise the hard limit (`ulimit -Hn`)"
)]
pub struct TooFewFiles {
    allowed: usize,
    needed: usize,
}

/// How many open files those get who come from the network: a storage that cannot open its next file stops the node.
///
/// What MQTT clients do not get are the highest descriptors. The system hands out the lowest that is free, so a socket's number tells that all
/// others are taken, whoever has them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileBudget {
    first_reserved: RawFd,
    /// Of each HTTP listener; more wait to be accepted.
    pub http_connections_max: usize,
}

impl FileBudget {
    /// # Errors
    /// The limit of this process is too low for a node.
    pub fn of_this_process(arbiters: usize, http_listeners: usize) -> Result<Self, TooFewFiles> {
        Self::of(allowed(), arbiters, http_listeners)
    }

    fn of(allowed: i32, arbiters: usize, http_listeners: usize) -> Result<Self, TooFewFiles> {
        let count = |files: i32| usize::try_from(files).unwrap_or(0);
        let needed = NEEDED + NEEDED_BY_ARBITER * arbiters;
        if count(allowed) < needed {
            return Err(TooFewFiles { allowed: count(allowed), needed });
        }
        let http_each = (allowed / HTTP_PART).clamp(HTTP_MIN, HTTP_MAX).min(allowed / HTTP_PART_MAX);
        let http = http_each.saturating_mul(i32::try_from(http_listeners).unwrap_or(i32::MAX));
        let first_reserved = (allowed - (allowed / RESERVED_PART).min(RESERVED_MAX)).saturating_sub(http);
        Ok(Self { first_reserved, http_connections_max: count(http_each) })
    }

    /// Whether an MQTT client's socket has a descriptor that is kept for others.
    pub(super) fn is_reserved(self, socket: &impl AsRawFd) -> bool {
        socket.as_raw_fd() >= self.first_reserved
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
pub fn raise_limit() -> io::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    // The table never shrinks.
    drop(fcntl_dupfd_cloexec(io::stderr(), allowed().min(TABLE_MAX) - 1)?);
    Ok(raised?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_storage_and_http_leave() {
        let table = [(300, 1, 207, 18), (1024, 3, 576, 64), (20_000, 1, 19_218, 78), (1 << 20, 2, (1 << 20) - 8896, 4096)];
        for (allowed, http_listeners, first_reserved, http_connections_max) in table {
            assert_eq!(FileBudget::of(allowed, 2, http_listeners), Ok(FileBudget { first_reserved, http_connections_max }));
        }
        assert_eq!(FileBudget::of(200, 16, 1), Err(TooFewFiles { allowed: 200, needed: 256 }));
    }
}
