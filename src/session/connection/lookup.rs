//! Collects the answers that a connection's next packet needs, from the cache or from the service.
//!
//! The packet waits for one request at a time. Renewals and prefetches run beside it.

use crate::authorization::cache::{Cache, ENTRIES_MAX};
use crate::authorization::{Key, Question, ServiceAnswer};
use crate::interface::effect::{Effect, Ticket};

/// After a request has taken this long to fail, the other filters of its SUBSCRIBE are not asked
/// about. Each could take another timeout. After two such failures in a row, that holds for all
/// packets that wait.
const SLOW_FAILURE_MS: u64 = 500;

#[derive(Debug, Default)]
pub(crate) struct Lookup {
    cache: Cache,
    /// The unanswered requests.
    requests: Vec<Request>,
    /// The id of a request is its ticket. The ids start at 1.
    last_id: u64,
    /// The id of the request that the next packet waits for.
    awaited: Option<u64>,
    /// The answers for the next packet: one for a PUBLISH, and one for each filter of a SUBSCRIBE.
    answers: Vec<ServiceAnswer>,
    /// Whether the last awaited request failed slowly.
    had_slow_failure: bool,
    /// The number of packets, from the next one on, that get only cached answers after such a
    /// failure.
    unasked: usize,
    /// Each question that got no answer, with the number of packets that have waited since before
    /// that. Those packets share the failure, as if their requests had been merged.
    failures: Vec<(Question, usize)>,
}

#[derive(Debug)]
struct Request {
    id: u64,
    question: Question,
    asked_at_ms: u64,
}

impl Lookup {
    pub(crate) fn is_waiting(&self) -> bool {
        self.awaited.is_some()
    }

    pub(crate) fn has_asked(&self) -> bool {
        self.last_id > 0
    }

    /// The answers for the next packet so far.
    pub(crate) fn answers(&self) -> &[ServiceAnswer] {
        &self.answers
    }

    /// Adds the cached answer for the next packet. Returns false if there is none.
    pub(crate) fn add_cached(&mut self, key: Key<'_>, now_ms: u64, out: &mut Vec<Effect>) -> bool {
        let Some((answer, is_due)) = self.cache.get(key, now_ms) else {
            return false;
        };
        self.answers.push(answer);
        if is_due && self.requests.len() < ENTRIES_MAX {
            self.request(key, now_ms, out);
        }
        true
    }

    /// Makes the next packet wait for an answer, unless it shares an earlier failure.
    pub(crate) fn ask(&mut self, key: Key<'_>, now_ms: u64, out: &mut Vec<Effect>) {
        if self.unasked > 0
            || self
                .failures
                .iter()
                .any(|(question, _)| question.key() == key)
        {
            self.answers.push(ServiceAnswer::Unavailable);
        } else {
            self.awaited = Some(self.request(key, now_ms, out));
        }
    }

    /// Requests an answer for the cache, which a later packet will need.
    pub(crate) fn prefetch(&mut self, key: Key<'_>, now_ms: u64, out: &mut Vec<Effect>) {
        if self.requests.len() < ENTRIES_MAX && self.cache.get(key, now_ms).is_none() {
            self.request(key, now_ms, out);
        }
    }

    /// Passes over a filter that is refused whatever the service says.
    pub(crate) fn skip(&mut self) {
        self.answers.push(ServiceAnswer::Deny);
    }

    /// Records the answer to a request. `waiting` is the number of packets that wait now.
    pub(crate) fn answered(
        &mut self,
        id: u64,
        answer: ServiceAnswer,
        waiting: usize,
        now_ms: u64,
        ttl_ms: u64,
    ) {
        let Some(index) = self.requests.iter().position(|request| request.id == id) else {
            return;
        };
        let Request {
            question,
            asked_at_ms,
            ..
        } = self.requests.remove(index);
        if self.requests.is_empty() {
            self.requests.shrink_to_fit();
        }
        let was_awaited = self.awaited.take_if(|awaited| *awaited == id).is_some();
        if was_awaited {
            self.answers.push(answer);
            let is_slow_failure = answer == ServiceAnswer::Unavailable
                && now_ms.saturating_sub(asked_at_ms) >= SLOW_FAILURE_MS;
            if is_slow_failure {
                self.unasked = if self.had_slow_failure { waiting } else { 1 };
            }
            self.had_slow_failure = is_slow_failure;
        }
        if answer != ServiceAnswer::Unavailable {
            self.cache.insert(question, answer, now_ms, ttl_ms);
        } else if was_awaited && self.failures.len() < ENTRIES_MAX {
            self.failures.push((question, waiting));
        }
    }

    /// Forgets the answers of a packet that has been handled.
    pub(crate) fn finish_packet(&mut self) {
        self.answers.clear();
        self.answers.shrink_to(ENTRIES_MAX);
        self.unasked = self.unasked.saturating_sub(1);
        self.failures.retain_mut(|(_, waiting)| {
            *waiting = waiting.saturating_sub(1);
            *waiting > 0
        });
    }

    /// Forgets all answers, including those that have not arrived yet.
    pub(crate) fn clear(&mut self) {
        *self = Self {
            last_id: self.last_id,
            ..Self::default()
        };
    }

    pub(crate) fn cache_bytes(&self) -> usize {
        self.cache.size_bytes()
    }

    /// Joins an equal request, so that an older answer cannot replace a newer one.
    #[cold]
    fn request(&mut self, key: Key<'_>, now_ms: u64, out: &mut Vec<Effect>) -> u64 {
        if let Some(equal) = self
            .requests
            .iter()
            .find(|request| request.question.key() == key)
        {
            return equal.id;
        }
        self.last_id += 1;
        self.requests.push(Request {
            id: self.last_id,
            question: key.question(),
            asked_at_ms: now_ms,
        });
        out.push(Effect::Ask {
            ticket: Ticket(self.last_id),
            question: Box::new(key.question()),
        });
        self.last_id
    }
}
