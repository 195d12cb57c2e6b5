//! Combines the records of all workers into counts of lost, duplicated and reordered messages.

use std::collections::HashMap;

use crate::measure::units::show;
use crate::measure::verifier::{OrderedVerifier, Sent, UnorderedVerifier};
use crate::mqtt::QoS;
use crate::report::{FigureKey, Outcome};
use crate::traffic::publisher::Publisher;
use crate::traffic::subscriber::{Subscriber, Verifier};

/// The messages that one worker's clients sent and received.
#[derive(Default)]
pub(super) struct Records {
    pub(super) sent: HashMap<u32, Sent>,
    ordered: Vec<Received<OrderedVerifier>>,
    /// The combined state of the members of a shared subscription.
    together: Option<Received<UnorderedVerifier>>,
    /// The state of each subscriber that must receive all messages, in any order.
    apart: Vec<Received<UnorderedVerifier>>,
    foreign: u64,
    sessions_lost: u64,
}

/// The streams of a subscriber, which are numbered from `first`.
struct Received<V> {
    first: u32,
    streams: Vec<V>,
    /// When it last came back. `u64::MAX` while it is away.
    back_ns: u64,
}

/// The delivery guarantees to check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rules {
    pub(super) qos: QoS,
    pub(super) ordered: bool,
}

impl Rules {
    fn lost(self) -> &'static str {
        if self.qos == QoS::AtMostOnce {
            "messages lost"
        } else {
            "acknowledged messages lost"
        }
    }
}

/// A note on the usual cause of lost messages.
const FULL_QUEUES: &str = "servers drop messages when a subscriber's queue is full, often at 1,000 messages; raise that limit \
    (max-queue-size, max_queued_messages) or keep fewer messages in flight";

/// A note on the usual cause of lost retained messages.
pub(super) const RETAINED_LIMITS: &str = "some servers queue all retained messages for a new subscription at once and drop those above a \
    limit (max_queued_messages in Mosquitto); raise it, or allow the subscribers more time with --drain";

/// Follows the number and the kind of the messages that are unchecked.
pub(super) const UNCHECKED: &str =
    "not checked, because the run ended before their subscriber was back and had read its queue";

/// The totals of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) lost: u64,
    /// Messages that have not arrived, but may still be queued.
    pub(super) unchecked: u64,
    pub(super) duplicates: u64,
    pub(super) out_of_order: u64,
    pub(super) foreign: u64,
    pub(super) sessions_lost: u64,
}

impl Records {
    pub(super) fn add_publisher(&mut self, publisher: &Publisher) {
        publisher.report(&mut self.sent);
        self.sessions_lost += publisher.sessions_lost;
    }

    /// `shares` is true for a member of a shared subscription.
    pub(super) fn add_subscriber(&mut self, subscriber: &mut Subscriber, shares: bool) {
        self.foreign += subscriber.foreign;
        self.sessions_lost += subscriber.sessions_lost;
        let back_ns = subscriber.back_ns.unwrap_or(u64::MAX);
        match &mut subscriber.verification {
            Verifier::Ordered { first, verifiers } => self.ordered.push(Received {
                first: *first,
                streams: std::mem::take(verifiers),
                back_ns,
            }),
            Verifier::Any { first, arrivals } if shares => {
                // The members on one thread share their state, so add it only once.
                let group = self.together.get_or_insert_with(|| Received {
                    first: *first,
                    streams: arrivals.borrow().clone(),
                    back_ns,
                });
                group.back_ns = group.back_ns.max(back_ns);
            }
            Verifier::Any { first, arrivals } => self.apart.push(Received {
                first: *first,
                streams: arrivals.take(),
                back_ns,
            }),
        }
    }

    fn merge(&mut self, other: Self) {
        for (stream, theirs) in other.sent {
            let ours = self.sent.entry(stream).or_default();
            ours.count = ours.count.max(theirs.count);
            ours.uncertain.extend(theirs.uncertain);
        }
        self.ordered.extend(other.ordered);
        self.apart.extend(other.apart);
        self.foreign += other.foreign;
        self.sessions_lost += other.sessions_lost;
        match (&mut self.together, other.together) {
            (Some(ours), Some(theirs)) => {
                ours.back_ns = ours.back_ns.max(theirs.back_ns);
                let streams = ours.streams.iter_mut().zip(&theirs.streams);
                streams.for_each(|(ours, theirs)| ours.merge(theirs));
            }
            (None, theirs) => self.together = theirs,
            (Some(_), None) => {}
        }
    }

