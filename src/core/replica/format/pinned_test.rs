//! Pins the bytes of the commands and facts that are stored in the fields of others. The tests of
//! `apply` pin the other commands with an envelope, and the fixtures pin the plain ones.

use std::sync::Arc;

use crate::mqtt::QoS;
use crate::replica::access::AccessCommand;
use crate::replica::command::Command;
use crate::replica::outbox::OutboxEvent;
use crate::replica::records::{decode, encode};
use crate::replica::sessions::{ConsumerAction, ConsumerCommand};
use crate::replica::testing::{connect, group, message, on};
use crate::signal::refused_delivery::DeliveryRefusal;
use crate::signal::shortage::Shortage;
use crate::signal::{DropCause, DropReason, Dropped, Receiver, RenderedOnce};

#[track_caller]
fn check(command: impl Into<Command>, parts: &[&[u8]]) {
    let (command, bytes) = (command.into(), parts.concat());
    assert_eq!(encode(&command), bytes, "{command:?}");
    assert_eq!(decode(b"", &bytes), Ok(command));
}

/// A short text with its length.
fn text(text: &str) -> Vec<u8> {
    [&[text.len() as u8], text.as_bytes()].concat()
}

#[test]
fn a_command_in_an_envelope_keeps_its_bytes() {
    let check = |command: Command, body: &[u8]| {
        let head = b"\x01\x1e\x04\0\0\0\x01x\0";
        check(command, &[head, &[body.len() as u8], body, b"\0\0\0\0"]);
    };
    check(
        Command::Withhold {
            client: "c".into(),
            connection: on(1, 2, 3),
            seqs: vec![7],
        },
        b"\x01\x07\x01c\x01\x02\x03\x01\x07",
    );
    check(
        Command::WithholdShared {
            group: group("g", "t"),
            seqs: vec![7],
        },
        b"\x01\x08\x01g\x01t\x01\x07",
    );
    check(
        Command::CancelWill {
            client: "c".into(),
            connected_at_ms: 7,
        },
        b"\x01\x09\x01c\x07",
    );
    check(
        Command::RemoveAbandoned {
            client: "c".into(),
            connected_at_ms: 7,
        },
        b"\x01\x0a\x01c\x07",
    );
}

#[test]
fn the_commands_of_the_access_table_keep_their_bytes() {
    let check = |command: AccessCommand, verb: &str, texts: &[u8], import: u8| {
        let name = text(&format!("\0access/{verb}"));
        check(
            command,
            &[b"\x01\x1d", &name, b"\0", texts, &[0, 0, import, 0]],
        );
    };
    let replace = |expected: Option<&str>, text: Option<&str>| AccessCommand::Replace {
        key: "k".into(),
        expected: expected.map(Into::into),
        text: text.map(Into::into),
    };
    let (import, records) = (7, || vec![("k".into(), "a".into())]);
    check(replace(None, Some("a")), "replace", b"\x03\x01k\0\x01a", 0);
    check(replace(Some("a"), None), "replace", b"\x03\x01k\x01a\0", 0);
    check(
        AccessCommand::Insert(records()),
        "insert",
        b"\x02\x01k\x01a",
        0,
    );
    check(AccessCommand::Begin { import }, "begin", b"\0", 7);
    check(
        AccessCommand::Stage {
            import,
            records: records(),
        },
        "stage",
        b"\x02\x01k\x01a",
        7,
    );
    check(AccessCommand::Commit { import }, "commit", b"\0", 7);
    check(
        AccessCommand::CommitWhole {
            import,
            records: 25,
        },
        "commit-whole",
        b"\x01\x0225",
        7,
    );
    check(AccessCommand::Abort { import }, "abort", b"\0", 7);
    check(AccessCommand::Settle, "settle", b"\0", 0);
}

#[test]
fn the_drop_detail_of_a_consumer_keeps_its_bytes() {
    let command = ConsumerCommand {
        name: "sink".into(),
        action: ConsumerAction::Acknowledge {
            epoch: 7,
            steps: Vec::new(),
        },
        drop_detail: Some("full".into()),
    };
    check(
        Command::Consumer(Box::new(command)),
        &[b"\x01\x1d\x09sink\0full\x02\x07\0"],
    );
}

#[test]
fn the_facts_of_a_connect_keep_their_bytes() {
    let mut command = connect("c", on(1, 2, 3));
    let facts = Arc::make_mut(&mut command.facts);
    facts.connected_at_ms = 7;
    facts.set_mount_point("acme/");
    facts.set_login("{}");
    let facts_before_names = encode(&(
        &facts.client_id,
        false,
        &facts.client_ip,
        &facts.node_ip,
        facts.listener_port,
        false,
        facts.protocol,
        &facts.username,
    ));
    command.is_for_owner = true;
    check(
        Command::Connect(Arc::new(command)),
        &[
            b"\x01\0\x01\x02\x03\0\x64\0",
            &facts_before_names[1..],
            b"\0\x01\x01",
            &text("\0mount-point/acme/\0{}"),
            b"\x07\x02\x01k\x01v\x06\0owner\0\x0a\0\x01\x01",
        ],
    );
}

#[test]
fn the_cause_of_a_drop_keeps_its_bytes() {
    let check = |reason: DropReason, cause, (name, value): (&str, &str)| {
        let receiver = Receiver::Client("c".into());
        let mut stored = message("t");
        Arc::make_mut(&mut stored)
            .user_properties
            .push((name.into(), value.into()));
        let bytes = encode(&(1_u32, stored, QoS::AtLeastOnce, &receiver, reason, 7_u64));
        let event = OutboxEvent::Dropped(Dropped {
            message: message("t"),
            qos: QoS::AtLeastOnce,
            receiver,
            reason,
            cause: Some(cause),
            at_ms: 7,
            rendered: RenderedOnce::default(),
        });
        assert_eq!(encode(&event), bytes);
        assert_eq!(decode(b"", &bytes), Ok(event));
    };
    let detail = |text| ("troupemq-drop-detail", text);
    check(
        DropReason::ExtensionPreventedOutbound,
        DropCause::Withheld,
        detail("the receiver may not read this topic"),
    );
    let texts = [
        "the cluster's memory is full",
        "a node is at or near its disk reserve",
        "the stored queues are near stored-max-bytes",
        "the queue has reached queue-max-bytes",
        "the grace period has ended, and the cluster needs the room",
        "the memory for the queue of a clean session is used up",
    ];
    for (shortage, text) in Shortage::ALL.into_iter().zip(texts) {
        check(
            DropReason::ClientMessageQueueFull,
            DropCause::Shortage(shortage),
            detail(text),
        );
    }
    for (text, value) in [(None, "128"), (Some(""), "128 "), (Some("a b"), "128 a b")] {
        let refusal = DeliveryRefusal::new(0x80, text.map(Into::into));
        check(
            DropReason::InternalError,
            DropCause::Refused(Box::new(refusal)),
            ("\0refusal", value),
        );
    }
}
