//! The file of the admin socket.

pub(crate) mod socket;
