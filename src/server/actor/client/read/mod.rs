//! Reads the socket.

pub(super) mod decode;
pub(super) mod rate_limit;
