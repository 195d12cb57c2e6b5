//! The clock, randomness, sockets and blocking calls. The simulator replaces all of them.

pub(crate) mod blocking;
pub mod clock;
pub mod random;
#[cfg(feature = "sim")]
pub mod simulated;
#[cfg_attr(
    not(feature = "sim"),
    allow(unreachable_pub, reason = "only the simulator uses it from outside")
)]
pub mod socket;
mod tick;