    /// Like [`Self::verify_drained`], for subscribers that do not reconnect.
    pub(super) fn verify(parts: impl IntoIterator<Item = Self>) -> Verdict {
        Self::verify_drained(parts, Some(0))
    }

    /// Merges the records of all workers and counts the violations. A subscriber that has been
    /// connected since `drain_began_ns` has had the time to read its queue. For any other, a message
    /// is lost only if a later one has overtaken it. `None` says that the drain was interrupted.
    pub(super) fn verify_drained(
        parts: impl IntoIterator<Item = Self>,
        drain_began_ns: Option<u64>,
    ) -> Verdict {
        let has_drained = |back_ns| Some(back_ns) <= drain_began_ns;
        let mut all = Self::default();
        parts.into_iter().for_each(|part| all.merge(part));
        let mut verdict = Verdict {
            foreign: all.foreign,
            sessions_lost: all.sessions_lost,
            ..Verdict::default()
        };
        let nothing = Sent::default();
        let sent = |first: u32, at: usize| {
            let stream = u32::try_from(at).ok().and_then(|at| first.checked_add(at));
            stream
                .and_then(|stream| all.sent.get(&stream))
                .unwrap_or(&nothing)
        };
        for received in &all.ordered {
            for (at, verifier) in received.streams.iter().enumerate() {
                let Sent { count, uncertain } = sent(received.first, at);
                let unchecked = if has_drained(received.back_ns) {
                    0
                } else {
                    verifier.behind(*count, uncertain)
                };
                verdict.lost += verifier.lost(*count, uncertain) - unchecked;
                verdict.unchecked += unchecked;
                verdict.duplicates += verifier.duplicates;
                verdict.out_of_order += verifier.out_of_order;
            }
        }
        for received in all.together.iter().chain(&all.apart) {
            for (at, came) in received.streams.iter().enumerate() {
                let Sent { count, uncertain } = sent(received.first, at);
                let missing = came.lost(*count, uncertain);
                if has_drained(received.back_ns) {
                    verdict.lost += missing;
                } else {
                    verdict.unchecked += missing;
                }
                verdict.duplicates += came.duplicates;
            }
        }
        verdict
    }
}

impl Verdict {
    pub(super) fn report(&self, outcome: &mut Outcome) {
        outcome.add(FigureKey::Lost, self.lost as f64);
        if self.unchecked > 0 {
            outcome.add(FigureKey::Unchecked, self.unchecked as f64);
        }
        outcome.add(FigureKey::Doubled, self.duplicates as f64);
        outcome.add(FigureKey::OutOfOrder, self.out_of_order as f64);
        if self.foreign > 0 {
            outcome.notes.push(format!(
                "{} messages did not belong to this run",
                show(self.foreign as f64)
            ));
        }
    }

    /// Adds the violations to the outcome as faults. Callers skip this if the scene failed, because
    /// the totals then mean little.
    pub(super) fn add_faults(&self, rules: Rules, outcome: &mut Outcome) {
        self.add_faults_with(rules, FULL_QUEUES, outcome);
    }

    /// Like `add_faults`, for retained messages that were sent to new subscriptions.
    pub(super) fn add_retained_faults(&self, rules: Rules, outcome: &mut Outcome) {
        self.add_faults_with(rules, RETAINED_LIMITS, outcome);
    }

