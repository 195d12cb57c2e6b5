//! The commands that keep the progress of a channel's clients, since cluster version 7. The order
//! of variants and fields is part of the disk and wire format.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::apply::{Applied, check_holder};
use super::command::{ChannelOutcome, HolderId, Start};
use super::key::{ChannelKey, Pattern};
use super::session_position::SessionPosition;
use super::staged::Staged;
use super::table::ChannelUpdate;
use crate::mqtt::packet::PacketId;
use crate::replica::ids::{ConnectionRef, Incarnation, NodeId, ShardId};

/// Submit it as a `ChannelCommand`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DurableCommand {
    /// Adds a member to a durable group, which begins at `start` if it is new. `owner` is a hash of
    /// the client id, or 0 if the client cannot resume. Outcome: `Done`, or `Purged` if the
    /// position of another group was removed to make room.
    Join {
        name: ByteString,
        group: ByteString,
        member: HolderId,
        owner: u64,
        start: Start,
        channels_max: u32,
    },
    /// Confirms the member's first `confirmed` claims, and claims up to `events_max` events. If the
    /// member has `received` fewer claims than it made, it gets the last one again. Outcome:
    /// `Claimed`.
    Claim {
        name: ByteString,
        group: ByteString,
        member: HolderId,
        received: u64,
        confirmed: u64,
        events_max: u32,
    },
    /// Ends a membership. The member's unconfirmed events are delivered again.
    Leave {
        name: ByteString,
        group: ByteString,
        member: HolderId,
    },
    /// Creates a group without members, unless it exists.
    RestoreGroup {
        name: ByteString,
        group: ByteString,
        sequence: u64,
    },
    /// Moves the position of a session's subscription forward. It is ignored unless the session,
    /// which belongs to this shard, has the stored filter.
    Advance {
        client: ByteString,
        filter: ByteString,
        position: SessionPosition,
    },
    /// Stores the Packet Identifier of a QoS 2 PUBLISH in its session, together with the message
    /// that is to be transferred to a channel. Outcome: `Stored` with the number of the transfer,
    /// `Done` without a message, or `ChannelRefusal::Stale` for a resend.
    Stage {
        client: ByteString,
        connection: ConnectionRef,
        packet_id: PacketId,
        message: Option<Staged>,
    },
    /// Adds a staged message to its channel. The numbers are as in `AcceptCommand`.
    Forward {
        source: ShardId,
        after: u64,
        number: u64,
        message: Staged,
    },
}

impl ChannelUpdate<'_> {
    pub(super) fn apply_durable(
        &mut self,
        submitter: (NodeId, Incarnation),
        command: &DurableCommand,
    ) -> Applied {
        let store = |name: &ByteString| ChannelKey::new(Pattern::Store, name.clone());
        match command {
            DurableCommand::Join {
                name,
                group,
                member,
                owner,
                start,
                channels_max,
            } => {
                check_holder(submitter, *member)?;
                self.edit_or_create(store(name), *channels_max, |edit| {
                    edit.join_durable(group, *member, *owner, *start)
                })
            }
            DurableCommand::Claim {
                name,
                group,
                member,
                received,
                confirmed,
                events_max,
            } => self.edit_existing(&store(name), |edit| {
                edit.claim_durable(group, *member, *received, *confirmed, *events_max)
            }),
            DurableCommand::Leave {
                name,
                group,
                member,
            } => self.edit_existing(&store(name), |edit| {
                edit.leave_durable(group, *member);
                Ok(ChannelOutcome::Done)
            }),
            DurableCommand::RestoreGroup {
                name,
                group,
                sequence,
            } => self.edit_existing(&store(name), |edit| edit.restore_group(group, *sequence)),
            DurableCommand::Advance {
                client,
                filter,
                position,
            } => {
                self.advance_position(client, filter, position);
                Ok(ChannelOutcome::Done)
            }
            DurableCommand::Stage {
                client,
                connection,
                packet_id,
                message,
            } => self.stage(client, *connection, *packet_id, message.as_ref()),
            DurableCommand::Forward {
                source,
                after,
                number,
                message,
            } => {
                self.count_accepted(*source, *after, *number)?;
                self.store_staged(message)
            }
        }
    }
}
