//! Rows that the server refuses.

use super::server::Postgres;
use super::{publish_each, section, sink};
use crate::harness::client::user_property;
use crate::harness::permit::{Weight, acquire};
use crate::integrations::mongodb::connector::{self, node_with};
use crate::integrations::mongodb::{publish_all, watch_dropped};

const TABLE: &str = "
    CREATE EXTENSION ltree;
    CREATE TABLE parents (n int PRIMARY KEY);
    CREATE TABLE t (
        id bigint GENERATED ALWAYS AS IDENTITY, n int NOT NULL UNIQUE CHECK (n >= 0), note text, document jsonb, path ltree,
        parent int REFERENCES parents DEFERRABLE INITIALLY DEFERRED
    );
    CREATE FUNCTION inspect() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        RAISE NOTICE 'a row';
        IF NEW.note = 'raise' THEN RAISE 'no thanks'; END IF;
        IF NEW.note = 'own code' THEN RAISE 'a rule of the site' USING ERRCODE = 'U0001'; END IF;
        IF NEW.note = 'subquery' THEN NEW.n = (SELECT generate_series(1, 2)); END IF;
        RETURN NEW;
    END $$;
    CREATE TRIGGER inspect BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION inspect();
    ALTER TABLE t ENABLE ROW LEVEL SECURITY;
    CREATE POLICY open ON t WITH CHECK (note IS DISTINCT FROM 'private');
    GRANT INSERT ON t TO broker";
