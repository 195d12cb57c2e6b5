//! Limits the CONNECTs that wait for a starting node to become ready.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// How long a CONNECT waits before it is refused with 0x88.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(10);
const COUNT_MAX: usize = 10_000;
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// The number and bytes of the waiting CONNECTs.
#[derive(Default, Clone)]
pub(crate) struct HeldConnects(Arc<Mutex<(usize, usize)>>);

/// One waiting CONNECT. It counts until it is dropped.
pub(crate) struct HeldConnect {
    all: HeldConnects,
    bytes: usize,
}

impl HeldConnects {
    /// Returns `None` if a limit is reached.
    pub(crate) fn hold(&self, bytes: usize) -> Option<HeldConnect> {
        let mut held = self.0.lock();
        if held.0 >= COUNT_MAX || held.1 + bytes > BYTES_MAX {
            return None;
        }
        *held = (held.0 + 1, held.1 + bytes);
        Some(HeldConnect {
            all: self.clone(),
            bytes,
        })
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().0
    }
}

impl Drop for HeldConnect {
    fn drop(&mut self) {
        let mut held = self.all.0.lock();
        *held = (held.0 - 1, held.1 - self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connects_are_limited_in_number_and_in_bytes() {
        let held = HeldConnects::default();
        let many: Vec<_> = std::iter::from_fn(|| held.hold(1)).collect();
        assert_eq!(many.len(), COUNT_MAX);
        drop(many);
        let large: Vec<_> = std::iter::from_fn(|| held.hold(BYTES_MAX / 4)).collect();
        assert_eq!((large.len(), held.count()), (4, 4));
    }
}
