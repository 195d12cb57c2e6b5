//! What has gone wrong for each client id on this node, for the diagnosis of a client.
//!
//! A healthy client has no entry. Refused connects have a table of their own, and so have failures
//! that can hit all clients at once, so that a flood of either evicts no other finding. An id that
//! is a token is stored only as a hash.

mod refusal;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use ahash::{AHashMap, RandomState};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::auth::jwt::is_token;
use crate::session::mount::split_key;

pub use crate::signal::refusal::RefusalCause;
pub(crate) use refusal::{cause_of_code, cause_of_fault};

/// The cause of a `Kind::RefusedAtLimit` that the publisher cannot avoid.
pub const NO_SPACE: &str = "PUBLISH: a queue, the memory or a disk is full";

/// The limit of each of the three tables.
const TABLE_BYTES_MAX: usize = 8 * 1024 * 1024;
const FINDINGS_PER_CLIENT_MAX: usize = 16;
const SUBJECTS_MAX: usize = 5;
const TEXT_BYTES_MAX: usize = 256;
/// The approximate memory of a client's entry, of a finding, and of a text beyond its bytes.
const CLIENT_BYTES: usize = 160;
const FINDING_BYTES: usize = 160;
const TEXT_BYTES: usize = 32;

/// It is exhaustive, so that a new kind cannot be left without a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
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
    KeepAliveTimeout,
    ClosedForProtocolError,
    ClosedAtLimit,
    ClosedForPermission,
    ClosedByOperator,
    /// The node was drained, or could not serve the client.
    ClosedByNode,
    /// A packet was refused, which need not end the connection.
    RefusedAtLimit,
    RefusedAsInvalid,
    PublishDeniedByService,
    SubscribeDeniedByService,
    /// A packet was refused, because the authorization service gave no answer.
    AuthorizationUnavailable,
    /// A message was not acknowledged until the stored queues had room for it.
    WaitedForRoom,
    /// A kind that only a newer node knows.
    #[serde(other)]
    Unknown,
}

impl Kind {}

/// One event. An empty text stands for none.
#[derive(Debug, Clone, Copy)]
pub struct Incident<'a> {
    pub kind: Kind,
    pub at_ms: u64,
    pub cause: &'a str,
    /// The user, topic, filter or address that it concerns.
    pub subject: &'a str,
    /// Every node sees it.
    pub is_replicated: bool,
    count: u64,
    refusal: Option<RefusalCause>,
}

impl<'a> Incident<'a> {
    pub fn new(kind: Kind, cause: &'a str, subject: &'a str, at_ms: u64) -> Self {
        Self {
            kind,
            at_ms,
            cause,
            subject,
            is_replicated: false,
            count: 1,
            refusal: None,
        }
    }

    /// A refused connect of `user`. `reason` describes the cause.
    pub(crate) fn refused(cause: RefusalCause, reason: &'a str, user: &'a str, at_ms: u64) -> Self {
        Self {
            refusal: Some(cause),
            ..Self::new(Kind::RefusedConnect, reason, user, at_ms)
        }
    }

    /// Makes it stand for `count` events.
    #[must_use]
    pub fn times(self, count: u64) -> Self {
        Self { count, ..self }
    }

    #[must_use]
    pub fn replicated(self, is_replicated: bool) -> Self {
        Self {
            is_replicated,
            ..self
        }
    }
}

/// The incidents of one client that have the same kind and cause. Nodes send it to each other as
/// JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub kind: Kind,
    pub cause: String,
    pub is_replicated: bool,
    pub count: u64,
    pub last_at_ms: u64,
    /// The latest ones, newest first.
    pub subjects: Vec<String>,
    /// The cause of a refused connect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<RefusalCause>,
}

/// A client id as a list shows it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShownId {
    pub text: String,
    /// False if the id is empty, a token, or too long.
    pub is_exact: bool,
}

impl ShownId {
    pub fn of(client_id: &str) -> Self {
        let text = match client_id {
            "" => "(no client id)".to_owned(),
            _ if is_token(split_key(client_id).1) => "(a token, not shown)".to_owned(),
            _ if client_id.len() > TEXT_BYTES_MAX => format!("{}…", clip(client_id)),
            _ => client_id.to_owned(),
        };
        Self {
            is_exact: text == client_id,
            text,
        }
    }
}

