//! `<security><authentication><http>`.

use std::sync::Arc;

use serde_json::{Value, json};
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{MaximumConnectTime, NotAuthorized, ServerUnavailable, Success};

use super::server::Server;
use super::{code, config, login};
use crate::harness::client::{Client, Options};
use crate::harness::jwt::in_s;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::harness::{QUIET, SOON, http, wait};
use crate::integrations::sse::Reader;

fn by_password(request: &Value) -> (u16, String) {
    let answer = match request["password"].as_str() {
        Some("hunter2") => {
            json!({"result": "allow", "permissions": [{"topic": "dev/${{username}}/#"}]})
        }
        Some("brief") => json!({"result": "allow", "is_superuser": true, "expire_at": in_s(3)}),
        Some("role") => json!({"result": "allow", "roles": ["r"]}),
        Some("unknown") => json!({"result": "ignore"}),
        _ => json!({"result": "deny"}),
    };
    (200, answer.to_string())
}

fn element(server: &Server, more: &str) -> String {
    format!("<http><url>{}</url>{more}</http>", server.url)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_decides_logins_and_permissions() {
    let _permit = acquire(Weight::Node);
    let server = Server::start(by_password).await;
    let node = Node::ready(config(&element(
        &server,
        "<authorization>Bearer s3cret</authorization>",
    )));
    let mut brief = Client::connect(node.mqtt(), &login("guest", "brief")).await;
    let mut ann = Client::connect(node.mqtt(), &login("ann", "hunter2").named("c\"1")).await;
    let (head, body) = server.requests().pop().unwrap();
    assert!(
        head.starts_with("POST /auth ") && head.contains("authorization: Bearer s3cret\r\n"),
        "{head}"
    );
    let expected = json!({"clientid": "c\"1", "username": "ann", "password": "hunter2", "peerhost": "127.0.0.1", "listener": "tcp-listener-0"});
    assert_eq!(body, expected);
    assert_eq!(ann.subscribe("dev/bob/#", AtLeastOnce).await, NotAuthorized);
    assert!(!ann.subscribe("dev/ann/#", AtLeastOnce).await.is_error());
    for options in [
        login("ann", "wrong"),
        login("ann", "unknown"),
        Options::v5("anonymous"),
    ] {
        assert_eq!(code(&node, options).await, NotAuthorized);
    }

    let reader = Reader::of(&node);
    assert_eq!(
        reader
            .status("/mqtt-sse?topic=dev/ann/a&username=ann&password=hunter2")
            .await,
        200
    );
    assert_eq!(
        reader
            .status("/mqtt-sse?topic=dev/bob/a&username=ann&password=hunter2")
            .await,
        403
    );
    assert_eq!(brief.closed().await, Some(MaximumConnectTime));
    let check = node.config_check().stdout;
    assert!(
        check.contains(&server.url.replace("/auth", "/***"))
            && !check.contains("accepted on loopback only"),
        "{check}"
    );
    assert!(!(check + &node.stderr()).contains("s3cret") && !node.stderr().contains("hunter2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn while_the_service_is_down_new_clients_get_0x88_and_the_others_continue() {
    let _permit = acquire(Weight::Node);
    let server = Server::start(by_password).await;
    let rbac = Rbac::new(&[User::password("admin", "pw", "r")], &[("r", &["#"])], "");
    let file_rbac = format!(
        "<file-rbac><folder>{}</folder></file-rbac>",
        rbac.path().display()
    );
    let node = Node::ready(config(
        &(file_rbac + &element(&server, "<timeout-ms>1500</timeout-ms>")),
    ));
    let mut ann = Client::connect(node.mqtt(), &login("ann", "hunter2")).await;
    let mut by_role = Client::connect(node.mqtt(), &login("bob", "role")).await;
    assert!(!by_role.subscribe("#", AtLeastOnce).await.is_error());

    let allow = json!({"result": "allow", "is_superuser": true}).to_string();
    let too_large = format!("{allow}{}", " ".repeat(2 << 20));
    for (status, body) in [
        (500, &*allow),
        (302, &allow),
        (408, ""),
        (429, ""),
        (200, "<html>"),
        (200, "{}"),
        (200, &too_large),
    ] {
        server.always(status, body);
        assert_eq!(
            code(&node, login("new", "hunter2")).await,
            ServerUnavailable,
            "{status} {body:.20}"
        );
    }
    server.always(200, &allow);
    assert_eq!(
        code(&node, login("new", "hunter2")).await,
        Success,
        "these refusals were no failed logins"
    );
    assert_eq!(node.stderr().matches("the connector failed").count(), 1);
    server.hold(true);
    assert_eq!(
        code(&node, login("late", "hunter2")).await,
        ServerUnavailable
    );
    server.stop().await;
    assert_eq!(
        code(&node, login("late", "hunter2")).await,
        ServerUnavailable
    );
    assert_eq!(
        Reader::of(&node)
            .status("/mqtt-sse?username=late&password=x")
            .await,
        503
    );
    Reader::of(&node)
        .is_told_to_retry("username=late&password=x")
        .await;

    assert_eq!(
        code(&node, login("new", "hunter2")).await,
        Success,
        "from the cache"
    );
    assert_eq!(
        [
            code(&node, login("admin", "pw")).await,
            code(&node, login("admin", "no")).await
        ],
        [Success, NotAuthorized]
    );
    ann.publish("dev/ann/a", b"still", AtLeastOnce).await;
    assert_eq!(by_role.text().await, "still");
    let (_, health) = http::get(node.http(), "/api/v1/health/connectors").unwrap();
    assert!(
        node.is_up() && health.contains("http-auth") && health.contains("cannot connect"),
        "{health}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_accepted_login_is_cached_for_its_time_and_only_for_the_same_credentials() {
    let _permit = acquire(Weight::Node);
    let server = Server::start(by_password).await;
    let node = Node::ready(config(&element(
        &server,
        "<cache-ttl>3</cache-ttl><send-client-id>false</send-client-id>",
    )));
    assert_eq!(code(&node, login("ann", "hunter2")).await, Success);
    server.always(403, "");
    assert_eq!(
        code(&node, login("ann", "hunter2").named("other")).await,
        Success
    );
    assert_eq!(server.requests().len(), 1);
    assert_eq!(
        [
            code(&node, login("ann", "hunter3")).await,
            code(&node, login("bob", "hunter2")).await
        ],
        [NotAuthorized; 2]
    );
    wait::until_async("the entry expires", SOON, async || {
        (code(&node, login("ann", "hunter2")).await == NotAuthorized).then_some(())
    })
    .await;
    assert!(node.metric("troupemq_http_auth_logins_total{result=\"cached\"}") >= 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_limited_and_equal_logins_share_one() {
    let _permit = acquire(Weight::Node);
    let server = Server::start(by_password).await;
    let more = "<max-concurrent-requests>3</max-concurrent-requests><timeout-ms>20000</timeout-ms><send-client-id>false</send-client-id>";
    let node = Arc::new(Node::ready(config(&element(&server, more))));
    server.hold(true);
    let mut logins = tokio::task::JoinSet::new();
    for number in 0..40 {
        let node = Arc::clone(&node);
        let options = login(&format!("user{}", number % 10), "hunter2").named(&number.to_string());
        logins.spawn(async move { code(&node, options).await });
    }
    wait::until_async("three requests wait", SOON, async || {
        (server.open() >= 3).then_some(())
    })
    .await;
    tokio::time::sleep(QUIET).await;
    assert_eq!(server.open(), 3);
    server.hold(false);
    assert_eq!(logins.join_all().await, [Success; 40]);
    assert_eq!(server.requests().len(), 10);
}

#[test]
fn the_service_counts_as_an_authenticator_only_while_it_is_enabled() {
    let _permit = acquire(Weight::Node);
    let check = |inside: &str| {
        let mut config = config(&format!("<http>{inside}</http>"));
        config.listeners =
            "<tcp-listener><port>1883</port><bind-address>0.0.0.0</bind-address></tcp-listener>"
                .to_owned();
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("config.xml"), config.xml()).unwrap();
        let finished = Node::within(directory.path(), "node", config).config_check();
        (finished.code, finished.stdout + &finished.stderr)
    };
    assert_eq!(check("<url>https://localhost/</url>").0, Some(0));
    for (inside, expected) in [
        (
            "<url>https://localhost/</url><enabled>false</enabled>",
            "but no authenticator",
        ),
        ("", "the element <url> is missing"),
        (
            "<url>https://ann:hunter2@localhost/</url>",
            "contains a user name or password",
        ),
        (
            "<url>http://localhost/</url><tls/>",
            "has no effect, because the URL starts with http://",
        ),
    ] {
        let (code, output) = check(inside);
        assert!(
            code == Some(2) && output.contains(expected) && !output.contains("hunter2"),
            "{inside}: {output}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_statuses_404_and_401_are_logged_once_with_their_remedy() {
    let _permit = acquire(Weight::Node);
    let server = Server::start(by_password).await;
    let node = Node::ready(config(&element(&server, "")));
    for number in 0..3 {
        for (status, expected) in [
            (503, ServerUnavailable),
            (404, NotAuthorized),
            (401, NotAuthorized),
            (204, Success),
        ] {
            server.always(status, "");
            assert_eq!(
                code(&node, login(&format!("user{number}-{status}"), "pw")).await,
                expected
            );
        }
    }
    let lines = |text: &str| node.stderr().matches(text).count();
    wait::until_async("the service counts as working", SOON * 3, async || {
        (lines("works again") > 0).then_some(())
    })
    .await;
    assert_eq!(
        ["check <url>", "check <authorization>", "works again"].map(lines),
        [1; 3],
        "{}",
        node.stderr()
    );
}
