//! The commands that are stored in the fields of another command, their *carrier*.
//!
//! A carrier has values that no client can cause: a consumer's name has no U+0000, and a store's
//! name is not empty. An `Append` without a name is an *envelope*.
//!
//! | Command | Carrier | Fields |
//! | --- | --- | --- |
//! | `Access` | A consumer's `Declare` of `\0access/<verb>` | The filters are its texts, and `bytes_max` is its import. An empty text means no record. |
//! | `SaveCheckpoint` | A consumer's `Declare` of `\0checkpoint/<name>` | The only filter is the text, and `bytes_max` is the revision. |
//! | `Consumer` with a drop detail | A consumer's `Acknowledge` | The name is `<name>\0<detail>`. |
//! | `ChannelCommand::Durable` | An envelope | The body is the command. The id and the metadata determine its order. |
//! | The list `in_envelope` in `command` | An envelope | The body is the command, and the metadata is `x`. |
//! | `StoreCopy` | `QueueRetained` of `ConnectionRef::OPERATOR` | The only message has the payload, and its Correlation Data is the digest. |

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;

use super::command::{Body, needs_envelope};
use crate::mqtt::{Message, ReasonCode, SubscriptionIds};
use crate::replica::access::AccessCommand;
use crate::replica::channel::{ChannelCommand, ChannelOutcome, ChannelRefusal, Content, Retention};
use crate::replica::command::Command;
use crate::replica::event::Outcome;
use crate::replica::ids::ConnectionRef;
use crate::replica::payloads::INLINE_BYTES_MAX;
use crate::replica::records::{PayloadDigest, decode, encode, encoded_len};
use crate::replica::retained::cursor::{RetainedEntry, RetainedPage};
use crate::replica::sessions::{Checkpoint, ConsumerAction, ConsumerCommand, Declaration};

const ACCESS_PREFIX: &str = "\0access/";
const CHECKPOINT_PREFIX: &str = "\0checkpoint/";
/// The metadata of an envelope with a `Body`.
const OF_SHARD: &str = "x";
/// The metadata of an envelope with a `DurableCommand` that a consumer submits.
const OF_CONSUMER: &str = "c";

/// The carrier of a command. `None` if it needs none.
#[inline]
pub(super) fn wrap(command: &Command) -> Option<Command> {
    if needs_envelope(command) {
        return Some(envelope(
            ByteString::new(),
            OF_SHARD,
            encode(&Body(command)),
        ));
    }
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "no further command gets a carrier"
    )]
    match command {
        Command::Access(command) => Some(wrap_access(command)),
        Command::SaveCheckpoint { name, checkpoint } => Some(declare(
            format!("{CHECKPOINT_PREFIX}{name}"),
            vec![checkpoint.text.clone()],
            checkpoint.revision,
        )),
        Command::Consumer(command) => wrap_consumer(command),
        Command::Channel(command) => wrap_channel(command),
        Command::StoreCopy { digest, message } => Some(wrap_copy(*digest, message)),
        Command::Encoded(encoded) => Some(encoded.0.clone()),
        _ => None,
    }
}

/// Undoes `wrap`.
#[inline]
pub(super) fn unwrap(stored: Command) -> Command {
    let carried = if let Command::Consumer(command) = &stored {
        unwrap_consumer(command)
    } else if let Command::QueueRetained(page) = &stored
        && page.connection == ConnectionRef::OPERATOR
    {
        unwrap_copy(page).map_or(Carried::Malformed, Carried::Command)
    } else {
        content_of_envelope(&stored).map_or(Carried::Nothing, unwrap_envelope)
    };
    match carried {
        Carried::Nothing => stored,
        Carried::Command(command) => command,
        Carried::Malformed => Command::Encoded(Box::new(EncodedCommand(stored))),
    }
}

enum Carried {
    Nothing,
    Command(Command),
    Malformed,
}

/// The content of `Command::Encoded`.
#[derive(Debug, Clone, PartialEq)]
pub struct EncodedCommand(Command);

