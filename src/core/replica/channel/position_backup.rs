//! The positions of groups and sessions in a backup. They do not depend on the number of shards.

use std::collections::BTreeMap;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::command::ChannelCommand;
use super::durable::DurableCommand;
use super::durable_group::DurableGroup;
use super::key::{ChannelKey, Pattern};
use super::session_position::SessionPosition;
use super::table::ChannelHead;
use crate::replica::ids::ShardId;
use crate::replica::records::{ChannelId, ChannelRecord, RecordError, RecordKey, damaged, decode};

/// Where a reader of a store continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPosition {
    pub store: ByteString,
    pub reader: Reader,
    /// The first event that is still to be delivered.
    pub sequence: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reader {
    Group(ByteString),
    Session {
        client: ByteString,
        filter: ByteString,
    },
}

impl BackupPosition {
    /// The command that restores the position, unless the cluster has one. It must follow the
    /// store's events and the session's subscriptions. For `channel`, see `SessionPosition`.
    pub fn command(self, shards: u16, channel: ChannelId) -> (ShardId, ChannelCommand) {
        let Self {
            store,
            reader,
            sequence,
        } = self;
        match reader {
            Reader::Group(group) => {
                let shard = ChannelKey::new(Pattern::Store, store.clone()).shard(shards);
                (
                    shard,
                    DurableCommand::RestoreGroup {
                        name: store,
                        group,
                        sequence,
                    }
                    .into(),
                )
            }
            Reader::Session { client, filter } => {
                let position = SessionPosition {
                    store,
                    channel,
                    sequence,
                    unsent: sequence,
                };
                (
                    ShardId::of(&client, shards),
                    DurableCommand::Advance {
                        client,
                        filter,
                        position,
                    }
                    .into(),
                )
            }
        }
    }
}

/// Collects the positions from the stored records of all shards.
#[derive(Debug, Default)]
pub struct PositionExporter {
    names: BTreeMap<(ShardId, ChannelId), ByteString>,
    ids: BTreeMap<ByteString, ChannelId>,
    /// Each with the channel that its sequence belongs to.
    positions: Vec<(ChannelId, BackupPosition)>,
}

impl PositionExporter {
    /// Takes a shard's next record in key order.
    pub fn record(&mut self, shard: ShardId, key: &[u8], value: &[u8]) -> Result<(), RecordError> {
        let Ok(RecordKey::Channel(record)) = RecordKey::decode(key) else {
            return Ok(());
        };
        match record {
            ChannelRecord::Head(id) => {
                let head: ChannelHead = decode(key, value)?;
                if head.key.pattern == Pattern::Store && !head.is_deleted {
                    self.names.insert((shard, id), head.key.name.clone());
                    self.ids.insert(head.key.name, id);
                }
            }
            ChannelRecord::Group(id, group) => {
                let store = self
                    .names
                    .get(&(shard, id))
                    .ok_or_else(|| damaged(key, "its channel is missing"))?
                    .clone();
                let sequence = decode::<DurableGroup>(key, value)?.first_unconfirmed();
                self.positions.push((
                    id,
                    BackupPosition {
                        store,
                        reader: Reader::Group(group),
                        sequence,
                    },
                ));
            }
            ChannelRecord::Position(client, filter) => {
                let SessionPosition {
                    store,
                    channel,
                    sequence,
                    ..
                } = decode(key, value)?;
                self.positions.push((
                    channel,
                    BackupPosition {
                        store,
                        reader: Reader::Session { client, filter },
                        sequence,
                    },
                ));
            }
            ChannelRecord::Registry
            | ChannelRecord::Progress(..)
            | ChannelRecord::Message(..)
            | ChannelRecord::Staged(_) => {}
        }
        Ok(())
    }

    /// A position in a store that was deleted since moves to the start of its successor.
    pub fn finish(self) -> Vec<BackupPosition> {
        let current = |(channel, position): (ChannelId, BackupPosition)| {
            let is_valid = channel == 0 || self.ids.get(&position.store) == Some(&channel);
            BackupPosition {
                sequence: if is_valid { position.sequence } else { 0 },
                ..position
            }
        };
        self.positions.into_iter().map(current).collect()
    }
}
