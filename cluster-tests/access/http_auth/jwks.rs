//! `<jwt><jwks-url>`.

use std::time::Instant;

use serde_json::{Value, json};
use troupemq_mqtt::ReasonCode::{NotAuthorized, ServerUnavailable, Success};

use super::server::Server;
use super::{code, config, login};
use crate::harness::client::{Client, Options};
use crate::harness::jwt::{Issuer, hs256, in_s};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

fn claims() -> Value {
    json!({"sub": "ann", "iss": "us", "aud": "mqtt", "exp": in_s(600), "permissions": [{"topic": "#"}]})
}

fn signed_by(issuer: &Issuer, user: &str) -> Options {
    login(user, &issuer.token(&claims()))
}

fn start(server: &Server, more: &str) -> Node {
    Node::ready(config(&format!(
        "<jwt><jwks-url>{}</jwks-url><issuer>us</issuer><audience>mqtt</audience>{more}</jwt>",
        server.url
    )))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_key_is_fetched_on_demand_and_known_keys_outlast_an_outage() {
    let _permit = acquire(Weight::Node);
    let old = Issuer::new("old");
    let new = Issuer::new("new");
    let unknown = Issuer::new("unknown");
    let server = Server::start(|_| (503, String::new())).await;
    let node = start(&server, "");
    assert_eq!(code(&node, signed_by(&old, "a")).await, ServerUnavailable);
    server.always(200, json!({"keys": [old.jwk()]}));
    let mut connected = Client::connect(node.mqtt(), &signed_by(&old, "connected")).await;
    assert_eq!(
        code(&node, signed_by(&Issuer::new("old"), "forger")).await,
        NotAuthorized
    );

    server.always(
        200,
        json!({"keys": [new.jwk(), {"kty": "oct", "k": "c2VjcmV0"}]}),
    );
    assert_eq!(code(&node, signed_by(&new, "a")).await, Success);
    let began = Instant::now();
    let before = server.requests().len();
    let by_public_secret = login("c", &hs256("secret", &claims()));
    let codes = tokio::join!(
        code(&node, signed_by(&old, "a")),
        code(&node, signed_by(&unknown, "b")),
        code(&node, by_public_secret)
    );
    assert_eq!(codes, (NotAuthorized, NotAuthorized, NotAuthorized));
    assert!(
        server.requests().len() - before <= began.elapsed().as_secs() as usize + 1,
        "at most one fetch a second"
    );

    server.stop().await;
    assert_eq!(
        code(&node, signed_by(&unknown, "b")).await,
        ServerUnavailable
    );
    assert_eq!(code(&node, signed_by(&new, "a")).await, Success);
    connected.ping().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_periodic_fetch_removes_a_withdrawn_key_but_not_a_configured_one() {
    let _permit = acquire(Weight::Node);
    let old = Issuer::new("old");
    let new = Issuer::new("new");
    let secret = "a secret of more than thirty-two bytes";
    let set = json!({"keys": [old.jwk()]}).to_string();
    let server = Server::start(move |_| (200, set.clone())).await;
    let node = start(
        &server,
        &format!("<jwks-refresh-interval>1</jwks-refresh-interval><secret>{secret}</secret>"),
    );
    assert_eq!(code(&node, signed_by(&old, "a")).await, Success);
    server.always(200, json!({"keys": [new.jwk()]}));
    wait::until_async("the key is gone", SOON, async || {
        (code(&node, signed_by(&old, "a")).await == NotAuthorized).then_some(())
    })
    .await;
    assert_eq!(
        code(&node, login("b", &hs256(secret, &claims()))).await,
        Success
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_from_a_url_need_an_issuer_unless_any_is_allowed() {
    let _permit = acquire(Weight::Node);
    let server = Server::start(|_| (404, String::new())).await;
    let url = &server.url;
    let with = |more: &str| {
        config(&format!(
            "<jwt><jwks-url>{url}</jwks-url><audience>mqtt</audience>{more}</jwt>"
        ))
    };
    let refusal = Node::new(with("")).refused();
    assert!(refusal.stderr.contains("add <issuer>"), "{refusal:?}");
    Node::ready(with("<allow-any-issuer>true</allow-any-issuer>"));
}