/// The latest findings of each kind on one node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Latest {
    pub findings: Vec<(ShownId, Finding)>,
    /// Older findings did not fit.
    pub is_truncated: bool,
    pub evicted: u64,
}

#[derive(Debug, Default)]
pub struct Findings {
    keys: RandomState,
    refused: Mutex<Table>,
    disconnected: Mutex<Table>,
    admitted: Mutex<Table>,
    evicted: AtomicU64,
}

/// When `recent` has half of the limit, it replaces `older`.
#[derive(Debug, Default)]
struct Table {
    recent: AHashMap<u64, Entry>,
    recent_bytes: usize,
    older: AHashMap<u64, Entry>,
}

#[derive(Debug)]
struct Entry {
    id: ShownId,
    findings: Vec<Finding>,
}

impl Findings {
    pub fn record(&self, client_id: &str, incident: Incident<'_>) {
        let table = match incident.kind {
            Kind::RefusedConnect | Kind::Banned => &self.refused,
            Kind::KeepAliveTimeout | Kind::ClosedByNode | Kind::AuthorizationUnavailable => {
                &self.disconnected
            }
            _ => &self.admitted,
        };
        // Freed after the lock is released.
        let evicted = table
            .lock()
            .record(self.keys.hash_one(client_id), client_id, incident);
        if let Some(evicted) = evicted {
            self.evicted
                .fetch_add(evicted.len() as u64, Ordering::Relaxed);
        }
    }

    pub fn of(&self, client_id: &str) -> Vec<Finding> {
        let key = self.keys.hash_one(client_id);
        let of = |table: &Mutex<Table>| {
            let table = table.lock();
            table
                .recent
                .get(&key)
                .or_else(|| table.older.get(&key))
                .map(|entry| entry.findings.clone())
                .unwrap_or_default()
        };
        self.tables().map(of).concat()
    }

    /// The latest of the wanted findings, in about `bytes_max`. The kinds of a table get equal
    /// parts, so that a frequent kind hides no other.
    pub fn latest(&self, bytes_max: usize, is_wanted: impl Fn(&str, &Finding) -> bool) -> Latest {
        let mut latest = Latest {
            evicted: self.evicted(),
            ..Latest::default()
        };
        for table in self.tables() {
            let table = table.lock();
            let mut by_kind: BTreeMap<Kind, Vec<(u64, &ShownId, &Finding)>> = BTreeMap::new();
            for Entry { id, findings } in table.recent.values().chain(table.older.values()) {
                for finding in findings
                    .iter()
                    .filter(|finding| is_wanted(&id.text, finding))
                {
                    by_kind.entry(finding.kind).or_default().push((
                        finding.last_at_ms,
                        id,
                        finding,
                    ));
                }
            }
            let part_bytes = bytes_max / self.tables().len() / by_kind.len().max(1);
            for mut found in by_kind.into_values() {
                found.sort_unstable_by_key(|(at_ms, ..)| Reverse(*at_ms));
                let mut bytes = 0;
                for (_, id, finding) in found {
                    if bytes >= part_bytes {
                        latest.is_truncated = true;
                        break;
                    }
                    bytes += id.text.len() + finding_bytes(finding);
                    latest.findings.push((id.clone(), finding.clone()));
                }
            }
        }
        latest
    }

    fn tables(&self) -> [&Mutex<Table>; 3] {
        [&self.refused, &self.disconnected, &self.admitted]
    }

    /// The client ids whose findings made room for newer ones.
    pub fn evicted(&self) -> u64 {
        self.evicted.load(Ordering::Relaxed)
    }
}

