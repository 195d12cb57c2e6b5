//! The values that fit the chart to its platform: proxies, node ports, labels, security contexts
//! and parent charts.

use std::fs;

use serde_json::{Value, json};
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use crate::harness::SOON;
use crate::harness::client::Client;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::mqtt::transports::relay::Way;

use super::cluster::pods;
use super::manifest::{element, list};
use super::sets::{one, rendered};
use super::tools::{chart, succeeded, tools};

const SET: &str = "proxies, node ports and labels";

#[test]
fn each_listener_gets_its_own_proxies_and_node_port() {
    let Some(tools) = tools("proxies") else {
        return;
    };
    let manifest = one(rendered(&tools), SET);
    let proxies: Vec<&str> = manifest
        .config()
        .split("<trusted-proxies>")
        .skip(1)
        .map(|rest| element(rest, "proxy"))
        .collect();
    // TCP and WebSocket, both again with TLS, KubeMQ's MQTT listener, SSE and the REST API.
    assert_eq!(
        proxies,
        [1, 2, 1, 2, 3, 4, 5].map(|host| format!("192.0.2.{host}"))
    );
    for (service, expected) in [
        ("troupemq", json!([["mqtt", 31_883]])),
        ("troupemq-external", json!([["wss", 31_884]])),
    ] {
        let fixed = list(&manifest.get("Service", service)["spec"]["ports"])
            .iter()
            .filter(|port| !port["nodePort"].is_null());
        assert_eq!(
            fixed
                .map(|port| json!([port["name"], port["nodePort"]]))
                .collect::<Value>(),
            expected
        );
    }
}

#[test]
fn a_public_certificate_has_only_public_names_and_the_clients_ca_its_own_secret() {
    let Some(tools) = tools("public certificate") else {
        return;
    };
    let manifest = one(rendered(&tools), "public certificate");
    assert_eq!(
        manifest.get("Certificate", "troupemq")["spec"]["dnsNames"],
        json!(["mqtt.example.com"])
    );
    assert_eq!(
        element(manifest.config(), "truststore/path"),
        "/etc/troupemq/client-ca/ca.crt"
    );
    let mut volumes = list(&manifest.pod()["spec"]["volumes"]).iter();
    let secret = &volumes.find(|it| it["name"] == "client-ca").unwrap()["secret"];
    assert_eq!(secret["secretName"], "devices-ca");
    assert_eq!(
        secret["items"],
        json!([{"key": "ca.crt", "path": "ca.crt"}])
    );
}

#[test]
fn common_labels_reach_every_object_but_no_immutable_field() {
    let Some(tools) = tools("labels") else { return };
    let manifest = one(rendered(&tools), SET);
    for object in manifest.0.iter().chain([manifest.pod()]) {
        let tier = match object["kind"].as_str() {
            None | Some("Pod") => "pod",
            Some("ServiceMonitor") => "monitor",
            Some(_) => "common",
        };
        let labels = &object["metadata"]["labels"];
        assert!(
            labels["team"] == "iot" && labels["tier"] == tier,
            "{}: {labels}",
            object["kind"]
        );
    }
    for field in ["selector", "volumeClaimTemplates"] {
        assert_eq!(
            manifest.stateful_set()["spec"][field],
            one(rendered(&tools), "defaults").stateful_set()["spec"][field]
        );
    }
}

#[test]
fn a_parent_chart_can_change_the_security_contexts_and_turn_the_chart_off() {
    let Some(tools) = tools("parent chart") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let parent = tools.path().join("parent");
    fs::create_dir_all(parent.join("charts")).unwrap();
    std::os::unix::fs::symlink(chart(), parent.join("charts/troupemq")).unwrap();
    let dependency = json!({"name": "troupemq", "version": "*", "condition": "troupemq.enabled"});
    let metadata = json!({"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [dependency]});
    fs::write(parent.join("Chart.yaml"), metadata.to_string()).unwrap();
    let values = "troupemq: {podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}, securityContext: {runAsUser: 1000650000}}";
    fs::write(parent.join("values.yaml"), values).unwrap();
    let render = |set: &str| {
        succeeded(
            set,
            run(
                tools
                    .command("helm")
                    .args(["template", "app", "--set", set])
                    .arg(&parent),
                SOON,
            ),
        )
    };
    assert_eq!(render("troupemq.enabled=false").trim(), "");

    let manifest = tools.objects(&[render("troupemq.enabled=true")]).remove(0);
    assert_eq!(manifest.of_kind("Pod").count(), 2);
    let rest = json!({"runAsNonRoot": true, "fsGroupChangePolicy": "OnRootMismatch", "seccompProfile": {"type": "RuntimeDefault"}});
    for pod in manifest.of_kind("Pod").chain([manifest.pod()]) {
        assert_eq!(pod["spec"]["securityContext"], rest);
        let context = &pod["spec"]["containers"][0]["securityContext"];
        assert!(
            context["runAsUser"] == 1_000_650_000 && context["readOnlyRootFilesystem"] == true,
            "{context}"
        );
    }
}

#[tokio::test]
async fn a_pod_reads_proxy_headers_and_checks_origins() {
    let _permit = acquire(Weight::Node);
    let values = "
replicas: 1
restApi: {enabled: true}
tls: {enabled: true, only: false, secretName: broker-tls}
listeners:
  mqtt: {proxyProtocol: true, trustedProxies: [127.0.0.0/8]}
  websocket: {allowedOrigins: ['https://app.example']}
";
    let Some(mut pods) = pods("pod behind a proxy", values) else {
        return;
    };
    pods.launch(1);
    pods.wait_ready(0);
    // `helm test` sends no header.
    Client::connect(pods.at(0, "mqtt"), &pods.user())
        .await
        .disconnect()
        .await;
    let cases = [
        ("mqtt", "websocket", None, "192.0.2.7"),
        ("mqtts", "wss", Some(pods.pki.client(None)), "192.0.2.8"),
    ];
    for (tcp, websocket, tls, address) in cases {
        let direct = Way {
            tls,
            ..Way::default()
        };
        let proxy = Way {
            header: format!("PROXY TCP4 {address} 192.0.2.1 49152 1883\r\n").into_bytes(),
            ..direct.clone()
        };
        let _client = Client::connect(proxy.relay(pods.at(0, tcp)).await, &pods.user()).await;
        let shown = pods.shell("kubectl -n mqtt exec troupemq-0 -- troupemq client show visitor");
        assert!(shown.contains(address), "{shown}");
        for (origin, is_allowed) in [
            ("https://app.example", true),
            ("https://other.example", false),
        ] {
            let mut request = "ws://localhost/mqtt".into_client_request().unwrap();
            request
                .headers_mut()
                .insert("Sec-WebSocket-Protocol", "mqtt".parse().unwrap());
            request
                .headers_mut()
                .insert("Origin", origin.parse().unwrap());
            let stream = direct.connect(pods.at(0, websocket)).await.unwrap();
            assert_eq!(
                client_async(request, stream).await.is_ok(),
                is_allowed,
                "{websocket}: {origin}"
            );
        }
    }
}
