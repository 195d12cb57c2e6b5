//! Logins, roles, tokens, HTTPS, cross-site requests, throttling and the audit log.

use reqwest::Method;
use serde_json::{Value, json};
use troupemq_mqtt::ProtocolVersion;

use super::api::{self, Api, OPERATOR_TOKEN, VIEWER_TOKEN, answer, refused};
use crate::harness::client::Options;
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, ports, wait};
use crate::mqtt::transports::pki::Pki;

pub(super) async fn log_in(api: &Api, name: &str, password: &str) -> (u16, Value) {
    api.post(
        "auth/login",
        &json!({"username": name, "password": password}),
    )
    .await
}

#[tokio::test]
async fn every_route_needs_a_login_and_every_change_an_operator() {
    let _permit = acquire(Weight::Node);
    let node = api::node(&api::auth("anns-password"));
    let api = Api::of(&node);
    let viewer = api.with_token(VIEWER_TOKEN);
    let document = viewer.json("openapi.json").await;
    let mut checked = 0;
    let public = ["login", "methods", "oidc/login", "oidc/callback"]
        .map(|name| format!("/api/v1/auth/{name}"));
    for (template, item) in document["paths"]
        .as_object()
        .unwrap()
        .iter()
        .filter(|(path, _)| !public.contains(path))
    {
        for method in item.as_object().unwrap().keys() {
            let method: Method = method.to_uppercase().parse().unwrap();
            let path = template.replace(['{', '}'], "");
            refused(
                answer(api.request(method.clone(), &path)).await,
                401,
                "Log in",
            );
            let is_private = path.contains("/files/")
                || path.ends_with("/audit-log")
                || path.ends_with("/lines");
            let is_change = method != Method::GET
                && !path.ends_with("/logout")
                && !path.ends_with("/access/check");
            if is_change || is_private {
                refused(
                    answer(viewer.request(method, &path)).await,
                    403,
                    "needs the role operator",
                );
            }
            checked += 1;
        }
    }
    assert!(checked > 50, "{checked}");
    for path in [
        "/%61pi/v1/mqtt/clients",
        "/api/v1/%6Dqtt/clients",
        "/api/v1/unknown",
        "/api/mqtt/connections",
    ] {
        refused(api.get(path).await, 401, "Log in");
    }
    let proxied = viewer
        .request(Method::GET, "/api/mqtt/connections")
        .header("x-forwarded-for", "192.0.2.1");
    assert_eq!(answer(proxied).await.1["data"]["total"], 0);
    refused(
        api.with_token("wrong").get("mqtt/clients").await,
        401,
        "token is unknown",
    );
    for path in [
        "/",
        "/metrics",
        "/api/v1/health/",
        "/api/v1/health/readiness",
    ] {
        assert_eq!(
            answer(api.request(Method::GET, path).header("host", "any.example"))
                .await
                .0,
            200,
            "{path}"
        );
    }
    let basic = answer(
        api.request(Method::GET, "auth/session")
            .basic_auth("bob", Some("bobs-password")),
    )
    .await;
    assert_eq!(
        (basic.0, &basic.1["name"], &basic.1["role"]),
        (200, &json!("bob"), &json!("viewer"))
    );
}