impl Table {
    /// Returns the clients that it evicts.
    fn record(
        &mut self,
        key: u64,
        client_id: &str,
        incident: Incident<'_>,
    ) -> Option<AHashMap<u64, Entry>> {
        // A full queue repeats its latest finding for each message, which changes no size or order.
        if let Some(entry) = self.recent.get_mut(&key)
            && let Some(latest) = entry.findings.first_mut()
            && latest.kind == incident.kind
            && latest.is_replicated == incident.is_replicated
            && latest.cause == incident.cause
            && latest
                .subjects
                .first()
                .is_some_and(|subject| subject == incident.subject)
        {
            latest.count += incident.count;
            latest.last_at_ms = latest.last_at_ms.max(incident.at_ms);
            return None;
        }
        let mut before = None;
        let new = || Entry {
            id: ShownId::of(client_id),
            findings: Vec::new(),
        };
        let entry = self
            .recent
            .entry(key)
            .and_modify(|entry| before = Some(entry_bytes(entry)));
        let entry = entry.or_insert_with(|| self.older.remove(&key).unwrap_or_else(new));
        add(&mut entry.findings, incident);
        self.recent_bytes = self.recent_bytes + entry_bytes(entry) - before.unwrap_or(0);
        (self.recent_bytes >= TABLE_BYTES_MAX / 2).then(|| {
            self.recent_bytes = 0;
            std::mem::replace(&mut self.older, std::mem::take(&mut self.recent))
        })
    }
}

/// Keeps the latest finding first.
fn add(
    findings: &mut Vec<Finding>,
    Incident {
        kind,
        at_ms,
        cause,
        subject,
        is_replicated,
        count,
        refusal,
    }: Incident<'_>,
) {
    let [cause, subject] = [cause, subject].map(clip);
    let is_same = |known: &Finding| {
        known.kind == kind && known.is_replicated == is_replicated && known.cause == cause
    };
    let new = || Finding {
        kind,
        cause: cause.to_owned(),
        is_replicated,
        count: 0,
        last_at_ms: 0,
        subjects: Vec::new(),
        refusal,
    };
    let finding = move_to_front(findings, FINDINGS_PER_CLIENT_MAX, is_same, new);
    finding.count += count;
    finding.last_at_ms = finding.last_at_ms.max(at_ms);
    if !subject.is_empty() {
        move_to_front(
            &mut finding.subjects,
            SUBJECTS_MAX,
            |known| known == subject,
            || subject.to_owned(),
        );
    }
}

fn move_to_front<T>(
    list: &mut Vec<T>,
    max: usize,
    is_same: impl Fn(&T) -> bool,
    new: impl FnOnce() -> T,
) -> &mut T {
    let at = list.iter().position(is_same).unwrap_or_else(|| {
        list.truncate(max - 1);
        list.reserve_exact(1);
        list.push(new());
        list.len() - 1
    });
    list[..=at].rotate_right(1);
    &mut list[0]
}

fn clip(text: &str) -> &str {
    text.get(..text.floor_char_boundary(TEXT_BYTES_MAX))
        .unwrap_or_default()
}

fn entry_bytes(entry: &Entry) -> usize {
    CLIENT_BYTES + entry.id.text.len() + entry.findings.iter().map(finding_bytes).sum::<usize>()
}

fn finding_bytes(finding: &Finding) -> usize {
    FINDING_BYTES
        + finding
            .subjects
            .iter()
            .chain([&finding.cause])
            .map(|text| TEXT_BYTES + text.len())
            .sum::<usize>()
}

