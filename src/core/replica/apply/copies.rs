//! Claims, stores and deletes the copies of retained payloads, and queues the pages that name them
//! (see `retained::copies`).

use std::sync::Arc;

use bytes::Bytes;

use super::scope::Scope;
use crate::mqtt::{Message, ReasonCode};
use crate::replica::event::Outcome;
use crate::replica::ids::{Incarnation, NodeId};
use crate::replica::message::with_payload;
use crate::replica::records::{PayloadDigest, PayloadId, RecordKey};
use crate::replica::retained::RetainedCopy;
use crate::replica::retained::cursor::RetainedPage;
use crate::replica::state::State;

/// A claim ends after this long, unless its node is uploading. Changing it needs a new cluster
/// version.
const CLAIM_MS: u64 = 10_000;

impl State {
    pub(super) fn claim_copy(&mut self, scope: &Scope, digest: PayloadDigest) -> Outcome {
        let is_taken = match self.retained.copies.get(&digest) {
            None => false,
            Some(RetainedCopy::Stored(_)) => true,
            Some(&RetainedCopy::Claimed {
                node,
                incarnation,
                at_ms,
            }) => {
                let is_recent = scope.now_ms < at_ms.saturating_add(CLAIM_MS);
                (is_recent && self.is_alive(node, incarnation))
                    || self.payloads.upload_of(node, incarnation).is_some()
            }
        };
        if is_taken {
            return Outcome::Stale;
        }
        let (node, incarnation, _) = scope.origin;
        let at_ms = scope.now_ms;
        let claim = RetainedCopy::Claimed {
            node,
            incarnation,
            at_ms,
        };
        self.set_copy(digest, claim);
        Outcome::Done
    }

    fn is_alive(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let progress = self.head.nodes.get(&node);
        progress.is_some_and(|it| it.incarnation == incarnation && !it.is_dead(incarnation))
    }

    pub(super) fn store_copy(
        &mut self,
        scope: &Scope,
        digest: PayloadDigest,
        message: &Message,
    ) -> Outcome {
        if message.payload.is_empty() {
            return Outcome::Refused(ReasonCode::UnspecifiedError);
        }
        if self.retained.copies.payload(&digest).is_some() {
            return Outcome::Done;
        }
        let id = self.already_stored(message).unwrap_or_else(|| {
            let (node, incarnation, seq) = scope.origin;
            let id = PayloadId {
                node,
                incarnation,
                seq,
            };
            self.payloads.add_as(id, &message.payload, &mut self.dirty);
            id
        });
        self.set_copy(digest, RetainedCopy::Stored(id));
        Outcome::Done
    }

    /// The payload in the store: that of the retained message if this is its shard, or else the
    /// upload.
    fn already_stored(&self, message: &Message) -> Option<PayloadId> {
        let retained = self.retained.tree.get(&message.topic).map(|it| &**it);
        let equal = retained.filter(|retained| retained.payload == message.payload);
        equal
            .into_iter()
            .chain([message])
            .filter_map(|holder| self.payloads.of(holder))
            .find(|id| id.is_unique() && self.payloads.pinned_as(*id).is_none())
    }

    fn set_copy(&mut self, digest: PayloadDigest, copy: RetainedCopy) {
        self.retained
            .copies
            .insert(digest, copy, &mut self.payloads);
        self.dirty.mark(RecordKey::RetainedCopy(digest));
    }

    pub(super) fn queue_copies(
        &mut self,
        scope: &mut Scope,
        page: &RetainedPage,
        digests: &[Option<PayloadDigest>],
    ) -> Outcome {
        let copies = &self.retained.copies;
        let find = |digest: &Option<PayloadDigest>| match digest {
            Some(digest) => copies.payload(digest).map(Some),
            None => Some(None),
        };
        let Some(mut ids) = digests.iter().map(find).collect::<Option<Vec<_>>>() else {
            return Outcome::Stale;
        };
        let mut page = page.clone();
        for (entry, id) in page.entries.iter_mut().zip(&mut ids) {
            if id.is_some() || !entry.message.payload.is_empty() {
                continue;
            }
            let retained = self.retained.tree.get(&entry.message.topic);
            let Some(retained) =
                retained.filter(|it| with_payload(it, Bytes::new()) == entry.message)
            else {
                return Outcome::Stale;
            };
            // After a restore, the record can refer to an equal payload in place of the message's own.
            let key = RecordKey::Retained(entry.message.topic.clone());
            let own = self.payloads.of(retained);
            *id = own.or_else(|| self.reference_of(&key));
            if id.is_none() {
                entry.message = Arc::clone(retained);
            }
        }
        for (digest, id) in digests.iter().zip(&ids) {
            if let Some((digest, id)) = digest.zip(*id) {
                // The next write finds out whether an entry still refers to it.
                self.retained.copies.set_unused(digest, None);
                self.payloads.touch(id);
            }
        }
        self.queue_page(scope, &page, &ids)
    }

    pub(super) fn forget_copies(&mut self, digests: &[PayloadDigest]) {
        for digest in digests {
            self.retained
                .copies
                .remove(*digest, &mut self.payloads, &mut self.dirty);
        }
    }
}

#[cfg(test)]
#[path = "copies_test.rs"]
mod tests;
