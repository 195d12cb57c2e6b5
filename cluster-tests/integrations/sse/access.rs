//! Authentication, permissions, CORS and TLS.

use reqwest::{Method, RequestBuilder};
use serde_json::json;
use troupemq_mqtt::QoS::AtLeastOnce;

use super::reader::Stream;
use super::{Reader, address, section};
use crate::admin::rest::api::{self, Api};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::jwt::{hs256, in_s};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::mqtt::transports::pki::Pki;

const SECRET: &str = "a secret of more than thirty-two bytes";

pub(super) fn jwt_section() -> String {
    format!(
        "<security><authentication><jwt><secret>{SECRET}</secret><leeway>0</leeway><allow-any-audience>true</allow-any-audience></jwt></authentication></security>"
    )
}

pub(super) fn token(filter: &str, seconds: i64) -> String {
    hs256(
        SECRET,
        &json!({"sub": "ann", "exp": in_s(seconds), "permissions": [{"topic": filter}]}),
    )
}

async fn status(request: RequestBuilder) -> u16 {
    request.send().await.unwrap().status().as_u16()
}

#[tokio::test]
async fn a_filter_needs_a_permission_that_covers_it_for_as_long_as_the_stream_lasts() {
    let _permit = acquire(Weight::Node);
    let users = [
        User::password("ann", "hunter2:x", "viewer"),
        User::password("bob", "pw", "all"),
    ];
    let rbac = Rbac::new(
        &users,
        &[
            ("viewer", &["sensors/+", "own/${{username}}/#"]),
            ("all", &["#"]),
        ],
        "",
    );
    let more = format!("<security>{}</security>{}", rbac.element(), section(""));
    let node = Node::ready(Config {
        more,
        ..Config::default()
    });
    let reader = Reader::of(&node);
    let ann = |target: &str| reader.get(target).basic_auth("ann", Some("hunter2:x"));
    for target in [
        "/mqtt-sse",
        "/mqtt-sse/below",
        "/mqtt?topic=sensors/a",
        "/mqtt/stats",
    ] {
        assert_eq!(reader.status(target).await, 401, "{target}");
    }
    assert_eq!(
        status(
            reader
                .get("/mqtt-sse?topic=sensors/a")
                .basic_auth("ann", Some("wrong"))
        )
        .await,
        401
    );
    let cases = [
        ("/mqtt-sse?topic=sensors/a", 200),
        ("/mqtt-sse?topic=sensors/%2B", 200),
        ("/mqtt-sse?topic=sensors/%2523", 200),
        ("/mqtt-sse?topic=own/ann/%23", 200),
        ("/mqtt-sse?topic=sensors/%23", 403),
        ("/mqtt-sse?topic=sensors/a/", 403),
        ("/mqtt-sse?topic=own/bob/%23", 403),
        ("/mqtt-sse/below?topic=%23&topic=sensors/a", 403),
        ("/mqtt?topic=sensors/a", 404),
        ("/mqtt?topic=other", 403),
        ("/mqtt/stats", 200),
    ];
    for (target, expected) in cases {
        assert_eq!(status(ann(target)).await, expected, "{target}");
    }
    let refused = ann("/mqtt-sse").send().await.unwrap();
    assert_eq!(refused.status(), 403);
    assert_eq!(
        refused.text().await.unwrap(),
        r#"{"msg":"Not authorized for topic: sensors/#"}"#
    );
    assert_eq!(
        reader
            .status("/mqtt-sse?topic=$SYS/%23&username=bob&password=pw")
            .await,
        403
    );

    let withdrawn = reader
        .stream("topic=sensors/a&username=ann&password=hunter2:x")
        .await;
    let mut kept = Stream::open(ann("/mqtt-sse?topic=own/ann/a")).await;
    let removed = reader.stream("topic=x&username=bob&password=pw").await;
    rbac.write(&users[..1], &[("viewer", &["own/${{username}}/#"])]);
    withdrawn.ends().await;
    removed.ends().await;
    assert_eq!(
        reader
            .status("/mqtt-sse?topic=x&username=bob&password=pw")
            .await,
        401
    );
    let mut client = Client::connect(
        node.mqtt(),
        &Options::v5("c").username("ann").password("hunter2:x"),
    )
    .await;
    client.publish("own/ann/a", b"still", AtLeastOnce).await;
    assert_eq!(kept.data().await, "still");
    assert!(!node.stderr().contains("hunter2"));
}