/// Combines the findings of all nodes, latest first. Of those that every node sees, the highest
/// count stands, because a node misses those of its own downtime.
pub fn merge(mut all: Vec<Finding>) -> Vec<Finding> {
    all.sort_by_key(|finding| Reverse(finding.last_at_ms));
    // With the count of the replicated incidents.
    let mut merged: Vec<(Finding, u64)> = Vec::new();
    for finding in all {
        let (own, replicated) = if finding.is_replicated {
            (0, finding.count)
        } else {
            (finding.count, 0)
        };
        let Some((known, most)) = merged
            .iter_mut()
            .find(|(known, _)| (known.kind, &known.cause) == (finding.kind, &finding.cause))
        else {
            merged.push((
                Finding {
                    count: own,
                    ..finding
                },
                replicated,
            ));
            continue;
        };
        known.count += own;
        known.refusal = known.refusal.or(finding.refusal);
        *most = replicated.max(*most);
        for subject in finding.subjects {
            if known.subjects.len() < SUBJECTS_MAX && !known.subjects.contains(&subject) {
                known.subjects.push(subject);
            }
        }
    }
    merged
        .into_iter()
        .map(|(finding, replicated)| Finding {
            count: finding.count + replicated,
            ..finding
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frequent_kind_hides_no_other_in_a_bounded_list() {
        let findings = Findings::default();
        findings.record("twin", Incident::new(Kind::TakenOver, "", "", 0));
        (1..=100).for_each(|at_ms| {
            findings.record(
                &at_ms.to_string(),
                Incident::new(Kind::Expired, "", "", at_ms),
            )
        });
        let latest = findings.latest(12 * FINDING_BYTES, |id, _| id != "99");
        assert_eq!(
            latest
                .findings
                .iter()
                .map(|(id, _)| &id.text)
                .collect::<Vec<_>>(),
            ["100", "98", "twin"]
        );
        assert!(latest.is_truncated);
    }

    #[test]
    fn a_refusal_from_an_older_or_a_newer_node_is_read() {
        for (field, expected) in [
            ("", None),
            (r#","refusal":"WillQos""#, Some(RefusalCause::WillQos)),
            (r#","refusal":"Newer""#, Some(RefusalCause::Other)),
        ] {
            let json = format!(
                r#"{{"kind":"RefusedConnect","cause":"c","is_replicated":false,"count":1,"last_at_ms":2,"subjects":[]{field}}}"#
            );
            assert_eq!(
                serde_json::from_str::<Finding>(&json).unwrap().refusal,
                expected
            );
        }
    }

    #[test]
    fn tokens_and_long_ids_are_not_stored() {
        for id in [
            "",
            "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhIn0.c2lnbmF0dXJl",
            &"é".repeat(30_000),
        ] {
            let shown = ShownId::of(id);
            assert!(
                !shown.is_exact && !shown.text.contains("eyJ") && shown.text.len() < 300,
                "{shown:?}"
            );
        }
    }

    #[test]
    fn incidents_are_counted_by_cause_with_their_latest_subjects() {
        let findings = Findings::default();
        for (at_ms, topic) in (1..).zip(["a", "b", "c", "d", "e", "f", "c"]) {
            findings.record("c", Incident::new(Kind::DeniedPublish, "", topic, at_ms));
        }
        let [finding] = &findings.of("c")[..] else {
            panic!("{:?}", findings.of("c"))
        };
        assert_eq!(
            (finding.count, finding.last_at_ms, finding.subjects.concat()),
            (7, 7, "cfedb".to_owned())
        );
        assert_eq!(findings.of("d"), []);
    }

    #[test]
    fn a_flood_of_refused_ids_is_bounded_and_evicts_no_admitted_client() {
        let findings = Findings::default();
        let name = "é".repeat(30_000);
        findings.record("admitted", Incident::new(Kind::Dropped, "full", "t", 1));
        for number in 0..50_000 {
            findings.record(
                &number.to_string(),
                Incident::new(Kind::RefusedConnect, "unknown user", &name, 1),
            );
            findings.record(
                "retrying",
                Incident::new(Kind::RefusedConnect, "wrong password", "u", 1),
            );
        }
        let table = findings.refused.lock();
        let held: usize = table
            .recent
            .values()
            .chain(table.older.values())
            .map(entry_bytes)
            .sum();
        assert!(held <= TABLE_BYTES_MAX + 2048, "{held}");
        assert_eq!(
            findings.evicted() as usize + table.recent.len() + table.older.len(),
            50_001
        );
        drop(table);
        assert_eq!(
            (
                findings.of("0").len(),
                findings.of("admitted").len(),
                findings.of("retrying")[0].count
            ),
            (0, 1, 50_000)
        );
    }

    #[test]
    fn a_replicated_incident_counts_once_across_nodes() {
        let node = |own, replicated| {
            let findings = Findings::default();
            let incident = Incident::new(Kind::Dropped, "full", "t", 1);
            (0..own).for_each(|_| findings.record("c", incident));
            (0..replicated).for_each(|_| findings.record("c", incident.replicated(true)));
            findings.of("c")
        };
        let merged = merge([node(1, 10), node(2, 10), node(0, 4)].concat());
        assert_eq!(
            merged
                .iter()
                .map(|finding| (finding.count, finding.subjects.len()))
                .collect::<Vec<_>>(),
            [(13, 1)]
        );
    }
}
