//! The time that the caller passes to the machine, which has no clock.

/// Time as handed to the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Monotonic, milliseconds, any origin: for timers.
    pub mono_ms: u64,
    /// Wall clock, milliseconds since the epoch: to stamp messages.
    pub wall_ms: u64,
}
