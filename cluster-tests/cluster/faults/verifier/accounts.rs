//! The rule for a queue that ends: accepted = delivered + waiting + reported.

use super::{Fault, Rule};

/// The messages of one queue. Its publisher uses QoS 2, so each is queued exactly once.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Account {
    pub queue: &'static str,
    pub accepted: u64,
    /// Acknowledged by the receiver.
    pub delivered: u64,
    pub waiting: u64,
    /// The sum of all nodes' counters.
    pub reported: u64,
}

impl Account {
    pub(crate) fn check(&self) -> Option<Fault> {
        let &Self {
            queue,
            accepted,
            delivered,
            waiting,
            reported,
        } = self;
        let what = format!(
            "{queue} accepted {accepted} messages: {delivered} were delivered, {waiting} wait, {reported} are reported"
        );
        match (delivered + waiting + reported).cmp(&accepted) {
            std::cmp::Ordering::Less => Some(Fault {
                rule: Rule::Unreported,
                what,
            }),
            std::cmp::Ordering::Equal => (accepted == 0).then_some(Fault {
                rule: Rule::Traffic,
                what,
            }),
            std::cmp::Ordering::Greater => Some(Fault {
                rule: Rule::Twice,
                what,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_missing_or_repeated_report_breaks_an_account() {
        let rule = |accepted, delivered, waiting, reported| {
            Account {
                queue: "q",
                accepted,
                delivered,
                waiting,
                reported,
            }
            .check()
            .map(|fault| fault.rule)
        };
        assert_eq!(rule(200, 5, 15, 180), None);
        assert_eq!(rule(200, 5, 15, 179), Some(Rule::Unreported));
        assert_eq!(rule(200, 5, 15, 181), Some(Rule::Twice));
        assert_eq!(rule(0, 0, 0, 0), Some(Rule::Traffic));
    }
}
