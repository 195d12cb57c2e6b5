use crate::mqtt::packet::RetainHandling;
use crate::mqtt::{QoS, ReasonCode, SubscriptionIds};
use crate::replica::command::{CommandOption, SubscriptionRecord};
use crate::replica::format::body_of;
use crate::replica::retained::cursor::{RetainedCursor, RetainedEntry, RetainedPage, topic_order};
use crate::replica::testing::{
    Bench, Disk, connect, disconnect, expiring, filter, message, on, subscription,
};
use crate::replica::{Command, ConnectionRef, Outcome, ShardId, State};

fn cursor(after: &str) -> RetainedCursor {
    RetainedCursor {
        shard: ShardId(1),
        after: Some(after.into()),
    }
}

fn page(connection: ConnectionRef, topic: &str, cursor: Option<RetainedCursor>) -> Command {
    let entry = RetainedEntry {
        message: message(topic),
        qos: QoS::AtLeastOnce,
        subscription_ids: SubscriptionIds::new(),
    };
    let cursors = vec![("t/#".into(), cursor)];
    Command::QueueRetained(Box::new(RetainedPage {
        client: "c".into(),
        connection,
        entries: vec![entry],
        cursors,
    }))
}

/// A session on connection 1 whose first page is queued.
fn midway() -> Bench {
    let mut bench = Bench::new();
    let connection = on(1, 1, 1);
    bench.connect(connect("c", connection));
    bench.run(Command::Subscribe {
        client: "c".into(),
        connection,
        subscriptions: vec![subscription("t/#", QoS::AtLeastOnce)],
    });
    assert_eq!(
        bench.run(page(connection, "t/a", Some(cursor("t/a")))).0,
        Outcome::Done
    );
    bench
}

fn cursors(state: &State) -> Vec<RetainedCursor> {
    state
        .retained_cursors("c")
        .map(|(_, cursor)| cursor.clone())
        .collect()
}

#[test]
fn ranges_of_any_size_cover_each_unexpired_match_once_and_in_order() {
    let mut bench = Bench::new();
    for topic in ["a", "a/b", "a/b/c", "a!", "a/", "ab/b", "b/b", "/b", "$x/b"] {
        bench.run(Command::Retain {
            message: message(topic),
        });
    }
    bench.run(Command::Retain {
        message: expiring("a/c", Some(1), bench.now_ms),
    });
    let now_ms = bench.now_ms + 1000;
    for (filter, max) in ["#", "+/b", "a/#", "a/+", "a"]
        .into_iter()
        .flat_map(|filter| [1, 2, 100].map(|max| (filter, max)))
    {
        let mut found = Vec::new();
        let mut after = None;
        loop {
            let range = bench
                .state
                .retained_range(filter, after.as_deref(), max, now_ms);
            found.extend(range.messages);
            let Some(through) = range.through else { break };
            after = Some(through);
        }
        assert_eq!(
            found,
            bench.state.retained_matching(filter, now_ms),
            "{filter} by {max}"
        );
        assert!(
            found.is_sorted_by(|one, next| topic_order(&one.topic, &next.topic).is_lt()),
            "{filter}"
        );
    }
}

#[test]
fn a_cursor_survives_a_disconnect_a_snapshot_and_a_restart() {
    let mut bench = midway();
    let disk = Disk::default();
    bench.run(disconnect("c", on(1, 1, 1), false));
    disk.write(&mut bench.state);
    for state in [&bench.state, &bench.reloaded(), &disk.load_whole()] {
        assert_eq!(
            (cursors(state), state.queued_count()),
            (vec![cursor("t/a")], 1)
        );
    }
}

#[test]
fn a_page_from_a_former_connection_has_no_effect() {
    let mut bench = midway();
    bench.connect(connect("c", on(2, 1, 1)));
    assert_eq!(
        bench.run(page(on(1, 1, 1), "t/b", Some(cursor("t/b")))).0,
        Outcome::Refused(ReasonCode::SessionTakenOver)
    );
    assert_eq!(
        (cursors(&bench.state), bench.queued_seqs("c")),
        (vec![cursor("t/a")], vec![1])
    );
}

#[test]
fn a_cursor_ends_with_its_last_page_its_subscription_or_its_session() {
    let connection = on(1, 1, 1);
    let unsubscribe = Command::Unsubscribe {
        client: "c".into(),
        connection,
        filters: vec![filter("t/#")],
    };
    let endings = [
        vec![page(connection, "t/b", None)],
        vec![unsubscribe.clone()],
        vec![unsubscribe, page(connection, "t/b", Some(cursor("t/b")))],
        vec![Command::RemoveSession {
            client: "c".into(),
            reason_code: 0x98,
            will: false,
        }],
    ];
    for commands in endings {
        let mut bench = midway();
        let disk = Disk::default();
        disk.write(&mut bench.state);
        commands
            .into_iter()
            .for_each(|command| drop(bench.run(command)));
        disk.write(&mut bench.state);
        assert_eq!(
            (cursors(&bench.state), cursors(&disk.load_whole())),
            (vec![], vec![])
        );
    }
}

fn with_cursors(command: Command) -> Command {
    Command::With {
        options: vec![CommandOption::StartCursors],
        command: Box::new(command),
    }
}

#[test]
fn a_subscribe_stores_a_cursor_for_each_subscription_that_gets_retained_messages() {
    let record = |filter: &str, handling| {
        let mut record = subscription(filter, QoS::AtLeastOnce);
        record.options.retain_handling = handling;
        record
    };
    let subscribe = |connection, subscriptions: Vec<SubscriptionRecord>| {
        with_cursors(Command::Subscribe {
            client: "c".into(),
            connection,
            subscriptions,
        })
    };
    let mut bench = midway();
    let stale = subscribe(on(2, 1, 1), vec![record("stale", RetainHandling::Send)]);
    assert!(stale.is_acknowledged_as_effective());
    assert_eq!(
        bench.run(stale).0,
        Outcome::Refused(ReasonCode::SessionTakenOver)
    );
    let mut shared = record("shared", RetainHandling::Send);
    shared.filter.share = Some("g".into());
    let records = vec![
        record("always", RetainHandling::Send),
        record("never", RetainHandling::DoNotSend),
        record("new", RetainHandling::SendIfNew),
        record("t/#", RetainHandling::SendIfNew),
        shared,
    ];
    assert_eq!(
        bench.run(subscribe(on(1, 1, 1), records)).0,
        Outcome::Subscribed(vec![false, false, false, true, false])
    );
    let reloaded = bench.reloaded();
    let stored = reloaded.retained_cursors("c");
    let stored: Vec<_> = stored.map(|(of, at)| (&**of, at.clone())).collect();
    let start = RetainedCursor::start_of(ShardId(0));
    assert_eq!(
        stored,
        [
            ("always", start.clone()),
            ("new", start),
            ("t/#", cursor("t/a"))
        ]
    );
}

#[test]
fn the_encoding_of_the_option_for_cursors_never_changes() {
    let with = with_cursors(Command::no_op());
    assert_eq!(body_of(&with), [1, 12, 1, 1, 14, 0, 0]);
}
