//! One connection's cache of answers. It evicts the least recently used one.

use super::{Key, Question, ServiceAnswer};

pub(crate) const ENTRIES_MAX: usize = 32;
/// The longest topic fits beside the usual ones.
const TOPIC_BYTES_MAX: usize = 128 * 1024;
/// The time between attempts to renew one entry.
const RENEWAL_RETRY_MS: u64 = 1000;

#[derive(Debug, Default)]
pub(crate) struct Cache {
    entries: Vec<Entry>,
    uses: u64,
    /// The index of the last hit. Clients repeat a topic or cycle through several, so a search
    /// starts there.
    last_hit: usize,
}

/// Times are in monotonic ms.
#[derive(Debug)]
struct Entry {
    question: Question,
    answer: ServiceAnswer,
    renew_at_ms: u64,
    expires_at_ms: u64,
    last_use: u64,
}

impl Cache {
    /// The answer unless it has expired, and whether the caller should renew it now.
    pub(crate) fn get(&mut self, key: Key<'_>, now_ms: u64) -> Option<(ServiceAnswer, bool)> {
        let mut indexes = (self.last_hit..self.entries.len()).chain(0..self.last_hit);
        self.last_hit = indexes.find(|index| {
            self.entries
                .get(*index)
                .is_some_and(|entry| entry.question.key() == key)
        })?;
        let entry = self
            .entries
            .get_mut(self.last_hit)
            .filter(|entry| now_ms < entry.expires_at_ms)?;
        self.uses += 1;
        entry.last_use = self.uses;
        let is_due = now_ms >= entry.renew_at_ms;
        if is_due {
            entry.renew_at_ms = now_ms.saturating_add(RENEWAL_RETRY_MS);
        }
        Some((entry.answer, is_due))
    }

    pub(crate) fn insert(
        &mut self,
        question: Question,
        answer: ServiceAnswer,
        now_ms: u64,
        ttl_ms: u64,
    ) {
        if ttl_ms == 0 {
            return;
        }
        self.entries
            .retain(|entry| now_ms < entry.expires_at_ms && entry.question.key() != question.key());
        while self.entries.len() >= ENTRIES_MAX
            || self.topic_bytes() + question.topic.len() > TOPIC_BYTES_MAX
        {
            let Some(oldest) = self.entries.iter().map(|entry| entry.last_use).min() else {
                return;
            };
            self.entries.retain(|entry| entry.last_use != oldest);
        }
        self.uses += 1;
        // Any client whose interval is shorter than the lifetime uses the entry in its second half.
        let renew_at_ms = now_ms.saturating_add(ttl_ms / 2);
        let expires_at_ms = now_ms.saturating_add(ttl_ms);
        self.entries.push(Entry {
            question,
            answer,
            renew_at_ms,
            expires_at_ms,
            last_use: self.uses,
        });
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.entries.capacity() * size_of::<Entry>() + self.topic_bytes()
    }

    fn topic_bytes(&self) -> usize {
        self.entries
            .iter()
            .map(|entry| entry.question.topic.len())
            .sum()
    }
}
