//! Submits a page of retained messages to a session's replicated queue.
//!
//! A large payload is uploaded to the session's shard once, and pages name it by its digest (see
//! `replica::retained::copies`). The shard of its topic needs no upload. Another one drops the message
//! and reports that, if the upload is too large for the free memory or disk space.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use bytestring::ByteString;
use futures_util::future::join_all;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::memory::buffers::scale::BATCH_BYTES;
use crate::actor::memory::charge::{PAGE_WAIT, SAMPLE_INTERVAL};
use crate::actor::retained::state::digests::RetainedPayload;
use crate::actor::worker::fetch::RELOADED_BYTES_MIN;
use crate::actor::worker::hub::Local;
use crate::cluster::blocking::blocking_read;
use crate::cluster::{Cluster, SubmitError};
use crate::mqtt::{Message, SubscriptionIds};
use crate::replica::large_payload::with_payload;
use crate::replica::retained_cursor::{RetainedEntry, RetainedPage};
use crate::replica::time::shifted;
use crate::replica::{
    Command, ConnectionRef, Outcome, PayloadDigest, ShardId, State, Target, Targets,
    marked_without_content,
};
use crate::signal::shortage::Shortage;

/// Retry delay when the shard is overloaded, and the interval of checks for another node's upload.
pub(crate) const RETRY: Duration = Duration::from_millis(20);
/// Retry delay when the shard has no reachable leader, or another node has claimed an upload.
pub(crate) const SLOW_RETRY: Duration = Duration::from_millis(500);

/// Returns whether the page is known to be stored. If not, the connection must end, so that the
/// next one continues from the stored cursor. With `waits_for_leader`, a shard without a leader is
/// tried until the future is dropped.
pub(crate) async fn store(
    local: Rc<Local>,
    shard: ShardId,
    page: RetainedPage,
    waits_for_leader: bool,
) -> bool {
    let node = local.node();
    let Some(cluster) = node.cluster() else {
        return false;
    };
    let store = Store {
        local: &local,
        node,
        cluster,
        shard,
        waits_for_leader,
    };
    let outcome = if page.entries.iter().any(|entry| is_large(&entry.message)) {
        Box::pin(store.with_copies(page)).await
    } else {
        let _charge = node.charge_page(&page).await;
        store.submit(Command::QueueRetained(Box::new(page))).await
    };
    outcome == Some(Outcome::Done)
}

/// Such a payload is stored apart from its queue entries in any case.
fn is_large(message: &Message) -> bool {
    message.payload.len() >= RELOADED_BYTES_MIN
}

/// An upload costs as much as a page with this message.
fn page_to_charge(message: &Arc<Message>) -> RetainedPage {
    let entry = RetainedEntry {
        message: Arc::clone(message),
        qos: message.qos,
        subscription_ids: SubscriptionIds::new(),
    };
    RetainedPage {
        client: ByteString::new(),
        connection: ConnectionRef::OPERATOR,
        entries: vec![entry],
        cursors: Vec::new(),
    }
}

struct Store<'a> {
    local: &'a Local,
    node: &'a ServerContext,
    cluster: &'a Cluster,
    shard: ShardId,
    waits_for_leader: bool,
}

/// A message of the page whose payload is named by its digest.
struct Large {
    message: Arc<Message>,
    shared: Arc<RetainedPayload>,
    digest: PayloadDigest,
}

