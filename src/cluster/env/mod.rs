//! The clock, randomness, sockets and blocking calls. The simulator replaces all of them.

pub(crate) mod blocking;
pub mod clock;
pub mod random;
#[cfg(feature = "sim")]
pub mod simulated;
pub mod socket;
mod tick;