#[tokio::test]
async fn a_stream_ends_when_a_mosquitto_acl_withdraws_its_filter() {
    let _permit = acquire(Weight::Node);
    let folder = tempfile::tempdir().unwrap();
    let acl = folder.path().join("acl");
    std::fs::write(&acl, "topic a/#\ntopic b/#\n").unwrap();
    let policy = format!(
        "<policy><acl-file>{}</acl-file><allow-anonymous>true</allow-anonymous></policy>",
        acl.display()
    );
    let more = format!(
        "<mosquitto-access>{policy}</mosquitto-access>{}",
        section("")
    );
    let node = Node::ready(Config {
        more,
        ..Config::default()
    });
    let reader = Reader::of(&node);
    let withdrawn = reader.stream("topic=a/%23").await;
    let mut kept = reader.stream("topic=b/%23").await;
    std::fs::write(&acl, "topic a/#\ntopic b/#\ntopic deny a/secret\n").unwrap();
    withdrawn.ends().await;
    super::publisher(&node)
        .await
        .publish("b/1", b"still", AtLeastOnce)
        .await;
    assert_eq!(kept.data().await, "still");
}

#[tokio::test]
async fn a_token_comes_in_the_query_a_header_or_a_cookie_and_ends_its_stream_when_it_expires() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        more: jwt_section() + &section(""),
        ..Config::default()
    });
    let reader = Reader::of(&node);
    let valid = token("sensors/#", 600);
    assert_eq!(
        reader
            .status(&format!("/mqtt-sse?access_token={valid}"))
            .await,
        200
    );
    assert_eq!(
        status(reader.get("/mqtt-sse").bearer_auth(&valid)).await,
        200
    );
    assert_eq!(
        status(
            reader
                .get("/mqtt-sse")
                .header("Cookie", format!("a=b; troupemq_auth={valid}"))
        )
        .await,
        200
    );
    assert_eq!(
        status(reader.get("/mqtt-sse").bearer_auth(token("other", 600))).await,
        403
    );
    for _ in 0..6 {
        assert_eq!(
            status(reader.get("/mqtt-sse").bearer_auth(token("sensors/#", -5))).await,
            401,
            "and not 429 for everyone"
        );
    }
    let short = format!("access_token={}", token("sensors/#", 3));
    reader.stream(&short).await.ends().await;
    assert_eq!(reader.status(&format!("/mqtt-sse?{short}")).await, 401);
    assert!(!node.stderr().contains("eyJ"));
}

#[tokio::test]
async fn only_the_configured_origins_may_read() {
    let _permit = acquire(Weight::Node);
    let (_node, reader) =
        super::start("<cors><allowed-origin>https://App.example:443/</allowed-origin></cors>");
    for (method, target) in [
        (Method::GET, "/mqtt-sse"),
        (Method::GET, "/mqtt?topic=a"),
        (Method::OPTIONS, "/mqtt"),
    ] {
        for (origin, is_allowed) in [
            ("https://app.example", true),
            ("https://other.example", false),
        ] {
            let response = reader
                .request(method.clone(), target)
                .header("Origin", origin)
                .send()
                .await
                .unwrap();
            let header = |name: &str| {
                response
                    .headers()
                    .get(name)
                    .map(|value| value.to_str().unwrap())
            };
            let expected = if is_allowed {
                [Some(origin), Some("true")]
            } else {
                [None, None]
            };
            assert_eq!(
                [
                    header("access-control-allow-origin"),
                    header("access-control-allow-credentials")
                ],
                expected,
                "{target}"
            );
        }
    }
}

