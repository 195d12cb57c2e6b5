//! The crate's clocks: the wall clock for timestamps only, and a monotonic clock for durations.

use std::sync::OnceLock;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Wall clock, milliseconds since 1970.
#[expect(clippy::disallowed_methods, reason = "this module is the only place that reads the wall clock")]
pub fn wall_ms() -> u64 {
    #[cfg(feature = "sim")]
    if let Some(ms) = super::simulated::wall_ms() {
        return ms;
    }
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Wall clock, nanoseconds since 1970.
#[doc(hidden)]
#[expect(clippy::disallowed_methods, reason = "this module is the only place that reads the wall clock")]
pub fn wall_ns() -> u64 {
    #[cfg(feature = "sim")]
    if let Some(ms) = super::simulated::wall_ms() {
        return ms.saturating_mul(1_000_000);
    }
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// Milliseconds since the first call in this process. Always at least 1, so 0 can mean "never".
pub fn monotonic_ms() -> u64 {
    #[cfg(feature = "sim")]
    if let Some(ms) = super::simulated::monotonic_ms() {
        return ms;
    }
    static START: OnceLock<Instant> = OnceLock::new();
    let since = START.get_or_init(Instant::now).elapsed();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX).saturating_add(1)
}
