//! Creates, deletes and lists the channels of all five patterns, and keeps their statistics.

use std::collections::BTreeMap;

use bytestring::ByteString;
use futures_util::future::try_join_all;
use troupemq_cluster::clock::wall_ms;
use troupemq_core::replica::ShardId;
use troupemq_core::replica::channel::{
    ChannelCommand, ChannelKey, ChannelOutcome, ChannelSummary, Pattern, Traffic,
};
use troupemq_server::actor::memory::state::Need;

use super::{ChannelError, Channels, Result, name};

/// A channel is active for this long after its last use.
const ACTIVE_MS: u64 = 5 * 60 * 1000;
/// The channels that a list visits under one lock, and that one `Count` command carries.
const CHUNK: usize = 256;

/// A channel and its statistics, for the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChannelInfo {
    pub pattern: Pattern,
    pub name: ByteString,
    pub last_activity_ms: u64,
    /// It was used in the last five minutes.
    pub is_active: bool,
    pub traffic: Traffic,
    /// The messages that it holds now, and their bytes.
    pub messages: u64,
    pub bytes: u64,
    /// Of the oldest stored or waiting message; 0 if there is none.
    pub first_sequence: u64,
    pub last_sequence: u64,
    pub waiting: u64,
    pub delayed: u64,
    /// The messages that receivers hold.
    pub in_flight: u64,
    pub expired: u64,
    /// The messages that had their last delivery and no dead-letter queue.
    pub discarded: u64,
    /// Open transactions and members of groups, plus the receivers that wait on this node.
    pub consumers: u64,
}

impl Channels {
    /// Creates a channel. It succeeds if the channel exists.
    pub async fn create(&self, pattern: Pattern, channel: &str) -> Result<()> {
        let key = name::key(pattern, channel)?;
        let (shard, channels_max, _charge) = self.admit_channel(&key)?;
        self.submit(shard, ChannelCommand::Create { key, channels_max }, None)
            .await
            .map(drop)
    }

    /// Deletes a channel with its messages, and returns their number. Subscriptions stay, and the
    /// next use creates it again.
    pub async fn delete(&self, pattern: Pattern, channel: &str) -> Result<u64> {
        let key = name::key(pattern, channel)?;
        self.submit_traffic(pattern);
        let identity = self.identity(&key).await?.ok_or(ChannelError::NotFound)?;
        let shard = self.shard_of(&key)?;
        let delete = ChannelCommand::Delete { key };
        Ok(match self.submit_for(shard, &identity, delete).await? {
            ChannelOutcome::Purged { messages, .. } => messages,
            _ => 0,
        })
    }

    pub async fn info(&self, pattern: Pattern, channel: &str) -> Result<ChannelInfo> {
        let key = name::key(pattern, channel)?;
        let shard = self.shard_of(&key)?;
        self.submit_traffic(pattern);
        self.sync(shard).await?;
        self.read(shard, |state| state.channel_summary(&key))?
            .map(|summary| self.describe(summary))
            .ok_or(ChannelError::NotFound)
    }

    /// The channels whose names contain `search`, or match it with `*` and `>`, ordered by name.
    pub(crate) async fn list(&self, pattern: Pattern, search: &str) -> Result<Vec<ChannelInfo>> {
        self.list_page(pattern, search, None, usize::MAX).await
    }

    /// Like `list`, for up to `max` channels after a name.
    pub async fn list_page(
        &self,
        pattern: Pattern,
        search: &str,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<ChannelInfo>> {
        let shards = (0..self.cluster()?.shards()).map(ShardId);
        self.submit_traffic(pattern);
        try_join_all(shards.clone().map(|shard| self.sync(shard))).await?;
        let mut found = Vec::new();
        for shard in shards {
            let mut after = after.map(ByteString::from);
            let before = found.len();
            loop {
                after = self.read(shard, |state| {
                    let keys: Vec<&ChannelKey> = state
                        .channels_after(pattern, after.as_ref())
                        .take(CHUNK)
                        .collect();
                    let matching = keys.iter().filter(|key| name::is_found(&key.name, search));
                    found.extend(matching.filter_map(|key| state.channel_summary(key)));
                    keys.get(CHUNK - 1).map(|key| key.name.clone())
                })?;
                if after.is_none() || found.len() - before >= max {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
        found.sort_by(|one, other| one.key.name.cmp(&other.key.name));
        Ok(found
            .into_iter()
            .take(max)
            .map(|summary| self.describe(summary))
            .collect())
    }

    fn describe(&self, summary: ChannelSummary) -> ChannelInfo {
        ChannelInfo {
            consumers: summary.holders + self.gates().receivers(&summary.key) as u64,
            pattern: summary.key.pattern,
            name: summary.key.name,
            last_activity_ms: summary.last_activity_ms,
            is_active: wall_ms().saturating_sub(summary.last_activity_ms) < ACTIVE_MS,
            traffic: summary.traffic,
            messages: summary.messages,
            bytes: summary.bytes,
            first_sequence: summary.first_sequence,
            last_sequence: summary.last_sequence,
            waiting: summary.waiting,
            delayed: summary.delayed,
            in_flight: summary.leased,
            expired: summary.expired,
            discarded: summary.discarded,
        }
    }

    /// Adds to the statistics of an events, commands or queries channel, which is registered at its
    /// first use. Other nodes see this within a second. Beyond the limit on channels or the memory
    /// mark, a new channel works but is not listed.
    pub(crate) fn count(&self, pattern: Pattern, channel: &str, traffic: Traffic) {
        let mut counted = self.0.traffic[pattern as usize].lock();
        if let Some(total) = counted.get_mut(channel) {
            total.add(traffic);
        } else if counted.len() < self.limits().channels_max as usize
            && name::check(pattern, channel).is_ok()
        {
            counted.insert(channel.into(), traffic);
        }
    }

    /// Statistics that cannot be submitted are lost.
    pub(super) fn submit_traffic(&self, pattern: Pattern) {
        let counted = std::mem::take(&mut *self.0.traffic[pattern as usize].lock());
        let Ok(cluster) = self.cluster() else { return };
        let mut by_shard: BTreeMap<ShardId, Vec<(ByteString, Traffic)>> = BTreeMap::new();
        for (name, traffic) in counted {
            let key = ChannelKey { pattern, name };
            by_shard
                .entry(key.shard(cluster.shards()))
                .or_default()
                .push((key.name, traffic));
        }
        for (shard, traffic) in by_shard {
            let channels_max = if self.0.node.memory_admission().has_room(Need::New) {
                self.channels_max_in(shard, pattern).unwrap_or(0)
            } else {
                0
            };
            for chunk in traffic.chunks(CHUNK) {
                drop(self.submit(
                    shard,
                    ChannelCommand::Count {
                        pattern,
                        traffic: chunk.to_vec(),
                        channels_max,
                    },
                    None,
                ));
            }
        }
    }
}
