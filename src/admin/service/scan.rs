//! Reads an ordered collection of all shards as one sequence, a small chunk at a time.

use std::cmp::Ordering;

use bytestring::ByteString;
use troupemq_core::replica::State;

use super::{Admin, Cursor};
use crate::rest::ApiError;

/// The most items that are looked at under a shard's lock.
pub(super) const CHUNK_MAX: usize = 128;
/// A page ends early once it has about this many bytes.
pub(super) const PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A search returns a short page after this many chunks, which are about a million items.
const PAGE_CHUNKS_MAX: usize = 8192;

/// One page of a list.
#[derive(Debug)]
pub struct Listing<T> {
    pub items: Vec<T>,
    /// `None` on the last page.
    pub next: Option<Cursor>,
}

/// The wanted items among consecutive ones of a shard, with their keys.
pub(super) struct Chunk<T> {
    pub(super) found: Vec<(ByteString, T)>,
    /// The last key that was looked at. `None` if the shard has no later one.
    pub(super) through: Option<ByteString>,
}

/// `read` returns a shard's chunk after a key.
pub(super) struct Scan<'a, F> {
    admin: &'a Admin,
    order: fn(&str, &str) -> Ordering,
    read: F,
    after: Option<ByteString>,
    is_over: bool,
}

impl<'a, T, F: Fn(&State, Option<&str>) -> Chunk<T>> Scan<'a, F> {
    pub(super) fn new(
        admin: &'a Admin,
        order: fn(&str, &str) -> Ordering,
        after: Option<ByteString>,
        read: F,
    ) -> Self {
        Self {
            admin,
            order,
            read,
            after,
            is_over: false,
        }
    }

    /// The next items in order, possibly none. `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<(ByteString, T)>>, ApiError> {
        if self.is_over {
            return Ok(None);
        }
        // Other requests get a turn, and so do waiting MQTT threads if all cores are busy.
        tokio::task::yield_now().await;
        std::thread::yield_now();
        let read = |shard| {
            self.admin
                .read(shard, |state| (self.read)(state, self.after.as_deref()))
        };
        let chunks = self
            .admin
            .shards()
            .map(read)
            .collect::<Result<Vec<_>, _>>()?;
        let Chunk { found, through } = merge(chunks, self.order);
        self.is_over = through.is_none();
        self.after = through;
        Ok(Some(found))
    }

    /// Skips the keys up to `key`.
    pub(super) fn seek(&mut self, key: ByteString) {
        if self
            .after
            .as_ref()
            .is_none_or(|after| (self.order)(after, &key).is_lt())
        {
            self.after = Some(key);
        }
    }

    /// Collects a page. `view` runs without a lock, and returns an item and its size in bytes.
    pub(super) async fn page<V>(
        mut self,
        limit: usize,
        view: impl Fn(T) -> (V, usize),
    ) -> Result<Listing<V>, ApiError> {
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut last = ByteString::new();
        for _ in 0..PAGE_CHUNKS_MAX.div_ceil(self.admin.shards().count().max(1)) {
            let Some(found) = self.next().await? else {
                break;
            };
            for (key, item) in found {
                if items.len() >= limit || bytes >= PAGE_BYTES_MAX {
                    return Ok(Listing {
                        items,
                        next: Some(Cursor::after(&last)),
                    });
                }
                let (item, size) = view(item);
                items.push(item);
                bytes += size;
                last = key;
            }
        }
        Ok(Listing {
            items,
            next: self
                .after
                .as_deref()
                .map(Cursor::after)
                .filter(|_| !self.is_over),
        })
    }
}

/// Merges one chunk per shard, as far as all of them are known.
fn merge<T>(chunks: Vec<Chunk<T>>, order: fn(&str, &str) -> Ordering) -> Chunk<T> {
    let through = chunks
        .iter()
        .filter_map(|chunk| chunk.through.clone())
        .min_by(|one, other| order(one, other));
    let is_known = |key: &str| {
        through
            .as_ref()
            .is_none_or(|through| order(key, through).is_le())
    };
    let mut found: Vec<_> = chunks
        .into_iter()
        .flat_map(|chunk| chunk.found)
        .filter(|(key, _)| is_known(key))
        .collect();
    found.sort_by(|(one, _), (other, _)| order(one, other));
    Chunk { found, through }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merge_ends_where_the_first_shard_becomes_unknown() {
        let chunk = |keys: &[&str], through: Option<&str>| Chunk {
            found: keys
                .iter()
                .map(|key| (ByteString::from(*key), ()))
                .collect(),
            through: through.map(ByteString::from),
        };
        let merged = merge(
            vec![
                chunk(&["b", "f"], Some("f")),
                chunk(&["c"], Some("d")),
                chunk(&["a", "e"], None),
            ],
            str::cmp,
        );
        assert_eq!(
            merged
                .found
                .iter()
                .map(|(key, ())| &**key)
                .collect::<Vec<_>>(),
            ["a", "b", "c"]
        );
        assert_eq!(merged.through.as_deref(), Some("d"));
    }
}
