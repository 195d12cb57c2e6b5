//! Tests that a late command does not reach a successor of the same name.

use crate::mqtt::QoS;
use crate::replica::channel::{ChannelCommand, ChannelKey, Pattern};
use crate::replica::command::{
    Command, CommandOption, ConnectCommand, Identity, RoutingOptions, Subject, Target, Targets,
};
use crate::replica::event::Outcome;
use crate::replica::format::body_of;
use crate::replica::ids::ConnectionRef;
use crate::replica::records::encode;
use crate::replica::sessions::Lifetime;
use crate::replica::since::IDENTITIES;
use crate::replica::testing::{
    Bench, connect, disconnect, group, message, on, subscription, to_session,
};

fn configure(bench: &mut Bench) {
    bench.run(Command::Configure {
        version: IDENTITIES,
        grace_s: 0,
    });
}

fn start_clean(bench: &mut Bench) {
    let connection = on(1, 1, bench.index);
    bench.connect(ConnectCommand {
        clean_start: true,
        ..connect("c", connection)
    });
    bench.run(disconnect("c", connection, false));
    bench.enqueue("c", &message("t"));
}

/// `create` gives the name a new holder, on which `command` has an effect. The first holder is from
/// before cluster version 9.
fn check(subject: &Subject, create: impl Fn(&mut Bench), command: &Command) {
    let mut bench = Bench::new();
    create(&mut bench);
    configure(&mut bench);
    let guarded = |bench: &Bench| {
        bench
            .state
            .identity(subject.clone())
            .unwrap()
            .guard(command.clone())
    };
    // The first record is the head, which every entry changes.
    let records = |bench: &Bench| bench.state.records().skip(1).collect::<Vec<_>>();
    for _ in 0..2 {
        let late = guarded(&bench);
        create(&mut bench);
        bench.state = bench.reloaded();
        let before = records(&bench);
        assert_eq!(bench.run(late), (Outcome::Stale, Vec::new()), "{command:?}");
        assert_eq!(records(&bench), before);
    }
    let before = records(&bench);
    let timely = guarded(&bench);
    assert_eq!(
        timely.is_acknowledged_as_effective(),
        command.is_acknowledged_as_effective()
    );
    bench.run(timely);
    assert_ne!(records(&bench), before, "{command:?}");
}

#[test]
fn a_command_for_a_session_does_not_change_the_next_one() {
    for command in [
        Command::Discard {
            client: "c".into(),
            seqs: vec![1],
        },
        Command::RemoveSession {
            client: "c".into(),
            reason_code: 0x98,
            will: true,
        },
        Command::Subscribe {
            client: "c".into(),
            connection: ConnectionRef::OPERATOR,
            subscriptions: vec![subscription("t", QoS::AtLeastOnce)],
        },
        Command::RemoveAbandoned {
            client: "c".into(),
            connected_at_ms: 0,
        },
    ] {
        check(&Subject::Session("c".into()), start_clean, &command);
    }
}

#[test]
fn a_kick_does_not_end_the_next_connection() {
    let resume = |bench: &mut Bench| drop(bench.connect(connect("c", on(1, 1, bench.index))));
    let kick = Command::Kick {
        client: "c".into(),
        reason_code: 0x98,
        will: true,
    };
    check(&Subject::Connection("c".into()), resume, &kick);
}

#[test]
fn a_command_for_a_shared_queue_does_not_change_the_next_one() {
    let remove = Command::RemoveGroup {
        group: group("g", "t"),
        next_seq: 2,
    };
    let create = |bench: &mut Bench| {
        bench.run(remove.clone());
        let targets = Targets::from(vec![Target::Group {
            group: group("g", "t"),
            queue_limit: 10,
            discard_oldest: false,
        }]);
        bench.run(Command::Enqueue {
            message: message("t"),
            targets,
        });
    };
    check(&Subject::Group(group("g", "t")), create, &remove);
}

#[test]
fn a_deletion_does_not_delete_the_next_channel() {
    let key = ChannelKey::new(Pattern::Queues, bytestring::ByteString::from("q"));
    let delete = Command::from(ChannelCommand::Delete { key: key.clone() });
    let create = |bench: &mut Bench| {
        bench.run(delete.clone());
        bench.run(
            ChannelCommand::Create {
                key: key.clone(),
                channels_max: 9,
            }
            .into(),
        );
    };
    check(&Subject::Channel(key.clone()), create, &delete);
}

#[test]
fn a_message_reaches_a_resumed_session_but_not_the_next_one() {
    let mut bench = Bench::new();
    bench.index = 1 << 33;
    configure(&mut bench);
    bench.connect(connect("c", on(1, 1, 1)));
    bench.connect(connect("resumed", on(1, 1, 2)));
    let mut targets = Targets::from(vec![to_session("c"), to_session("resumed")]);
    targets.options = Some(RoutingOptions {
        newest_session: bench.index,
        is_burst: false,
    });
    let late = Command::Enqueue {
        message: message("t"),
        targets,
    };
    bench.connect(ConnectCommand {
        clean_start: true,
        ..connect("c", on(1, 1, 3))
    });
    bench.connect(connect("resumed", on(1, 1, 4)));
    bench.run(late);
    assert_eq!(bench.queued_seqs("c").len(), 0);
    assert_eq!(bench.queued_seqs("resumed").len(), 1);
}

#[test]
fn the_encodings_never_change() {
    let identity = Identity {
        subject: Subject::Connection("c".into()),
        number: 7,
    };
    let with = Command::With {
        options: vec![CommandOption::OnlyFor(identity)],
        command: Box::new(Command::no_op()),
    };
    assert_eq!(body_of(&with), [1, 12, 1, 0, 1, 1, b'c', 7, 14, 0, 0]);

    let targets = Targets {
        options: Some(RoutingOptions {
            newest_session: 7,
            is_burst: true,
        }),
        ..Targets::default()
    };
    assert_eq!(encode(&targets), [1, 1, 0, 0, 0, 1, 2, 0, 7, 0]);

    let lifetime = Lifetime {
        created: 2,
        connected: 3,
        changed_ms: 4,
    };
    assert_eq!(lifetime.encoder().encode(&9_u8), [6, 2, 3, 4, 1, 9]);
    assert_eq!(Lifetime::default().encoder().encode(&9_u8), [1, 9]);
}
