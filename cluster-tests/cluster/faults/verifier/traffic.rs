//! The traffic rule: each receiver got enough messages, and one that was sent after the last fault.
//! Without it, a sender that is always refused would satisfy all other rules.

use std::collections::{HashMap, HashSet};

use super::life::Lives;
use super::{Fault, Rule, Setting};

pub(crate) fn check(lives: &Lives, setting: &Setting, faults: &mut Vec<Fault>) {
    let acknowledged = lives
        .clients
        .values()
        .flat_map(|life| &life.published)
        .filter(|published| published.acknowledged);
    let sent_at_ms: HashMap<&[u8], u64> = acknowledged
        .map(|one| (&one.message.payload[..], one.first_sent_ms))
        .collect();
    for receiver in &setting.receivers {
        let payloads: HashSet<&[u8]> = receiver
            .payloads(lives)
            .map(|(payload, _)| payload)
            .collect();
        let times: Vec<u64> = payloads
            .iter()
            .filter_map(|payload| sent_at_ms.get(payload).copied())
            .collect();
        let what = match lives.faults_at_ms.last() {
            _ if times.len() < setting.traffic_min => {
                format!(
                    "{receiver} got {} acknowledged messages, and needs {}",
                    times.len(),
                    setting.traffic_min
                )
            }
            Some(last_ms) if times.iter().all(|at_ms| at_ms <= last_ms) => {
                format!(
                    "{receiver} got no message that was sent after the last fault, at {last_ms} ms"
                )
            }
            _ => continue,
        };
        faults.push(Fault {
            rule: Rule::Traffic,
            what,
        });
    }
}
