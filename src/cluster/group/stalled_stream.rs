//! Ends a stream of appends that cannot advance.
//!
//! If a follower lost its log, openraft sends it a snapshot and may purge the entries that the running stream is
//! about to read. That stream then sends empty appends forever, and never looks for its successor, so the follower gets no entry
//! after the snapshot. Ending a stream is always safe: openraft starts the next one where it is needed.

use futures_util::StreamExt;
use futures_util::stream::{self, Stream};
use openraft::raft::AppendEntriesRequest;

use crate::raft::type_config::{LogId, TypeConfig};

type Append = AppendEntriesRequest<TypeConfig>;

/// The appends up to the first one that has no entries although committed ones follow its position.
pub(super) fn until_stalled(appends: impl Stream<Item = Append> + Unpin) -> impl Stream<Item = Append> {
    stream::unfold(Some(appends), |appends| async {
        let mut appends = appends?;
        let append = appends.next().await?;
        let index = |id: Option<LogId>| id.map(|id| id.index());
        let is_stalled = append.entries.is_empty() && index(append.prev_log_id) < index(append.leader_commit);
        Some((append, (!is_stalled).then_some(appends)))
    })
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry;
    use openraft::type_config::alias::LeaderIdOf;
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::raft::type_config::{Entry, Vote};

    /// How many of three equal appends pass.
    async fn passed(previous: u64, entries: u64, committed: u64) -> usize {
        let id = |index| LogId::new(LeaderIdOf::<TypeConfig>::new(1, 1).to_committed(), index);
        let append = |_| Append {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(previous)),
            entries: (1..=entries).map(|after| Entry::new_blank(id(previous + after))).collect(),
            leader_commit: Some(id(committed)),
        };
        until_stalled(stream::iter((0..3).map(append))).count().await
    }

    #[tokio::test]
    async fn only_an_empty_append_behind_the_commit_index_ends_the_stream() {
        assert_eq!(passed(5, 0, 6).await, 1);
        assert_eq!([passed(5, 1, 9).await, passed(5, 0, 5).await, passed(5, 0, 4).await], [3, 3, 3]);
    }
}
