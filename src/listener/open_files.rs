//! Room for connections among the open files of the process.

use std::io;

use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Descriptors that the table has from the start, at 8 bytes of the kernel's memory each. Containers often allow a billion.
const TABLE_MAX: i32 = 256 * 1024;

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
    let allowed = getrlimit(Resource::Nofile).current.and_then(|limit| i32::try_from(limit).ok());
    // The table never shrinks.
    drop(fcntl_dupfd_cloexec(io::stderr(), allowed.unwrap_or(TABLE_MAX).min(TABLE_MAX) - 1)?);
    Ok(raised?)
}
