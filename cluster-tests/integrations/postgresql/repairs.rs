//! Mistakes in the database, which stop one sink until they are repaired.

use super::server::Postgres;
use super::{publish_each, section, sink, wait_for_error, wait_for_status};
use crate::harness::permit::{Weight, acquire};
use crate::integrations::mongodb::connector::{logged, node_with};

const TABLES: &str = "
    CREATE TABLE sound (id bigint GENERATED ALWAYS AS IDENTITY, payload bytea);
    CREATE TABLE no_column (id bigint GENERATED ALWAYS AS IDENTITY);
    CREATE TABLE no_right (LIKE sound INCLUDING ALL);
    CREATE TABLE slow (LIKE sound INCLUDING ALL);
    CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF NEW.payload = '2' AND NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'repaired') THEN PERFORM pg_sleep(60); END IF;
        RETURN NEW;
    END $$;
    CREATE TRIGGER stall BEFORE INSERT ON slow FOR EACH ROW EXECUTE FUNCTION stall();
    GRANT INSERT ON sound, no_column, slow TO broker";
const REPAIR: &str = "
    CREATE TABLE no_table (LIKE sound INCLUDING ALL);
    ALTER TABLE no_column ADD payload bytea;
    CREATE ROLE repaired;
    GRANT INSERT ON no_table, no_right TO broker";
/// A sink, and parts of its error.
const BROKEN: [(&str, [&str; 2]); 4] = [
    (
        "no_table",
        ["relation \"no_table\" does not exist", "create it"],
    ),
    (
        "no_column",
        [
            "column \"payload\" of relation \"no_column\" does not exist",
            "correct its name",
        ],
    ),
    (
        "no_right",
        ["permission denied for table no_right", "grant the right"],
    ),
    ("slow", ["PostgreSQL", "timeout"]),
];

#[tokio::test]
async fn a_missing_table_column_or_right_is_named_and_loses_nothing_while_other_sinks_continue() {
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    postgres.sql(TABLES);
    let names = ["sound", "no_table", "no_column", "no_right", "slow"];
    let sinks = names
        .map(|name| sink(name, name, &[("payload", "${payload}")]))
        .concat();
    let sinks = sinks.replace("<table>slow", "<timeout-ms>2000</timeout-ms><table>slow")
        + &sink("plain", "plain", &[]);
    let mut node = node_with(section(&postgres.url(), &sinks));
    for payload in ["1", "2", "3"] {
        publish_each(&node, names.map(|name| (name, payload))).await;
    }
    for (name, texts) in BROKEN {
        texts
            .iter()
            .for_each(|text| wait_for_error(&node, name, text));
        wait_for_status(&node, name, "state", "failing");
    }
    assert_eq!(postgres.payloads("sound", 3), ["1", "2", "3"]);
    assert!(node.is_up());
    assert_eq!(
        logged(&node, "permission denied for table no_right").len(),
        1,
        "{}",
        node.stderr()
    );

    postgres.sql(REPAIR);
    for (name, _) in BROKEN {
        assert_eq!(postgres.payloads(name, 3), ["1", "2", "3"], "{name}");
    }
    wait_for_status(&node, "plain", "state", "running");

    // A role that owns no table and may create none needs only these rights.
    node.kill();
    postgres.sql(
        "REASSIGN OWNED BY broker TO postgres; REVOKE CREATE ON SCHEMA public FROM broker, PUBLIC;
         GRANT INSERT ON plain, troupemq_dead_letters TO broker; GRANT SELECT, INSERT, UPDATE ON troupemq_positions TO broker;
         ALTER TABLE plain ADD CHECK (payload <> 'refused')",
    );
    node.start();
    publish_each(&node, [("plain", "refused"), ("plain", "1")]).await;
    assert_eq!(postgres.payloads("plain", 1), ["1"]);
    assert_eq!(postgres.payloads("troupemq_dead_letters", 1), ["refused"]);

    postgres.sql("ALTER TABLE plain RENAME payload TO body");
    publish_each(&node, [("plain", "2")]).await;
    wait_for_error(
        &node,
        "plain",
        "column \"payload\" of relation \"plain\" does not exist",
    );
    postgres.sql("ALTER TABLE plain RENAME body TO payload");
    assert_eq!(postgres.payloads("plain", 2), ["1", "2"]);
}
