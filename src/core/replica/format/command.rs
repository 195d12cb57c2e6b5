//! The number of each command, and the order of its fields.
//!
//! A new command gets the next number in `plain`, and its version in `Command::since`.

use std::fmt;

use serde::de::{self, EnumAccess, VariantAccess, Visitor};
use serde::ser::{self, SerializeStructVariant};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::carrier;
use crate::replica::command::Command;
use crate::replica::records::encoded_len;

const NAME: &str = "Command";

/// The compiler checks that each variant is in one list, with all its fields.
macro_rules! commands {
    (
        plain { $($number:literal $name:ident $({ $($field:ident),* })? $(($content:ident))?,)* }
        in_envelope { $($e_number:literal $e_name:ident $({ $($e_field:ident),* })? $(($e_content:ident))?,)* }
        in_other_fields { $($other:ident,)* }
    ) => {
        fn serialize_plain<S: Serializer>(command: &Command, to: S) -> Result<S::Ok, S::Error> {
            match command {
                $(Command::$name $({ $($field),* })? $(($content))? => {
                    $(
                        let len = [$(stringify!($field)),*].len();
                        let mut fields = to.serialize_struct_variant(NAME, $number, stringify!($name), len)?;
                        $(fields.serialize_field(stringify!($field), $field)?;)*
                        fields.end()
                    )?
                    $(to.serialize_newtype_variant(NAME, $number, stringify!($name), $content))?
                })*
                $(Command::$e_name { .. })|* $(| Command::$other { .. })* => {
                    Err(ser::Error::custom("the command needs a carrier"))
                }
            }
        }

        fn deserialize_plain<'de, A: VariantAccess<'de>>(number: u32, fields: A) -> Result<Command, A::Error> {
            match number {
                $($number => fields
                    .newtype_variant()
                    .map(|($($($field,)*)? $($content,)?)| Command::$name $({ $($field),* })? $(($content))?),)*
                _ => Err(unknown(number)),
            }
        }

        pub(super) fn needs_envelope(command: &Command) -> bool {
            matches!(command, $(Command::$e_name { .. })|*)
        }

        impl Serialize for Body<&Command> {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                match self.0 {
                    $(Command::$e_name $({ $($e_field),* })? $(($e_content))? => {
                        let number: u32 = $e_number;
                        (number, $($($e_field,)*)? $($e_content,)?).serialize(to)
                    })*
                    $(Command::$name { .. })|* $(| Command::$other { .. })* => {
                        Err(ser::Error::custom("the command has no envelope"))
                    }
                }
            }
        }

        fn deserialize_body<'de, A: VariantAccess<'de>>(number: u32, fields: A) -> Result<Command, A::Error> {
            match number {
                $($e_number => fields
                    .newtype_variant()
                    .map(|($($($e_field,)*)? $($e_content,)?)| Command::$e_name $({ $($e_field),* })? $(($e_content))?),)*
                _ => Err(unknown(number)),
            }
        }
    };
}

commands! {
    plain {
        0 Connect(content),
        1 Disconnect { client, connection, initiator, reason_code, will, session_expiry_interval_s, sent_seq },
        2 NodeDown { node, incarnation },
        3 Subscribe { client, connection, subscriptions },
        4 Unsubscribe { client, connection, filters },
        5 Enqueue { message, targets },
        6 Receive { client, connection, packet_id, message, dead },
        7 Release { client, connection, packet_id },
        8 Acknowledge { client, connection, steps },
        9 AcknowledgeShared { group, steps },
        10 AssignShared { group, assignments },
        11 RemoveGroup { group, next_seq },
        12 Retain { message },
        13 Take(content),
        14 TrimOutbox { through },
        15 Expire { limit },
        16 RemoveSession { client, reason_code, will },
        17 Kick { client, reason_code, will },
        18 Part(content),
        19 Whole { command, cut },
        20 Declare(content),
        21 AssignSharedFrom { group, assignments },
        22 ConnectWithin { connect, window },
        23 LendShared { group, from, through },
        24 Unheard(content),
        25 ClockSkew { skew_ms },
        26 SetLimits(content),
        27 ExpireUnheard { limit },
        28 QueueRetained(content),
        29 Consumer(content),
        30 Channel(content),
        31 Restore(content),
        32 Discard { client, seqs },
        33 DeleteRemoved { owner, through },
        34 PurgeUnread { client, before },
        35 TrimBacklog { backlog },
        40 SetUnlimited(content),
    }
    in_envelope {
        0 DiscardDamaged { owner, epoch, seqs },
        1 Purge { owner, seqs },
        2 EndGroup { group, next_seq, annotation },
        3 SetMemberWait { seconds },
        4 AwaitMember { client },
        5 ExemptHeld { group, held },
        6 ClaimRetained { client, version },
        7 Withhold { client, connection, seqs },
        8 WithholdShared { group, seqs },
        9 CancelWill { client, connected_at_ms },
        10 RemoveAbandoned { client, connected_at_ms },
        11 Configure { version, grace_s },
        12 With { options, command },
        13 SetExcessMax(content),
        14 DropExcess { owner },
        15 RestartDeadlines,
        16 SetWindow { client, connection, window },
        17 ReturnAssigned { client, connection, seqs },
        18 SetUnconfirmed { client, connection, values },
        19 Announce { expected, texts, messages },
        20 CheckAllWills(content),
        21 DecideWills(content),
        22 RecordLogin { client, connection, login },
        23 SetShortage(content),
        24 EndLost { node, incarnation, clients },
        25 DropRefused { client, connection, group, seq, refusal },
        26 ClaimCopy(content),
        27 QueueCopies { page, digests },
        28 ForgetCopies(content),
        29 ReviewBacklog { group, finished },
    }
    in_other_fields {
        Access,
        SaveCheckpoint,
        StoreCopy,
        Encoded,
    }
}

fn unknown<E: de::Error>(number: u32) -> E {
    E::custom(format_args!("unknown command {number}"))
}

/// A command as the body of an envelope (see `carrier`).
pub(super) struct Body<C>(pub C);

impl Serialize for Command {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match carrier::wrap(self) {
            Some(carrier) => serialize_plain(&carrier, serializer),
            None => serialize_plain(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer
            .deserialize_enum(NAME, &[], List::Plain)
            .map(carrier::unwrap)
    }
}

impl<'de> Deserialize<'de> for Body<Command> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer
            .deserialize_enum(NAME, &[], List::InEnvelope)
            .map(Self)
    }
}

/// Decodes a command of one list. It needs an encoding without names, such as bincode.
enum List {
    Plain,
    InEnvelope,
}

impl<'de> Visitor<'de> for List {
    type Value = Command;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a command")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<Command, A::Error> {
        let (number, fields) = data.variant()?;
        match self {
            Self::Plain => deserialize_plain(number, fields),
            Self::InEnvelope => deserialize_body(number, fields),
        }
    }
}

impl Command {
    /// The size of the encoding, except for a few bytes.
    pub fn encoded_len(&self) -> usize {
        if needs_envelope(self) {
            encoded_len(&Body(self))
        } else {
            encoded_len(self)
        }
    }
}
