//! What has gone wrong for each client id on this node, for the diagnosis of a client.
//!
//! A healthy client has no entry. Ids that were only refused have a table of their own, so that a flood of
//! them evicts nothing about the clients that got in. Ids are stored as hashes, because some are tokens.

use std::sync::atomic::{AtomicU64, Ordering};

use ahash::{AHashMap, RandomState};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The limit of each of the two tables.
const TABLE_BYTES_MAX: usize = 8 * 1024 * 1024;
const FINDINGS_PER_CLIENT_MAX: usize = 16;
const SUBJECTS_MAX: usize = 5;
const TEXT_BYTES_MAX: usize = 256;
/// The approximate memory of a client's entry, of a finding, and of a text beyond its bytes.
const CLIENT_BYTES: usize = 96;
const FINDING_BYTES: usize = 160;
const TEXT_BYTES: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Kind {
    RefusedConnect,
    Banned,
    DeniedSubscribe,
    DeniedPublish,
    Dropped,
    Expired,
    TakenOver,
    /// The connection was closed, because its login is no longer valid.
    Revoked,
}

/// One event. An empty text stands for none.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Incident<'a> {
    pub kind: Kind,
    pub at_ms: u64,
    pub cause: &'a str,
    /// The user, topic, filter or address that it concerns.
    pub subject: &'a str,
    /// Every node sees it.
    pub is_replicated: bool,
    count: u64,
}

impl<'a> Incident<'a> {
    pub fn new(kind: Kind, cause: &'a str, subject: &'a str, at_ms: u64) -> Self {
        Self { kind, at_ms, cause, subject, is_replicated: false, count: 1 }
    }

    /// Makes it stand for `count` events.
    #[doc(hidden)]
    #[must_use]
    pub fn times(self, count: u64) -> Self {
        Self { count, ..self }
    }

    #[must_use]
    pub fn replicated(self, is_replicated: bool) -> Self {
        Self { is_replicated, ..self }
    }
}

/// The incidents of one client that have the same kind and cause. Nodes send it to each other as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finding {
    pub kind: Kind,
    pub cause: String,
    pub is_replicated: bool,
    pub count: u64,
    pub last_at_ms: u64,
    /// The latest ones, newest first.
    pub subjects: Vec<String>,
}

#[derive(Debug, Default)]
pub struct Findings {
    keys: RandomState,
    refused: Mutex<Table>,
    admitted: Mutex<Table>,
    evicted: AtomicU64,
}

/// When `recent` has half of the limit, it replaces `older`.
#[derive(Debug, Default)]
struct Table {
    recent: AHashMap<u64, Vec<Finding>>,
    recent_bytes: usize,
    older: AHashMap<u64, Vec<Finding>>,
}

impl Findings {
    pub fn record(&self, client_id: &str, incident: Incident<'_>) {
        let table = if matches!(incident.kind, Kind::RefusedConnect | Kind::Banned) { &self.refused } else { &self.admitted };
        // Freed after the lock is released.
        let evicted = table.lock().record(self.keys.hash_one(client_id), incident);
        if let Some(evicted) = evicted {
            self.evicted.fetch_add(evicted.len() as u64, Ordering::Relaxed);
        }
    }

    pub fn of(&self, client_id: &str) -> Vec<Finding> {
        let key = self.keys.hash_one(client_id);
        let of = |table: &Mutex<Table>| {
            let table = table.lock();
            table.recent.get(&key).or_else(|| table.older.get(&key)).cloned().unwrap_or_default()
        };
        [of(&self.refused), of(&self.admitted)].concat()
    }

    /// The client ids whose findings made room for newer ones.
    pub fn evicted(&self) -> u64 {
        self.evicted.load(Ordering::Relaxed)
    }
}

impl Table {
    /// Returns the clients that it evicts.
    fn record(&mut self, key: u64, incident: Incident<'_>) -> Option<AHashMap<u64, Vec<Finding>>> {
        let mut before = None;
        let findings = self.recent.entry(key).and_modify(|findings| before = Some(bytes(findings)));
        let findings = findings.or_insert_with(|| self.older.remove(&key).unwrap_or_default());
        add(findings, incident);
        self.recent_bytes = self.recent_bytes + bytes(findings) - before.unwrap_or(0);
        (self.recent_bytes >= TABLE_BYTES_MAX / 2).then(|| {
            self.recent_bytes = 0;
            std::mem::replace(&mut self.older, std::mem::take(&mut self.recent))
        })
    }
}