    fn add_faults_with(&self, rules: Rules, advice_on_loss: &str, outcome: &mut Outcome) {
        outcome.fault_if(self.lost, rules.lost());
        outcome.fault_if(self.unchecked, &format!("messages {UNCHECKED}"));
        if self.lost > 0 {
            outcome.notes.push(advice_on_loss.to_owned());
        }
        if rules.qos == QoS::AtLeastOnce {
            if self.duplicates > 0 {
                outcome.notes.push(format!(
                    "{} messages arrived more than once, which QoS 1 allows",
                    show(self.duplicates as f64)
                ));
            }
        } else {
            outcome.fault_if(self.duplicates, "messages duplicated");
        }
        if rules.ordered {
            outcome.fault_if(self.out_of_order, "messages out of order");
        }
        outcome.fault_if(self.sessions_lost, "persistent sessions lost");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stream of `count` messages, all acknowledged.
    fn all_sent(count: u64) -> Sent {
        Sent {
            count,
            ..Sent::default()
        }
    }

    fn connected<V>(first: u32, streams: Vec<V>) -> Received<V> {
        Received {
            first,
            streams,
            back_ns: 0,
        }
    }

    #[test]
    fn the_last_messages_of_a_subscriber_that_is_not_back_are_unchecked_and_a_gap_is_lost() {
        // Of six messages, the second was overtaken, and the last three have not arrived.
        for (back_ns, drain_began_ns, has_drained) in [
            (0, Some(9), true),
            (9, Some(9), true),
            (10, Some(9), false),
            (u64::MAX, Some(9), false),
            (0, None, false),
        ] {
            let sent = || HashMap::from([(0, all_sent(6))]);
            let alone = Records {
                sent: sent(),
                ordered: vec![Received {
                    back_ns,
                    ..connected(0, verifiers(&[0, 2]))
                }],
                ..Records::default()
            };
            let group = [(0, 0), (back_ns, 2)].map(|(back_ns, came)| Records {
                sent: sent(),
                together: Some(Received {
                    back_ns,
                    ..connected(0, arrivals(&[came]))
                }),
                ..Records::default()
            });
            let verdicts = [
                Records::verify_drained([alone], drain_began_ns),
                Records::verify_drained(group, drain_began_ns),
            ];
            let expected = if has_drained {
                [(4, 0), (4, 0)]
            } else {
                [(1, 3), (0, 4)]
            };
            assert_eq!(verdicts.map(|it| (it.lost, it.unchecked)), expected);
        }
    }

    fn verifiers(came: &[u64]) -> Vec<OrderedVerifier> {
        let mut verifier = OrderedVerifier::default();
        came.iter().for_each(|n| _ = verifier.take(*n));
        vec![verifier]
    }

    fn arrivals(came: &[u64]) -> Vec<UnorderedVerifier> {
        let mut one = UnorderedVerifier::default();
        came.iter().for_each(|n| _ = one.take(*n));
        vec![one]
    }

    #[test]
    fn publishers_and_subscribers_of_different_threads_are_verified_together() {
        let publisher = Records {
            sent: HashMap::from([(7, all_sent(3))]),
            ..Records::default()
        };
        let subscriber = Records {
            ordered: vec![
                connected(7, verifiers(&[0, 2])),
                connected(7, verifiers(&[0, 1, 2, 2])),
            ],
            ..Records::default()
        };
        let verdict = Records::verify([subscriber, publisher]);
        assert_eq!(
            verdict,
            Verdict {
                lost: 1,
                duplicates: 1,
                ..Verdict::default()
            }
        );
    }

    #[test]
    fn group_members_are_verified_together_and_retained_subscribers_separately() {
        let sent = || HashMap::from([(0, all_sent(4))]);
        let members = [&[0, 2][..], &[1, 3, 3]].map(|came| Records {
            sent: sent(),
            together: Some(connected(0, arrivals(came))),
            ..Records::default()
        });
        assert_eq!(
            Records::verify(members),
            Verdict {
                duplicates: 1,
                ..Verdict::default()
            }
        );
        let readers = [&[3, 0, 2, 1][..], &[1, 3]].map(|came| Records {
            sent: sent(),
            apart: vec![connected(0, arrivals(came))],
            ..Records::default()
        });
        assert_eq!(
            Records::verify(readers),
            Verdict {
                lost: 2,
                ..Verdict::default()
            }
        );
    }

    #[test]
    fn each_qos_reports_only_violations_of_its_guarantee() {
        let verdict = Verdict {
            lost: 1,
            duplicates: 1,
            out_of_order: 1,
            ..Verdict::default()
        };
        let faults = |qos, ordered| {
            let mut outcome = Outcome::default();
            verdict.add_faults(Rules { qos, ordered }, &mut outcome);
            outcome.faults.join(", ")
        };
        assert_eq!(
            faults(QoS::AtMostOnce, true),
            "1 messages lost, 1 messages duplicated, 1 messages out of order"
        );
        assert_eq!(
            faults(QoS::AtLeastOnce, true),
            "1 acknowledged messages lost, 1 messages out of order"
        );
        assert_eq!(
            faults(QoS::ExactlyOnce, false),
            "1 acknowledged messages lost, 1 messages duplicated"
        );
        let mut outcome = Outcome::default();
        Verdict {
            sessions_lost: 2,
            ..Verdict::default()
        }
        .add_faults(
            Rules {
                qos: QoS::AtMostOnce,
                ordered: true,
            },
            &mut outcome,
        );
        assert_eq!(outcome.faults, ["2 persistent sessions lost"]);
    }
}
