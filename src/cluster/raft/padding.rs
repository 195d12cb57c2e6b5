//! Keeps a shard from using the indexes of a lost log tail again.
//!
//! Another shard's state may have consumed this shard's outbox up to such an index. It would skip
//! the new events before that position, and with them acknowledged QoS 2 messages.

use std::io;

use openraft::entry::RaftEntry;

use super::encoding::{decode, decode_header, encode};
use super::state_machine::purge_mark_of;
use super::type_config::{Entry, LogId};
use crate::storage::{LogStore, StateStore};

/// Appends blank entries until the log of a group's only member reaches `index`. Call it before the
/// group starts. Blocks on the disk.
pub(crate) fn pad_through(
    log: &dyn LogStore,
    state: &dyn StateStore,
    index: u64,
) -> io::Result<()> {
    let applied = state.applied().map_err(io::Error::other)?;
    let applied = applied.and_then(|bytes| purge_mark_of(&bytes));
    let last = log.last().map_err(io::Error::other)?;
    let [applied_index, last_index] = [&applied, &last].map(|it| it.as_ref().map(|(at, _)| *at));
    if applied_index.max(last_index) >= Some(index) {
        return Ok(());
    }
    let end: LogId = match (applied, last) {
        (Some((through, marker)), _) if applied_index > last_index => {
            let end = decode(&marker)?;
            log.purge_through(through, marker)
                .map_err(io::Error::other)?;
            end
        }
        (_, Some((_, bytes))) => decode_header(&bytes)?.log_id(),
        (_, None) => return Ok(()),
    };
    let blank = |at| {
        let entry = Entry::new_blank(LogId::new(end.leader_id, at));
        Ok((at, encode(&entry)?.into()))
    };
    let entries = (end.index() + 1..=index).map(blank);
    log.append(entries.collect::<io::Result<_>>()?, Box::new(|_| {}))
        .and_then(|()| log.flush())
        .map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::super::state_machine::AppliedMarker;
    use super::super::type_config::Vote;
    use super::*;
    use crate::protocol::codec;
    use crate::storage::{Mode, Storage};

    #[test]
    fn the_log_continues_from_its_last_entry_or_from_a_state_that_is_ahead() {
        let id = |term, index| LogId::new(Vote::new(term, 1).leader_id, index);
        // The log ends with entry 3 of term 1.
        for (applied, index, expected) in [
            (id(1, 2), 3, id(1, 3)),
            (id(1, 2), 9, id(1, 9)),
            (id(2, 5), 5, id(1, 3)),
            (id(2, 5), 9, id(2, 9)),
        ] {
            let storage = Storage::open("unused".as_ref(), Mode::InMemory, "a", 1, 1).unwrap();
            let (log, state) = (storage.log(1).unwrap(), storage.state(1).unwrap());
            let entry = |at| (at, encode(&Entry::new_blank(id(1, at))).unwrap().into());
            log.append((0..=3).map(entry).collect(), Box::new(|_| {}))
                .unwrap();
            let marker = AppliedMarker {
                log_id: Some(applied),
                ..AppliedMarker::default()
            };
            state
                .write(Vec::new(), codec::encode(&marker).unwrap())
                .unwrap();
            pad_through(log.as_ref(), state.as_ref(), index).unwrap();
            let (_, last) = log.last().unwrap().unwrap();
            assert_eq!(decode_header(&last).unwrap().log_id(), expected);
        }
    }
}
