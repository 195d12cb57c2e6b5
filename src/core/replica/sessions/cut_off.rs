//! The clients whose connections ended with their node, and whether they have returned.
//!
//! A shard does not know of failovers. It counts *cut-offs*: the connections that one incarnation
//! of a node lost in one period. The record of a failover adds up the cut-offs of all shards.
//! Changing a constant here needs a new cluster version.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use crate::replica::ids::{ConnectionRef, Incarnation, NodeId};
use crate::replica::records::{
    CutOffRecord, DirtyRecords, Record, RecordError, RecordKey, damaged, decode, encode,
};

/// A connection that ends this long after the previous one begins a new cut-off.
const PAUSE_MS: u64 = 10_000;
/// A client that returns later than this is no longer missing, but does not count as reconnected.
const RETURN_MS: u64 = 10 * 60_000;
/// The first connect after this time removes a cut-off.
const KEEP_MS: u64 = 24 * 3_600_000;
const CUT_OFFS_MAX: usize = 128;
/// The limit on the memory for missing clients.
const BYTES_MAX: usize = 32 * 1024 * 1024;
const CLIENT_OVERHEAD_BYTES: usize = 128;
/// The significant bits of a time in `CutOff::returns`.
const TIME_BITS: u32 = 6;

/// The order of the fields is part of the data format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutOff {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// When the first and the last connection ended.
    pub first_ms: u64,
    pub last_ms: u64,
    /// The clients that are awaited. From cluster version 12, these are only those that can return.
    pub clients: u64,
    /// The clients whose sessions ended with their connections, whether or not they are awaited.
    pub sessions_ended: u64,
    /// The clients that exceeded the memory limit, so that their return is not noticed.
    pub untracked: u64,
    /// The reconnected clients by their new node.
    pub returned_to: BTreeMap<NodeId, u64>,
    /// A histogram of the reconnects, by the time after `first_ms`.
    pub returns: BTreeMap<u64, u64>,
    /// The exact time of the last reconnect, after `first_ms`.
    pub last_return_after_ms: u64,
    /// Whether further connections may be added. That ends when the node accepts a client again.
    is_open: bool,
}

/// The cut-offs of a shard.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct CutOffs {
    /// Oldest first.
    by_number: BTreeMap<u64, CutOff>,
    /// The number of each missing client's cut-off.
    missing: BTreeMap<ByteString, u64>,

    // Derived from the above.
    /// No set is empty.
    missing_by_number: BTreeMap<u64, BTreeSet<ByteString>>,
    open: BTreeMap<(NodeId, Incarnation), u64>,
    bytes: usize,
}

impl CutOffs {
    /// Counts a connection that has ended with its node.
    pub(crate) fn add(
        &mut self,
        client: &ByteString,
        connection: ConnectionRef,
        session_ends: bool,
        now_ms: u64,
        limit_factor: usize,
        dirty: &mut DirtyRecords,
    ) {
        let is_full = |all: &Self| all.bytes + size_of_client(client) > BYTES_MAX * limit_factor;
        while is_full(self) && self.remove_oldest(RETURN_MS, now_ms, dirty) {}
        let number = self.open_number(connection, now_ms, dirty);
        let is_tracked = !is_full(self);
        if is_tracked {
            self.insert_missing(client.clone(), number);
            dirty.created(client_key(client));
        }
        if let Some(cut_off) = self.change(number, dirty) {
            cut_off.last_ms = now_ms;
            cut_off.clients += 1;
            cut_off.sessions_ended += u64::from(session_ends);
            cut_off.untracked += u64::from(!is_tracked);
        }
    }

    /// Like `add`, for a client whose session has ended, and that returns with another id.
    pub(crate) fn add_unawaited(
        &mut self,
        connection: ConnectionRef,
        now_ms: u64,
        dirty: &mut DirtyRecords,
    ) {
        let number = self.open_number(connection, now_ms, dirty);
        if let Some(cut_off) = self.change(number, dirty) {
            cut_off.last_ms = now_ms;
            cut_off.sessions_ended += 1;
        }
    }

    /// Counts the return of a client, if it was missing.
    pub(crate) fn connected(
        &mut self,
        client: &ByteString,
        connection: ConnectionRef,
        now_ms: u64,
        dirty: &mut DirtyRecords,
    ) {
        if self.by_number.is_empty() {
            return;
        }
        self.remove_oldest(KEEP_MS, now_ms, dirty);
        self.close((connection.node, connection.incarnation), dirty);
        let Some(number) = self.remove_missing(client, dirty) else {
            return;
        };
        if let Some(cut_off) = self.change(number, dirty)
            && now_ms.saturating_sub(cut_off.last_ms) <= RETURN_MS
        {
            let after_ms = now_ms.saturating_sub(cut_off.first_ms);
            let dropped_bits = (u64::BITS - after_ms.leading_zeros()).saturating_sub(TIME_BITS);
            let rounded_ms = (after_ms >> dropped_bits) << dropped_bits;
            *cut_off.returns.entry(rounded_ms).or_default() += 1;
            *cut_off.returned_to.entry(connection.node).or_default() += 1;
            cut_off.last_return_after_ms = after_ms;
        }
    }

