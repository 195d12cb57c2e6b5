//! openraft's log storage over `storage::LogStore`.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend};
use parking_lot::Mutex;

use crate::env::blocking::{blocking, in_place};
use crate::storage::LogStore;

use super::early_commit::{Completion, EarlyCommit};
use super::encoding::{decode, decode_header, encode};
use super::entry_cache::EntryCache;
use super::flush_delay::FlushDelay;
use super::type_config::{Entry, LogId, TypeConfig, Vote, counted_bytes, header};

/// Maximum entry bytes in one replication request. At least one entry is sent.
const APPEND_BYTES_MAX: usize = 512 * 1024;
/// Entries per read from the store. Reads start small, because entries may be large.
const READ_ENTRIES_MIN: u64 = 4;
const READ_ENTRIES_MAX: u64 = 64;

/// One group's log; cheap to clone.
#[derive(Clone)]
pub(crate) struct RaftLog {
    store: Arc<dyn LogStore>,
    cache: Arc<Mutex<EntryCache>>,
    appended_bytes: Arc<AtomicU64>,
    early_commit: Arc<Mutex<EarlyCommit>>,
    pub flush_delay: FlushDelay,
}

impl RaftLog {
    pub(crate) fn new(store: Arc<dyn LogStore>) -> Self {
        Self {
            store,
            cache: Arc::default(),
            appended_bytes: Arc::default(),
            early_commit: Arc::default(),
            flush_delay: FlushDelay::default(),
        }
    }

    /// Sets the entry since which this node is the only member.
    pub(crate) fn set_alone(&self, since: Option<u64>) {
        self.early_commit.lock().alone_since = since;
    }

    /// The last purged entry.
    pub(crate) fn purged(&self) -> io::Result<Option<LogId>> {
        self.store
            .purged()
            .map_err(io::Error::other)?
            .map(|bytes| decode(&bytes))
            .transpose()
    }

    /// Removes entries at and after `applied` that an earlier leader wrote. They remain if the log
    /// lost its tail, and with it the truncation that replaced them. openraft refuses such a log.
    pub(crate) async fn remove_superseded(&self, applied: LogId) -> io::Result<()> {
        let last = self.clone().get_log_state().await?.last_log_id;
        if last.is_some_and(|last| last < applied && last.index() >= applied.index()) {
            self.cache.lock().truncate_from(applied.index());
            self.blocking(move |store| store.truncate_from(applied.index()))
                .await?;
        }
        Ok(())
    }

    /// Raises the vote to the leader of the `applied` entry. It is lower if the log lost its tail,
    /// and the replica could then be elected in a term that its own state has passed.
    pub(crate) async fn restore_vote(&self, applied: LogId) -> io::Result<()> {
        let leader = applied.committed_leader_id();
        let mut log = self.clone();
        if log
            .read_vote()
            .await?
            .is_none_or(|vote| vote.leader_id < *leader)
        {
            log.save_vote(&Vote::new(leader.term, leader.node_id))
                .await?;
        }
        Ok(())
    }

    /// Bytes appended since the process started. `shard_tick` uses this to trigger snapshots.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    /// Forgets the decoded entries up to this one; they can still be read from the store.
    pub(crate) fn release(&self, through: u64) {
        self.cache.lock().purge_through(through);
    }

    pub(crate) fn store(&self) -> Arc<dyn LogStore> {
        Arc::clone(&self.store)
    }

    /// The whole entry for a header from `entries_stream`.
    pub(crate) fn complete(&self, header: Entry) -> io::Result<Entry> {
        if !matches!(header.payload, EntryPayload::Blank) {
            return Ok(header);
        }
        let cached = self.cache.lock().take_to_apply(header.index());
        cached.map_or_else(
            || decode_entry(header.index(), &self.read_stored(header.index())?),
            Ok,
        )
    }

    /// The entry at `index`, if the log has it. Blocks on the disk.
    pub(crate) fn entry(&self, index: u64) -> io::Result<Option<Entry>> {
        Ok(self.read_limited(index, index + 1, 0)?.pop())
    }

    async fn read_header(&self, index: u64) -> io::Result<Entry> {
        if let Some(cached) = self.cache.lock().entry(index) {
            return Ok(header(cached));
        }
        // A long range must not block the thread, which also answers pings.
        tokio::task::coop::consume_budget().await;
        check_index(index, decode_header(&self.read_stored(index)?)?)
    }

    fn read_stored(&self, index: u64) -> io::Result<Bytes> {
        let read = in_place(|| self.store.read(index..=index))
            .map_err(io::Error::other)?
            .pop();
        read.map(|(_, bytes)| bytes)
            .ok_or_else(|| io::Error::other(format!("log entry {index} is missing")))
    }

