//! A run: commands that store one publisher's small messages in one shard, and are submitted
//! together.
//!
//! A run takes the queue's lock once and has one waiter. It is never split between batches, so it
//! is sent, withdrawn and applied as a whole. The log has its commands one by one, as any cluster
//! version reads them.

use crate::mqtt::ReasonCode;
use crate::raft::estimate::{BYTES_MAX, COMMANDS_MAX, command_bytes};
use crate::replica::Command;
use crate::replica::large_payload::INLINE_BYTES_MAX;

use super::pending::is_broadcast;
use super::waiter::retains_qos0;

pub(super) const RUN_COMMANDS_MAX: usize = COMMANDS_MAX / 8;
/// The limit of one command, and the size from which a run takes no more.
const RUN_BYTES_MAX: usize = BYTES_MAX / 16;

const _: () = assert!(
    RUN_BYTES_MAX <= INLINE_BYTES_MAX,
    "no payload of a run is uploaded in parts"
);

/// The refused commands of a run, by ascending position. All others are done.
pub type Refusals = Vec<(usize, ReasonCode)>;

#[derive(Debug, Default)]
pub struct CommandRun {
    pub(crate) commands: Vec<Command>,
    pub(super) bytes: usize,
}

/// A command that can be part of a run.
#[derive(Debug)]
pub struct RunCommand {
    command: Command,
    bytes: usize,
}

impl RunCommand {
    /// Returns the command if it must be submitted alone.
    pub fn new(command: Command) -> Result<Self, Command> {
        let bytes = command_bytes(&command);
        let stores_message = matches!(command, Command::Enqueue { .. } | Command::Retain { .. });
        if stores_message && bytes <= RUN_BYTES_MAX && !is_broadcast(&command) {
            Ok(Self { command, bytes })
        } else {
            Err(command)
        }
    }
}

impl CommandRun {
    /// Whether `command` may follow. The commands of a run share a waiter, so they must agree on
    /// whether they wait for every node, and on `Waiter::for_command`.
    pub fn takes(&self, next: &RunCommand) -> bool {
        let is_alike = |first: &Command| {
            first.is_acknowledged_as_effective() == next.command.is_acknowledged_as_effective()
                && retains_qos0(first) == retains_qos0(&next.command)
        };
        self.commands.len() < RUN_COMMANDS_MAX
            && self.bytes < RUN_BYTES_MAX
            && self.commands.first().is_none_or(is_alike)
    }

    /// Appends a command that the run `takes`, and returns its position.
    pub fn push(&mut self, next: RunCommand) -> usize {
        debug_assert!(self.takes(&next), "a run is bounded");
        self.bytes += next.bytes;
        self.commands.push(next.command);
        self.commands.len() - 1
    }
}
