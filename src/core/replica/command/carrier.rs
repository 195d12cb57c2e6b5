//! Encodes and decodes the commands that travel in the fields of other commands.
//!
//! `Command` and the types in it are released as exhaustive, so they cannot gain a variant or a
//! field. Newer commands therefore use values that no client can cause: a consumer's name and a
//! user property have no U+0000, and a store's name is not empty. These encodings are part of the
//! disk and wire format.
//!
//! | Meaning | Carrier | Fields |
//! | --- | --- | --- |
//! | `AccessCommand` | `Declare` of `\0access/<verb>` | The filters are its texts, and `bytes_max` is its import. An empty text means no record. |
//! | `Checkpoint` | `Declare` of `\0checkpoint/<name>` | The only filter is the text, and `bytes_max` is the revision. |
//! | The detail of a drop | A consumer's `Acknowledge` | The name is `<name>\0<detail>`. |
//! | `DurableCommand` | `Append` without a name | The body is the command. The id and the metadata determine its order. |
//! | `Extension` | `Append` without a name | The body is the command, and the metadata is `x`. |
//! | Only the session's owner may connect | `ConnectCommand` | The last user property is `\0owner`. |
//! | The node is stopping or lagging | `Disconnect` | It has a reason code, although the initiator is `Unspecified`. |
//! | The payload of a retained copy, which an `Extension` cannot upload | `QueueRetained` of `ConnectionRef::OPERATOR` | The only message has the payload, and its Correlation Data is the digest. |
//!
//! Do not add a row. A new command is a variant of `Extension`, and a new fact is a
//! `CommandOption`.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;

use super::{Command, ConnectCommand, Extension};
use crate::mqtt::{Message, SubscriptionIds, UserProperties};
use crate::replica::access::AccessCommand;
use crate::replica::channel::{
    AcceptCommand, ChannelCommand, ChannelKey, Content, DurableCommand, Retention,
};
use crate::replica::ids::ConnectionRef;
use crate::replica::message::without_content;
use crate::replica::records::{PayloadDigest, decode, encode};
use crate::replica::retained::cursor::{RetainedEntry, RetainedPage};
use crate::replica::sessions::{Checkpoint, ConsumerAction, ConsumerCommand, Declaration};
use crate::signal::Initiator;

const ACCESS_PREFIX: &str = "\0access/";
const CHECKPOINT_PREFIX: &str = "\0checkpoint/";
const FOR_OWNER: &str = "\0owner";
/// The metadata of an `Extension`.
const EXTENSION: &str = "x";
/// The metadata of a `DurableCommand` that a consumer submits.
const OF_CONSUMER: &str = "c";

/// The meaning of a `Command::Consumer` or `Command::Channel`.
#[derive(Debug, PartialEq)]
pub(crate) enum Operation<'a> {
    Consumer {
        name: &'a str,
        action: &'a ConsumerAction,
        drop_detail: Option<&'a str>,
    },
    SaveCheckpoint {
        name: &'a str,
        checkpoint: Checkpoint,
    },
    Access(AccessCommand),
    Channel(&'a ChannelCommand),
    Durable(DurableCommand),
    Extension(Extension),
    MalformedAccess,
    MalformedDurable,
    MalformedExtension,
}

impl ConsumerCommand {
    pub(crate) fn operation(&self) -> Operation<'_> {
        if let Some(verb) = self.access_verb() {
            return decode_access(verb, &self.action)
                .map_or(Operation::MalformedAccess, Operation::Access);
        }
        if let Some((name, checkpoint)) = self.checkpoint() {
            return Operation::SaveCheckpoint { name, checkpoint };
        }
        let (name, drop_detail) = self.name_and_drop_detail().unzip();
        Operation::Consumer {
            name: name.unwrap_or(&self.name),
            action: &self.action,
            drop_detail,
        }
    }

    /// See `Command::is_acknowledged_as_effective`. It holds for declarations, checkpoints and
    /// changes of the access table.
    pub(super) fn is_acknowledged_as_effective(&self) -> bool {
        matches!(self.action, ConsumerAction::Declare(_))
    }

    /// Adds a text to the reports of the messages that this command drops.
    #[must_use]
    pub fn with_drop_detail(self, detail: &str) -> Self {
        Self {
            name: format!("{}\0{detail}", self.name).into(),
            ..self
        }
    }

    fn name_and_drop_detail(&self) -> Option<(&str, &str)> {
        let ConsumerAction::Acknowledge { .. } = self.action else {
            return None;
        };
        self.name.split_once('\0')
    }

    fn access_verb(&self) -> Option<&str> {
        self.name.strip_prefix(ACCESS_PREFIX)
    }

    fn checkpoint(&self) -> Option<(&str, Checkpoint)> {
        let ConsumerAction::Declare(Declaration {
            filters,
            bytes_max: revision,
            ..
        }) = &self.action
        else {
            return None;
        };
        let name = self.name.strip_prefix(CHECKPOINT_PREFIX)?;
        Some((
            name,
            Checkpoint {
                revision: *revision,
                text: filters.first()?.clone(),
            },
        ))
    }
}