#[tokio::test]
async fn a_login_holds_on_all_nodes_until_its_logout_and_changes_are_audited() {
    let trio = Trio::ready_with(Weight::Cluster, |config| {
        config.more += &api::xml(&api::auth("anns-password"))
    });
    let first = Api::of(&trio.nodes[0]);
    let second = Api::of(&trio.nodes[1]);
    refused(log_in(&first, "anns-password", "ann").await, 401, "wrong");
    let login = first
        .request(Method::POST, "auth/login")
        .json(&json!({"username": "ann", "password": "anns-password"}));
    let response = login.send().await.unwrap();
    let set_cookie = response.headers()["set-cookie"]
        .to_str()
        .unwrap()
        .to_owned();
    assert!(
        set_cookie.contains("HttpOnly") && set_cookie.contains("SameSite=Strict"),
        "{set_cookie}"
    );
    let cookie = set_cookie.split(';').next().unwrap();
    let browser = |api: &Api, method, path, origin: &str| {
        api.request(method, path)
            .header("cookie", cookie)
            .header("origin", origin)
    };

    let message = json!({"topic": "a\"b", "payload": "private"});
    for origin in ["http://other.example", "null", &first.base] {
        refused(
            answer(browser(&second, Method::POST, "mqtt/publish", origin).json(&message)).await,
            403,
            "other sites",
        );
    }
    assert_eq!(
        answer(browser(&second, Method::POST, "mqtt/publish", &second.base).json(&message))
            .await
            .0,
        200
    );
    assert_eq!(
        second
            .with_token(VIEWER_TOKEN)
            .delete("mqtt/clients/x")
            .await
            .0,
        403
    );
    assert_eq!(
        answer(browser(&second, Method::POST, "auth/logout", &second.base))
            .await
            .0,
        204
    );
    refused(
        answer(browser(&first, Method::GET, "auth/session", &first.base)).await,
        401,
        "Log in",
    );

    let entries = Api::of(&trio.nodes[2])
        .with_token(OPERATOR_TOKEN)
        .all("management/audit-log")
        .await;
    let mut seen: Vec<String> = entries
        .iter()
        .map(|entry| {
            format!("{} {} {}", entry["user"], entry["path"], entry["status"]).replace('"', "")
        })
        .collect();
    seen.sort();
    let expected = [
        "(unknown) /api/v1/auth/login 401",
        "ann /api/v1/auth/login 200",
        "ann /api/v1/auth/logout 204",
        "ann /api/v1/mqtt/publish 200",
        "dashboard /api/v1/mqtt/clients/x 403",
    ];
    assert_eq!(seen, expected);
    let token = cookie.split_once('=').unwrap().1;
    for file in trio.nodes[..2]
        .iter()
        .flat_map(|node| ["log/audit.log", "admin/records.json"].map(|file| node.data().join(file)))
    {
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(
            ["anns-password", "private", token]
                .iter()
                .all(|secret| !text.contains(secret)),
            "{text}"
        );
    }
}

#[tokio::test]
async fn failed_logins_are_throttled_even_in_parallel() {
    let _permit = acquire(Weight::Node);
    let node = api::node(&api::auth("anns-password"));
    let api = Api::of(&node);
    assert_eq!(log_in(&api, "ann", "anns-password").await.0, 200);
    let mut guesses = tokio::task::JoinSet::new();
    for number in 0..12 {
        let api = api.clone();
        guesses.spawn(async move { log_in(&api, "ann", &format!("guess-{number}")).await.0 });
    }
    let statuses = guesses.join_all().await;
    assert_eq!(
        [401, 429].map(|status| statuses.iter().filter(|got| **got == status).count()),
        [5, 7]
    );
    let response = api
        .request(Method::GET, "mqtt/clients")
        .basic_auth("ann", Some("anns-password"))
        .send()
        .await
        .unwrap();
    assert!(response.status() == 429 && response.headers().contains_key("retry-after"));
    assert_eq!(log_in(&api, "bob", "bobs-password").await.0, 200);
    assert_eq!(
        api.with_token(OPERATOR_TOKEN).get("mqtt/clients").await.0,
        200
    );
}

#[tokio::test]
async fn without_users_only_local_programs_have_access_unless_a_role_is_granted() {
    let _permit = acquire(Weight::Node);
    let mut node = api::node("");
    let api = Api::of(&node);
    let with = |api: &Api, method, name: &str, value: &str| {
        answer(api.request(method, "mqtt/clients/x").header(name, value))
    };
    assert_eq!(
        with(&api, Method::DELETE, "host", "localhost:1").await.0,
        404
    );
    refused(
        with(&api, Method::GET, "host", "rebound.example").await,
        403,
        "allowed-hosts",
    );
    refused(
        with(&api, Method::DELETE, "origin", "http://other.example").await,
        403,
        "other sites",
    );
    refused(
        with(&api, Method::DELETE, "sec-fetch-site", "cross-site").await,
        403,
        "other sites",
    );
    refused(
        with(&api, Method::GET, "x-forwarded-for", "192.0.2.1").await,
        403,
        "only serves its own machine",
    );
    refused(log_in(&api, "admin", "hivemq").await, 401, "wrong");

    node.stop();
    node.config.more = api::xml(
        "<auth><anonymous-role>viewer</anonymous-role></auth><allowed-hosts><host>MQ.example</host></allowed-hosts>",
    );
    node.start();
    let api = Api::of(&node);
    assert_eq!(
        with(&api, Method::GET, "host", "mq.example:8888").await.0,
        404
    );
    assert_eq!(
        with(&api, Method::GET, "x-forwarded-for", "192.0.2.1")
            .await
            .0,
        404
    );
    refused(
        with(&api, Method::DELETE, "x-forwarded-for", "192.0.2.1").await,
        403,
        "operator",
    );
}

