//! Trace recordings and logins: small records that every node holds. The bans of older releases are
//! among them until `bans::store` has migrated them.
//!
//! They form a last-writer-wins map. A node stores a change, passes it to its peers at once, and
//! later to those that missed it. It needs no majority, so operators can still log in and trace
//! while the cluster is in trouble.
//!
//! A login may have ended while a node was down. So the node accepts a login from its file only once
//! a majority, itself included, has that record.

mod file;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Bound;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use troupemq_core::replica::{Incarnation, NodeId};
use troupemq_telemetry::{RateLimited, warn_limited};

use super::peers::Request;
use super::traces::TraceRecord;
use super::{Admin, blocking, files};
use crate::rest::ApiError;
use crate::rest::model::{Ban, Timestamp};

/// How long a removal is remembered. A node that was away for longer can bring the record back.
const REMOVED_KEEP_MS: u64 = 30 * 24 * 3600 * 1000;
const REMOVED_MAX: usize = 10_000;
/// Entries in one request to a peer.
const PUSH_BATCH: usize = 256;
const PUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a request waits for the peers to confirm its login. They do so within a tick or two.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
const CONFIRM_POLL: Duration = Duration::from_millis(25);

static CANNOT_SAVE: RateLimited = RateLimited::new(Duration::from_secs(60));

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Record {
    Ban(Ban),
    Trace(TraceRecord),
    Login(Login),
}

/// A login session. Its key is a digest of its token, so the record lets nobody log in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Login {
    /// A name from `config.xml`, or the JSON of an identity from single sign-on.
    pub(crate) user: String,
    /// Ties the login to the user's password or to `<oidc>`, so that a change of these ends it.
    pub(crate) password_tag: String,
    pub(crate) expires_at_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// Wall clock ms and the writer. The greater one wins.
    version: (u64, NodeId),
    keep_until_ms: u64,
    /// `None` marks a removal.
    record: Option<Record>,
    /// This node's count of changes when it took the entry.
    #[serde(skip)]
    change: u64,
}

pub(crate) struct Records {
    /// `None` if they are kept in memory only.
    path: Option<PathBuf>,
    own: NodeId,
    map: Mutex<Map>,
    /// The last change that is in the file. The lock orders the writes.
    saved: tokio::sync::Mutex<u64>,
    /// The last change that each peer's process has confirmed.
    pushed: Mutex<HashMap<NodeId, (Incarnation, u64)>>,
    /// The keys of the logins from the file, and the peers that have sent each since the start.
    loaded_logins: Mutex<HashMap<String, HashSet<NodeId>>>,
}

#[derive(Default)]
struct Map {
    entries: BTreeMap<String, Entry>,
    changes: u64,
}

impl Map {
    /// Takes the entry if it is newer than the known one.
    fn merge(&mut self, key: String, entry: Entry, now_ms: u64) -> bool {
        let is_newer = entry.keep_until_ms > now_ms
            && self
                .entries
                .get(&key)
                .is_none_or(|known| known.version < entry.version);
        if is_newer {
            self.changes += 1;
            self.entries.insert(
                key,
                Entry {
                    change: self.changes,
                    ..entry
                },
            );
        }
        is_newer
    }

    fn prune(&mut self, now_ms: u64) {
        let mut removals: Vec<u64> = self
            .entries
            .values()
            .filter(|entry| entry.record.is_none())
            .map(|entry| entry.version.0)
            .collect();
        removals.sort_unstable();
        let oldest_kept = removals
            .len()
            .checked_sub(REMOVED_MAX)
            .and_then(|excess| removals.get(excess))
            .copied()
            .unwrap_or(0);
        self.entries.retain(|_, entry| {
            entry.keep_until_ms > now_ms
                && (entry.record.is_some() || entry.version.0 >= oldest_kept)
        });
    }
}

impl Records {
    pub(super) fn load(
        path: Option<PathBuf>,
        own: NodeId,
        has_peers: bool,
    ) -> Result<Self, String> {
        let mut map = Map::default();
        if let Some(path) = &path {
            let entries = file::read(path, has_peers)?;
            let now_ms = Timestamp::now().0;
            for (key, entry) in entries {
                map.merge(key, entry, now_ms);
            }
        }
        let logins = map.entries.iter();
        let logins =
            logins.filter(|(_, it)| has_peers && matches!(it.record, Some(Record::Login(_))));
        let loaded_logins = logins
            .map(|(key, _)| (key.clone(), HashSet::new()))
            .collect();
        Ok(Self {
            path,
            own,
            loaded_logins: Mutex::new(loaded_logins),
            saved: tokio::sync::Mutex::new(map.changes),
            map: Mutex::new(map),
            pushed: Mutex::default(),
        })
    }

