//! The chart's values for connectors, SSE, KubeMQ and the REST API.

use serde_json::json;

use super::manifest::{element, list, text};
use super::pod::Pod;
use super::sets::{one, rendered};
use super::tools::tools;
use crate::mqtt::transports::pki::Pki;

#[test]
fn services_get_their_ports_and_egress_and_the_api_is_not_exposed() {
    let Some(tools) = tools("services") else {
        return;
    };
    let manifest = one(rendered(&tools), "services");
    let ports = |service: &str| -> Vec<&str> {
        list(&manifest.get("Service", service)["spec"]["ports"])
            .iter()
            .map(|port| text(&port["name"]))
            .collect()
    };
    for service in ["troupemq", "troupemq-external"] {
        assert_eq!(
            ports(service),
            ["mqtt", "websocket", "sse", "kubemq-mqtt", "kubemq-grpc"]
        );
    }
    assert_eq!(ports("troupemq-api"), ["api"]);
    let policy = &manifest.get("NetworkPolicy", "troupemq")["spec"];
    let api = list(&policy["ingress"])
        .iter()
        .find(|rule| rule["ports"][0]["port"] == "api")
        .unwrap();
    assert_eq!(
        api["from"],
        json!([{"podSelector": {}}, {"ipBlock": {"cidr": "192.0.2.0/24"}}])
    );
    let [_, _, connectors, extra] = list(&policy["egress"]) else {
        panic!("{policy}")
    };
    let opened: Vec<_> = list(&connectors["ports"])
        .iter()
        .map(|port| port["port"].as_u64().unwrap())
        .collect();
    assert_eq!(
        (opened, &connectors["to"]),
        (
            vec![1883, 8883, 9096, 27017, 443],
            &json!([{"ipBlock": {"cidr": "198.51.100.0/24"}}])
        )
    );
    assert_eq!(*extra, json!({"ports": [{"port": 8443}]}));
}

#[test]
fn the_broker_finds_each_service_and_its_secrets_come_from_secrets() {
    let Some(tools) = tools("services in a pod") else {
        return;
    };
    let manifest = one(rendered(&tools), "services");
    let root = tempfile::tempdir().unwrap();
    let checked = Pod::new(manifest, 0, root.path(), &Pki::new()).check(manifest);
    for setting in [
        "kafka.example:9096",
        "plant-7",
        "readings",
        "alarms",
        "https://app.example",
        "admin (operator)",
        "1209600",
        "7260",
    ] {
        assert!(
            checked.stdout.contains(setting),
            "no {setting} in {checked:?}"
        );
    }
    let env = list(&manifest.container()["env"]);
    let from_secrets: Vec<_> = env
        .iter()
        .filter(|variable| variable["valueFrom"]["secretKeyRef"].is_object())
        .map(|variable| text(&variable["name"]))
        .collect();
    let expected = "TROUPEMQ_CLUSTER_SECRET MONGODB_URI WEBHOOK_0_SIGNATURE WEBHOOK_1_AUTHORIZATION WEBHOOK_1_URL REST_API_PASSWORD TROUPEMQ_PASSWORD KAFKA_PASSWORD";
    assert_eq!(from_secrets.join(" "), expected);
}

#[test]
fn postgresql_gets_its_placeholders_queries_and_secrets() {
    let Some(tools) = tools("PostgreSQL in a pod") else {
        return;
    };
    let manifest = one(rendered(&tools), "PostgreSQL, presence and Sparkplug");
    let root = tempfile::tempdir().unwrap();
    let checked = Pod::new(manifest, 0, root.path(), &Pki::new()).check(manifest);
    for setting in [
        "${topic[1]}",
        "${payload.x}",
        "iot.readings",
        "4321",
        "state <> 'retired'",
        "FROM device_topics",
    ] {
        assert!(
            checked.stdout.contains(setting),
            "no {setting} in {checked:?}"
        );
    }
    for addon in ["presence-topic", "sparkplug-aware"] {
        assert_eq!(
            element(manifest.config(), &format!("mqtt-addons/{addon}/enabled")),
            "true"
        );
    }
    let users = text(&manifest.get("Secret", "troupemq-users")["stringData"]["credentials.xml"]);
    assert!(
        ["$presence/#", "$presence-sync/#", "$sparkplug/#"]
            .iter()
            .all(|filter| users.contains(filter)),
        "{users}"
    );
    let env = list(&manifest.container()["env"]);
    let secrets: Vec<_> = env
        .iter()
        .filter(|variable| text(&variable["name"]).starts_with("POSTGRESQL"))
        .map(|variable| json!([variable["name"], variable["valueFrom"]["secretKeyRef"]]))
        .collect();
    let url = json!(["POSTGRESQL_URL", {"name": "our-database", "key": "database"}]);
    assert_eq!(
        secrets,
        [
            url,
            json!(["POSTGRESQL_AUTH_PASSWORD", {"name": "our-logins", "key": "word"}])
        ]
    );
    let egress = &manifest.get("NetworkPolicy", "troupemq")["spec"]["egress"];
    assert_eq!(
        egress[2]["ports"],
        json!([{"port": 5432, "protocol": "TCP"}, {"port": 6432, "protocol": "TCP"}])
    );
}

#[test]
fn every_listener_gets_the_mount_point_and_single_sign_on_reaches_its_provider() {
    let Some(tools) = tools("tenants and single sign-on in a pod") else {
        return;
    };
    let manifest = one(rendered(&tools), "tenants and single sign-on");
    let root = tempfile::tempdir().unwrap();
    let checked = Pod::new(manifest, 0, root.path(), &Pki::new()).check(manifest);
    for setting in [
        "https://mqtt.example/console/",
        "realm_access.roles",
        "R&D",
        "3210",
        "authorize/url",
        "hash_topic",
    ] {
        assert!(
            checked.stdout.contains(setting),
            "no {setting} in {checked:?}"
        );
    }
    assert_eq!(
        manifest
            .config()
            .matches("<mount-point>t/${{attr.team}}/<")
            .count(),
        5,
        "four listeners and SSE"
    );
    assert_eq!(
        element(manifest.config(), "security/on-denied-publish"),
        "refuse"
    );
    let secret = list(&manifest.container()["env"])
        .iter()
        .find(|variable| variable["name"] == "OIDC_CLIENT_SECRET")
        .unwrap();
    assert_eq!(
        secret["valueFrom"]["secretKeyRef"],
        json!({"name": "our-oidc", "key": "client-secret"})
    );
    let egress = &manifest.get("NetworkPolicy", "troupemq")["spec"]["egress"];
    assert_eq!(
        egress[2]["ports"],
        json!([{"port": 443, "protocol": "TCP"}, {"port": 8443, "protocol": "TCP"}])
    );
}
