//! Dispatches the commands on channels.

use bytestring::ByteString;

use super::command::{ChannelCommand, ChannelOutcome, ChannelRefusal, HolderId};
use super::key::{ChannelKey, Pattern};
use super::message::{Header, Traffic};
use super::table::{ChannelUpdate, Edit};
use crate::fault_injection::{ChannelFault, is_channel_fault};
use crate::replica::ids::{Incarnation, NodeId};
use crate::replica::records::{ChannelId, ChannelRecord};

pub(super) type Applied = Result<ChannelOutcome, ChannelRefusal>;

impl ChannelUpdate<'_> {
    pub(crate) fn apply(
        &mut self,
        submitter: (NodeId, Incarnation),
        command: &ChannelCommand,
    ) -> Applied {
        let store = |name: &ByteString| ChannelKey::new(Pattern::Store, name.clone());
        let queue = |name: &ByteString| ChannelKey::new(Pattern::Queues, name.clone());
        match command {
            ChannelCommand::Sync => Ok(ChannelOutcome::Done),
            ChannelCommand::Durable(command) => self.apply_durable(submitter, command),
            ChannelCommand::Create { key, channels_max } => {
                self.edit_or_create(key.clone(), *channels_max, |edit| {
                    edit.head.is_declared = true;
                    Ok(ChannelOutcome::Done)
                })
            }
            ChannelCommand::Delete { key } => {
                self.delete_channel(key).map(|()| ChannelOutcome::Done)
            }
            ChannelCommand::Count {
                pattern,
                traffic,
                channels_max,
            } => {
                self.count_traffic(
                    *pattern,
                    traffic,
                    if pattern.is_stored() {
                        0
                    } else {
                        *channels_max
                    },
                );
                Ok(ChannelOutcome::Done)
            }
            ChannelCommand::Append {
                name,
                content,
                retention,
                channels_max,
            } => self.edit_or_create(store(name), *channels_max, |edit| {
                edit.head.retention = *retention;
                edit.count(Traffic::incoming(content.size_bytes()));
                Ok(edit.append(content, edit.now_ms))
            }),
            ChannelCommand::Join {
                name,
                group,
                member,
                start,
                channels_max,
            } => {
                check_holder(submitter, *member)?;
                self.edit_or_create(store(name), *channels_max, |edit| {
                    edit.join(group, *member, *start)
                })
            }
            ChannelCommand::Claim {
                name,
                group,
                member,
                done,
                wants_more,
            } => self.edit_existing(&store(name), |edit| {
                edit.claim(group, *member, *done, *wants_more)
            }),
            ChannelCommand::Leave {
                name,
                group,
                member,
            } => self.edit_existing(&store(name), |edit| {
                edit.leave(group, *member);
                Ok(ChannelOutcome::Done)
            }),
            ChannelCommand::Send {
                name,
                content,
                delivery,
                capacity,
                channels_max,
            } => self.edit_or_create(queue(name), *channels_max, |edit| {
                edit.queue
                    .check_room(*capacity, content.size_bytes() as u64)?;
                Ok(edit.send(Header::queued(edit.now_ms, delivery.clone()), content))
            }),
            ChannelCommand::Receive(receive) => {
                check_holder(submitter, receive.lease)?;
                self.edit_live(receive.channel, |edit| edit.receive(receive))
            }
            ChannelCommand::Settle {
                channel,
                lease,
                owner,
                sequences,
                settlement,
            } => self.edit_live(*channel, |edit| {
                edit.settle(*lease, *owner, sequences.as_deref(), settlement)
            }),
            ChannelCommand::Extend {
                channel,
                lease,
                owner,
                visibility_ms,
            } => self.edit_live(*channel, |edit| edit.extend(*lease, *owner, *visibility_ms)),
            ChannelCommand::Purge { name, before } => {
                self.edit_existing(&queue(name), |edit| Ok(edit.purge(*before)))
            }
            ChannelCommand::Accept(accept) => self.accept_transfer(accept),
            ChannelCommand::Transferred { through } => {
                self.finish_transfers(*through);
                self.finish_staged(*through);
                Ok(ChannelOutcome::Done)
            }
            ChannelCommand::Restore(channel) => {
                self.edit_or_create(channel.key.clone(), u32::MAX, |edit| edit.restore(channel))
            }
            ChannelCommand::Import { key, message } => {
                self.edit_existing(key, |edit| edit.import(message))
            }
        }
    }

    pub(super) fn edit_or_create(
        &mut self,
        key: ChannelKey,
        channels_max: u32,
        change: impl FnOnce(&mut Edit<'_>) -> Applied,
    ) -> Applied {
        let id = self.ensure_channel(key, channels_max)?;
        self.edit_channel(id, change)?
    }

    pub(super) fn edit_existing(
        &mut self,
        key: &ChannelKey,
        change: impl FnOnce(&mut Edit<'_>) -> Applied,
    ) -> Applied {
        let id = *self
            .channels
            .by_key
            .get(key)
            .ok_or(ChannelRefusal::NotFound)?;
        self.edit_channel(id, change)?
    }

    fn edit_live(
        &mut self,
        id: ChannelId,
        change: impl FnOnce(&mut Edit<'_>) -> Applied,
    ) -> Applied {
        self.channels.get(id).ok_or(ChannelRefusal::NotFound)?;
        self.edit_channel(id, change)?
    }

    /// Channels that do not exist and cannot be created are left out.
    fn count_traffic(
        &mut self,
        pattern: Pattern,
        traffic: &[(ByteString, Traffic)],
        channels_max: u32,
    ) {
        for (name, traffic) in traffic {
            if let Ok(id) =
                self.ensure_channel(ChannelKey::new(pattern, name.clone()), channels_max)
            {
                let _ = self.edit_channel(id, |edit| edit.count(*traffic));
            }
        }
    }

    /// Ends the leases and group memberships of this and earlier incarnations of a node.
    pub(crate) fn end_channel_holders(&mut self, node: NodeId, through: Incarnation) {
        let holders = &mut self.channels.registry.holders;
        let before = holders.len();
        holders.retain(|(of, incarnation)| *of != node || *incarnation > through);
        if holders.len() == before {
            return;
        }
        self.dirty.mark(ChannelRecord::Registry.into());
        let has_ended = |holder: HolderId| {
            (holder.node == node && holder.incarnation <= through)
                || is_channel_fault(ChannelFault::LiveLeasesEnded)
        };
        let held = self
            .channels
            .by_id
            .iter()
            .filter(|(_, channel)| channel.queue.has_leases() || channel.members() > 0);
        for id in held.map(|(id, _)| *id).collect::<Vec<_>>() {
            let _ = self.edit_channel(id, |edit| {
                edit.queue.orphan_leases(has_ended);
                edit.remove_members(has_ended);
                edit.remove_durable_members(has_ended);
            });
        }
    }
}

/// A holder of another incarnation than its submitter's might have ended already, and would then
/// never be removed.
pub(super) fn check_holder(
    submitter: (NodeId, Incarnation),
    holder: HolderId,
) -> Result<(), ChannelRefusal> {
    if (holder.node, holder.incarnation) == submitter {
        Ok(())
    } else {
        Err(ChannelRefusal::UnknownHolder)
    }
}
