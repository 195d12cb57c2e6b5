//! Tests of the order of retained messages between the connections of one client.

use std::sync::Arc;

use crate::mqtt::{Message, ReasonCode};
use crate::replica::command::Command;
use crate::replica::event::Outcome;
use crate::replica::format::body_of;
use crate::replica::records::{RecordKey, encode};
use crate::replica::retained::Claim;
use crate::replica::since;
use crate::replica::testing::{Bench, connect, message, on};

const REFUSED: Option<Outcome> = Some(Outcome::Refused(ReasonCode::SessionTakenOver));

fn claim(bench: &mut Bench, node: u64, version: u64) {
    bench.run_from(
        node,
        1,
        Command::ClaimRetained {
            client: "publisher".into(),
            version,
        },
    );
}

fn retain(bench: &mut Bench, node: u64, payload: &'static str) -> Option<Outcome> {
    let message = Arc::new(Message {
        payload: payload.into(),
        ..Message::clone(&message("t"))
    });
    bench.run_from(node, 1, Command::Retain { message }).0
}

#[test]
fn an_old_connection_neither_replaces_nor_restores_what_a_newer_one_retained() {
    for newer in ["new", ""] {
        let mut bench = Bench::new();
        claim(&mut bench, 2, 20);
        assert_eq!(retain(&mut bench, 2, newer), Some(Outcome::Done));
        bench.state = bench.reloaded();
        assert_eq!(retain(&mut bench, 1, "old"), REFUSED);
        claim(&mut bench, 1, 10);
        assert_eq!(
            retain(&mut bench, 1, "old"),
            REFUSED,
            "a late claim changes nothing"
        );
        let retained = bench
            .state
            .retained
            .tree
            .get("t")
            .map(|message| message.payload.clone());
        assert_eq!(retained.unwrap_or_default(), newer);

        claim(&mut bench, 1, 30);
        assert_eq!(
            [
                retain(&mut bench, 1, "newest"),
                retain(&mut bench, 2, "new")
            ],
            [Some(Outcome::Done), REFUSED]
        );
    }
}

#[test]
fn a_topic_is_unretained_until_its_next_value_or_deletion() {
    let since = since::UNRETAINED_TOPICS;
    for (version, next) in [(since - 1, ""), (since, ""), (since, "new")] {
        let mut bench = Bench::new();
        bench.state.rules.version = version;
        let mut is_unretained_after = |payload: &'static str, retain| {
            let message = Arc::new(Message {
                payload: payload.into(),
                retain,
                ..Message::clone(&message("t"))
            });
            bench.run(Command::Retain { message });
            bench.state = bench.reloaded();
            bench.state.is_unretained("t")
        };
        assert!(!is_unretained_after("old", true));
        assert_eq!(is_unretained_after("", false), version == since);
        assert!(!is_unretained_after(next, true));
    }
}

#[test]
fn only_the_current_connection_has_a_version_and_it_is_the_highest() {
    let mut bench = Bench::new();
    bench.connect(connect("c", on(1, 1, 1)));
    let first = bench.state.connect_version("c", on(1, 1, 1)).unwrap();
    bench.connect(connect("c", on(2, 1, 1)));
    assert_eq!(bench.state.connect_version("c", on(1, 1, 1)), None);
    assert!(bench.state.connect_version("c", on(2, 1, 1)).unwrap() > first);
}

#[test]
fn a_claim_keeps_its_bytes() {
    assert_eq!(RecordKey::Claim("c".into()).encode(), b"\x31c");
    assert_eq!(
        encode(&Claim {
            version: 2,
            node: (3, 4),
            at_ms: 5
        }),
        [1, 2, 3, 4, 5]
    );
    assert_eq!(
        body_of(&Command::ClaimRetained {
            client: "c".into(),
            version: 2
        }),
        [1, 6, 1, b'c', 2]
    );
}
