//! The rows of the default table, and of a table with configured columns.

use troupemq_mqtt::{QoS, ReasonCode};

use super::server::Postgres;
use super::{publish_each, section, sink};
use crate::harness::client::{Client, Options, publish};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::integrations::mongodb::connector::node_with;

const TYPED: &str = r#"
    CREATE SCHEMA "Site 1";
    CREATE TYPE "Site 1"."Mood" AS ENUM ('calm', 'busy');
    CREATE DOMAIN code AS varchar(4) CHECK (VALUE <> 'none');
    CREATE TABLE "Site 1"."Read""ings; --" (
        id serial, "select" text, "Count ""n""" int, exact numeric, at timestamptz, nested jsonb, raw bytea, mood "Site 1"."Mood",
        short varchar(4), code code, flag boolean, list int[], origin text, received timestamptz, untouched text DEFAULT 'default'
    );
    GRANT USAGE ON SCHEMA "Site 1" TO broker;
    GRANT INSERT ON ALL TABLES IN SCHEMA "Site 1" TO broker;
    GRANT USAGE ON ALL SEQUENCES IN SCHEMA "Site 1" TO broker"#;
const COLUMNS: [(&str, &str); 13] = [
    ("select", "${payload.text}"),
    ("Count \"n\"", "${topic[1]}"),
    ("exact", "${payload.exact}"),
    ("at", "${payload.at}"),
    ("nested", "${payload.nested[1]}"),
    ("raw", "${payload.text}"),
    ("mood", "${payload.mood}"),
    ("short", "${payload.short}"),
    ("code", "${payload.code}"),
    ("flag", "${payload.flag}"),
    ("list", "{${topic[1]},${qos}}"),
    ("origin", "${client_id}'s ${topic}, ${retain}"),
    ("received", "${received_at}"),
];

#[tokio::test]
async fn a_message_becomes_a_row_of_the_default_table_or_of_configured_columns() {
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    postgres.sql(TYPED);
    let sinks = sink("plain", "plain", &[]) + &sink("typed", "Site 1.Read\"ings; --", &COLUMNS);
    let node = node_with(section(&postgres.url(), &sinks));
    check_default_table(&postgres, &node).await;
    check_configured_columns(&postgres, &node).await;
}

async fn check_default_table(postgres: &Postgres, node: &Node) {
    let mut packet = publish("plain/ä'", br#"{"t": 21.50}"#, QoS::ExactlyOnce);
    packet.retain = true;
    packet.properties.content_type = Some("application/json".into());
    packet.properties.user_properties = vec![("k".into(), "v".into())];
    let mut client = Client::connect(node.mqtt(), &Options::v5("sensor")).await;
    assert_eq!(
        client.try_publish(packet).await.unwrap(),
        ReasonCode::Success
    );
    let query = "SELECT topic, qos, retain, payload_json, properties, now() - received_at BETWEEN '0s' AND '2min' FROM plain";
    let properties =
        r#"{"contentType": "application/json", "userProperties": [{"name": "k", "value": "v"}]}"#;
    assert_eq!(
        postgres.rows(query, 1),
        [format!(r#"plain/ä'|2|t|{{"t": 21.50}}|{properties}|t"#)]
    );
    let columns = "SELECT string_agg(column_name || ' ' || udt_name, ', ' ORDER BY ordinal_position) \
                   FROM information_schema.columns WHERE table_name = 'plain'";
    let expected = "id int8, received_at timestamptz, topic text, qos int2, retain bool, payload bytea, payload_json jsonb, \
                    properties jsonb";
    assert_eq!(postgres.sql(columns), [expected]);

    let cases: [(&[u8], &str); 9] = [
        (b"not JSON", "NULL"),
        (b"", "NULL"),
        (b"\0\xff", "NULL"),
        (br#""\u0000""#, "NULL"),
        (br#""\\u0000""#, r#""\\u0000""#),
        (br#""\ud800""#, "NULL"),
        (b"1e999999", "NULL"),
        (b"null", "null"),
        (
            br#""'); DROP TABLE plain; --""#,
            r#""'); DROP TABLE plain; --""#,
        ),
    ];
    publish_each(node, cases.map(|(payload, _)| ("plain", payload))).await;
    let hex = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect::<Vec<_>>()
            .concat()
    };
    let query = "SELECT payload, payload_json, qos, retain, properties FROM plain WHERE topic = 'plain' ORDER BY id";
    assert_eq!(
        postgres.rows(query, cases.len()),
        cases.map(|(payload, json)| format!("\\x{}|{json}|1|f|NULL", hex(payload)))
    );

    // Null would pass this constraint.
    postgres.sql("ALTER TABLE plain ADD CHECK (payload_json->>'status' <> 'invalid')");
    let invalid = r#"{"status": "invalid"}"#;
    publish_each(node, [("plain", invalid)]).await;
    assert_eq!(
        postgres.payloads("troupemq_dead_letters WHERE topic = 'plain'", 1),
        [invalid]
    );
}

async fn check_configured_columns(postgres: &Postgres, node: &Node) {
    let full = r#"{"text": "$1'); --\\", "exact": 89440000000000000001.50, "at": "2026-03-01T12:00:00+02:00",
                   "nested": [0, {"a": "b"}], "mood": "busy", "short": "four", "code": "ab", "flag": true}"#;
    let refused = [
        (r#"{"short": "longer"}"#, "22001"),
        (r#"{"code": "longer"}"#, "22001"),
        (r#"{"code": "none"}"#, "23514"),
        (r#"{"mood": "angry"}"#, "22P02"),
        (r#"{"at": "2026-02-30"}"#, "22008"),
    ];
    let last = r#"{"text": "NULL,\"{}", "exact": null, "nested": [0, "text"]}"#;
    let payloads = [full]
        .into_iter()
        .chain(refused.map(|(payload, _)| payload))
        .chain([last]);
    publish_each(node, payloads.map(|payload| ("typed/7", payload))).await;
    let query = r#"SELECT "select", "Count ""n""", exact, at, nested, convert_from(raw, 'UTF8') = "select", mood, short, code,
                   flag, list, origin, now() - received BETWEEN '0s' AND '2min', untouched
                   FROM "Site 1"."Read""ings; --" ORDER BY id"#;
    let expected = [
        r#"$1'); --\|7|89440000000000000001.50|2026-03-01 10:00:00+00|{"a": "b"}|t|busy|four|ab|t"#,
        r#"NULL,"{}|7|NULL|NULL|"text"|t|NULL|NULL|NULL|NULL"#,
    ];
    assert_eq!(
        postgres.rows(query, 2),
        expected.map(|row| format!("{row}|{{7,1}}|publisher's typed/7, false|t|default"))
    );
    let letters = "SELECT convert_from(payload, 'UTF8'), substring(error, 'SQLSTATE (\\w+)') FROM troupemq_dead_letters
                   WHERE topic <> 'plain' ORDER BY id";
    assert_eq!(
        postgres.sql(letters),
        refused.map(|(payload, state)| format!("{payload}|{state}"))
    );
}