    /// The entries `start..end`, limited to `bytes_max` but at least one if it exists.
    fn read_limited(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if start >= end {
            return Ok(Vec::new());
        }
        if let Some(found) = self.cache.lock().get(start, end, bytes_max) {
            return Ok(found);
        }
        let last = (end - 1).min(start.saturating_add(READ_ENTRIES_MAX - 1));
        let mut bytes = 0;
        let mut found = Vec::new();
        let mut next = start;
        let mut step = READ_ENTRIES_MIN;
        while next <= last {
            let to = last.min(next + step - 1);
            let read = in_place(|| self.store.read(next..=to)).map_err(io::Error::other)?;
            let is_short = (read.len() as u64) < to - next + 1;
            for (index, encoded) in read {
                if !found.is_empty() && bytes + encoded.len() > bytes_max {
                    return Ok(found);
                }
                let entry = decode_entry(index, &encoded)?;
                bytes += counted_bytes(&entry, encoded.len());
                found.push(entry);
            }
            if is_short {
                break;
            }
            next = to + 1;
            step *= 2;
        }
        Ok(found)
    }

    /// Runs disk I/O off the async threads.
    async fn blocking<R: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn LogStore) -> Result<R, crate::storage::StorageError> + Send + 'static,
    ) -> io::Result<R> {
        let store = Arc::clone(&self.store);
        blocking(move || work(store.as_ref()))
            .await?
            .map_err(io::Error::other)
    }
}

impl RaftLogReader<TypeConfig> for RaftLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (mut next, end) = bounds(&range);
        let mut entries = Vec::new();
        while next < end {
            let mut more = self.read_limited(next, end, usize::MAX)?;
            let Some(last) = more.last() else { break };
            next = last.index() + 1;
            entries.append(&mut more);
        }
        Ok(entries)
    }

    /// Yields only the headers of the entries to apply. openraft collects this stream with no limit
    /// in bytes, so a replica that catches up would hold all missed entries in memory. The state
    /// machine calls [`Self::complete`].
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend {
        let (start, end) = bounds(&range);
        let log = &*self;
        stream::iter(start..end).then(move |index| log.read_header(index))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read_limited(start, end, APPEND_BYTES_MAX)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.store
            .vote()
            .map_err(io::Error::other)?
            .map(|bytes| decode(&bytes))
            .transpose()
    }
}

