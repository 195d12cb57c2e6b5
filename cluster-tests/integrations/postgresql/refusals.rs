//! A bad message, a table that refuses every message, and the replay of dead letters.

use serde_json::json;

use super::server::Postgres;
use super::{section, sink, wait_for_error, wait_for_status};
use crate::admin::rest::api::{self, Api};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::integrations::mongodb::connector::{self, node_with};
use crate::integrations::mongodb::{numbers, publish_all};

const TABLES: &str = "
    CREATE EXTENSION ltree;
    CREATE TYPE switch AS ENUM ('on', 'off');
    CREATE TABLE t (id serial, topic text, state switch, path ltree);
    CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        NEW.path := replace(NEW.topic, '/', '.')::ltree;
        RETURN NEW;
    END $$;
    CREATE TRIGGER fill BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fill();
    CREATE TABLE checked (id serial, n int CONSTRAINT negative CHECK (n < 0), client text, at timestamptz);
    GRANT ALL ON t, t_id_seq, checked, checked_id_seq TO broker";
/// A change after which no row passes, its SQLSTATE, and its repair.
const FAULTS: [(&str, &str, &str); 4] = [
    (
        "ALTER TYPE switch RENAME TO switch_state; ANALYZE t",
        "42704",
        "SELECT",
    ),
    (
        "ALTER TABLE t ADD site text DEFAULT '' NOT NULL; ALTER TABLE t ALTER site DROP DEFAULT",
        "23502",
        "ALTER TABLE t DROP site",
    ),
    (
        "SELECT setval('t_id_seq', 2147483647)",
        "2200H",
        "ALTER TABLE t ALTER id TYPE bigint; ALTER SEQUENCE t_id_seq AS bigint",
    ),
    ("ALTER TABLE t DROP path", "42703", "DROP TRIGGER fill ON t"),
];

#[tokio::test]
async fn a_bad_message_is_a_dead_letter_that_can_be_replayed_and_a_bad_table_makes_messages_wait() {
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    postgres.sql(TABLES);
    let small_batches = sink("t", "t", &[("topic", "${topic}"), ("state", "${payload}")]).replace(
        "<table>",
        "<batch><max-messages>2</max-messages></batch><table>",
    );
    let checked = sink(
        "checked",
        "checked",
        &[
            ("n", "${payload}"),
            ("client", "${client_id}"),
            ("at", "${received_at}"),
        ],
    )
    .replace(
        "<table>",
        "<batch><max-messages>8</max-messages></batch><table>",
    );
    let node = node_with(section(&postgres.url(), &(small_batches + &checked)) + &api::xml(""));
    check_refusals(&postgres, &node).await;
    check_replay(&postgres, &node).await;
}

async fn check_refusals(postgres: &Postgres, node: &Node) {
    let letters = "SELECT topic FROM troupemq_dead_letters ORDER BY id";
    publish_all(node, "t/invalid", ["dimmed"]).await;
    postgres.rows(letters, 1);
    // The first message that passes is not in their batch.
    publish_all(node, "t/hall 2", ["on"; 3]).await;
    wait_for_error(node, "t", "(SQLSTATE 42601) (topic \"t/hall 2\")");
    publish_all(node, "t/1", ["on"; 3]).await;
    assert_eq!(postgres.rows("SELECT path FROM t", 3), ["t.1"; 3]);

    for (change, state, repair) in FAULTS {
        postgres.sql(&format!("DELETE FROM t; {change}"));
        publish_all(node, "t/1", ["on", "on", "off"]).await;
        wait_for_error(node, "t", state);
        postgres.sql(repair);
        assert_eq!(
            postgres.rows("SELECT state FROM t ORDER BY id", 3),
            ["on", "on", "off"],
            "{change}"
        );
    }
    assert_eq!(
        postgres.sql(letters),
        ["t/invalid", "t/hall 2", "t/hall 2", "t/hall 2"]
    );
}