#[tokio::test]
async fn https_serves_the_api_takes_a_new_certificate_and_shows_tls_clients() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let port = ports::reserve();
    let keystore = format!(
        "<keystore><path>{}</path></keystore>",
        pki.path().join("server.pem").display()
    );
    let listeners = format!(
        "<tls-tcp-listener><port>{port}</port><bind-address>127.0.0.1</bind-address><tls>{keystore}<truststore><path>{}</path></truststore>\
         <client-authentication-mode>REQUIRED</client-authentication-mode></tls></tls-tcp-listener>",
        pki.path().join("ca.pem").display()
    );
    let more = api::xml(&api::auth("anns-password")).replace(
        "<http><port>0</port></http>",
        &format!("<https><port>0</port><tls>{keystore}</tls></https>"),
    );
    let mut node = Node::ready(Config {
        listeners,
        more,
        ..Config::default()
    });
    let root =
        reqwest::Certificate::from_pem(&std::fs::read(pki.path().join("ca.pem")).unwrap()).unwrap();
    let mut api = Api::of(&node).with_token(VIEWER_TOKEN);
    api.base = api.base.replace("127.0.0.1", "localhost");
    api.client = api::http_client()
        .tls_certs_only([root])
        .resolve("localhost", ([127, 0, 0, 1], 0).into())
        .build()
        .unwrap();
    let login = api
        .request(Method::POST, "auth/login")
        .json(&json!({"username": "ann", "password": "anns-password"}));
    assert!(
        login.send().await.unwrap().headers()["set-cookie"]
            .to_str()
            .unwrap()
            .ends_with("; Secure")
    );

    let connect = async |port: u16, identity| {
        let socket = tokio::net::TcpStream::connect(("127.0.0.1", port))
            .await
            .unwrap();
        pki.client(identity)
            .connect("localhost".try_into().unwrap(), socket)
            .await
            .unwrap()
    };
    let mut device = connect(port, Some(("device-7", &[][..]))).await;
    let mut bytes = bytes::BytesMut::new();
    troupemq_mqtt::codec::encode(
        &Options::v5("secure").packet(),
        ProtocolVersion::V5,
        &mut bytes,
    );
    device.write_all(&bytes).await.unwrap();
    assert_eq!(device.read_u8().await.unwrap(), 0x20, "a CONNACK");
    let tls = &api.json("mqtt/clients/secure").await["client"]["connection"]["tlsInformation"];
    let certificate = &tls["certificateInformation"];
    assert_eq!(
        [
            &tls["tlsVersion"],
            &certificate["commonName"],
            &certificate["version"]
        ],
        ["TLSv1.3", "device-7", "3"]
    );
    assert!(
        tls["cipherSuite"].as_str().unwrap().starts_with("TLS_AES_"),
        "{tls}"
    );

    let renewed = pki.renew_server();
    node.signal(rustix::process::Signal::HUP);
    for port in [api.base.rsplit(':').next().unwrap().parse().unwrap(), port] {
        let is_renewed = async || {
            (connect(port, None).await.get_ref().1.peer_certificates()?[0] == renewed).then_some(())
        };
        wait::until_async("the new certificate", SOON, is_renewed).await;
    }
}

#[tokio::test]
async fn failed_logins_count_for_the_address_that_a_trusted_proxy_reports() {
    let _permit = acquire(Weight::Node);
    for (proxy, other_client) in [("127.0.0.1", 200), ("192.0.2.200", 429)] {
        let node = api::node(&format!(
            "{}<trusted-proxies><proxy>{proxy}</proxy></trusted-proxies>",
            api::auth("anns-password")
        ));
        let api = Api::of(&node);
        let status = async |address: &str, password: &str| {
            let request = api
                .request(Method::GET, "mqtt/clients")
                .header("X-Forwarded-For", address);
            answer(request.basic_auth("ann", Some(password))).await.0
        };
        for _ in 0..5 {
            assert_eq!(status("192.0.2.1", "guess").await, 401);
        }
        assert_eq!(status("192.0.2.2, 192.0.2.1", "anns-password").await, 429);
        assert_eq!(
            status("192.0.2.2", "anns-password").await,
            other_client,
            "{proxy}"
        );
    }
}
