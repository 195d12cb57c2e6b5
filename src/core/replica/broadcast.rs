//! Splits the command of a message with many receivers, so that other commands can pass between its
//! parts.
//!
//! A part has the targets whose `PartKey` is in one range. So a receiver is in the same part as
//! before, unless the number of receivers has doubled or halved.

use std::sync::Arc;

use bytes::Bytes;

use super::command::{Command, CommandOption, TakeCommand, Targets};
use super::ids::PartKey;
use super::large_payload::{APART_BYTES_MIN, Cut, cut_payload};
use super::since;
use crate::mqtt::Message;

/// The parts of a broadcast have at most this many targets on average. A shard applies and writes one
/// in about 20 ms. Each part has a backlog, so smaller parts would store more copies.
pub const PART_TARGETS: usize = 1024;
/// A message is not split if each part would repeat more bytes than this.
const REPEATED_BYTES_MAX: usize = 64 * 1024;

/// The parts of a command in order, or the command if it stays whole. Only the first part brings a
/// large payload. `version` is that of the shard's rules.
pub fn split(command: Command, version: u16) -> Result<Vec<Cut>, Command> {
    let has_options = version >= since::BROADCAST_PARTS;
    let is_split = |message: &Message, targets: &Targets| {
        let uploaded_bytes = || upload_of(message, has_options).map_or(0, |it| it.len());
        targets.len() > PART_TARGETS
            && message.memory_bytes() - uploaded_bytes() <= REPEATED_BYTES_MAX
    };
    if let Command::Enqueue { message, targets } = command {
        if !is_split(&message, &targets) {
            return Err(Command::Enqueue { message, targets });
        }
        let parts = by_key(targets).map(|(_, targets)| {
            let message = Arc::clone(&message);
            (Command::Enqueue { message, targets }, None)
        });
        return Ok(wrap(parts, upload_of(&message, has_options)));
    }
    let Command::Take(mut take) = command else {
        return Err(command);
    };
    let is_only = has_options && take.enqueue.len() == 1;
    let broadcast =
        (take.enqueue).pop_if(|(message, targets)| is_only && is_split(message, targets));
    let Some((message, targets)) = broadcast else {
        return Err(Command::Take(take));
    };
    let parts = by_key(targets).map(|((first, last), targets)| {
        let mut part = TakeCommand {
            enqueue: vec![(Arc::clone(&message), targets)],
            ..TakeCommand::clone(&take)
        };
        if last != PartKey::MAX {
            part.retain.clear();
            part.republish.clear();
        }
        let option = CommandOption::TakePart { first, last };
        (Command::Take(Box::new(part)), Some(option))
    });
    Ok(wrap(parts, upload_of(&message, has_options)))
}

/// The payload, if the parts share it as an upload.
fn upload_of(message: &Message, has_options: bool) -> Option<Bytes> {
    (has_options && message.payload.len() >= APART_BYTES_MIN).then(|| message.payload.clone())
}

/// Divides the keys into equal ranges, each with its first and last key and its targets.
fn by_key(targets: Targets) -> impl ExactSizeIterator<Item = ((PartKey, PartKey), Targets)> {
    let count = targets.len().div_ceil(PART_TARGETS).next_power_of_two();
    let shift = u16::BITS.saturating_sub(count.ilog2());
    let mut parts: Vec<Targets> = (0..=usize::from(u16::MAX) >> shift)
        .map(|_| Targets {
            queued: Vec::with_capacity(targets.queued.len() / count * 9 / 8),
            dropped: None,
            options: targets.options,
        })
        .collect();
    for target in targets.queued {
        let at = usize::from(target.part_key().0) >> shift;
        parts[at].queued.push(target);
    }
    if let Some(dropped) = targets.dropped {
        for target in dropped.targets {
            let part = &mut parts[usize::from(target.part_key().0) >> shift];
            match &mut part.dropped {
                Some(known) => known.targets.push(target),
                None => part.set_dropped(dropped.shortage, vec![target]),
            }
        }
    }
    let key = |number: usize| PartKey(u16::try_from(number).unwrap_or(u16::MAX));
    let keys = move |at: usize| (key(at << shift), key(((at + 1) << shift) - 1));
    (parts.into_iter().enumerate()).map(move |(at, part)| (keys(at), part))
}

/// Gives the parts their options, and separates the payload `upload` from them.
fn wrap(
    parts: impl ExactSizeIterator<Item = (Command, Option<CommandOption>)>,
    upload: Option<Bytes>,
) -> Vec<Cut> {
    let count = parts.len();
    let wrap = |(at, (mut command, option))| {
        let mut options = Vec::from_iter(option);
        if let Some(payload) = &upload {
            command = cut_payload(command, payload);
            options.extend((at + 1 < count).then_some(CommandOption::KeepUpload));
        }
        if !options.is_empty() {
            let inner = Box::new(command);
            command = Command::With {
                options,
                command: inner,
            };
        }
        match upload.clone().filter(|_| at == 0) {
            Some(body) => Cut::Large { command, body },
            None => Cut::Small(command),
        }
    };
    parts.enumerate().map(wrap).collect()
}

impl Command {
    /// The number of targets of an `Enqueue` or a `Take`, wrapped or not.
    pub fn target_count(&self) -> usize {
        if let Self::Enqueue { targets, .. } = self {
            targets.len()
        } else if let Self::Take(take) = self {
            take.enqueue.iter().map(|(_, targets)| targets.len()).sum()
        } else if let Self::With { command, .. } | Self::Whole { command, .. } = self {
            command.target_count()
        } else {
            0
        }
    }

    /// Whether the next part of its broadcast uses the same upload.
    pub fn keeps_upload(&self) -> bool {
        matches!(self, Self::With { options, .. } if options.contains(&CommandOption::KeepUpload))
    }
}
