//! Measures how long a group had no usable leader.
//!
//! A failover starts at the last contact with the old leader, which is before its loss is detected.
//! It ends when a leader is reachable and everything its predecessors committed is applied locally,
//! since clients are served again from then on. The wait at startup is not a failover. A planned
//! transfer counts as a short one.

use crate::replica::NodeId;
use crate::telemetry::histogram::{Histogram, SECONDS};

use super::LeaderView;

/// Failover statistics of one group.
#[derive(Debug)]
pub(crate) struct Failovers {
    /// The last usable leader.
    leader: Option<NodeId>,
    /// Monotonic time of the last contact with the old leader, while there is no new one.
    lost_ms: Option<u64>,
    changes: u64,
    seconds: Histogram,
}

impl Default for Failovers {
    fn default() -> Self {
        Self {
            leader: None,
            lost_ms: None,
            changes: 0,
            seconds: Histogram::new(SECONDS),
        }
    }
}

impl Failovers {
    /// Records the change from `before` to `view` at `now_ms`.
    pub(crate) fn step(&mut self, before: &LeaderView, view: &LeaderView, now_ms: u64) {
        let Some(leader) = served(view) else {
            if self.leader.is_some() && self.lost_ms.is_none() {
                self.lost_ms = Some(before.contact_ms);
            }
            return;
        };
        let is_another = self.leader.is_some_and(|known| known != leader);
        self.changes += u64::from(is_another);
        self.leader = Some(leader);
        let since_ms = self
            .lost_ms
            .take()
            .or(is_another.then_some(before.contact_ms));
        if let Some(since_ms) = since_ms {
            #[expect(
                clippy::cast_precision_loss,
                reason = "a metric, and far below 2^53 ms"
            )]
            self.seconds
                .observe(now_ms.saturating_sub(since_ms) as f64 / 1e3);
        }
    }

    /// Number of leader changes observed.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Failover durations in seconds.
    pub(crate) fn seconds(&self) -> &Histogram {
        &self.seconds
    }
}

/// The leader, if this node can serve the group's clients through it.
fn served(view: &LeaderView) -> Option<NodeId> {
    view.leader.filter(|_| view.reachable && view.caught_up)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn led_by(leader: NodeId, contact_ms: u64) -> LeaderView {
        LeaderView {
            leader: Some(leader),
            reachable: true,
            caught_up: true,
            contact_ms,
            ..LeaderView::default()
        }
    }

    fn no_leader(contact_ms: u64) -> LeaderView {
        LeaderView {
            contact_ms,
            ..LeaderView::default()
        }
    }

    /// Feeds in timed views. Returns the leader changes, the number of failovers and their total
    /// seconds.
    fn run(views: &[(u64, LeaderView)]) -> (u64, u64, f64) {
        let mut failovers = Failovers::default();
        let mut before = LeaderView::default();
        for (now_ms, view) in views {
            failovers.step(&before, view, *now_ms);
            before = *view;
        }
        (
            failovers.changes(),
            failovers.seconds().count(),
            failovers.seconds().sum(),
        )
    }

    #[test]
    fn a_failover_lasts_from_the_last_message_of_the_old_leader_until_the_new_one_is_followed() {
        let behind = LeaderView {
            caught_up: false,
            ..led_by(2, 2_400)
        };
        let cases = [
            // The start of a node.
            (vec![(0, no_leader(0)), (500, led_by(1, 500))], (0, 0, 0.0)),
            (
                vec![
                    (0, led_by(1, 0)),
                    (1_000, led_by(1, 1_000)),
                    (2_000, no_leader(1_000)),
                    (3_000, led_by(2, 3_000)),
                ],
                (1, 1, 2.0),
            ),
            // The same leader again.
            (
                vec![
                    (1_000, led_by(1, 1_000)),
                    (2_000, no_leader(1_000)),
                    (2_500, led_by(1, 2_500)),
                ],
                (0, 1, 1.5),
            ),
            // A new leader, but earlier commits are not applied yet.
            (
                vec![
                    (1_000, led_by(1, 1_000)),
                    (2_000, no_leader(1_000)),
                    (2_400, behind),
                    (2_600, led_by(2, 2_600)),
                ],
                (1, 1, 1.6),
            ),
            // The change is so fast that no gap is observed.
            (
                vec![(1_000, led_by(1, 900)), (1_050, led_by(2, 1_050))],
                (1, 1, 0.15),
            ),
            // Still no leader.
            (
                vec![
                    (1_000, led_by(1, 1_000)),
                    (2_000, no_leader(1_000)),
                    (9_000, no_leader(1_000)),
                ],
                (0, 0, 0.0),
            ),
        ];
        for (views, (changes, count, seconds)) in cases {
            let (found_changes, found_count, found_seconds) = run(&views);
            assert_eq!((found_changes, found_count), (changes, count), "{views:?}");
            assert!(
                (found_seconds - seconds).abs() < 1e-9,
                "{found_seconds} {views:?}"
            );
        }
    }
}
