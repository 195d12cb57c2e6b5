//! TLS, SCRAM, and the secrecy of the password.

use reqwest::Method;
use troupemq_mqtt::QoS;

use super::logins::authentication;
use super::server::{PASSWORD, Postgres};
use super::{publish_each, section, sink, wait_for_error, wait_for_status};
use crate::access::http_auth::{code, login};
use crate::admin::rest::api::{self, Api, answer};
use crate::harness::client::Client;
use crate::harness::config::Config;
use crate::harness::http;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::integrations::mongodb::connector::{self, node_with};
use crate::mqtt::transports::pki::Pki;

/// The server accepts only TLS with SCRAM. Its certificate names `localhost`.
#[tokio::test]
async fn the_ssl_mode_decides_which_certificates_are_accepted() {
    let _permit = acquire(Weight::Node);
    let Some(mut postgres) = Postgres::ready() else {
        return;
    };
    let pki = Pki::new();
    let other = Pki::new();
    let port = postgres.port;
    let [ca, wrong_ca] = [&pki, &other].map(|pki| pki.path().join("ca.pem").display().to_string());
    let element = |ca: &str| {
        format!("<tls><enabled>true</enabled><truststore><path>{ca}</path></truststore></tls>")
    };
    let start = |host: &str, query: &str, tls: &str, table: &str| {
        let url = format!("postgresql://broker:{PASSWORD}@{host}:{port}/postgres?{query}");
        node_with(section(&url, &(sink("t", table, &[]) + tls)))
    };
    wait_for_error(
        &start("localhost", "sslmode=require", "", "t"),
        "t",
        "server does not support TLS",
    );

    let own = rcgen::generate_simple_self_signed(["elsewhere".to_owned()]).unwrap();
    postgres.require_tls(&(own.cert.pem() + &own.signing_key.serialize_pem()));
    let node = start(
        "",
        "hostaddr=127.0.0.1&sslmode=require&channel_binding=require",
        "",
        "self_signed",
    );
    publish_each(&node, [("t", "stored")]).await;
    assert_eq!(postgres.payloads("self_signed", 1), ["stored"]);
    drop(node);

    postgres.offer_tls(
        &(own.cert.pem() + &own.signing_key.serialize_pem()),
        "hostnossl",
    );
    wait_for_status(
        &start("127.0.0.1", "sslmode=prefer", "", "plain"),
        "t",
        "state",
        "running",
    );
    wait_for_error(
        &start("127.0.0.1", "sslmode=require", "", "plain"),
        "t",
        "no pg_hba.conf entry",
    );

    postgres.require_tls(&std::fs::read_to_string(pki.path().join("server.pem")).unwrap());
    let cases = [
        (
            "localhost",
            format!("sslmode=verify-full&sslrootcert={ca}"),
            String::new(),
            None,
        ),
        ("localhost", String::new(), element(&ca), None),
        (
            "127.0.0.1",
            format!("sslmode=verify-ca&sslrootcert={ca}"),
            String::new(),
            None,
        ),
        (
            "127.0.0.1",
            format!("sslmode=verify-full&sslrootcert={ca}"),
            String::new(),
            Some("not valid for name"),
        ),
        (
            "localhost",
            format!("sslmode=require&sslrootcert={wrong_ca}"),
            String::new(),
            Some("invalid peer certificate"),
        ),
        (
            "localhost",
            String::new(),
            element(&wrong_ca),
            Some("invalid peer certificate"),
        ),
    ];
    for (number, (host, query, tls, error)) in cases.into_iter().enumerate() {
        let table = format!("t{number}");
        let node = start(host, &query, &tls, &table);
        publish_each(&node, [("t", "stored")]).await;
        match error {
            None => assert_eq!(postgres.payloads(&table, 1), ["stored"]),
            Some(error) => wait_for_error(&node, "t", error),
        }
    }
    assert_eq!(
        postgres.sql("SELECT tablename FROM pg_tables WHERE tablename ~ '^t[0-9]' ORDER BY 1"),
        ["t0", "t1", "t2"]
    );
}

#[tokio::test]
async fn a_wrong_password_is_named_and_no_password_is_in_any_output() {
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    postgres.sql("ALTER ROLE broker PASSWORD 'other'");
    let own = "<password>hunter2@/%</password>";
    let query = "<password-query>SELECT encode(sha256('of-a-client'), 'hex') WHERE $1 = 'ann'</password-query>\
                 <without-permissions>ALL</without-permissions>";
    let logins = authentication(&postgres, &format!("{own}{query}"));
    let sinks = section(&postgres.url(), &(sink("t", "t", &[]) + own));
    let more = format!("{sinks}{logins}{}", api::xml(""));
    let mut node = Node::new(Config {
        more,
        ..Config::default()
    });
    node.log = Some("debug");
    node.start();
    assert!(code(&node, login("ann", "of-a-client")).await.is_error());
    for name in ["t", "auth"] {
        wait_for_error(
            &node,
            name,
            "password authentication failed for user \"broker\"",
        );
    }
    let api = Api::of(&node);
    let check = node.config_check();
    let created = answer(api.request(Method::POST, "management/diagnostic-archives"))
        .await
        .1;
    let archive = format!(
        "management/files/diagnostic-archives/{}",
        created["diagnosticArchive"]["id"].as_str().unwrap()
    );
    let mut shown = vec![
        check.stdout + &check.stderr,
        connector::health(&node),
        http::get(node.http(), "/metrics").unwrap().1,
        api.json("connectors").await.to_string(),
        serde_json::to_string(&api.unzip(&archive).await).unwrap(),
    ];

    // `<password>` replaces the one in the URL.
    postgres.sql("ALTER ROLE broker PASSWORD 'hunter2@/%'");
    let mut client = Client::connect(node.mqtt(), &login("ann", "of-a-client")).await;
    client.publish("t", b"stored", QoS::AtLeastOnce).await;
    assert_eq!(postgres.payloads("t", 1), ["stored"]);
    shown.push(node.stdout() + &node.stderr());
    for text in shown {
        assert!(text.contains("postgresql"), "{text:.2000}");
        let has_secret = |line: &&str| {
            [PASSWORD, "hunter2"]
                .iter()
                .any(|secret| line.contains(secret))
        };
        assert_eq!(text.lines().find(has_secret), None);
    }
}