    pub(crate) fn get(&self, key: &str) -> Option<Record> {
        self.map
            .lock()
            .entries
            .get(key)
            .filter(|entry| entry.keep_until_ms > Timestamp::now().0)?
            .record
            .clone()
    }

    /// The values that `select` returns for the records whose keys begin with `prefix`, in key
    /// order.
    pub(crate) fn list<T>(
        &self,
        prefix: &str,
        select: impl Fn(&str, &Record) -> Option<T>,
    ) -> Vec<T> {
        let map = self.map.lock();
        let now_ms = Timestamp::now().0;
        let entries = map
            .entries
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let entries = entries
            .take_while(|(key, _)| key.starts_with(prefix))
            .filter(|(_, entry)| entry.keep_until_ms > now_ms);
        entries
            .filter_map(|(key, entry)| select(key, entry.record.as_ref()?))
            .collect()
    }

    /// Sets a record. It disappears at `until_ms`, or when the one that it replaces would have.
    pub(crate) fn set(&self, key: String, record: Record, until_ms: u64) {
        self.write(key, Some(record), until_ms);
    }

    /// Returns whether there was such a record.
    pub(crate) fn remove(&self, key: &str) -> bool {
        let existed = self.get(key).is_some();
        if existed {
            self.write(key.to_owned(), None, 0);
        }
        existed
    }

    /// Drops the entries whose keys begin with `prefix`, on this node only.
    pub(super) fn forget(&self, prefix: &str) {
        let mut map = self.map.lock();
        let before = map.entries.len();
        map.entries.retain(|key, _| !key.starts_with(prefix));
        map.changes += u64::from(map.entries.len() < before);
    }

    fn write(&self, key: String, record: Option<Record>, until_ms: u64) {
        let mut map = self.map.lock();
        let now_ms = Timestamp::now().0;
        let (known_ms, known_until_ms) = map
            .entries
            .get(&key)
            .map_or((0, 0), |known| (known.version.0, known.keep_until_ms));
        // The entry must outlive the one it replaces, or a node that missed it would restore that
        // one.
        let keep_until_ms =
            until_ms.max(known_until_ms.min(now_ms.saturating_add(REMOVED_KEEP_MS)));
        map.merge(
            key,
            Entry {
                version: (now_ms.max(known_ms + 1), self.own),
                keep_until_ms,
                record,
                change: 0,
            },
            now_ms,
        );
        map.prune(now_ms);
    }

    /// The entries that changed after `change`, and the current count of changes.
    fn changed_after(&self, change: u64) -> (Vec<(String, Entry)>, u64) {
        let map = self.map.lock();
        if map.changes == change {
            return (Vec::new(), change);
        }
        let changed = map
            .entries
            .iter()
            .filter(|(_, entry)| entry.change > change);
        (
            changed
                .map(|(key, entry)| (key.clone(), entry.clone()))
                .collect(),
            map.changes,
        )
    }
}

impl Admin {
    pub(crate) fn records(&self) -> &Records {
        &self.records
    }

    /// The login with this key, unless it may have ended while this node was down.
    pub(crate) fn login(&self, key: &str) -> Option<Login> {
        // In this order, because a peer counts only after its entry is merged.
        let is_confirmed = self.is_login_confirmed(key);
        match self.records.get(key)? {
            Record::Login(login) if is_confirmed => Some(login),
            _ => None,
        }
    }

    /// Gives the peers time to confirm a login, so that a restart does not log anybody out.
    pub(crate) async fn await_login(&self, key: &str) {
        let confirmed = async {
            while !self.is_login_confirmed(key)
                && self.records.get(key).is_some()
                && (self.cluster.reaches_majority() || !self.cluster.has_been_ready())
            {
                tokio::time::sleep(CONFIRM_POLL).await;
            }
        };
        let _ = tokio::time::timeout(CONFIRM_TIMEOUT, confirmed).await;
    }

    fn is_login_confirmed(&self, key: &str) -> bool {
        let peers = self.records.loaded_logins.lock().get(key).map(HashSet::len);
        peers.is_none_or(|peers| {
            let members = self.cluster.members().len();
            members > 0 && peers >= members / 2
        })
    }

