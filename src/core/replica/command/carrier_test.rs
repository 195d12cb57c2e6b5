use bytes::Bytes;

use super::{Command, Extension, Operation};
use crate::replica::access::AccessCommand;
use crate::replica::channel::{ChannelCommand, DurableCommand};
use crate::replica::records::encode;
use crate::replica::sessions::{Checkpoint, ConsumerAction, ConsumerCommand};
use crate::replica::testing::on;

fn carrier_of(access: AccessCommand) -> ConsumerCommand {
    let Command::Consumer(carrier) = access.into() else {
        panic!("not a consumer command")
    };
    *carrier
}

#[test]
fn every_access_command_is_decoded_unchanged() {
    let records = || vec![("a".into(), "1".into()), ("b".into(), "2".into())];
    for command in [
        AccessCommand::Replace {
            key: "a".into(),
            expected: None,
            text: Some("1".into()),
        },
        AccessCommand::Replace {
            key: "a".into(),
            expected: Some("1".into()),
            text: None,
        },
        AccessCommand::Insert(records()),
        AccessCommand::Begin { import: 7 },
        AccessCommand::Stage {
            import: 7,
            records: records(),
        },
        AccessCommand::Commit { import: 7 },
        AccessCommand::CommitWhole {
            import: 7,
            records: 2,
        },
        AccessCommand::Abort { import: 7 },
        AccessCommand::Settle,
    ] {
        assert_eq!(
            carrier_of(command.clone()).operation(),
            Operation::Access(command)
        );
    }
}

#[test]
fn the_encoding_of_an_access_command_never_changes() {
    let stage = carrier_of(AccessCommand::Stage {
        import: 7,
        records: vec![("k2".into(), "b".into())],
    });
    assert_eq!(
        encode(&stage),
        b"\x01\x0d\x00access/stage\x00\x02\x02k2\x01b\x00\x00\x07\x00"
    );
}

#[test]
fn a_malformed_access_command_does_not_declare_a_consumer() {
    for name in [
        "\0access/unknown",
        "\0access/replace",
        "\0access/commit-whole",
    ] {
        let command = ConsumerCommand {
            name: name.into(),
            ..carrier_of(AccessCommand::Settle)
        };
        assert_eq!(command.operation(), Operation::MalformedAccess, "{name:?}");
    }
}

#[test]
fn the_name_of_a_checkpoint_may_contain_a_null_character() {
    let name = "kafka\0group";
    let checkpoint = Checkpoint {
        revision: 3,
        text: "offsets".into(),
    };
    assert_eq!(
        checkpoint.clone().into_command(name).operation(),
        Operation::SaveCheckpoint { name, checkpoint }
    );
}

#[test]
fn a_drop_detail_is_not_part_of_the_consumers_name() {
    let action = &ConsumerAction::Acknowledge {
        epoch: 1,
        steps: Vec::new(),
    };
    let command = ConsumerCommand {
        name: "sink".into(),
        action: action.clone(),
    };
    assert_eq!(
        command.operation(),
        Operation::Consumer {
            name: "sink",
            action,
            drop_detail: None
        }
    );
    let command = command.with_drop_detail("HTTP 422");
    assert_eq!(
        command.operation(),
        Operation::Consumer {
            name: "sink",
            action,
            drop_detail: Some("HTTP 422")
        }
    );
}

#[test]
fn a_durable_command_keeps_its_order_without_its_body() {
    let leave = DurableCommand::Leave {
        name: "s".into(),
        group: "g".into(),
        member: on(1, 2, 3),
    };
    let mut carrier = ChannelCommand::from(leave.clone());
    assert_eq!(carrier.operation(), Operation::Durable(leave));
    carrier.set_body(Bytes::new());
    assert_eq!(carrier.operation(), Operation::MalformedDurable);
    assert_eq!((carrier.is_of_consumer(), carrier.adds_to()), (true, None));
}

#[test]
fn an_extension_keeps_its_order_without_its_body() {
    let extension = Extension::SetMemberWait { seconds: 5 };
    let Command::Channel(mut carrier) = extension.clone().into() else {
        panic!("not a channel command")
    };
    assert_eq!(carrier.operation(), Operation::Extension(extension));
    carrier.set_body(Bytes::new());
    assert_eq!(carrier.operation(), Operation::MalformedExtension);
    assert_eq!((carrier.is_of_consumer(), carrier.adds_to()), (false, None));
}

#[test]
fn idempotence_depends_on_the_operation_and_not_on_its_carrier() {
    assert!(Command::from(AccessCommand::Insert(Vec::new())).is_idempotent());
    assert!(!Command::from(AccessCommand::Begin { import: 1 }).is_idempotent());
}
