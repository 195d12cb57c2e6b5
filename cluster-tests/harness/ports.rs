//! Reserves ports that must be known before a process starts, and checks whether a port is open.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};

use super::{SOON, wait};

#[path = "../../src/cluster/cluster_test/ports.rs"]
mod ranges;

pub(crate) use ranges::reserve;

/// Whether the port refuses a TCP connection, as a load balancer's check would find.
pub(crate) fn is_closed(address: SocketAddr) -> bool {
    TcpStream::connect_timeout(&address, SOON)
        .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

pub(crate) fn wait_closed(address: SocketAddr) {
    wait::until(&format!("{address} is closed"), 2 * SOON, || {
        is_closed(address).then_some(())
    });
}
