//! Checks that one slow disk or link delays the other nodes' clients once, for 2 s at most, and
//! closes none of them. The slow node answers its own clients or closes them, so that they move.
//! The same holds for the nodes of a zone that fails.

/// The limit of 2 s, with time for the request's own round trips and for clock drift.
const DELAY_MS_MAX: u64 = 2_300;
/// A request that waits longer than this counts as delayed.
const PROMPT_MS_MAX: u64 = 1_000;
/// A node is paused after 2 s, and closes its clients about 5 s later. If it catches up in between,
/// that time begins anew, which a request may see once.
const OWN_CLIENT_MS_MAX: u64 = 9_000;
/// A node that keeps up as a follower while its own commands wait is paused later. It has this long
/// from then.
const PAUSED_MS_MAX: u64 = 6_000;
/// A node that only sends slowly is never paused. It closes a client whose command has waited for
/// 10 s.
const UNPAUSED_MS_MAX: u64 = 10_400;

/// A request that has no response yet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Request {
    pub packet: &'static str,
    pub sent_ms: u64,
}

/// The time from one node becoming slow until the next does.
pub(super) struct Responsiveness {
    /// Empty if all nodes are healthy, so that no request may be delayed.
    slow: Vec<usize>,
    since_ms: u64,
    /// When the first request that was delayed began to wait.
    delayed_ms: Option<u64>,
    /// When a slow node last served again after a pause.
    resumed_ms: u64,
    /// When a slow node was first paused.
    paused_ms: Option<u64>,
}

impl Responsiveness {
    pub(super) fn new(slow: Vec<usize>, since_ms: u64) -> Self {
        Self {
            slow,
            since_ms,
            delayed_ms: None,
            resumed_ms: 0,
            paused_ms: None,
        }
    }

    pub(super) fn paused(&mut self, node: usize, now_ms: u64) {
        if self.slow.contains(&node) {
            self.paused_ms.get_or_insert(now_ms);
        }
    }

    pub(super) fn resumed(&mut self, node: usize, now_ms: u64) {
        if self.slow.contains(&node) {
            self.resumed_ms = now_ms;
        }
    }

    pub(super) fn waits(
        &mut self,
        node: usize,
        request: Request,
        now_ms: u64,
    ) -> Result<(), String> {
        let began_ms = request.sent_ms.max(self.since_ms);
        let waited_ms = now_ms - began_ms;
        let waits = || {
            format!(
                "a {} has waited {waited_ms} ms on node {node}",
                request.packet
            )
        };
        let slow = &self.slow;
        if slow.contains(&node) {
            let is_due = self
                .paused_ms
                .map_or(waited_ms > UNPAUSED_MS_MAX, |paused_ms| {
                    now_ms > paused_ms + PAUSED_MS_MAX
                });
            if is_due
                && now_ms
                    - self
                        .resumed_ms
                        .clamp(began_ms, began_ms + OWN_CLIENT_MS_MAX)
                    > OWN_CLIENT_MS_MAX
            {
                return Err(format!(
                    "{}, which stays behind but does not close its clients",
                    waits()
                ));
            }
        } else if waited_ms > PROMPT_MS_MAX {
            if slow.is_empty() {
                return Err(format!("{}, in a healthy cluster", waits()));
            }
            if waited_ms > DELAY_MS_MAX {
                return Err(format!("{}, delayed by the nodes {slow:?}", waits()));
            }
            if began_ms > *self.delayed_ms.get_or_insert(began_ms) + DELAY_MS_MAX {
                return Err(format!(
                    "{}, delayed by the nodes {slow:?} a second time",
                    waits()
                ));
            }
        }
        Ok(())
    }

    pub(super) fn closed_by(&self, node: usize) -> Result<(), String> {
        if self.slow.contains(&node) {
            Ok(())
        } else {
            Err(format!("the healthy node {node} closed the connection"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waits(check: &mut Responsiveness, node: usize, sent_ms: u64, now_ms: u64) -> bool {
        check
            .waits(
                node,
                Request {
                    packet: "SUBSCRIBE",
                    sent_ms,
                },
                now_ms,
            )
            .is_ok()
    }

    #[test]
    fn other_nodes_may_delay_requests_once_and_briefly() {
        let mut check = Responsiveness::new(vec![2], 10_000);
        assert!(waits(&mut check, 0, 10_100, 12_100) && waits(&mut check, 1, 10_900, 12_100));
        assert!(!waits(&mut check, 0, 10_100, 12_500), "too long");
        assert!(waits(&mut check, 0, 15_000, 15_900));
        assert!(!waits(&mut check, 0, 15_000, 16_100), "a second delay");
        assert!(check.closed_by(0).is_err());
    }

    #[test]
    fn the_slow_node_answers_or_closes_its_clients() {
        let mut check = Responsiveness::new(vec![2], 10_000);
        assert!(waits(&mut check, 2, 10_100, 20_400) && !waits(&mut check, 2, 10_100, 20_600));
        assert!(check.closed_by(2).is_ok());
        check.paused(2, 14_500);
        assert!(
            waits(&mut check, 2, 10_100, 20_400) && !waits(&mut check, 2, 10_100, 20_600),
            "a late pause"
        );
        check.resumed(2, 15_000);
        assert!(waits(&mut check, 2, 10_100, 23_900) && !waits(&mut check, 2, 10_100, 24_100));
        check.resumed(2, 23_000);
        assert!(
            !waits(&mut check, 2, 10_100, 28_200),
            "it keeps falling behind"
        );
    }

    #[test]
    fn a_healthy_cluster_delays_and_closes_nothing() {
        let mut check = Responsiveness::new(Vec::new(), 0);
        assert!(waits(&mut check, 0, 100, 1_100) && !waits(&mut check, 0, 100, 1_200));
        assert!(check.closed_by(0).is_err());
    }
}
