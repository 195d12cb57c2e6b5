//! Delivery rules: an acknowledged message arrives at least once with QoS 1 and exactly once with
//! QoS 2, and never more often than it was sent.

use std::collections::{BTreeMap, HashMap};

use troupemq_mqtt::QoS;

use super::life::{Life, Lives, Published};
use super::{Fault, Rule, Setting};

/// How often a message arrived at a receiver.
#[derive(Default, Clone)]
struct Arrivals {
    /// All deliveries to the application.
    all: usize,
    /// Deliveries without retransmissions.
    separate: usize,
}

pub(crate) fn check(lives: &Lives, setting: &Setting, faults: &mut Vec<Fault>) {
    let subscribers = lives
        .clients
        .iter()
        .filter(|(id, life)| !life.subscribed.is_empty() && !setting.has_source(id));
    let arrivals: BTreeMap<&str, HashMap<&[u8], Arrivals>> = subscribers
        .map(|(id, life)| (&**id, arrivals(life)))
        .collect();
    for (publisher, life) in &lives.clients {
        let keeps_session = life.keeps_session();
        for published in life
            .published
            .iter()
            .filter(|published| published.message.qos != QoS::AtMostOnce)
        {
            for (subscriber, received) in &arrivals {
                let times = received
                    .get(&published.message.payload[..])
                    .cloned()
                    .unwrap_or_default();
                check_own(
                    publisher,
                    published,
                    keeps_session,
                    subscriber,
                    &lives.clients[*subscriber],
                    &times,
                    faults,
                );
            }
        }
        for published in life
            .published
            .iter()
            .filter(|published| published.message.qos != QoS::AtMostOnce)
        {
            check_groups(
                publisher,
                published,
                keeps_session,
                lives,
                &arrivals,
                faults,
            );
        }
    }
}

fn arrivals(life: &Life) -> HashMap<&[u8], Arrivals> {
    let mut arrivals: HashMap<&[u8], Arrivals> = HashMap::new();
    for delivered in &life.delivered {
        let message = &delivered.message;
        let of = arrivals.entry(&message.payload[..]).or_default();
        of.all += 1;
        of.separate += usize::from(!delivered.again);
    }
    arrivals
}

/// Checks the client's non-shared subscriptions.
fn check_own(
    publisher: &str,
    published: &Published,
    keeps_session: bool,
    subscriber: &str,
    life: &Life,
    times: &Arrivals,
    faults: &mut Vec<Fault>,
) {
    let covering = life
        .subscriptions_to(&published.message.topic)
        .filter(|one| one.shared().is_none());
    let Some(granted) = covering.clone().map(|one| one.granted).max() else {
        return;
    };
    let in_force = covering
        .filter(|one| one.lasts)
        .any(|one| one.covers(published));
    let what = published.describe(publisher);
    if in_force && published.acknowledged && times.all == 0 {
        faults.push(Fault {
            rule: Rule::Lost,
            what: format!("{what} has not come to {subscriber}"),
        });
    }
    let exactly_once =
        published.message.qos == QoS::ExactlyOnce && granted == QoS::ExactlyOnce && keeps_session;
    let at_most = if exactly_once { 1 } else { published.sent };
    let counted = if exactly_once {
        times.all
    } else {
        times.separate
    };
    if counted > at_most {
        faults.push(Fault {
            rule: Rule::Twice,
            what: format!("{what} came {counted} times to {subscriber}"),
        });
    }
}

/// Checks that each group gets each message once, at any of its members.
fn check_groups(
    publisher: &str,
    published: &Published,
    keeps_session: bool,
    lives: &Lives,
    arrivals: &BTreeMap<&str, HashMap<&[u8], Arrivals>>,
    faults: &mut Vec<Fault>,
) {
    let mut groups: BTreeMap<String, (bool, Arrivals, QoS)> = BTreeMap::new();
    for (member, received) in arrivals {
        for one in lives.clients[*member]
            .subscriptions_to(&published.message.topic)
            .filter(|one| one.shared().is_some())
        {
            let (in_force, total, granted) = groups.entry(one.filter.clone()).or_insert((
                false,
                Arrivals::default(),
                one.granted,
            ));
            *in_force |= one.lasts && one.covers(published);
            *granted = one.granted.min(*granted);
            let times = received
                .get(&published.message.payload[..])
                .cloned()
                .unwrap_or_default();
            if one.until_ms.is_none() {
                total.all += times.all;
            }
        }
    }
    let what = published.describe(publisher);
    for (group, (in_force, total, granted)) in groups {
        if in_force && published.acknowledged && total.all == 0 {
            faults.push(Fault {
                rule: Rule::Lost,
                what: format!("{what} has not come to anybody of {group}"),
            });
        }
        let exactly_once = published.message.qos == QoS::ExactlyOnce
            && granted == QoS::ExactlyOnce
            && keeps_session;
        if exactly_once && total.all > 1 {
            faults.push(Fault {
                rule: Rule::Twice,
                what: format!("{what} came {} times to {group}", total.all),
            });
        }
    }
}