    /// Puts this node's changes into effect here and on all reachable nodes, and stores them.
    pub(crate) async fn commit_records(&self) -> Result<(), ApiError> {
        self.apply_records();
        tokio::join!(self.save_records(), self.push_records()).0
    }

    pub(super) fn apply_records(&self) {
        let _ordered = self.applying.lock();
        self.apply_bans();
        self.apply_traces();
    }

    pub(super) async fn merge_records(
        &self,
        from: NodeId,
        entries: Vec<(String, Entry)>,
    ) -> Result<(), ApiError> {
        let keys: Vec<String> = entries.iter().map(|(key, _)| key.clone()).collect();
        let has_changed = {
            let mut map = self.records.map.lock();
            let now_ms = Timestamp::now().0;
            let taken = entries
                .into_iter()
                .map(|(key, entry)| map.merge(key, entry, now_ms))
                .filter(|taken| *taken)
                .count();
            map.prune(now_ms);
            taken > 0
        };
        for key in &keys {
            if let Some(peers) = self.records.loaded_logins.lock().get_mut(key) {
                peers.insert(from);
            }
        }
        if has_changed {
            self.apply_records();
        }
        self.save_records().await
    }

    pub(super) async fn save_records(&self) -> Result<(), ApiError> {
        let Some(path) = self.records.path.clone() else {
            return Ok(());
        };
        let mut saved = self.records.saved.lock().await;
        let (entries, changes) = {
            let map = self.records.map.lock();
            if map.changes == *saved {
                return Ok(());
            }
            (map.entries.clone(), map.changes)
        };
        if let Err(error) =
            blocking(move || files::replace(&path, &file::encode(&entries)?)).await?
        {
            warn_limited!(CANNOT_SAVE, %error, "cannot store traces and logins in the data directory");
            return Err(ApiError::unavailable(format_args!(
                "The change is in effect, but this node cannot store it ({error})"
            )));
        }
        *saved = changes;
        Ok(())
    }

    pub(super) async fn push_records(&self) {
        if self.records.map.lock().changes == 0 {
            return;
        }
        let peers = self
            .cluster
            .members()
            .into_iter()
            .filter(|member| member.connected && member.id != self.records.own);
        join_all(peers.map(|peer| self.push_to(peer.id, peer.incarnation))).await;
    }

    pub(super) async fn push_to(
        &self,
        peer: NodeId,
        incarnation: Incarnation,
    ) -> Result<(), ApiError> {
        // A new process may have lost its disk, so it gets everything.
        let confirmed = self
            .records
            .pushed
            .lock()
            .get(&peer)
            .filter(|(known, _)| *known == incarnation)
            .map_or(0, |(_, change)| *change);
        let (entries, changes) = self.records.changed_after(confirmed);
        for batch in entries.chunks(PUSH_BATCH) {
            self.ask::<()>(peer, &Request::MergeRecords(batch.to_vec()), PUSH_TIMEOUT)
                .await?;
        }
        self.records
            .pushed
            .lock()
            .insert(peer, (incarnation, changes));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(user: &str) -> Record {
        Record::Login(Login {
            user: user.to_owned(),
            password_tag: String::new(),
            expires_at_ms: 0,
        })
    }

    fn pass(from: &Records, to: &Records) {
        for (key, entry) in from.changed_after(0).0 {
            to.map.lock().merge(key, entry, Timestamp::now().0);
        }
    }

    #[test]
    fn a_node_that_missed_a_removal_does_not_restore_the_record() {
        let [one, other] = [1, 2].map(|node| Records::load(None, node, true).unwrap());
        one.set("a".to_owned(), login("ann"), u64::MAX);
        pass(&one, &other);
        assert!(other.remove("a") && !other.remove("a"));
        pass(&one, &other);
        pass(&other, &one);
        assert_eq!((one.get("a"), other.get("a")), (None, None));
    }

    #[test]
    fn concurrent_writes_converge() {
        let [one, other] = [1, 2].map(|node| Records::load(None, node, true).unwrap());
        one.set("a".to_owned(), login("ann"), u64::MAX);
        other.set("a".to_owned(), login("bob"), u64::MAX);
        pass(&one, &other);
        pass(&other, &one);
        assert_eq!(
            [one.get("a"), other.get("a")],
            [Some(login("bob")), Some(login("bob"))]
        );
    }
}
