//! Tests of a session's stored window and its unconfirmed retained values.

use crate::mqtt::{QoS, ReasonCode};
use crate::replica::command::{QueueStep, Target};
use crate::replica::format::body_of;
use crate::replica::records::RecordKey;
use crate::replica::retained::UnconfirmedValue;
use crate::replica::testing::{
    Bench, connect, disconnect, expiring, message, on, outbox_of, to_session,
};
use crate::replica::{Command, ConnectCommand, Outcome, since};

fn persistent(client: &str, connection: u64) -> ConnectCommand {
    ConnectCommand {
        session_expiry_interval_s: 100,
        queue_limit: 200,
        discard_oldest: true,
        ..connect(client, on(1, 1, connection))
    }
}

fn set_window(connection: u64, window: u16) -> Command {
    Command::SetWindow {
        client: "c".into(),
        connection: on(1, 1, connection),
        window,
    }
}

fn value() -> UnconfirmedValue {
    UnconfirmedValue {
        topic: "t".into(),
        hash: 7,
        message_bytes: 8,
        has_deletion: true,
        unretained_at_ms: 9,
    }
}

fn set_unconfirmed(client: &str, count: usize) -> Command {
    Command::SetUnconfirmed {
        client: client.into(),
        connection: on(1, 1, 1),
        values: vec![value(); count],
    }
}

#[test]
fn a_wide_window_protects_its_entries_until_it_is_narrowed() {
    let mut bench = Bench::new();
    bench.connect(persistent("c", 1));
    bench.run(set_window(1, 100));
    assert_eq!(
        bench.run(set_window(2, 10)).0,
        Outcome::Refused(ReasonCode::SessionTakenOver)
    );
    assert_eq!(bench.reloaded().stored_session("c").unwrap().window(), 100);
    for _ in 0..201 {
        bench.enqueue("c", &message("t"));
    }
    bench.run(set_window(1, 50));
    bench.enqueue("c", &message("t"));
    let kept: Vec<u64> = (1..=202).filter(|seq| ![51, 101].contains(seq)).collect();
    assert_eq!(bench.queued_seqs("c"), kept);
}

#[test]
fn a_wide_window_counts_as_sent_and_ends_with_its_connection() {
    let mut bench = Bench::new();
    bench.connect(persistent("c", 1));
    bench.run(set_window(1, 100));
    for _ in 0..150 {
        bench.enqueue("c", &message("t"));
    }
    bench.connect(persistent("c", 2));
    let session = bench.state.stored_session("c").unwrap();
    assert_eq!((session.queue_head.sent_seq, session.window()), (100, 50));
}

#[test]
fn unconfirmed_values_last_as_long_as_their_session() {
    let mut bench = Bench::new();
    bench.connect(persistent("c", 1));
    bench.run(set_unconfirmed("c", 1));
    bench.run(disconnect("c", on(1, 1, 1), false));
    bench.run(set_unconfirmed("c", 0));
    assert_eq!(bench.reloaded().unconfirmed_values("c"), [value()]);
    bench.pass(101_000);
    assert_eq!(bench.reloaded().unconfirmed_values("c"), []);
}

#[test]
fn sessions_with_many_unconfirmed_values_leave_room_for_one_with_few() {
    let mut bench = Bench::new();
    let mut store = |client: usize, count| {
        let client = client.to_string();
        bench.connect(persistent(&client, 1));
        bench.run(set_unconfirmed(&client, count)).0 == Outcome::Done
    };
    assert_eq!((0..16).filter(|client| store(*client, 16_000)).count(), 15);
    assert!(store(16, 1));
}

#[test]
fn the_encodings_are_fixed() {
    let give_back = Command::ReturnAssigned {
        client: "c".into(),
        connection: on(1, 1, 1),
        seqs: vec![5],
    };
    for (command, bytes) in [
        (set_window(1, 100), &[1, 16, 1, b'c', 1, 1, 1, 100][..]),
        (give_back, &[1, 17, 1, b'c', 1, 1, 1, 1, 5]),
        (
            set_unconfirmed("c", 1),
            &[1, 18, 1, b'c', 1, 1, 1, 1, 1, b't', 7, 8, 1, 9],
        ),
    ] {
        assert_eq!(body_of(&command), bytes);
    }
    assert_eq!(RecordKey::Unconfirmed("c".into()).encode(), b"\x1Cc");
}

/// Entry 1 is known to have been sent, and entries 2 to 5 were in the window of a lost connection.
/// All have QoS 2, and all but entry 4 have expired.
fn resumed_after_a_lost_connection(version: u16) -> Bench {
    let mut bench = Bench::new();
    let grace_s = 0;
    bench.run(Command::Configure { version, grace_s });
    bench.connect(persistent("c", 1));
    for expiry_s in [Some(5), Some(5), Some(5), None, Some(5)] {
        let mut target = to_session("c");
        if let Target::Session { qos, .. } = &mut target {
            *qos = QoS::ExactlyOnce;
        }
        bench.run(Command::Enqueue {
            message: expiring("t", expiry_s, bench.now_ms),
            targets: vec![target].into(),
        });
    }
    end_after_sending(&mut bench, 1, 1);
    bench.connect(persistent("c", 2));
    bench.connect(persistent("c", 3));
    bench.pass(5_000);
    bench
}

fn end_after_sending(bench: &mut Bench, connection: u64, seq: u64) {
    let mut command = disconnect("c", on(1, 1, connection), false);
    if let Command::Disconnect { sent_seq, .. } = &mut command {
        *sent_seq = seq;
    }
    bench.run(command);
}

#[test]
fn an_expired_message_that_is_only_assumed_sent_is_released_in_order_and_reported_once() {
    let mut bench = resumed_after_a_lost_connection(since::ASSUMED_SENT);
    let releasable = |bench: &Bench, seq| bench.reloaded().releasable("c", seq, 0, bench.now_ms);
    assert_eq!(releasable(&bench, 1), None);
    assert_eq!(releasable(&bench, 2), Some(Vec::new()));
    let mut reports = Vec::new();
    for (seq, step) in [
        (1, QueueStep::Received),
        (2, QueueStep::Expired),
        (2, QueueStep::Expired),
    ] {
        let (_, events) = bench.run(Command::Acknowledge {
            client: "c".into(),
            connection: on(1, 1, 3),
            steps: vec![(seq, step)],
        });
        reports.push(outbox_of(&events).len());
    }
    assert_eq!(reports, [0, 1, 0]);
    assert!(bench.state.awaits_pubcomp("c", 2));
    assert_eq!(releasable(&bench, 3), Some(vec![3]));

    end_after_sending(&mut bench, 3, 3);
    assert_eq!(releasable(&bench, 3), None);
    assert_eq!(releasable(&bench, 5), Some(Vec::new()));
    bench.pass(101_000);
    assert_eq!(bench.reloaded().sessions.assumed_sent.0.len(), 0);
}

#[test]
fn an_older_cluster_version_records_no_assumed_entries() {
    let bench = resumed_after_a_lost_connection(since::ASSUMED_SENT - 1);
    assert_eq!(bench.state.sessions.assumed_sent.0.len(), 0);
}