const COLUMNS: [(&str, &str); 5] = [
    ("n", "${payload.n}"),
    ("note", "${payload.note}"),
    ("document", "{\"a\": ${payload.a}}"),
    ("path", "${payload.path}"),
    ("parent", "${payload.parent}"),
];
/// A payload, and a part of its dead letter's error.
const REFUSED: [(&str, &str); 15] = [
    (
        r#"{"n": "many"}"#,
        "column \"n\": the value is not an integer",
    ),
    (r#"{"n": "12 kg"}"#, "22P02"),
    (r#"{"n": 3000000000}"#, "22003"),
    (
        r#"{"n": 99, "note": "a\u0000"}"#,
        "column \"note\": the value has a NUL character",
    ),
    ("{\"n\": ", "the payload is not JSON"),
    (
        r#"{"n": 99, "a": "unquoted"}"#,
        "column \"document\": the value is not JSON",
    ),
    ("{}", "23502"),
    (r#"{"n": -1}"#, "23514"),
    (r#"{"n": 0}"#, "23505"),
    (r#"{"n": 99, "parent": 1}"#, "23503"),
    (r#"{"n": 99, "note": "raise"}"#, "no thanks"),
    (r#"{"n": 99, "note": "private"}"#, "row-level security"),
    (r#"{"n": 99, "note": "own code"}"#, "a rule of the site"),
    (r#"{"n": 99, "note": "subquery"}"#, "21000"),
    // The server reports this invalid value as a syntax error.
    (r#"{"n": 99, "path": "a..b"}"#, "ltree syntax error"),
];

#[tokio::test]
async fn a_refused_row_becomes_a_dead_letter_or_is_reported_and_the_others_keep_their_order() {
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    // The table is created afterwards, so that one batch has all the messages.
    let node = node_with(section(&postgres.url(), &sink("t", "t", &COLUMNS)));
    let mut watcher = watch_dropped(&node).await;
    let good = |n: usize| ("t/good", format!("{{\"n\": {n}}}"));
    let mixed = REFUSED
        .iter()
        .enumerate()
        .flat_map(|(n, (payload, _))| [good(n), ("t/bad", (*payload).to_owned())]);
    publish_each(&node, mixed).await;
    postgres.sql(TABLE);

    let stored = |count: usize| {
        let expected: Vec<String> = (0..count).map(|n| n.to_string()).collect();
        assert_eq!(
            postgres.rows("SELECT n FROM t ORDER BY id", count),
            expected
        );
    };
    stored(REFUSED.len());
    assert_eq!(
        postgres.payloads("troupemq_dead_letters", REFUSED.len()),
        REFUSED.map(|(payload, _)| payload)
    );
    for (error, (payload, expected)) in postgres
        .sql("SELECT error FROM troupemq_dead_letters ORDER BY id")
        .iter()
        .zip(REFUSED)
    {
        assert!(error.contains(expected), "{payload}: {error}");
    }
    let summary = "SELECT sink, topic, qos, count(DISTINCT delivery_id) FROM troupemq_dead_letters GROUP BY 1, 2, 3";
    assert_eq!(
        postgres.sql(summary),
        [format!("t|t/bad|1|{}", REFUSED.len())]
    );
    connector::wait_for(&node, "backlog_messages", 0);

    postgres.sql("REVOKE INSERT ON troupemq_dead_letters FROM broker");
    publish_each(&node, [("t/dropped", "{}".to_owned()), good(REFUSED.len())]).await;
    let report = watcher.message().await;
    assert_eq!(
        (&*report.topic, user_property(&report, "hmq-drop-consumer")),
        ("$dropped/t/dropped", Some("postgresql-t"))
    );
    let detail = user_property(&report, "troupemq-drop-detail").unwrap();
    assert!(
        detail.contains("23502")
            && detail.contains("permission denied for table troupemq_dead_letters"),
        "{detail}"
    );
    stored(REFUSED.len() + 1);

    postgres.sql("GRANT INSERT ON troupemq_dead_letters TO broker");
    publish_each(&node, [("t/again", "again")]).await;
    assert_eq!(
        postgres.payloads("troupemq_dead_letters WHERE topic <> 't/bad'", 1),
        ["again"]
    );
}

#[tokio::test]
async fn a_changed_column_type_and_another_encoding_stop_no_row() {
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    postgres.sql(
        "CREATE TABLE t (id serial, n int, class regclass); GRANT ALL ON t, t_id_seq TO broker",
    );
    let node = node_with(section(
        &postgres.url(),
        &sink(
            "t",
            "t",
            &[("n", "${payload.n}"), ("class", "${payload.class}")],
        ),
    ));
    publish_each(
        &node,
        [
            ("t", r#"{"n": 1, "class": "missing"}"#),
            ("t", r#"{"n": 2}"#),
        ],
    )
    .await;
    assert_eq!(postgres.rows("SELECT n FROM t", 1), ["2"]);
    postgres.sql("ALTER TABLE t ALTER n TYPE text");
    publish_each(&node, [("t", r#"{"n": "three"}"#)]).await;
    assert_eq!(
        postgres.rows("SELECT n FROM t ORDER BY id", 2),
        ["2", "three"]
    );
    assert_eq!(
        postgres.sql("SELECT substring(error, 'SQLSTATE (\\w+)') FROM troupemq_dead_letters"),
        ["42P01"]
    );
    drop(node);

    // In this encoding, `jsonb` refuses the escape.
    postgres.sql(
        "CREATE DATABASE ascii OWNER broker TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'",
    );
    let url = postgres.url();
    let node = node_with(section(
        &format!("{}/ascii", url.rsplit_once('/').unwrap().0),
        &sink("plain", "plain", &[]),
    ));
    publish_each(&node, [("plain", r#""\u20ac""#), ("plain", "1")]).await;
    connector::wait_for(&node, "delivered_total", 2);
}

#[tokio::test]
async fn refused_rows_in_later_statements_of_a_batch_leave_each_other_row_once_and_in_order() {
    const MESSAGES: usize = 4_500;
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    let node = node_with(section(
        &postgres.url(),
        &sink("t", "t", &[("n", "${payload}")]),
    ));
    publish_all(&node, "t", (0..MESSAGES).map(|n| n.to_string())).await;
    // The table is created afterwards, so that one batch has all the messages.
    postgres.sql(
        "CREATE TABLE t (id serial, n int CHECK (n NOT IN (1500, 3000))); GRANT ALL ON t, t_id_seq TO broker",
    );
    let expected: Vec<String> = (0..MESSAGES)
        .filter(|n| ![1_500, 3_000].contains(n))
        .map(|n| n.to_string())
        .collect();
    assert_eq!(
        postgres.rows("SELECT n FROM t ORDER BY id", expected.len()),
        expected
    );
    assert_eq!(
        postgres.payloads("troupemq_dead_letters", 2),
        ["1500", "3000"]
    );
}
