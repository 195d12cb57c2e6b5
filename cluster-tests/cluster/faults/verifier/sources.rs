//! Rules for the receivers of queues, stores and connectors: an acknowledged message arrives at
//! least once, is stored no more often than it was sent, and once with QoS 2.
//!
//! These receivers may get one stored copy many times. Its sequence or id tells that from a second
//! copy.

use std::collections::{BTreeSet, HashMap};

use troupemq_mqtt::QoS;

use super::life::{Life, Lives};
use super::{Fault, Receiver, Rule, Setting, Source};

/// What a receiver got of one message.
struct Arrivals<'a> {
    /// The position of the first occurrence.
    first: usize,
    copies: BTreeSet<&'a str>,
}

pub(crate) fn check(lives: &Lives, setting: &Setting, faults: &mut Vec<Fault>) {
    for receiver in &setting.receivers {
        let Some(source) = receiver.source else {
            continue;
        };
        assert!(
            !source.ordered || receiver.clients.len() == 1,
            "several clients have no common order"
        );
        let arrivals = arrivals(lives, receiver, faults);
        for (publisher, life) in &lives.clients {
            check_publisher(publisher, life, receiver, source, &arrivals, faults);
        }
    }
}

fn arrivals<'a>(
    lives: &'a Lives,
    receiver: &Receiver,
    faults: &mut Vec<Fault>,
) -> HashMap<&'a [u8], Arrivals<'a>> {
    let mut arrivals = HashMap::new();
    let mut by_copy = HashMap::new();
    for (first, (payload, copy)) in receiver.payloads(lives).enumerate() {
        arrivals
            .entry(payload)
            .or_insert(Arrivals {
                first,
                copies: BTreeSet::new(),
            })
            .copies
            .extend(copy);
        let Some(copy) = copy else { continue };
        if let Some(other) = by_copy
            .insert(copy, payload)
            .filter(|other| *other != payload)
        {
            let [one, other] = [payload, other].map(String::from_utf8_lossy);
            faults.push(Fault {
                rule: Rule::SameId,
                what: format!("{receiver} got both {other} and {one} as {copy}"),
            });
        }
    }
    arrivals
}

fn check_publisher(
    publisher: &str,
    life: &Life,
    receiver: &Receiver,
    source: Source,
    arrivals: &HashMap<&[u8], Arrivals<'_>>,
    faults: &mut Vec<Fault>,
) {
    let keeps_session = life.keeps_session();
    let mut previous: HashMap<(&str, QoS), usize> = HashMap::new();
    for published in life
        .published
        .iter()
        .filter(|published| published.message.topic.starts_with(source.prefix))
    {
        let message = &published.message;
        let mut fault = |rule, what: String| {
            faults.push(Fault {
                rule,
                what: format!("{} {what}", published.describe(publisher)),
            })
        };
        let Some(Arrivals { first, copies }) = arrivals.get(&message.payload[..]) else {
            if published.acknowledged {
                fault(Rule::Lost, format!("has not come to {receiver}"));
            }
            continue;
        };
        let copies_max = if message.qos == QoS::ExactlyOnce && keeps_session {
            1
        } else {
            published.sent
        };
        if copies.len() > copies_max {
            fault(
                Rule::StoredTwice,
                format!("came to {receiver} as {copies:?}"),
            );
        }
        // A message whose sender gave up may still be stored, after later ones.
        if source.ordered && published.acknowledged {
            let before = previous.insert((&message.topic, message.qos), *first);
            if before.is_some_and(|before| before > *first) {
                fault(
                    Rule::Order,
                    format!("came to {receiver} ahead of the message before it"),
                );
            }
        }
    }
}
