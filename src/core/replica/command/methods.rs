//! Builds commands, and tells how they must be submitted.

use std::sync::Arc;

use bytestring::ByteString;

use super::restore::Step;
use super::{Command, CommandOption, ConnectCommand};
use crate::mqtt::{Message, QoS};
use crate::replica::access::AccessCommand;
use crate::replica::channel::ChannelCommand;
use crate::replica::message::without_content;
use crate::replica::queues::IN_FLIGHT_MAX;
use crate::replica::records::{PayloadDigest, Position};
use crate::replica::sessions::{Checkpoint, ConsumerAction};
use crate::replica::since;

impl Command {
    /// A command that changes nothing, at any cluster version. When it has its outcome, the local
    /// replica has applied everything that was committed before it.
    pub fn no_op() -> Self {
        Self::TrimOutbox {
            through: Position::default(),
        }
    }

    /// Whether the command is known to do no harm if it is applied twice. This covers the commands
    /// of a restore.
    pub fn is_idempotent(&self) -> bool {
        let adds_message = |step: &Step| {
            matches!(
                step,
                Step::Entry { .. }
                    | Step::GroupEntry { .. }
                    | Step::Broadcast { .. }
                    | Step::Will { .. }
            )
        };
        if let Self::Restore(restore) = self {
            !restore.steps.iter().any(adds_message)
        } else if let Self::Access(command) = self {
            matches!(**command, AccessCommand::Insert(_))
        } else {
            matches!(self, Self::TrimOutbox { .. })
        }
    }

    /// The cluster version that this command requires. Every member decodes it, so it must not be
    /// proposed earlier. All members know the commands of the previous release.
    pub fn since(&self) -> u16 {
        if let Self::With { options, command } = self {
            let since = |option: &CommandOption| match option {
                CommandOption::OnlyFor(_) | CommandOption::StartCursors => since::BASELINE,
                CommandOption::KeepUpload | CommandOption::TakePart { .. } => {
                    since::BROADCAST_PARTS
                }
            };
            options.iter().map(since).fold(command.since(), u16::max)
        } else if let Self::Whole { command, .. } = self {
            command.since()
        } else if let Self::Configure { version, .. } = self {
            *version
        } else if matches!(self, Self::SetUnlimited(_)) {
            since::UNLIMITED_QUEUES
        } else if matches!(self, Self::DeleteRemoved { .. }) {
            since::REMOVAL_STEPS
        } else if matches!(self, Self::PurgeUnread { .. } | Self::TrimBacklog { .. })
            || matches!(self, Self::Restore(restore) if restore.has_broadcast())
        {
            since::BACKLOGS
        } else if matches!(self, Self::ReviewBacklog { .. }) {
            since::BACKLOG_WAITS
        } else {
            since::BASELINE
        }
    }

    /// The `StoreCopy` for a retained message, without its properties.
    pub fn store_copy(retained: &Message, digest: PayloadDigest) -> Self {
        let message = Arc::new(Message {
            payload: retained.payload.clone(),
            ..without_content(retained)
        });
        Self::StoreCopy { digest, message }
    }

    /// The channel that this command adds a message to. Such commands must keep their order.
    pub fn adds_to_channel(&self) -> Option<&ByteString> {
        if let Self::Channel(command) = self {
            command.adds_to()
        } else if let Self::Encoded(command) = self {
            command.adds_to_channel()
        } else {
            None
        }
    }

    /// Builds the connect command for a client with send window `window`. A window beyond `u16` is
    /// taken to be `IN_FLIGHT_MAX`.
    pub fn connect_within(connect: impl Into<Arc<ConnectCommand>>, window: usize) -> Self {
        let connect = connect.into();
        match u16::try_from(window) {
            Ok(window) if usize::from(window) != IN_FLIGHT_MAX => {
                Self::ConnectWithin { connect, window }
            }
            _ => Self::Connect(connect),
        }
    }

    /// Whether the command's lifecycle events bypass the outbox.
    pub fn bypasses_outbox(&self) -> bool {
        matches!(self, Self::Unheard(_))
    }

    /// The command without its `Unheard` wrapper.
    fn plain(&self) -> &Self {
        if let Self::Unheard(command) = self {
            command
        } else {
            self
        }
    }