impl Checkpoint {
    /// The command that stores this. Its outcome is `Stale` unless the revision follows the stored
    /// one.
    pub fn into_command(self, name: &str) -> ConsumerCommand {
        declare(
            format!("{CHECKPOINT_PREFIX}{name}"),
            vec![self.text],
            self.revision,
        )
    }
}

impl From<AccessCommand> for Command {
    fn from(command: AccessCommand) -> Self {
        let flatten = |records: Vec<(ByteString, ByteString)>| {
            records
                .into_iter()
                .flat_map(<[ByteString; 2]>::from)
                .collect()
        };
        let (verb, import, texts) = match command {
            AccessCommand::Replace {
                key,
                expected,
                text,
            } => (
                "replace",
                0,
                vec![key, expected.unwrap_or_default(), text.unwrap_or_default()],
            ),
            AccessCommand::Insert(records) => ("insert", 0, flatten(records)),
            AccessCommand::Begin { import } => ("begin", import, Vec::new()),
            AccessCommand::Stage { import, records } => ("stage", import, flatten(records)),
            AccessCommand::Commit { import } => ("commit", import, Vec::new()),
            AccessCommand::CommitWhole { import, records } => {
                ("commit-whole", import, vec![records.to_string().into()])
            }
            AccessCommand::Abort { import } => ("abort", import, Vec::new()),
            AccessCommand::Settle => ("settle", 0, Vec::new()),
        };
        Self::Consumer(Box::new(declare(
            format!("{ACCESS_PREFIX}{verb}"),
            texts,
            import,
        )))
    }
}

fn decode_access(verb: &str, action: &ConsumerAction) -> Option<AccessCommand> {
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

fn declare(name: String, texts: Vec<ByteString>, number: u64) -> ConsumerCommand {
    let declaration = Declaration {
        filters: texts,
        no_local: false,
        messages_max: 0,
        bytes_max: number,
        discard_oldest: false,
    };
    ConsumerCommand {
        name: name.into(),
        action: ConsumerAction::Declare(declaration),
    }
}

impl Command {
    /// The command inside an `Extension::With`.
    pub fn wrapped(&self) -> Option<Box<Self>> {
        if let Self::Channel(carrier) = self
            && let Extension::With { command, .. } = carrier.extension()?
        {
            return Some(command);
        }
        None
    }

    /// Whether this is an `Extension::ClaimRetained`.
    pub fn is_retained_claim(&self) -> bool {
        let Self::Channel(carrier) = self else {
            return false;
        };
        matches!(carrier.extension(), Some(Extension::ClaimRetained { .. }))
    }
}

// A large body of an envelope is missing from its submission until the command is applied (see
// `large_payload`). So the order of commands must not depend on the body.
impl ChannelCommand {
    pub(crate) fn operation(&self) -> Operation<'_> {
        match self.envelope() {
            Some(envelope) if envelope.metadata == EXTENSION => decode(&[], &envelope.body)
                .map_or(Operation::MalformedExtension, Operation::Extension),
            Some(envelope) => {
                decode(&[], &envelope.body).map_or(Operation::MalformedDurable, Operation::Durable)
            }
            None => Operation::Channel(self),
        }
    }

    /// Whether a consumer submits this command. These keep their order among themselves, and never
    /// wait behind senders' commands.
    pub fn is_of_consumer(&self) -> bool {
        matches!(
            self,
            Self::Join { .. }
                | Self::Claim { .. }
                | Self::Leave { .. }
                | Self::Receive(_)
                | Self::Settle { .. }
                | Self::Extend { .. }
        ) || self
            .envelope()
            .is_some_and(|envelope| envelope.metadata == OF_CONSUMER)
    }

    /// The channel that this command adds a message to. Such commands must keep their order.
    pub fn adds_to(&self) -> Option<&ByteString> {
        if let Some(envelope) = self.envelope() {
            return Some(&envelope.id).filter(|name| !name.is_empty());
        }
        if let Self::Append { name, .. }
        | Self::Send { name, .. }
        | Self::Accept(AcceptCommand { name, .. })
        | Self::Import {
            key: ChannelKey { name, .. },
            ..
        } = self
        {
            return Some(name);
        }
        None
    }

    pub(super) fn extension(&self) -> Option<Extension> {
        let envelope = self.envelope().filter(|it| it.metadata == EXTENSION)?;
        decode(&[], &envelope.body).ok()
    }

    /// The content of an `Append` that carries another command.
    fn envelope(&self) -> Option<&Content> {
        let Self::Append { name, content, .. } = self else {
            return None;
        };
        name.is_empty().then_some(content)
    }
}