impl RaftLogStorage<TypeConfig> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let last_purged_log_id = self.purged()?;
        let last = in_place(|| self.store.last()).map_err(io::Error::other)?;
        let last_log_id = match last {
            Some((index, bytes)) => Some(decode_entry(index, &bytes)?.log_id()),
            None => last_purged_log_id,
        };
        Ok(LogState {
            last_purged_log_id,
            last_log_id,
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let bytes = Bytes::from(encode(vote)?);
        let _pending = self.flush_delay.begin();
        self.blocking(move |store| store.save_vote(bytes)).await
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let completion = self.early_commit.lock().completion(&entries);
        let mut encoded = Vec::with_capacity(entries.len());
        let mut decoded = Vec::with_capacity(entries.len());
        for entry in entries {
            let bytes = Bytes::from(encode(&entry)?);
            decoded.push((entry, bytes.len()));
            encoded.push((decoded[decoded.len() - 1].0.index(), bytes));
        }
        {
            let mut cache = self.cache.lock();
            for (entry, size) in decoded {
                self.appended_bytes
                    .fetch_add(size as u64, Ordering::Relaxed);
                let counted = counted_bytes(&entry, size);
                cache.push(entry, counted);
            }
        }
        let Completion::AfterFlush(required) = completion else {
            // This fails if an earlier flush has failed.
            self.store.append_soon(encoded).map_err(io::Error::other)?;
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let pending = self.flush_delay.begin();
        let flushed = Box::new(move |result: Result<(), crate::storage::StorageError>| {
            drop((pending, required));
            callback.io_completed(result.map_err(io::Error::other));
        });
        self.store
            .append(encoded, flushed)
            .map_err(io::Error::other)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let from = last_log_id.map_or(0, |id| id.index() + 1);
        self.cache.lock().truncate_from(from);
        self.blocking(move |store| store.truncate_from(from)).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let through = log_id.index();
        self.cache.lock().purge_through(through);
        let marker = Bytes::from(encode(&log_id)?);
        self.blocking(move |store| store.purge_through(through, marker))
            .await
    }
}

/// Converts a range to a start and an exclusive end.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&end) => end + 1,
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

fn decode_entry(index: u64, bytes: &[u8]) -> io::Result<Entry> {
    check_index(index, decode(bytes)?)
}

fn check_index(index: u64, entry: Entry) -> io::Result<Entry> {
    if entry.index() != index {
        let what = format!("log entry {index} contains index {}", entry.index());
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    Ok(entry)
}

#[cfg(test)]
mod tests {
    use openraft::type_config::alias::LeaderIdOf;
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::raft::type_config::Payload;
    use crate::storage::{Mode, Storage};

    fn entry(index: u64) -> Entry {
        let leader = LeaderIdOf::<TypeConfig>::new(1, 1);
        Entry::new_blank(LogId::new(leader.to_committed(), index))
    }

    async fn log_of(count: u64) -> RaftLog {
        let storage = Storage::open(std::path::Path::new(""), Mode::InMemory, "a", 1, 0).unwrap();
        let mut log = RaftLog::new(storage.log(0).unwrap());
        log.append((1..=count).map(entry), IOFlushed::noop())
            .await
            .unwrap();
        log
    }

    async fn streamed(log: &mut RaftLog, start: u64, end: u64) -> Vec<u64> {
        let entries = log.entries_stream(start..end).await;
        entries.map(|entry| entry.unwrap().index()).collect().await
    }

    #[tokio::test]
    async fn entries_are_read_from_the_cache_and_from_the_store_alike() {
        let mut log = log_of(200).await;
        assert_eq!(
            streamed(&mut log, 10, 20).await,
            (10..20).collect::<Vec<_>>()
        );
        log.cache.lock().clear();
        assert_eq!(
            streamed(&mut log, 1, 201).await,
            (1..201).collect::<Vec<_>>()
        );
        assert_eq!(log.try_get_log_entries(1..=200).await.unwrap().len(), 200);
        assert_eq!(streamed(&mut log, 201, 201).await, Vec::<u64>::new());
    }

    #[tokio::test]
    async fn entries_that_wait_to_be_applied_hold_no_commands() {
        let mut log = log_of(1).await;
        let normal = Entry {
            payload: EntryPayload::Normal(Payload::Zones(vec![(1, None)])),
            ..entry(2)
        };
        let members = Entry {
            payload: EntryPayload::Membership(openraft::Membership::default()),
            ..entry(3)
        };
        log.append([normal.clone(), members.clone()], IOFlushed::noop())
            .await
            .unwrap();
        for released in [0, 3] {
            log.release(released);
            let headers: Vec<Entry> = log
                .entries_stream(1..4)
                .await
                .map(Result::unwrap)
                .collect()
                .await;
            assert_eq!(headers, [entry(1), entry(2), members.clone()]);
            let whole: Vec<Entry> = headers
                .into_iter()
                .map(|header| log.complete(header).unwrap())
                .collect();
            assert_eq!(whole, [entry(1), normal.clone(), members.clone()]);
        }
        assert_eq!(
            log.complete(entry(4)).unwrap_err().to_string(),
            "log entry 4 is missing"
        );
    }

    #[tokio::test]
    async fn the_state_of_the_log_outlives_a_purge_of_everything() {
        let mut log = log_of(10).await;
        assert_eq!(
            log.get_log_state().await.unwrap().last_log_id,
            Some(entry(10).log_id())
        );
        log.truncate_after(Some(entry(8).log_id())).await.unwrap();
        assert_eq!(
            log.get_log_state().await.unwrap().last_log_id,
            Some(entry(8).log_id())
        );
        log.purge(entry(8).log_id()).await.unwrap();
        let state = log.get_log_state().await.unwrap();
        assert_eq!(state.last_log_id, Some(entry(8).log_id()));
        assert_eq!(state.last_purged_log_id, Some(entry(8).log_id()));
        assert_eq!(streamed(&mut log, 9, 9).await, Vec::<u64>::new());
    }

    #[tokio::test]
    async fn only_entries_that_the_applied_state_supersedes_are_removed() {
        for (term, applied, last) in [(1, 6, 10), (2, 11, 10), (2, 10, 9), (2, 6, 5)] {
            let mut log = log_of(10).await;
            log.remove_superseded(LogId::new(
                LeaderIdOf::<TypeConfig>::new(term, 1).to_committed(),
                applied,
            ))
            .await
            .unwrap();
            assert_eq!(
                log.get_log_state().await.unwrap().last_log_id,
                Some(entry(last).log_id()),
                "{term} {applied}"
            );
        }
    }

    #[tokio::test]
    async fn a_lost_vote_is_raised_to_the_leader_of_the_applied_entry() {
        let mut log = log_of(0).await;
        for (term, node, expected) in [
            (2, 5, (2, 5)),
            (2, 7, (2, 7)),
            (2, 1, (2, 7)),
            (3, 1, (3, 1)),
        ] {
            log.restore_vote(LogId::new(
                LeaderIdOf::<TypeConfig>::new(term, node).to_committed(),
                9,
            ))
            .await
            .unwrap();
            assert_eq!(
                log.read_vote().await.unwrap(),
                Some(Vote::new(expected.0, expected.1))
            );
        }
    }

    #[tokio::test]
    async fn a_vote_is_read_back() {
        let mut log = log_of(0).await;
        assert_eq!(log.read_vote().await.unwrap(), None);
        let vote = Vote::new(3, 7);
        log.save_vote(&vote).await.unwrap();
        assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    }
}
