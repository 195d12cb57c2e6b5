//! `<security><authentication><postgresql>`.

use rustix::process::{Pid, Signal, kill_process};
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{NotAuthorized, ServerUnavailable, Success};

use super::server::Postgres;
use super::{section, wait_for_error};
use crate::access::http_auth::{code, login};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};
use crate::integrations::mongodb::connector::node_with;

/// EMQX's tables. Each password is `password`. The PBKDF2 hashes are from Python's `hashlib`, and
/// the Argon2 hash is from the tests of its reference implementation.
const EMQX: &str = "
    CREATE EXTENSION pgcrypto;
    CREATE TABLE mqtt_user (username text, password_hash text, salt text, is_superuser boolean DEFAULT false);
    INSERT INTO mqtt_user VALUES
        ('bcrypt', crypt('password', gen_salt('bf', 4)), NULL),
        ('pbkdf2', '0acc540aa49229c076e903f3eff81fe8f7c2c92b6ba6e782a576380c900ce0c9', 'pepper'),
        ('django', 'pbkdf2_sha256$20$pepper$CsxUCqSSKcB26QPz7/gf6PfCyStrpueCpXY4DJAM4Mk=', NULL),
        ('argon2', '$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4', NULL),
        ('suffix', encode(sha256('passwordpepper'), 'hex'), 'pepper'),
        ('prefix', encode(sha512('pepperpassword'), 'hex'), 'pepper'),
        ('plain', 'password', NULL),
        ('md5', md5('password'), NULL),
        ('null', NULL, NULL);
    INSERT INTO mqtt_user SELECT name, encode(sha256('password'), 'hex'), '', name = 'root'
        FROM unnest(ARRAY['root', 'o''hara', 'denied', 'bad filter', 'twice', 'twice', 'no rules']) AS name;
    CREATE TABLE mqtt_acl (username text, permission text, action text, topic text, qos smallint, retain smallint);
    INSERT INTO mqtt_acl VALUES
        ('bcrypt', 'allow', 'all', 'users/${username}/#'),
        ('bcrypt', 'allow', 'subscribe', 'clients/${clientid}'),
        ('denied', 'allow', 'all', '#'),
        ('denied', 'deny', 'all', 'secret/#'),
        ('bad filter', 'allow', 'all', 'a#');
    GRANT SELECT ON mqtt_user, mqtt_acl TO broker";
const EMQX_QUERIES: &str = "\
    <password-query>SELECT password_hash, salt, is_superuser FROM mqtt_user WHERE username = $1</password-query>\
    <permissions-query>SELECT permission, action, topic, qos, retain FROM mqtt_acl WHERE username = $1</permissions-query>\
    <pbkdf2-iterations>20</pbkdf2-iterations>";
const SERIAL: &str = "5f0c6f3e-8a52-4c0b-9d0e-3b1f2a7c9e11";

pub(crate) fn authentication(postgres: &Postgres, inside: &str) -> String {
    authentication_at(&postgres.url(), inside)
}

pub(crate) fn authentication_at(url: &str, inside: &str) -> String {
    format!(
        "<security><authentication>{}</authentication></security>",
        section(url, inside)
    )
}

#[tokio::test]
async fn a_column_chooses_the_mount_point() {
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    let query = "<password-query>SELECT encode(sha256('password'), 'hex') AS password_hash, true AS is_superuser, team \
                 FROM (VALUES ('ann', 'acme'), ('backend', ''), ('nobody', NULL)) AS users (name, team) \
                 WHERE name = $1</password-query><without-permissions>NONE</without-permissions>";
    let listener_options = "<mount-point>${{attr.team}}/</mount-point>".to_owned();
    let mut config = Config {
        listener_options,
        more: authentication(&postgres, query),
        ..Config::default()
    };
    crate::access::users::allow_without_prefix(&mut config, &["backend"]);
    let node = Node::ready(config);
    let mut backend = Client::subscribed(node.mqtt(), &login("backend", "password"), &["#"]).await;
    Client::connect(node.mqtt(), &login("ann", "password"))
        .await
        .publish("door", b"open", AtLeastOnce)
        .await;
    assert_eq!(backend.line().await, "acme/door open");
    assert_eq!(
        code(&node, login("nobody", "password")).await,
        NotAuthorized
    );
}

#[tokio::test]
async fn without_a_permissions_query_the_file_must_say_what_a_user_may_do() {
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    let query = "<password-query>SELECT encode(sha256('password'), 'hex') WHERE $1 = 'ann'</password-query>";
    let refusal = Node::new(Config {
        more: authentication(&postgres, query),
        ..Config::default()
    })
    .refused();
    assert!(
        refusal.stderr.contains("add <permissions-query>"),
        "{refusal:?}"
    );

    let nothing = format!("{query}<without-permissions>NONE</without-permissions>");
    let node = node_with(authentication(&postgres, &nothing));
    let mut ann = Client::connect(node.mqtt(), &login("ann", "password")).await;
    assert_eq!(ann.subscribe("t", AtLeastOnce).await, NotAuthorized);
}

