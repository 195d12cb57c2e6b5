//! Logins through PgBouncer in transaction mode.

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::NotAuthorized;

use super::logins::authentication_at;
use super::server::Postgres;
use crate::access::http_auth::login;
use crate::harness::client::Client;
use crate::harness::permit::{Weight, acquire};
use crate::integrations::mongodb::connector::node_with;

/// The client library looks the enum up with prepared statements of its own.
const TABLES: &str = "
    CREATE TYPE client AS ENUM ('a', 'b');
    CREATE TABLE devices AS SELECT 'car' AS name, encode(sha256('password'), 'hex') AS hash;
    CREATE TABLE topics AS SELECT 'a'::client AS client, 't' AS topic;
    GRANT SELECT ON devices, topics TO broker";
const QUERIES: &str = "\
    <password-query>SELECT hash FROM devices WHERE name = $1 AND hash NOT LIKE '$2x$%'</password-query>\
    <permissions-query>SELECT topic FROM topics WHERE client = $2 /* not $1 */</permissions-query>";

#[tokio::test]
async fn a_query_may_use_either_parameter_and_leaves_nothing_in_a_pooled_session() {
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    postgres.sql(TABLES);
    let pooler = postgres.pooler();
    let session = "SELECT pg_backend_pid(), current_setting('statement_timeout'), count(*) FROM pg_prepared_statements";
    let before = postgres.sql_through(&pooler, session);
    assert!(before.ends_with("|0|0\n"), "{before}");
    let node = node_with(authentication_at(&pooler.url, QUERIES));
    for (client_id, is_allowed) in [("a", true), ("b", false)] {
        let mut client =
            Client::connect(node.mqtt(), &login("car", "password").named(client_id)).await;
        assert_eq!(
            client.subscribe("t", AtLeastOnce).await != NotAuthorized,
            is_allowed,
            "{client_id}"
        );
        assert_eq!(postgres.sql_through(&pooler, session), before);
    }
}
