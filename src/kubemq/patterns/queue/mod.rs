//! Queues. All receivers of a channel, on all nodes, compete for its messages.
//!
//! A receive leases messages with a command, so two receivers cannot hold the same one. The lease
//! is replicated, and any node can settle it. It ends at the latest with its node's incarnation.

mod gate;
mod message;
mod receive;
mod send_back;
mod transaction;
mod transfer;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use troupemq_cluster::PublishSequence;
use troupemq_cluster::clock::wall_ms;
pub use troupemq_core::replica::channel::Settlement;
use troupemq_core::replica::channel::{ChannelCommand, ChannelOutcome, Content, Header, Pattern};

pub(super) use gate::Gates;
pub use message::{Policy, QueueMessage, Sent};
pub use receive::{Receive, Received};
pub use transaction::{Transaction, TransactionId};
pub(super) use transfer::run_transfers;

use super::channels::{ChannelError, Channels, Result, name};

/// The most bytes of one receive or peek, unless it is one message.
const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The operations on queues.
#[derive(Clone)]
pub struct Queues {
    channels: Channels,
}

impl Queues {
    pub(super) fn new(channels: Channels) -> Self {
        Self { channels }
    }

    /// Submits a message at the call, so messages enter the queue in the order of the calls.
    /// Resolves when the message is durable. Once a message of `sequence` has failed, later ones
    /// are refused.
    pub fn send(
        &self,
        channel: &str,
        content: Content,
        policy: &Policy,
        sequence: Option<&Arc<PublishSequence>>,
    ) -> impl Future<Output = Result<Sent>> + Send + use<> {
        let limits = self.channels.limits();
        let submitted = name::key(Pattern::Queues, channel).and_then(|key| {
            let delivery = policy.to_delivery(limits, self.channels.cluster_version())?;
            if !delivery.dead_letter.is_empty() {
                self.prepare_target(&delivery.dead_letter)?;
            }
            let stored = self.channels.store_message(
                &key,
                None,
                content,
                sequence,
                &|content, channels_max| {
                    let name = key.name.clone();
                    let delivery = delivery.clone();
                    ChannelCommand::Send {
                        name,
                        content,
                        delivery,
                        capacity: limits.capacity(),
                        channels_max,
                    }
                },
            )?;
            Ok((stored, delivery))
        });
        async move {
            let (stored, delivery) = submitted?;
            let (sequence, sent_at_ms) = stored.await?;
            let Header {
                expires_at_ms,
                delayed_to_ms,
                ..
            } = Header::queued(sent_at_ms, delivery);
            Ok(Sent {
                sequence,
                sent_at_ms,
                expires_at_ms,
                delayed_to_ms,
            })
        }
    }

    /// Creates a queue that messages may move to. The move itself cannot be refused, so the limit
    /// on channels applies here.
    fn prepare_target(&self, channel: &str) -> Result<()> {
        let key = name::key(Pattern::Queues, channel)?;
        let (shard, channels_max, new_channel) = self.channels.admit_channel(&key)?;
        if new_channel.is_some() {
            drop(
                self.channels
                    .submit(shard, ChannelCommand::Create { key, channels_max }, None),
            );
        }
        Ok(())
    }

    /// Returns the first waiting messages without changing the queue. If there are none, it waits
    /// up to `wait` for one. The first message may exceed `bytes_max`.
    pub(crate) async fn peek(
        &self,
        channel: &str,
        messages_max: u32,
        bytes_max: usize,
        wait: Duration,
    ) -> Result<Vec<QueueMessage>> {
        self.peek_from(channel, 0, (messages_max, bytes_max), wait)
            .await
    }

    /// Like `peek`, from the sequence `first` on.
    pub async fn peek_from(
        &self,
        channel: &str,
        first: u64,
        (messages_max, bytes_max): (u32, usize),
        wait: Duration,
    ) -> Result<Vec<QueueMessage>> {
        let key = name::key(Pattern::Queues, channel)?;
        let deadline = self.deadline(wait)?;
        let channels = &self.channels;
        let _waiting = self.channels.admit_waiting()?;
        let shard = channels.shard_of(&key)?;
        let mut watch = channels.watch(&key)?;
        let messages_max = channels.limits().batch(messages_max) as usize;
        let bytes_max = bytes_max.min(BATCH_BYTES_MAX) as u64;
        channels.sync(shard).await?;
        loop {
            let now_ms = wall_ms().saturating_add_signed(channels.skew_ms(shard));
            let read = channels.read(shard, |state| {
                state.peek_queue_from(&key, first, (messages_max, bytes_max), now_ms)
            })?;
            let messages = match read {
                Some(read) => channels.fetch(read).await?,
                None => Vec::new(),
            };
            if !messages.is_empty()
                || Instant::now() >= deadline
                || timeout_at(deadline, watch.changed()).await.is_err()
            {
                return Ok(messages.iter().map(QueueMessage::of).collect());
            }
        }
    }

    /// Removes the messages that are waiting now, and returns their number. Delayed and leased
    /// messages stay.
    pub async fn purge(&self, channel: &str) -> Result<u64> {
        self.purge_before(channel, u64::MAX).await
    }

    /// Like [`Self::purge`], for the messages before a sequence number.
    pub async fn purge_before(&self, channel: &str, before: u64) -> Result<u64> {
        let key = name::key(Pattern::Queues, channel)?;
        let shard = self.channels.shard_of(&key)?;
        let Some(identity) = self.channels.identity(&key).await? else {
            return Ok(0);
        };
        let mut purged = 0;
        let mut next = Some(before);
        while let Some(before) = next.take() {
            match self
                .channels
                .submit_for(
                    shard,
                    &identity,
                    ChannelCommand::Purge {
                        name: key.name.clone(),
                        before,
                    },
                )
                .await
            {
                Ok(ChannelOutcome::Purged {
                    messages,
                    rest_before,
                }) => {
                    purged += messages;
                    next = rest_before;
                }
                Ok(_) | Err(ChannelError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(purged)
    }

    fn deadline(&self, wait: Duration) -> Result<Instant> {
        let max = Duration::from_secs(self.channels.limits().wait_max_s.into());
        if wait > max {
            Err(ChannelError::InvalidWait)
        } else {
            Ok(Instant::now() + wait)
        }
    }

    fn visibility_ms(&self, visibility: Duration) -> Result<u64> {
        let max_ms = u64::from(self.channels.limits().visibility_max_s) * 1000;
        u64::try_from(visibility.as_millis().max(1))
            .ok()
            .filter(|ms| *ms <= max_ms)
            .ok_or(ChannelError::InvalidVisibility)
    }
}