    /// The content of a connect command.
    pub fn connecting(&self) -> Option<&ConnectCommand> {
        if let Self::Connect(connect) | Self::ConnectWithin { connect, .. } = self.plain() {
            Some(connect)
        } else {
            None
        }
    }

    /// Whether this is a `Disconnect`, wrapped or not.
    pub fn is_end(&self) -> bool {
        matches!(self.plain(), Self::Disconnect { .. })
    }

    /// Whether every serving node must apply the command before the client is acknowledged, so that
    /// a later publish or subscribe on any node sees its effect.
    pub fn is_acknowledged_as_effective(&self) -> bool {
        match self {
            Self::Subscribe { .. }
            | Self::Unsubscribe { .. }
            | Self::Declare(_)
            | Self::Restore(_)
            | Self::SaveCheckpoint { .. }
            | Self::Access(_) => true,
            Self::Consumer(command) => matches!(command.action, ConsumerAction::Declare(_)),
            // Clean Start removes the previous session's subscriptions.
            Self::Connect(connect) | Self::ConnectWithin { connect, .. } => connect.clean_start,
            Self::Retain { message } => message.qos != QoS::AtMostOnce,
            Self::Receive { message, .. } => message.retain,
            Self::Whole { command, .. } | Self::With { command, .. } | Self::Unheard(command) => {
                command.is_acknowledged_as_effective()
            }
            Self::Part(_)
            | Self::Disconnect { .. }
            | Self::NodeDown { .. }
            | Self::Enqueue { .. }
            | Self::QueueRetained(_)
            | Self::Release { .. }
            | Self::Acknowledge { .. }
            | Self::AcknowledgeShared { .. }
            | Self::AssignShared { .. }
            | Self::AssignSharedFrom { .. }
            | Self::LendShared { .. }
            | Self::Discard { .. }
            | Self::DeleteRemoved { .. }
            | Self::PurgeUnread { .. }
            | Self::TrimBacklog { .. }
            | Self::RemoveGroup { .. }
            | Self::Take(_)
            | Self::TrimOutbox { .. }
            | Self::Expire { .. }
            | Self::RemoveSession { .. }
            | Self::ClockSkew { .. }
            | Self::SetLimits(_)
            | Self::SetUnlimited(_)
            | Self::ExpireUnheard { .. }
            | Self::Kick { .. }
            | Self::Channel(_)
            | Self::StoreCopy { .. }
            | Self::Encoded(_)
            | Self::DiscardDamaged { .. }
            | Self::Purge { .. }
            | Self::EndGroup { .. }
            | Self::SetMemberWait { .. }
            | Self::AwaitMember { .. }
            | Self::ExemptHeld { .. }
            | Self::ClaimRetained { .. }
            | Self::Withhold { .. }
            | Self::WithholdShared { .. }
            | Self::CancelWill { .. }
            | Self::RemoveAbandoned { .. }
            | Self::Configure { .. }
            | Self::SetExcessMax(_)
            | Self::DropExcess { .. }
            | Self::RestartDeadlines
            | Self::SetWindow { .. }
            | Self::ReturnAssigned { .. }
            | Self::SetUnconfirmed { .. }
            | Self::Announce { .. }
            | Self::CheckAllWills(_)
            | Self::DecideWills(_)
            | Self::RecordLogin { .. }
            | Self::SetShortage(_)
            | Self::EndLost { .. }
            | Self::DropRefused { .. }
            | Self::ClaimCopy(_)
            | Self::QueueCopies { .. }
            | Self::ForgetCopies(_)
            | Self::ReviewBacklog { .. } => false,
        }
    }
}

impl From<ChannelCommand> for Command {
    fn from(command: ChannelCommand) -> Self {
        Self::Channel(Box::new(command))
    }
}

impl From<AccessCommand> for Command {
    fn from(command: AccessCommand) -> Self {
        Self::Access(Box::new(command))
    }
}

impl Checkpoint {
    /// The command that stores this.
    pub fn into_command(self, name: &str) -> Command {
        Command::SaveCheckpoint {
            name: name.into(),
            checkpoint: self,
        }
    }
}