impl EncodedCommand {
    /// Separates the encoding of a command from it, if that is too large for a log entry and can be
    /// uploaded.
    pub(crate) fn cut(command: &Command) -> Option<(Command, Bytes)> {
        let len = if let Command::Channel(command) = command
            && let ChannelCommand::Durable(durable) = &**command
        {
            encoded_len(durable)
        } else {
            needs_envelope(command).then(|| command.encoded_len())?
        };
        if len <= INLINE_BYTES_MAX {
            return None;
        }
        let Command::Channel(mut carrier) = wrap(command)? else {
            return None;
        };
        let body = carrier.take_large_body()?;
        let encoded = Self(Command::Channel(carrier));
        Some((Command::Encoded(Box::new(encoded)), body))
    }

    /// Undoes `cut`.
    pub(crate) fn with_upload(mut self, body: Bytes) -> Command {
        if let Command::Channel(carrier) = &mut self.0 {
            carrier.set_body(body);
        }
        unwrap(self.0)
    }

    /// See `Command::adds_to_channel`.
    pub(crate) fn adds_to_channel(&self) -> Option<&ByteString> {
        Some(&content_of_envelope(&self.0)?.id).filter(|name| !name.is_empty())
    }

    /// The outcome if it stays malformed.
    pub(crate) fn outcome(&self) -> Outcome {
        if matches!(self.0, Command::Consumer(_)) {
            Outcome::Stale
        } else if content_of_envelope(&self.0).is_some_and(|it| it.metadata != OF_SHARD) {
            Outcome::Channel(ChannelOutcome::Refused(ChannelRefusal::NotFound))
        } else {
            Outcome::Refused(ReasonCode::UnspecifiedError)
        }
    }
}

fn envelope(id: ByteString, metadata: &'static str, body: Vec<u8>) -> Command {
    let content = Content {
        id,
        metadata: ByteString::from_static(metadata),
        body: body.into(),
        ..Content::default()
    };
    Command::from(ChannelCommand::Append {
        name: ByteString::new(),
        content: Arc::new(content),
        retention: Retention::default(),
        channels_max: 0,
    })
}

fn content_of_envelope(command: &Command) -> Option<&Content> {
    if let Command::Channel(command) = command
        && let ChannelCommand::Append { name, content, .. } = &**command
    {
        return name.is_empty().then_some(content);
    }
    None
}

fn wrap_channel(command: &ChannelCommand) -> Option<Command> {
    let ChannelCommand::Durable(durable) = command else {
        return None;
    };
    let id = command.adds_to().cloned().unwrap_or_default();
    let metadata = if command.is_of_consumer() {
        OF_CONSUMER
    } else {
        ""
    };
    Some(envelope(id, metadata, encode(durable)))
}

fn unwrap_envelope(content: &Content) -> Carried {
    let command = if content.metadata == OF_SHARD {
        decode(&[], &content.body).map(|Body::<Command>(command)| command)
    } else {
        decode(&[], &content.body).map(|durable| ChannelCommand::Durable(durable).into())
    };
    command.map_or(Carried::Malformed, Carried::Command)
}

fn wrap_consumer(command: &ConsumerCommand) -> Option<Command> {
    let detail = command.drop_detail.as_ref()?;
    matches!(command.action, ConsumerAction::Acknowledge { .. }).then(|| {
        let name = format!("{}\0{detail}", command.name);
        Command::Consumer(Box::new(ConsumerCommand::new(name, command.action.clone())))
    })
}

fn unwrap_consumer(command: &ConsumerCommand) -> Carried {
    let ConsumerCommand { name, action, .. } = command;
    if let Some(verb) = name.strip_prefix(ACCESS_PREFIX) {
        return unwrap_access(verb, action)
            .map_or(Carried::Malformed, |it| Carried::Command(it.into()));
    }
    if let ConsumerAction::Declare(declaration) = action
        && let Some(name) = name.strip_prefix(CHECKPOINT_PREFIX)
        && let Some(text) = declaration.filters.first()
    {
        let checkpoint = Checkpoint {
            revision: declaration.bytes_max,
            text: text.clone(),
        };
        return Carried::Command(checkpoint.into_command(name));
    }
    if matches!(action, ConsumerAction::Acknowledge { .. })
        && let Some((name, detail)) = name.split_once('\0')
    {
        return Carried::Command(Command::Consumer(Box::new(ConsumerCommand {
            drop_detail: Some(detail.into()),
            ..ConsumerCommand::new(name, action.clone())
        })));
    }
    Carried::Nothing
}