/// Keeps the latest finding first.
fn add(findings: &mut Vec<Finding>, Incident { kind, at_ms, cause, subject, is_replicated, count }: Incident<'_>) {
    let [cause, subject] = [cause, subject].map(|text| text.get(..text.floor_char_boundary(TEXT_BYTES_MAX)).unwrap_or_default());
    let is_same = |known: &Finding| known.kind == kind && known.is_replicated == is_replicated && known.cause == cause;
    let new = || Finding { kind, cause: cause.to_owned(), is_replicated, count: 0, last_at_ms: 0, subjects: Vec::new() };
    let finding = move_to_front(findings, FINDINGS_PER_CLIENT_MAX, is_same, new);
    (finding.count, finding.last_at_ms) = (finding.count + count, finding.last_at_ms.max(at_ms));
    if !subject.is_empty() {
        move_to_front(&mut finding.subjects, SUBJECTS_MAX, |known| known == subject, || subject.to_owned());
    }
}

fn move_to_front<T>(list: &mut Vec<T>, max: usize, is_same: impl Fn(&T) -> bool, new: impl FnOnce() -> T) -> &mut T {
    let at = list.iter().position(is_same).unwrap_or_else(|| {
        list.truncate(max - 1);
        list.reserve_exact(1);
        list.push(new());
        list.len() - 1
    });
    list[..=at].rotate_right(1);
    &mut list[0]
}

fn bytes(findings: &[Finding]) -> usize {
    let of =
        |finding: &Finding| finding.subjects.iter().chain([&finding.cause]).map(|text| TEXT_BYTES + text.len()).sum::<usize>();
    CLIENT_BYTES + findings.iter().map(|finding| FINDING_BYTES + of(finding)).sum::<usize>()
}

/// Combines the findings of all nodes, latest first. Of those that every node sees, the highest count stands,
/// because a node misses those of its own downtime.
pub fn merge(mut all: Vec<Finding>) -> Vec<Finding> {
    all.sort_by_key(|finding| std::cmp::Reverse(finding.last_at_ms));
    // With the count of the replicated incidents.
    let mut merged: Vec<(Finding, u64)> = Vec::new();
    for finding in all {
        let (own, replicated) = if finding.is_replicated { (0, finding.count) } else { (finding.count, 0) };
        let Some((known, most)) =
            merged.iter_mut().find(|(known, _)| (known.kind, &known.cause) == (finding.kind, &finding.cause))
        else {
            merged.push((Finding { count: own, ..finding }, replicated));
            continue;
        };
        (known.count, *most) = (known.count + own, replicated.max(*most));
        for subject in finding.subjects {
            if known.subjects.len() < SUBJECTS_MAX && !known.subjects.contains(&subject) {
                known.subjects.push(subject);
            }
        }
    }
    merged.into_iter().map(|(finding, replicated)| Finding { count: finding.count + replicated, ..finding }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incidents_are_counted_by_cause_with_their_latest_subjects() {
        let findings = Findings::default();
        for (at_ms, topic) in (1..).zip(["a", "b", "c", "d", "e", "f", "c"]) {
            findings.record("c", Incident::new(Kind::DeniedPublish, "", topic, at_ms));
        }
        let [finding] = &findings.of("c")[..] else { panic!("{:?}", findings.of("c")) };
        assert_eq!((finding.count, finding.last_at_ms, finding.subjects.concat()), (7, 7, "cfedb".to_owned()));
        assert_eq!(findings.of("d"), []);
    }

    #[test]
    fn a_flood_of_refused_ids_is_bounded_and_evicts_no_admitted_client() {
        let (findings, name) = (Findings::default(), "é".repeat(30_000));
        findings.record("admitted", Incident::new(Kind::Dropped, "full", "t", 1));
        for number in 0..50_000 {
            findings.record(&number.to_string(), Incident::new(Kind::RefusedConnect, "unknown user", &name, 1));
            findings.record("retrying", Incident::new(Kind::RefusedConnect, "wrong password", "u", 1));
        }
        let table = findings.refused.lock();
        let held: usize = table.recent.values().chain(table.older.values()).map(|findings| bytes(findings)).sum();
        assert!(held <= TABLE_BYTES_MAX + 1024, "{held}");
        assert_eq!(findings.evicted() as usize + table.recent.len() + table.older.len(), 50_001);
        drop(table);
        assert_eq!((findings.of("0").len(), findings.of("admitted").len(), findings.of("retrying")[0].count), (0, 1, 50_000));
    }

    #[test]
    fn a_replicated_incident_counts_once_across_nodes() {
        let node = |own, replicated| {
            let (findings, incident) = (Findings::default(), Incident::new(Kind::Dropped, "full", "t", 1));
            (0..own).for_each(|_| findings.record("c", incident));
            (0..replicated).for_each(|_| findings.record("c", incident.replicated(true)));
            findings.of("c")
        };
        let merged = merge([node(1, 10), node(2, 10), node(0, 4)].concat());
        assert_eq!(merged.iter().map(|finding| (finding.count, finding.subjects.len())).collect::<Vec<_>>(), [(13, 1)]);
    }
}
