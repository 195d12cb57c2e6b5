//! Pins the encodings of all releases, which stored logs and older peers depend on.
//!
//! A failure means that a field or variant was inserted, removed or changed. Add new kinds as
//! variants at the end (see `membership::versions`).

use std::fmt::Write;
use std::sync::Arc;

use serde::Serialize;

use crate::mqtt::{Message, Origin, QoS};
use crate::protocol::codec::encode;
use crate::protocol::control::Control;
use crate::protocol::peer_message::PeerMessage;
use crate::raft::encoding::Encoded;
use crate::raft::state_machine::AppliedMarker;
use crate::raft::type_config::Vote;
use crate::raft::{Payload, PeerNode};
use crate::replica::event::Position;
use crate::replica::meta::{Member, MetaCommand};
use crate::replica::{Batch, Command, Proposal, ShardId};
use crate::transport::frame::Outbound;

fn hex(value: &impl Serialize) -> String {
    encode(value)
        .unwrap()
        .iter()
        .fold(String::new(), |mut text, byte| {
            write!(text, "{byte:02x}").unwrap();
            text
        })
}

fn batch() -> Batch {
    let message = Message {
        topic: "t/1".into(),
        payload: vec![1, 2, 3].into(),
        qos: QoS::ExactlyOnce,
        retain: true,
        payload_format_indicator: None,
        content_type: Some("c".into()),
        response_topic: None,
        correlation_data: Some(vec![9].into()),
        user_properties: Default::default(),
        message_expiry_interval: Some(60),
        received_at_ms: 1_000,
        origin: Origin::Extension,
    };
    let commands = vec![
        Command::NodeDown {
            node: 5,
            incarnation: 6,
        },
        Command::Retain {
            message: Arc::new(message),
        },
        Command::TrimOutbox {
            through: Position {
                index: 300,
                ordinal: 2,
            },
        },
        Command::Expire { limit: 1_000 },
        Command::RemoveSession {
            client: "c".into(),
            reason_code: 0x98,
            will: true,
        },
        Command::Kick {
            client: "c".into(),
            reason_code: 0x98,
            will: false,
        },
    ];
    Batch {
        node: 1,
        incarnation: 2,
        first_seq: 3,
        commands: Arc::new(commands),
        is_volatile: false,
    }
}

fn meta_commands() -> Vec<MetaCommand> {
    let member = Member {
        name: "n".into(),
        address: "n:1".into(),
        incarnation: 4,
        alive: true,
    };
    vec![
        MetaCommand::NodeUp { node: 1, member },
        MetaCommand::NodeDown {
            node: 1,
            incarnation: 4,
        },
        MetaCommand::NodeRemoved { node: 1 },
    ]
}

#[test]
fn released_encodings_are_as_they_were() {
    let proposal = Proposal {
        at_ms: 77,
        batches: vec![batch()],
    };
    let join = Control::Join {
        name: "n".into(),
        address: "n:1".into(),
    };
    let found: Vec<(&str, String)> = vec![
        (
            "log entry of a shard",
            hex(&Payload::Shard(Arc::new(proposal))),
        ),
        ("log entry of meta", hex(&Payload::Meta(meta_commands()))),
        (
            "member of a group",
            hex(&PeerNode {
                name: "n".into(),
                address: "n:1".into(),
            }),
        ),
        ("vote", hex(&Vote::new(3, 7).to_wire())),
        ("applied", hex(&AppliedMarker::default())),
        ("ping", hex(&Outbound::Ping)),
        (
            "commands",
            hex(&Outbound::Message(PeerMessage::Commands {
                shard: ShardId(2),
                batch: batch(),
            })),
        ),
        (
            "settled",
            hex(&Outbound::Message(PeerMessage::Settled { ticket: 7 })),
        ),
        (
            "meta commands",
            hex(&Outbound::Control(Control::Meta(meta_commands()))),
        ),
        ("join", hex(&Outbound::Control(join))),
        (
            "remove",
            hex(&Outbound::Control(Control::Remove { node: 9 })),
        ),
        (
            "cluster",
            hex(&Outbound::Control(Control::Cluster {
                id: "i".into(),
                members: vec![("n".into(), "n:1".into())],
            })),
        ),
        (
            "promise request",
            hex(&Outbound::Control(Control::PromiseRequest {
                bootstrap_node: "n".into(),
            })),
        ),
        (
            "promise reply",
            hex(&Outbound::Control(Control::PromiseReply {
                promised_to: "n".into(),
            })),
        ),
    ];
    let file = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../cluster-tests/fixtures/format-2/encodings.txt"
    );
    let released = std::fs::read_to_string(file).unwrap();
    let released: Vec<(&str, &str)> = released
        .lines()
        .filter_map(|line| line.split_once(": "))
        .collect();
    let found_lines: String = found
        .iter()
        .map(|(name, hex)| format!("{name}: {hex}\n"))
        .collect();
    assert!(
        found
            .iter()
            .map(|(name, hex)| (*name, hex.as_str()))
            .eq(released),
        "found:\n{found_lines}"
    );
}

#[test]
fn the_messages_for_refills_keep_their_bytes() {
    let acknowledged = vec![(
        4,
        crate::protocol::control::LeaderId { term: 5, node: 6 },
        7,
    )];
    let messages = [
        Control::Damaged { groups: vec![1, 2] },
        Control::DataVersion((1, 2)),
        Control::AskKnownData { process: 1 },
        Control::KnownData {
            process: 1,
            version: (2, 3),
            acknowledged,
        },
    ];
    assert_eq!(
        messages.each_ref().map(hex),
        ["0119020102", "011a0102", "011b01", "011c0102030104050607"]
    );
}