async fn check_replay(postgres: &Postgres, node: &Node) {
    let listed = &Api::of(node).json("connectors").await["items"][0];
    assert_eq!(
        listed["destination"],
        format!(
            "postgresql://127.0.0.1:{}/postgres, table \"checked\"",
            postgres.port
        )
    );
    assert_eq!(
        (&listed["topics"], &listed["canReplay"]),
        (&json!(["checked/#"]), &json!(true))
    );

    publish_all(node, "checked", numbers(0..20)).await;
    wait_for_error(node, "checked", "has accepted no later one");
    // The first message may have been alone in its batch.
    assert_eq!(
        postgres.sql(
            "SELECT count(*) FROM troupemq_dead_letters WHERE sink = 'checked' AND payload <> '0'"
        ),
        ["0"]
    );
    publish_all(node, "checked", ["-1"]).await;
    postgres.rows("SELECT n FROM checked", 1);
    postgres.sql("DELETE FROM checked");
    let expected = postgres.sql(
        "SELECT convert_from(payload, 'UTF8'), 'publisher', received_at FROM troupemq_dead_letters WHERE sink = 'checked' ORDER BY id",
    );
    postgres
        .sql("ALTER TABLE checked DROP CONSTRAINT negative, ADD CONSTRAINT high CHECK (n >= 9)");
    let (status, output) = connector::replay(node, "postgresql-checked");
    assert!(
        status == 1 && output.starts_with("11 replayed, 9 remain") && output.contains("23514"),
        "{output}"
    );
    postgres.sql("ALTER TABLE checked DROP CONSTRAINT high");
    assert_eq!(
        connector::replay(node, "postgresql-checked"),
        (0, "9 replayed, 0 remain\n".to_owned())
    );
    assert_eq!(
        postgres.sql("SELECT n, client, at FROM checked ORDER BY n"),
        expected
    );
    assert_eq!(
        postgres.sql("SELECT DISTINCT sink FROM troupemq_dead_letters"),
        ["t"]
    );

    publish_all(node, "checked", ["no number"; 20]).await;
    wait_for_error(node, "checked", "every message is refused");
    wait_for_status(node, "checked", "state", "failing");
    postgres.sql("UPDATE troupemq_dead_letters SET payload = '1' WHERE sink = 'checked'");
    assert_eq!(
        connector::replay(node, "postgresql-checked"),
        (0, "20 replayed, 0 remain\n".to_owned())
    );
    wait_for_status(node, "checked", "state", "running");
}

#[tokio::test]
async fn a_row_that_a_trigger_routes_has_passed_and_one_that_it_discards_has_not() {
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    let node = node_with(section(
        &postgres.url(),
        &sink("t", "t", &[("v", "${payload}")]),
    ));
    publish_all(&node, "t", ["denied", "1", "2", "ping"]).await;
    // The table is created afterwards, so that the first probe is the last message.
    postgres.sql(
        "CREATE TABLE t (v text); CREATE TABLE routed (id serial, v text); SELECT setval('routed_id_seq', 2147483647);
         CREATE FUNCTION route() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             IF NEW.v = 'denied' THEN RAISE insufficient_privilege; END IF;
             IF NEW.v <> 'ping' THEN INSERT INTO routed (v) VALUES (NEW.v); END IF;
             RETURN NULL;
         END $$;
         CREATE TRIGGER route BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION route();
         GRANT ALL ON t, routed, routed_id_seq TO broker",
    );
    wait_for_error(&node, "t", "has accepted no later one");
    postgres.sql("SELECT setval('routed_id_seq', 1)");
    connector::wait_for(&node, "backlog_messages", 0);
    assert_eq!(postgres.sql("SELECT v FROM routed ORDER BY id"), ["1", "2"]);
    assert_eq!(postgres.payloads("troupemq_dead_letters", 1), ["denied"]);
    connector::wait_for(&node, "delivered_total", 2);
    let excluded = r#"troupemq_connector_left_out_total{connector="postgresql-t",kind="postgresql",reason="excluded"}"#;
    assert_eq!(node.metric(excluded) as u64, 1);
}
