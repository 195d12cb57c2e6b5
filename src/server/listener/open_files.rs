//! Divides the process's file descriptors among MQTT clients, HTTP clients, storage and peers.

use std::io;
use std::os::fd::{AsRawFd, RawFd};

use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Maximum preallocated size of the descriptor table, at 8 bytes of kernel memory per entry.
/// Containers often allow a billion descriptors.
const TABLE_MAX: i32 = 256 * 1024;
/// Descriptors reserved for storage (at most 576 tables) and peers. A small limit reserves only
/// `1 / RESERVED_PART` of its descriptors.
const RESERVED_MAX: i32 = 704;
const RESERVED_PART: i32 = 4;
/// Each HTTP listener gets `1 / HTTP_PART` of the limit, clamped to `HTTP_MIN..=HTTP_MAX`, but
/// never more than `1 / HTTP_PART_MAX`.
const HTTP_PART: i32 = 256;
const HTTP_MIN: i32 = 64;
const HTTP_MAX: i32 = 4096;
const HTTP_PART_MAX: i32 = 16;
/// Descriptors needed to start and serve a few clients. Each arbiter needs `NEEDED_BY_ARBITER`
/// more, for its reactor and listening sockets.
const NEEDED: usize = 128;
const NEEDED_BY_ARBITER: usize = 8;

/// The open file limit is too low to run a node.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the open file limit is {allowed}, but a node needs {needed} to start and one more per client; raise the \
     hard limit (`ulimit -Hn`)"
)]
pub struct TooFewFiles {
    allowed: usize,
    needed: usize,
}

/// Limits the descriptors that network clients can use, because the node stops if storage cannot
/// open a file.
///
/// The highest descriptors are withheld from MQTT clients. The kernel always assigns the lowest
/// free descriptor, so a socket's number shows that all lower ones are in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileBudget {
    first_reserved: RawFd,
    /// The limit per HTTP listener. Further connections wait to be accepted.
    pub http_connections_max: usize,
}

impl FileBudget {
    /// Computes the budget from this process's soft limit.
    ///
    /// # Errors
    /// The limit is too low for a node.
    pub fn of_this_process(arbiters: usize, http_listeners: usize) -> Result<Self, TooFewFiles> {
        Self::of(allowed(), arbiters, http_listeners)
    }

    fn of(allowed: i32, arbiters: usize, http_listeners: usize) -> Result<Self, TooFewFiles> {
        let count = |files: i32| usize::try_from(files).unwrap_or(0);
        let needed = NEEDED + NEEDED_BY_ARBITER * arbiters;
        if count(allowed) < needed {
            return Err(TooFewFiles {
                allowed: count(allowed),
                needed,
            });
        }
        let http_each = (allowed / HTTP_PART)
            .clamp(HTTP_MIN, HTTP_MAX)
            .min(allowed / HTTP_PART_MAX);
        let http = http_each.saturating_mul(i32::try_from(http_listeners).unwrap_or(i32::MAX));
        let first_reserved =
            (allowed - (allowed / RESERVED_PART).min(RESERVED_MAX)).saturating_sub(http);
        Ok(Self {
            first_reserved,
            http_connections_max: count(http_each),
        })
    }

    /// Whether a client's socket got a reserved descriptor.
    pub fn is_reserved(self, socket: &impl AsRawFd) -> bool {
        socket.as_raw_fd() >= self.first_reserved
    }
}

/// The soft limit.
pub(super) fn allowed() -> i32 {
    getrlimit(Resource::Nofile)
        .current
        .and_then(|limit| i32::try_from(limit).ok())
        .unwrap_or(i32::MAX)
}

/// Raises the soft limit of open files to the hard limit, and preallocates the kernel's descriptor
/// table.
///
/// Linux doubles that table when it is full, and a multithreaded process waits for an RCU grace
/// period each time. Every accepting thread would stall for 10 to 20 ms, nine times during the
/// first 19,000 connections.
///
/// # Errors
/// The kernel refused. The process can continue with its current limit and table.
pub fn raise_limit() -> io::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let raised = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    );
    // The table never shrinks.
    drop(fcntl_dupfd_cloexec(
        io::stderr(),
        allowed().min(TABLE_MAX) - 1,
    )?);
    Ok(raised?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_descriptors_not_reserved_for_storage_and_http() {
        let table = [
            (300, 1, 207, 18),
            (1024, 3, 576, 64),
            (20_000, 1, 19_218, 78),
            (1 << 20, 2, (1 << 20) - 8896, 4096),
        ];
        for (allowed, http_listeners, first_reserved, http_connections_max) in table {
            assert_eq!(
                FileBudget::of(allowed, 2, http_listeners),
                Ok(FileBudget {
                    first_reserved,
                    http_connections_max
                })
            );
        }
        assert_eq!(
            FileBudget::of(200, 16, 1),
            Err(TooFewFiles {
                allowed: 200,
                needed: 256
            })
        );
    }
}