    /// Each cut-off with its number and the count of its missing clients.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &CutOff, usize)> {
        self.by_number.iter().map(|(number, cut_off)| {
            let missing = self.missing_by_number.get(number);
            (*number, cut_off, missing.map_or(0, BTreeSet::len))
        })
    }

    pub(crate) fn missing_after(&self, number: u64, after: &str, max: usize) -> Vec<ByteString> {
        self.missing_by_number
            .get(&number)
            .into_iter()
            .flat_map(|all| all.range::<str, _>((Bound::Excluded(after), Bound::Unbounded)))
            .take(max)
            .cloned()
            .collect()
    }

    /// The cut-off to which a connection that ends now belongs. It is created if needed.
    fn open_number(&mut self, of: ConnectionRef, now_ms: u64, dirty: &mut DirtyRecords) -> u64 {
        let key = (of.node, of.incarnation);
        if let Some(number) = self.open.get(&key)
            && let Some(open) = self.by_number.get(number)
            && now_ms.saturating_sub(open.last_ms) < PAUSE_MS
        {
            return *number;
        }
        self.close(key, dirty);
        let last = self.by_number.keys().next_back();
        let number = last.map_or(0, |last| last.wrapping_add(1));
        if self.by_number.len() >= CUT_OFFS_MAX {
            let numbers = self.by_number.keys().copied();
            // The oldest, but preferably one whose clients are all back.
            if let Some(evicted) = numbers.min_by_key(|it| self.missing_by_number.contains_key(it))
            {
                self.remove(evicted, dirty);
            }
        }
        let cut_off = CutOff {
            node: of.node,
            incarnation: of.incarnation,
            first_ms: now_ms,
            is_open: true,
            ..CutOff::default()
        };
        self.by_number.insert(number, cut_off);
        self.open.insert(key, number);
        number
    }

    fn close(&mut self, of: (NodeId, Incarnation), dirty: &mut DirtyRecords) {
        if let Some(number) = self.open.remove(&of)
            && let Some(cut_off) = self.change(number, dirty)
        {
            cut_off.is_open = false;
        }
    }

    fn change(&mut self, number: u64, dirty: &mut DirtyRecords) -> Option<&mut CutOff> {
        dirty.mark(counts_key(number));
        self.by_number.get_mut(&number)
    }

    /// Removes the oldest cut-off if it is older than `age_ms`, and returns whether it was.
    fn remove_oldest(&mut self, age_ms: u64, now_ms: u64, dirty: &mut DirtyRecords) -> bool {
        match self.by_number.first_key_value() {
            Some((&number, oldest)) if now_ms.saturating_sub(oldest.last_ms) > age_ms => {
                self.remove(number, dirty);
                true
            }
            Some(_) | None => false,
        }
    }

    fn remove(&mut self, number: u64, dirty: &mut DirtyRecords) {
        if let Some(open) = self.by_number.remove(&number).filter(|it| it.is_open) {
            self.open.remove(&(open.node, open.incarnation));
        }
        dirty.gone(counts_key(number));
        for client in self.missing_by_number.remove(&number).unwrap_or_default() {
            self.remove_missing(&client, dirty);
        }
    }

    fn insert_missing(&mut self, client: ByteString, number: u64) {
        self.bytes += size_of_client(&client);
        self.missing.insert(client.clone(), number);
        self.missing_by_number
            .entry(number)
            .or_default()
            .insert(client);
    }

    fn remove_missing(&mut self, client: &ByteString, dirty: &mut DirtyRecords) -> Option<u64> {
        let number = self.missing.remove(client)?;
        self.bytes -= size_of_client(client);
        dirty.gone(client_key(client));
        if let Some(others) = self.missing_by_number.get_mut(&number) {
            others.remove(client);
            if others.is_empty() {
                self.missing_by_number.remove(&number);
            }
        }
        Some(number)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let counts = self.by_number.iter();
        let clients = self.missing.iter();
        counts
            .map(|(number, cut_off)| (counts_key(*number).encode(), encode(cut_off)))
            .chain(clients.map(|(client, number)| (client_key(client).encode(), encode(number))))
    }

    pub(crate) fn value(&self, record: &CutOffRecord) -> Option<Vec<u8>> {
        match record {
            CutOffRecord::Counts(number) => self.by_number.get(number).map(encode),
            CutOffRecord::Missing(client) => self.missing.get(client).map(encode),
        }
    }

    pub(crate) fn load(
        &mut self,
        record: CutOffRecord,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RecordError> {
        match record {
            CutOffRecord::Counts(number) => {
                let cut_off: CutOff = decode(key, value)?;
                if cut_off.is_open {
                    self.open
                        .insert((cut_off.node, cut_off.incarnation), number);
                }
                self.by_number.insert(number, cut_off);
            }
            CutOffRecord::Missing(client) => {
                let number = decode(key, value)?;
                if !self.by_number.contains_key(&number) {
                    return Err(damaged(key, "its cut-off is missing"));
                }
                self.insert_missing(client, number);
            }
        }
        Ok(())
    }
}

fn size_of_client(client: &str) -> usize {
    CLIENT_OVERHEAD_BYTES + client.len()
}

fn counts_key(number: u64) -> RecordKey {
    RecordKey::CutOff(CutOffRecord::Counts(number))
}

fn client_key(client: &ByteString) -> RecordKey {
    RecordKey::CutOff(CutOffRecord::Missing(client.clone()))
}