fn declare(name: String, texts: Vec<ByteString>, number: u64) -> Command {
    let action = ConsumerAction::Declare(Declaration {
        filters: texts,
        no_local: false,
        messages_max: 0,
        bytes_max: number,
        discard_oldest: false,
    });
    Command::Consumer(Box::new(ConsumerCommand::new(name, action)))
}

fn wrap_access(command: &AccessCommand) -> Command {
    let flatten = |records: &[(ByteString, ByteString)]| {
        records
            .iter()
            .cloned()
            .flat_map(<[ByteString; 2]>::from)
            .collect()
    };
    let (verb, import, texts) = match command {
        AccessCommand::Replace {
            key,
            expected,
            text,
        } => {
            let optional = |text: &Option<ByteString>| text.clone().unwrap_or_default();
            (
                "replace",
                0,
                vec![key.clone(), optional(expected), optional(text)],
            )
        }
        AccessCommand::Insert(records) => ("insert", 0, flatten(records)),
        AccessCommand::Begin { import } => ("begin", *import, Vec::new()),
        AccessCommand::Stage { import, records } => ("stage", *import, flatten(records)),
        AccessCommand::Commit { import } => ("commit", *import, Vec::new()),
        AccessCommand::CommitWhole { import, records } => {
            ("commit-whole", *import, vec![records.to_string().into()])
        }
        AccessCommand::Abort { import } => ("abort", *import, Vec::new()),
        AccessCommand::Settle => ("settle", 0, Vec::new()),
    };
    declare(format!("{ACCESS_PREFIX}{verb}"), texts, import)
}

fn unwrap_access(verb: &str, action: &ConsumerAction) -> Option<AccessCommand> {
    let ConsumerAction::Declare(Declaration {
        filters: texts,
        bytes_max: import,
        ..
    }) = action
    else {
        return None;
    };
    let records = || {
        texts
            .as_chunks()
            .0
            .iter()
            .map(|[key, text]| (key.clone(), text.clone()))
            .collect()
    };
    let optional = |text: &ByteString| Some(text.clone()).filter(|text| !text.is_empty());
    Some(match (verb, texts.as_slice()) {
        ("replace", [key, expected, text]) => AccessCommand::Replace {
            key: key.clone(),
            expected: optional(expected),
            text: optional(text),
        },
        ("insert", _) => AccessCommand::Insert(records()),
        ("begin", _) => AccessCommand::Begin { import: *import },
        ("stage", _) => AccessCommand::Stage {
            import: *import,
            records: records(),
        },
        ("commit", _) => AccessCommand::Commit { import: *import },
        ("commit-whole", [records]) => AccessCommand::CommitWhole {
            import: *import,
            records: records.parse().ok()?,
        },
        ("abort", _) => AccessCommand::Abort { import: *import },
        ("settle", _) => AccessCommand::Settle,
        _ => return None,
    })
}

fn wrap_copy(digest: PayloadDigest, message: &Message) -> Command {
    let entry = RetainedEntry {
        message: Arc::new(Message {
            correlation_data: Some(Bytes::copy_from_slice(&digest.0)),
            ..message.clone()
        }),
        qos: message.qos,
        subscription_ids: SubscriptionIds::new(),
    };
    Command::QueueRetained(Box::new(RetainedPage {
        client: ByteString::new(),
        connection: ConnectionRef::OPERATOR,
        entries: vec![entry],
        cursors: Vec::new(),
    }))
}

fn unwrap_copy(page: &RetainedPage) -> Option<Command> {
    let message = &page.entries.first()?.message;
    let digest = PayloadDigest::decode(message.correlation_data.as_ref()?)?;
    Some(Command::store_copy(message, digest))
}