#[tokio::test]
async fn emqx_tables_authenticate_and_authorize_clients() {
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    postgres.sql(EMQX);
    let node = node_with(authentication(&postgres, EMQX_QUERIES));
    for user in [
        "denied",
        "bad filter",
        "twice",
        "plain",
        "md5",
        "null",
        "unknown",
        "' OR '1' = '1",
        "root'; --",
        "%",
        "$1",
        "ROOT",
    ] {
        assert_eq!(
            code(&node, login(user, "password").named("c")).await,
            NotAuthorized,
            "{user}"
        );
    }
    for user in [
        "bcrypt", "pbkdf2", "django", "argon2", "suffix", "prefix", "o'hara",
    ] {
        let codes = [
            code(&node, login(user, "password")).await,
            code(&node, login(user, "Password")).await,
        ];
        assert_eq!(codes, [Success, NotAuthorized], "{user}");
    }
    for options in [
        Options::v5("anonymous"),
        Options::v5("c").username("null"),
        Options::v5("c").username("root"),
    ] {
        assert_eq!(code(&node, options).await, NotAuthorized);
    }
    assert!(
        node.stderr()
            .lines()
            .any(|line| line.contains("denied") && line.contains("a row denies")),
        "{}",
        node.stderr()
    );
    assert_eq!(
        node.metric("troupemq_postgresql_auth_logins_total{result=\"unavailable\"}") as u64,
        0
    );

    let mut root = Client::connect(node.mqtt(), &login("root", "password")).await;
    assert!(!root.subscribe("#", AtLeastOnce).await.is_error());
    let mut device = Client::connect(node.mqtt(), &login("bcrypt", "password").named("c1")).await;
    for (filter, is_allowed) in [
        ("users/bcrypt/a", true),
        ("clients/c1", true),
        ("users/root/a", false),
        ("clients/c2", false),
    ] {
        assert_eq!(
            device.subscribe(filter, AtLeastOnce).await != NotAuthorized,
            is_allowed,
            "{filter}"
        );
    }
    device
        .publish("users/bcrypt/b", b"allowed", AtLeastOnce)
        .await;
    assert_eq!(root.text().await, "allowed");
    let mut without_rules = Client::connect(node.mqtt(), &login("no rules", "password")).await;
    assert_eq!(
        without_rules.subscribe("a", AtLeastOnce).await,
        NotAuthorized
    );

    // An accepted login is cached, but only for its password.
    postgres.sql(
        "UPDATE mqtt_user SET password_hash = crypt('new', gen_salt('bf', 4)) WHERE username = 'suffix'",
    );
    for (password, expected) in [
        ("password", Success),
        ("other", NotAuthorized),
        ("new", Success),
    ] {
        assert_eq!(
            code(&node, login("suffix", password)).await,
            expected,
            "{password}"
        );
    }
}

#[tokio::test]
async fn while_the_database_is_down_new_clients_get_0x88_and_logins_resume_after_its_restart() {
    let _permit = acquire(Weight::Node);
    let Some(mut postgres) = Postgres::ready() else {
        return;
    };
    let queries = "<password-query>SELECT hash FROM devices WHERE serial = $1 AND client = $2</password-query>\
                   <without-permissions>ALL</without-permissions><cache-ttl>1</cache-ttl>";
    let node = node_with(authentication(&postgres, queries));
    let device = |client_id: &str| login(SERIAL, "password").named(client_id);
    assert_eq!(code(&node, device("a")).await, ServerUnavailable);
    wait_for_error(&node, "auth", "relation \"devices\" does not exist");
    postgres.sql(&format!(
        "CREATE TABLE devices AS SELECT '{SERIAL}'::uuid AS serial, client, encode(sha256('password'), 'hex') AS hash
             FROM unnest(ARRAY['a', 'b', 'c', 'd']) AS client;
         GRANT SELECT ON devices TO broker"
    ));
    let mut connected = Client::connect(node.mqtt(), &device("a")).await;
    assert!(!connected.subscribe("t", AtLeastOnce).await.is_error());
    assert_eq!(
        code(&node, device("other")).await,
        NotAuthorized,
        "the cache tells client ids apart"
    );
    assert_eq!(
        code(&node, login("no uuid", "password").named("b")).await,
        NotAuthorized
    );

    postgres.kill();
    assert_eq!(code(&node, device("b")).await, ServerUnavailable);
    wait_for_error(&node, "auth", "Connection refused");
    connected.publish("t", b"still", AtLeastOnce).await;
    assert_eq!(connected.text().await, "still");
    assert!(node.is_up());
    postgres.start();
    assert_eq!(code(&node, device("b")).await, Success);

    // No login notices this restart, so the node has a dead connection.
    postgres.kill();
    postgres.start();
    assert_eq!(code(&node, device("c")).await, Success);

    // A stopped server process is as silent as a connection that a firewall has dropped.
    let idle = postgres.sql("SELECT pid FROM pg_stat_activity WHERE application_name = 'troupemq'");
    let idle = Pid::from_raw(idle[0].parse().unwrap()).unwrap();
    kill_process(idle, Signal::STOP).unwrap();
    let after_silence = code(&node, device("d")).await;
    kill_process(idle, Signal::CONT).unwrap();
    assert_eq!(after_silence, Success);

    postgres.sql("DELETE FROM devices WHERE client = 'c'");
    wait::until_async("the cached login expires", SOON, async || {
        (code(&node, device("c")).await == NotAuthorized).then_some(())
    })
    .await;
}
