//! The overload level of a node, and the resources it is computed from.
//!
//! `control::overload` takes the samples and lists the limits.

use parking_lot::Mutex;

use super::credits::Credits;
use super::delays::Delays;
use super::flush_time::{FlushReports, Reports};
use super::loop_lag::LoopLags;

/// The highest level.
pub(crate) const LEVEL_MAX: u8 = 9;

/// How long the measured level must stay lower before the reported level falls.
const FALL_MS: u64 = 2_000;

/// A resource that can run out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    Arbiter,
    Commands,
    Events,
    Signals,
    /// In-memory queues of any QoS.
    Qos0Memory,
    IncompletePackets,
    EventLoop,
}

impl Resource {
    /// Whether the resource measures work, which credits can limit. Memory does not count: a few
    /// clients can fill it, and the others should not be slowed for that.
    pub(crate) fn is_work(self) -> bool {
        match self {
            Self::Arbiter | Self::Commands | Self::Events | Self::Signals | Self::EventLoop => true,
            Self::Qos0Memory | Self::IncompletePackets => false,
        }
    }

    /// A description for logs and the health API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Arbiter => "items waiting for an arbiter",
            Self::Commands => "commands waiting for a shard",
            Self::Events => "events waiting in outboxes",
            Self::Signals => "signals waiting for the add-ons",
            Self::Qos0Memory => "memory for QoS 0 messages and other in-memory queues",
            Self::IncompletePackets => "memory for incomplete packets",
            Self::EventLoop => "lag of an event loop",
        }
    }
}

/// A node's overload level and its cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Overload {
    /// 0 to [`LEVEL_MAX`].
    pub level: u8,
    /// The resource that determines the level. `None` at level 0.
    pub cause: Option<Resource>,
    /// When this level was reached, in wall-clock ms. 0 means since startup.
    pub since_ms: u64,
}

/// The level and its cause, given the used fraction of each resource's limit.
pub(crate) fn measure(shares: &[(Resource, f64)]) -> (u8, Option<Resource>) {
    let most = shares
        .iter()
        .max_by(|(_, one), (_, other)| one.total_cmp(other));
    let Some((resource, share)) = most else {
        return (0, None);
    };
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "between 0 and 9"
    )]
    let level = (share * f64::from(LEVEL_MAX)).clamp(0.0, f64::from(LEVEL_MAX)) as u8;
    (level, (level > 0).then_some(*resource))
}

/// Holds the reported level, and delays its fall.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    pub(crate) shown: Overload,
    /// Since when the measured level has been lower (monotonic ms), and its maximum since then.
    lower: Option<(u64, (u8, Option<Resource>))>,
}

impl Meter {
    /// Records a measurement. Returns true if the reported level changed.
    pub(crate) fn step(
        &mut self,
        measured: (u8, Option<Resource>),
        mono_ms: u64,
        wall_ms: u64,
    ) -> bool {
        let level = self.shown.level;
        if measured.0 >= level {
            self.lower = None;
            if measured.0 == level {
                return false;
            }
            self.show(measured, wall_ms);
            return true;
        }
        let (since_ms, most) = self.lower.get_or_insert((mono_ms, measured));
        if measured.0 > most.0 {
            *most = measured;
        }
        if mono_ms.saturating_sub(*since_ms) < FALL_MS {
            return false;
        }
        let most = *most;
        self.lower = None;
        self.show(most, wall_ms);
        true
    }

    fn show(&mut self, (level, cause): (u8, Option<Resource>), since_ms: u64) {
        self.shown = Overload {
            level,
            cause,
            since_ms,
        };
    }
}

/// A node's load measurements and credits.
#[derive(Debug, Default)]
pub struct Load {
    pub lags: LoopLags,
    pub credits: Credits,
    pub flushes: FlushReports,
    pub(crate) delays: Reports<Delays>,
    pub(crate) meter: Mutex<Meter>,
}

impl Load {
    pub fn overload(&self) -> Overload {
        self.meter.lock().shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_is_the_ninths_that_the_most_used_resource_uses() {
        let arbiter = Resource::Arbiter;
        let lag = Resource::EventLoop;
        assert_eq!(measure(&[]), (0, None));
        assert_eq!(measure(&[(arbiter, 0.0), (lag, 0.1)]), (0, None));
        assert_eq!(measure(&[(arbiter, 0.0), (lag, 0.112)]), (1, Some(lag)));
        assert_eq!(measure(&[(arbiter, 0.5), (lag, 0.2)]), (4, Some(arbiter)));
        assert_eq!(measure(&[(arbiter, 0.99), (lag, 0.2)]), (8, Some(arbiter)));
        assert_eq!(measure(&[(arbiter, 1.0), (lag, 0.2)]), (9, Some(arbiter)));
        assert_eq!(measure(&[(arbiter, 0.2), (lag, 40.0)]), (9, Some(lag)));
    }

    #[test]
    fn the_level_rises_at_once_and_falls_when_it_was_lower_for_a_while() {
        let mut meter = Meter::default();
        let lag = Some(Resource::EventLoop);
        // (time, measured level, reported level, changed)
        let steps = [
            (0, 0, 0, false),
            (100, 5, 5, true),
            (200, 7, 7, true),
            (300, 1, 7, false),
            (1_300, 3, 7, false),
            (2_200, 2, 7, false),
            // The highest level measured in those two seconds.
            (2_300, 0, 3, true),
            (2_400, 2, 3, false),
            // The level returns before it has fallen, so the delay restarts.
            (4_300, 3, 3, false),
            (4_400, 0, 3, false),
            (6_300, 0, 3, false),
            (6_400, 0, 0, true),
            (6_500, 0, 0, false),
        ];
        for (at_ms, measured, shown, changed) in steps {
            let cause = lag.filter(|_| measured > 0);
            assert_eq!(
                meter.step((measured, cause), at_ms, 1_000_000 + at_ms),
                changed,
                "at {at_ms}"
            );
            assert_eq!(meter.shown.level, shown, "at {at_ms}");
            if changed {
                assert_eq!(meter.shown.since_ms, 1_000_000 + at_ms);
            }
            assert_eq!(meter.shown.cause.is_some(), shown > 0, "at {at_ms}");
        }
    }
}
