//! The remedy for an address on which a node cannot listen.

use std::io::{self, ErrorKind};

/// The likely cause and the remedy, to append to the error of any listener that cannot bind.
pub fn bind_advice(error: &io::Error) -> &'static str {
    let advice = [
        (
            ErrorKind::AddrInUse,
            "; is another program using the port? Stop it, or use another port",
        ),
        (
            ErrorKind::AddrNotAvailable,
            "; this machine does not have that address now, so start the node again when it has, or correct the address",
        ),
        (
            ErrorKind::PermissionDenied,
            "; a port below 1024 needs the capability CAP_NET_BIND_SERVICE",
        ),
    ];
    let found = advice.into_iter().find(|(kind, _)| *kind == error.kind());
    found.map_or("", |(_, text)| text)
}