#[tokio::test]
async fn over_tls_a_certificate_authenticates_its_user() {
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let rbac = Rbac::new(
        &[User::password("ann", "pw", "r")],
        &[("r", &["sensors/#"])],
        "",
    );
    let tls = format!(
        "<tls><keystore><path>{0}/server.pem</path></keystore><truststore><path>{0}/ca.pem</path></truststore>\
         <client-authentication-mode>OPTIONAL</client-authentication-mode></tls>",
        pki.path().display()
    );
    let authentication = rbac.element().replace(
        "</authentication>",
        "<client-certificate/></authentication>",
    );
    let node = Node::ready(Config {
        more: format!("<security>{authentication}</security>{}", section(&tls)),
        ..Config::default()
    });
    let reader = |identity| {
        Reader::new(
            format!("https://localhost:{}", address(&node).port()),
            (**pki.client(identity).config()).clone(),
        )
    };
    assert_eq!(reader(None).status("/mqtt-sse").await, 401);
    let ann = reader(Some(("ann", &[])));
    assert_eq!(ann.status("/mqtt-sse?topic=other").await, 403);
    let mut stream = ann.stream("").await;
    let mut client = Client::connect(
        node.mqtt(),
        &Options::v5("c").username("ann").password("pw"),
    )
    .await;
    let large = "x".repeat(3_000_000);
    client
        .publish("sensors/a", large.as_bytes(), AtLeastOnce)
        .await;
    assert!(stream.data().await == large);
}

#[tokio::test]
async fn a_ban_applies_to_the_address_that_a_trusted_proxy_reports() {
    let _permit = acquire(Weight::Node);
    for (proxy, banned_client) in [("127.0.0.1", 403), ("192.0.2.200", 200)] {
        let more = section(&format!(
            "<trusted-proxies><proxy>{proxy}</proxy></trusted-proxies>"
        )) + &api::xml("");
        let node = Node::ready(Config {
            more,
            ..Config::default()
        });
        let (banned, _) = Api::of(&node)
            .post(
                "mqtt/bans",
                &json!({"address": "192.0.2.1", "durationSeconds": 600}),
            )
            .await;
        assert!((200..300).contains(&banned));
        for (address, expected) in [("192.0.2.1", banned_client), ("192.0.2.1, 192.0.2.2", 200)] {
            let request = Reader::of(&node)
                .get("/mqtt-sse")
                .header("X-Forwarded-For", address);
            assert_eq!(status(request).await, expected, "{proxy}: {address}");
        }
    }
}

#[tokio::test]
async fn without_a_login_a_local_port_answers_only_to_its_own_host_names() {
    let _permit = acquire(Weight::Node);
    let proxied = "<trusted-proxies><proxy>127.0.0.1</proxy></trusted-proxies>";
    let listed = format!("{proxied}<allowed-hosts><host>mq.example</host></allowed-hosts>");
    let login = format!("?access_token={}", token("#", 600));
    for (more, query, expected) in [
        (section(""), "", [200, 200, 403, 403]),
        (section(&listed), "", [200, 200, 200, 403]),
        (section(proxied), "", [200; 4]),
        (section("") + &jwt_section(), login.as_str(), [200; 4]),
    ] {
        let node = Node::ready(Config {
            more: more.clone(),
            ..Config::default()
        });
        let reader = Reader::of(&node);
        for (host, expected) in [
            "localhost:8090",
            "[::1]",
            "mq.example",
            "other.example:8090",
        ]
        .into_iter()
        .zip(expected)
        {
            for path in ["/mqtt/stats", "/mqtt-sse"] {
                assert_eq!(
                    status(reader.get(&format!("{path}{query}")).header("Host", host)).await,
                    expected,
                    "{host}: {more}"
                );
            }
        }
    }
}