impl Store<'_> {
    /// `None` if the command has failed, or its outcome is unknown.
    async fn submit(&self, command: Command) -> Option<Outcome> {
        loop {
            let delay = match self.cluster.submit(self.shard, command.clone()).await {
                Ok(outcome) => return Some(outcome),
                Err(SubmitError::Overloaded) => RETRY,
                Err(SubmitError::Unavailable) if self.waits_for_leader => SLOW_RETRY,
                Err(SubmitError::Unavailable | SubmitError::Unknown) => return None,
            };
            actix_rt::time::sleep(delay).await;
        }
    }

    async fn with_copies(&self, mut page: RetainedPage) -> Option<Outcome> {
        let mut is_first = true;
        loop {
            let entries = page.entries.iter().map(|entry| self.name(entry, is_first));
            let names = join_all(entries).await;
            let entries = std::mem::take(&mut page.entries);
            let mut named = page.clone();
            let mut digests = Vec::new();
            for (entry, name) in entries.into_iter().zip(names) {
                match name? {
                    Ok((message, digest)) => {
                        named.entries.push(RetainedEntry {
                            message,
                            ..entry.clone()
                        });
                        digests.push(digest);
                        page.entries.push(entry);
                    }
                    Err(shortage) => self.drop_entry(&page, &entry, shortage).await?,
                }
            }
            let _charge = self.node.charge_page(&named).await;
            let page = Box::new(named);
            let command = Command::QueueCopies { page, digests };
            let outcome = self.submit(command).await?;
            // `Stale` means that a copy was deleted meanwhile, or that a message was replaced.
            if outcome != Outcome::Stale {
                return Some(outcome);
            }
            is_first = false;
        }
    }

    /// An entry's message and digest for `Command::QueueCopies`, once the shard has its payload.
    async fn name(
        &self,
        entry: &RetainedEntry,
        may_be_retained: bool,
    ) -> Option<Result<(Arc<Message>, Option<PayloadDigest>), Shortage>> {
        let message = &entry.message;
        let own_header = |state: &State| state.own_retained_header(message);
        if may_be_retained && let Some(header) = self.cluster.read(self.shard, own_header)? {
            return Some(Ok((header, None)));
        }
        // `Cluster::submit` converts no time inside `QueueCopies`.
        let replica = self.cluster.local_shards().get(usize::from(self.shard.0))?;
        let skew_ms = replica.clock.skew_ms();
        if !is_large(message) {
            return Some(Ok((shifted(message, skew_ms), None)));
        }
        let large = self.hash(Arc::clone(message)).await?;
        let header = shifted(&with_payload(message, Bytes::new()), skew_ms);
        let stored = self.wait_for_copy(&large).await?;
        Some(stored.map(|()| (header, Some(large.digest))))
    }

    /// Makes the shard report an entry as dropped, unless the feed has sent it ahead of a live
    /// message. The report has no room for the payload either.
    async fn drop_entry(
        &self,
        page: &RetainedPage,
        entry: &RetainedEntry,
        shortage: Shortage,
    ) -> Option<()> {
        if let Some(queue) = self.local.queue(page.connection.connection)
            && let Some(feed) = queue.retained.borrow_mut().as_mut()
        {
            let is_sent = feed.is_superseded(&entry.message.topic);
            feed.on_retained_entry(&entry.message.topic);
            if is_sent {
                return Some(());
            }
        }
        let receiver = Target::Session {
            client: page.client.clone(),
            qos: entry.qos,
            retain: true,
            subscription_ids: entry.subscription_ids.clone(),
            retained_origin: true,
            routing_ns: None,
        };
        let mut targets = Targets::default();
        targets.set_dropped(shortage, vec![receiver]);
        let command = Command::Enqueue {
            message: marked_without_content(&entry.message),
            targets,
        };
        self.submit(command).await.map(drop)
    }

    /// Hashes a payload once for all its subscribers, in turns with the node's disk reads.
    async fn hash(&self, message: Arc<Message>) -> Option<Large> {
        let shared = self
            .node
            .retained_digests
            .of(&message, self.cluster.shards());
        let hash = async || {
            let payload = message.payload.clone();
            let turns = if payload.len() <= BATCH_BYTES {
                &self.node.limits.fetches
            } else {
                &self.node.limits.large_fetches
            };
            let turn = Arc::clone(turns).acquire_owned().await;
            let hashed = blocking_read(move || (PayloadDigest::of(&payload), turn)).await;
            hashed.map(|(digest, _)| digest)
        };
        let digest = *shared.digest.get_or_try_init(hash).await.ok()?;
        Some(Large {
            message,
            shared,
            digest,
        })
    }

    /// Returns once the shard has the copy, from this node or another, or with the resource that it
    /// is too large for. Of this node's subscribers, one at a time tries to upload it.
    async fn wait_for_copy(&self, large: &Large) -> Option<Result<(), Shortage>> {
        let turns = large.shared.uploads.get(usize::from(self.shard.0))?;
        let mut too_large_ms = turns.lock().await;
        let has_copy = |state: &State| state.has_copy(&large.digest);
        let arrival = async {
            while !self.cluster.read(self.shard, has_copy)? {
                actix_rt::time::sleep(RETRY).await;
            }
            Some(Ok(()))
        };
        tokio::select! {
            biased;
            arrived = arrival => arrived,
            uploaded = self.upload(large, &mut too_large_ms) => uploaded,
        }
    }

    /// The charge comes first, so that a node holds no claim while it waits for room.
    async fn upload(
        &self,
        large: &Large,
        too_large_ms: &mut Option<u64>,
    ) -> Option<Result<(), Shortage>> {
        let page = page_to_charge(&large.message);
        loop {
            let charge = tokio::select! {
                biased;
                charge = self.node.charge_page(&page) => charge,
                shortage = self.stays_too_large(&page, large, too_large_ms) => {
                    return Some(Err(shortage));
                }
            };
            *too_large_ms = None;
            let claim = Command::ClaimCopy(large.digest);
            if self.submit(claim).await? == Outcome::Done {
                let stored = self
                    .submit(Command::store_copy(&large.message, large.digest))
                    .await?;
                return (stored == Outcome::Done).then_some(Ok(()));
            }
            drop(charge);
            actix_rt::time::sleep(SLOW_RETRY).await;
        }
    }

    /// Returns once an upload has exceeded this node's share for `PAGE_WAIT`. That time begins at
    /// `since_ms`, so that later subscribers do not wait again.
    async fn stays_too_large(
        &self,
        page: &RetainedPage,
        large: &Large,
        since_ms: &mut Option<u64>,
    ) -> Shortage {
        let is_unclaimed = |state: &State| !state.expects_copy(&large.digest);
        loop {
            let now_ms = clock::now().mono_ms;
            if let Some(shortage) = self.node.exceeded_share(page)
                && self.cluster.read(self.shard, is_unclaimed) == Some(true)
            {
                let waited_ms = now_ms.saturating_sub(*since_ms.get_or_insert(now_ms));
                if Duration::from_millis(waited_ms) >= PAGE_WAIT {
                    return shortage;
                }
            } else {
                *since_ms = None;
            }
            actix_rt::time::sleep(SAMPLE_INTERVAL).await;
        }
    }
}