impl From<DurableCommand> for ChannelCommand {
    fn from(command: DurableCommand) -> Self {
        let mut content = Content {
            body: encode(&command).into(),
            ..Content::default()
        };
        match command {
            DurableCommand::Join { .. }
            | DurableCommand::Claim { .. }
            | DurableCommand::Leave { .. } => {
                content.metadata = ByteString::from_static(OF_CONSUMER);
            }
            DurableCommand::Stage {
                message: Some(message),
                ..
            }
            | DurableCommand::Forward { message, .. } => {
                content.id = message.key.name;
            }
            // `Advance` must not overtake the `Subscribe` before it, as a consumer's command could.
            DurableCommand::Advance { .. }
            | DurableCommand::RestoreGroup { .. }
            | DurableCommand::Stage { .. } => {}
        }
        append_without_name(content)
    }
}

impl From<Extension> for Command {
    fn from(extension: Extension) -> Self {
        let metadata = ByteString::from_static(EXTENSION);
        append_without_name(Content {
            metadata,
            body: encode(&extension).into(),
            ..Content::default()
        })
        .into()
    }
}

fn append_without_name(content: Content) -> ChannelCommand {
    ChannelCommand::Append {
        name: ByteString::new(),
        content: Arc::new(content),
        retention: Retention::default(),
        channels_max: 0,
    }
}

impl RetainedPage {
    /// The page that stores the payload of a retained message as the shard's copy (see
    /// `retained::copies`). Outcome: `Done`.
    pub fn for_copy(retained: &Message, digest: PayloadDigest) -> Self {
        let message = Arc::new(Message {
            payload: retained.payload.clone(),
            correlation_data: Some(Bytes::copy_from_slice(&digest.0)),
            ..without_content(retained)
        });
        Self {
            client: ByteString::new(),
            connection: ConnectionRef::OPERATOR,
            entries: vec![RetainedEntry {
                message,
                qos: retained.qos,
                subscription_ids: SubscriptionIds::new(),
            }],
            cursors: Vec::new(),
        }
    }

    pub(crate) fn carries_copy(&self) -> bool {
        self.connection == ConnectionRef::OPERATOR
    }

    /// The arguments of `for_copy`. `None` if they are malformed.
    pub(crate) fn copy_to_store(&self) -> Option<(PayloadDigest, &Message)> {
        let message = &*self.entries.first()?.message;
        let digest = PayloadDigest::decode(message.correlation_data.as_ref()?)?;
        (!message.payload.is_empty()).then_some((digest, message))
    }
}

impl ConnectCommand {
    /// Makes the outcome `Refused(NotAuthorized)` if the client id has a session of another user.
    pub fn restrict_to_owner(&mut self) {
        self.user_properties
            .push((ByteString::from_static(FOR_OWNER), ByteString::new()));
    }

    pub(crate) fn is_restricted_to_owner(&self) -> bool {
        self.user_properties
            .last()
            .is_some_and(|(name, _)| name == FOR_OWNER)
    }

    /// Those of the CONNECT packet.
    pub(crate) fn own_user_properties(&self) -> UserProperties {
        self.user_properties
            .iter()
            .filter(|(name, _)| name != FOR_OWNER)
            .cloned()
            .collect()
    }
}

/// Whether the reason code of a `Disconnect` describes the node, and is not the code of a
/// DISCONNECT packet.
pub(crate) fn carries_node_condition(initiator: Initiator, reason_code: Option<u8>) -> bool {
    initiator == Initiator::Unspecified && reason_code.is_some()
}
